package contexts

import "context"

type detached struct {
	context.Context
	values context.Context
}

// Detach returns a context with the values and the deadline of ctx, which only the handler's context cancels.
func Detach(ctx context.Context, handler *Watched) context.Context {
	result := &detached{handler, context.WithoutCancel(ctx)}
	// In this order, because the handler's deadline may move.
	limit, hasLimit := handler.Deadline()
	if deadline, ok := ctx.Deadline(); ok && (!hasLimit || deadline.Before(limit)) {
		limited, cancel := context.WithDeadline(result, deadline)
		context.AfterFunc(limited, cancel)
		return limited
	}
	return result
}

// Value falls back to the handler's context, where context.Cause finds the cause.
func (c *detached) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}
