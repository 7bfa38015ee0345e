// Package contexts provides the contexts of handlers and steps.
package contexts

import (
	"context"
	"sync/atomic"
)

// Watched records whether a function could have noticed the end of its context. If it could not, its work is finished
// when it returns nil.
type Watched struct {
	context.Context
	// Handler is set for a step, whose checks don't count for its handler or for other steps.
	Handler *Watched
	checks  atomic.Int64
}

// MayHaveSeenEnd reports whether the function has checked its context.
func (c *Watched) MayHaveSeenEnd() bool {
	return c.checks.Load() > 0
}

func (c *Watched) watch(call func() (isCheck bool)) {
	var before int64
	if c.Handler != nil {
		before = c.Handler.checks.Load()
	}
	if call() {
		c.checks.Add(1)
		if c.Handler != nil && c.Handler.checks.Load() > before {
			c.Handler.checks.Add(-1)
		}
	}
}

// Done implements context.Context.
func (c *Watched) Done() (done <-chan struct{}) {
	c.watch(func() bool {
		done = c.Context.Done()
		return true
	})
	return done
}

// Err implements context.Context.
func (c *Watched) Err() (err error) {
	c.watch(func() bool {
		err = c.Context.Err()
		return err != nil
	})
	return err
}

// Value covers context.Cause, which looks up the underlying context.
func (c *Watched) Value(key any) (value any) {
	c.watch(func() bool {
		value = c.Context.Value(key)
		_, isContext := value.(context.Context)
		return isContext
	})
	return value
}
