package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

// together behaves like errgroup with SetLimit, and for a group like errgroup.WithContext.
func (s step) together(ctx context.Context) (any, error) {
	cancel := func(error) {}
	if s.Group {
		ctx, cancel = context.WithCancelCause(ctx)
	}
	defer cancel(nil)
	limit, _ := strconv.Atoi(fmt.Sprint(s.Limit))
	slots := make(chan struct{}, cmp.Or(limit, len(s.Steps)))
	results, errs := make([]any, len(s.Steps)), make([]error, len(s.Steps))
	var running sync.WaitGroup
	for at, step := range s.Steps {
		slots <- struct{}{}
		running.Add(1)
		go func() {
			defer running.Done()
			if results[at], errs[at] = step.runDurable(ctx); errs[at] != nil {
				cancel(errs[at])
			}
			<-slots
		}()
	}
	running.Wait()
	switch {
	case s.Group:
		return results, context.Cause(ctx)
	case !s.Settles:
		return results, errors.Join(errs...)
	case slices.Contains(errs, corndogs.ErrSuspended):
		return nil, corndogs.ErrSuspended
	case slices.Contains(errs, corndogs.ErrStopped):
		return nil, corndogs.ErrStopped
	}
	return results, cmp.Or(errs...)
}

type sharedKey struct{}

type sharedList struct {
	mu    sync.Mutex
	items []any
}

// push appends to the branches' list, and returns a copy of it.
func push(ctx context.Context, items ...any) []any {
	list := ctx.Value(sharedKey{}).(*sharedList)
	list.mu.Lock()
	defer list.mu.Unlock()
	list.items = append(list.items, items...)
	return append([]any{}, list.items...)
}

func (s step) undo(ctx context.Context) error {
	items := push(ctx)
	slices.Reverse(items)
	for at, item := range items {
		effect := step{Name: fmt.Sprint(s.Name, "-", at), Tag: fmt.Sprintf("%s-%s", s.Tag, item), MaxAttempts: 3}
		if s.ByItem {
			effect.Name = fmt.Sprintf("%s-%s", s.Name, item)
		}
		if _, err := effect.effect(ctx); err != nil {
			return err
		}
	}
	return nil
}
