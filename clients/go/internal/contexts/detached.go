package contexts

import (
	"context"
	"errors"
	"sync"
)

type detached struct {
	context.Context
	handler  *Watched
	ignored  error
	fallback func() context.Context
	done     func() <-chan struct{}
}

// Detach returns a context like ctx. If that is canceled with the ignored cause, the result continues until the
// deadline of ctx or the end of the handler's context.
func Detach(ctx context.Context, handler *Watched, ignored error) context.Context {
	c := &detached{Context: ctx, handler: handler, ignored: ignored}
	c.fallback = sync.OnceValue(func() context.Context {
		// In this order, because the handler's deadline may move.
		limit, hasLimit := handler.Deadline()
		if deadline, ok := ctx.Deadline(); ok && (!hasLimit || deadline.Before(limit)) {
			limited, cancel := context.WithDeadline(handler, deadline)
			context.AfterFunc(limited, cancel)
			return limited
		}
		return handler
	})
	c.done = sync.OnceValue(func() <-chan struct{} {
		done := make(chan struct{})
		context.AfterFunc(ctx, func() { context.AfterFunc(c.unlessIgnored(ctx), func() { close(done) }) })
		return done
	})
	return c
}

func (c *detached) unlessIgnored(ctx context.Context) context.Context {
	if errors.Is(context.Cause(ctx), c.ignored) {
		return c.fallback()
	}
	return ctx
}

func (c *detached) Done() <-chan struct{} {
	// Further calls of the handler's context would count as checks by the handler.
	if done := c.Context.Done(); done == nil || done == c.handler.Context.Done() {
		return done
	}
	return c.done()
}

func (c *detached) Err() error {
	err := c.Context.Err()
	if err != nil && c.handler.Context.Err() == nil {
		if err = c.unlessIgnored(c.Context).Err(); err != nil {
			<-c.Done()
		}
	}
	return err
}

// Value covers context.Cause, which looks up the underlying context.
func (c *detached) Value(key any) any {
	value := c.Context.Value(key)
	if underlying, ok := value.(context.Context); ok && errors.Is(context.Cause(underlying), c.ignored) {
		return c.fallback().Value(key)
	}
	return value
}
