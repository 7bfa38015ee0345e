package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

func runEach(ctx context.Context, all []step) (values []any, err error) {
	values = make([]any, len(all))
	for at := 0; at < len(all) && err == nil; at++ {
		values[at], err = all[at].runDurable(ctx)
	}
	return values, err
}

func runAll(ctx context.Context, all []step) (any, error) {
	values, err := runEach(ctx, all)
	return append([]any{nil}, values...)[len(all)], err
}

func (s step) runDurable(ctx context.Context) (any, error) {
	switch s.Do {
	case "return":
		return s.Value, nil
	case "list":
		return runEach(ctx, s.Steps)
	case "together":
		return s.together(ctx)
	case "shared":
		return runAll(context.WithValue(ctx, sharedKey{}, &sharedList{}), s.Steps)
	case "push":
		push(ctx, s.Value)
		return nil, nil
	case "pushed":
		return push(ctx), nil
	case "undo":
		return nil, s.undo(ctx)
	case "uncancelable":
		return runAll(corndogs.Uncancelable(ctx), s.Steps)
	case "show":
		value, err := runAll(ctx, s.Steps)
		if err == nil {
			prompt(ctx, object{"tag": s.Tag, "value": value}, nil)
		}
		return value, err
	case "try":
		return s.try(ctx)
	case "race":
		return s.race(ctx)
	case "effect":
		return s.effect(ctx)
	}
	return s.operation(ctx)
}

func (s step) operation(ctx context.Context) (any, error) {
	time.Sleep(s.After.span())
	switch timeout := cmp.Or(s.Timeout.span(), corndogs.Forever); s.Do {
	case "step":
		return corndogs.Step(ctx, s.Name, func(ctx context.Context) (json.RawMessage, error) {
			say(object{"event": "step", "task": corndogs.JobFrom(ctx).Task.UUID, "name": s.Name, "key": corndogs.StepKey(ctx)})
			time.Sleep(s.S.span())
			return s.Value, nil
		})
	case "wait_signal":
		return s.received(corndogs.Wait[int64](ctx, s.Name, timeout))
	case "receive":
		return s.received(corndogs.Receive[int64](ctx, s.Name, s.Topic, timeout))
	case "sleep":
		return nil, corndogs.Sleep(ctx, s.Name, s.S.span())
	case "call":
		return corndogs.Call[any](ctx, s.Name, s.child(s.Steps))
	case "start":
		_, err := corndogs.Start[any](ctx, s.Name, s.child(s.Steps), nil)
		return nil, err
	case "cancel_child":
		return corndogs.CancelChild(ctx, s.Name)
	case "call_all":
		var children []corndogs.Submission
		for _, child := range s.Children {
			children = append(children, s.child(child))
		}
		return corndogs.CallAll[any](ctx, s.Name, children...)
	case "first":
		var value int64
		var signals []corndogs.Awaited
		for _, name := range s.Signals {
			signals = append(signals, corndogs.OnSignal(name, &value))
		}
		winner, err := corndogs.First(ctx, s.Name, signals...)
		return object{"name": winner, "value": value}, err
	case "reply":
		return nil, corndogs.Reply(ctx, s.Name, s.Value)
	case "publish":
		return nil, corndogs.Publish(ctx, s.Name, s.Value)
	case "patched":
		return corndogs.Patched(ctx, s.Name)
	case "continue":
		corndogs.JobFrom(ctx).Next(actTask.With(steps{s.Steps}, corndogs.Queue(s.Queue), corndogs.Unique(s.UniqueKey)))
		return nil, nil
	}
	return nil, fmt.Errorf("unknown step %q", s.Do)
}

func (s step) child(all []step) corndogs.Submission {
	return corndogs.NewFunc[steps, any](cmp.Or(s.Function, "act")).With(steps{all}, corndogs.Queue(s.Queue), corndogs.MaxAttempts(cmp.Or(s.MaxAttempts, 1)))
}

func (s step) received(value int64, err error) (any, error) {
	if errors.Is(err, corndogs.ErrWaitTimeout) {
		return "timeout", nil
	} else if s.Swallow {
		return value, nil
	}
	return value, err
}

func (s step) effect(ctx context.Context) (any, error) {
	var options []corndogs.Option
	if s.MaxAttempts > 0 {
		options = append(options, corndogs.MaxAttempts(s.MaxAttempts))
	}
	if s.MaxAttempts > 0 || s.Backoff > 0 {
		options = append(options, corndogs.Backoff{Initial: cmp.Or(s.Backoff, 1).span()})
	}
	if s.Timeout > 0 {
		options = append(options, corndogs.TimeLimit(s.Timeout.span()))
	}
	return corndogs.Step(ctx, s.Name, func(ctx context.Context) (int64, error) {
		var interrupted <-chan struct{}
		if s.Cooperative {
			interrupted = ctx.Done()
		}
		value, err := prompt(ctx, object{"tag": s.Tag, "key": corndogs.StepKey(ctx)}, interrupted)
		if err != nil && s.Throttles {
			return 0, corndogs.NotTried(600*time.Second, err)
		}
		for s.UntilCancel && !corndogs.CancelRequested(ctx) {
			time.Sleep(20 * time.Millisecond)
		}
		return value, err
	}, options...)
}

func (s step) try(ctx context.Context) (any, error) {
	value, caught := runAll(ctx, s.Steps)
	var kind string
	switch {
	case s.IfLast && !corndogs.JobFrom(ctx).IsLastAttempt():
	case errors.Is(caught, corndogs.ErrCanceled):
		kind = "canceled"
	case errors.Is(caught, corndogs.ErrTaskFailed):
		kind = "child"
	case errors.Is(caught, corndogs.ErrStepFailed), errors.As(caught, &effectError{}):
		kind = "step"
	}
	handler, ok := s.Catch[kind]
	if !ok {
		return value, caught
	}
	value, err := runAll(ctx, handler)
	if err == nil && s.Rethrow {
		err = caught
	}
	return value, err
}

func (s step) race(ctx context.Context) (any, error) {
	var value any
	var alternatives []corndogs.Awaited
	for _, each := range s.Of {
		alternatives = append(alternatives, map[string]corndogs.Awaited{
			"wait_signal": corndogs.OnSignal(each.Name, &value),
			"sleep":       corndogs.OnTimer(each.Name, each.S.span()),
			"call":        corndogs.OnChild(each.Name, each.child(each.Steps), &value),
			"receive":     corndogs.OnMessage(each.Name, each.Topic, &value),
		}[each.Do])
	}
	winner, err := corndogs.First(ctx, s.Name, alternatives...)
	if err != nil {
		return nil, err
	}
	then, err := runAll(ctx, s.Then[winner])
	return []any{winner, value, then}, err
}
