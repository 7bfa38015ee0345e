package contexts

import (
	"context"
	"time"
)

// limited has its own channel, because derived contexts would otherwise bypass its Err.
type limited struct {
	context.Context
	done     chan struct{}
	deadline func() time.Time
	cause    error
}

// WithMovingDeadline is like context.WithDeadlineCause, for a deadline that can be postponed.
func WithMovingDeadline(parent context.Context, deadline func() time.Time, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	c := &limited{ctx, make(chan struct{}), deadline, cause}
	go func() {
		defer close(c.done)
		for ctx.Err() == nil && time.Until(deadline()) > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(time.Until(deadline())):
			}
		}
		cancel(cause)
	}()
	return c, func() { cancel(nil) }
}

func (c *limited) Done() <-chan struct{} {
	return c.done
}

func (c *limited) Deadline() (time.Time, bool) {
	if parent, ok := c.Context.Deadline(); ok && parent.Before(c.deadline()) {
		return parent, true
	}
	return c.deadline(), true
}

func (c *limited) Err() error {
	if c.Context.Err() == nil {
		return nil
	}
	if <-c.done; context.Cause(c.Context) == c.cause {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}
