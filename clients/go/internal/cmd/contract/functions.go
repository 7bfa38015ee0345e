package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

var (
	actTask    = corndogs.NewFunc[steps, any]("act")
	valuesTask = corndogs.NewFunc[values, object]("values")
	bulkTask   = corndogs.NewFunc[item, int64]("bulk")

	// Closed when waiting handlers may continue.
	gone  = make(chan struct{})
	letGo = sync.OnceFunc(func() { close(gone) })
)

type values struct {
	Integer int64             `json:"integer"`
	Number  float64           `json:"number"`
	Text    string            `json:"text"`
	Truth   bool              `json:"truth"`
	Day     string            `json:"day"`
	Moment  time.Time         `json:"moment"`
	Price   string            `json:"price"`
	Key     string            `json:"key"`
	Color   string            `json:"color"`
	Days    []string          `json:"days"`
	Keys    map[string]string `json:"keys"`
	Nothing *string           `json:"nothing"`
}

func tell(_ context.Context, v values) (object, error) {
	return object{
		"integer": strconv.FormatInt(v.Integer, 10), "number": 2 * v.Number, "text": strings.ToUpper(v.Text), "truth": !v.Truth,
		"day": v.Day, "moment": v.Moment.UTC(), "price": v.Price, "key": v.Key, "color": v.Color,
		"days": v.Days, "keys": v.Keys, "nothing": v.Nothing,
	}, nil
}

type steps struct {
	Steps []step `json:"steps"`
}

type step struct {
	Do     string          `json:"do"`
	S      seconds         `json:"s,omitempty"`
	Times  int             `json:"times,omitempty"`
	Queue  string          `json:"queue,omitempty"`
	Tokens int64           `json:"tokens,omitempty"`
	Limit  string          `json:"limit,omitempty"`
	Value  json.RawMessage `json:"value,omitempty"`
	Bytes  int             `json:"bytes,omitempty"`
	Text   string          `json:"text,omitempty"`
	Cause  string          `json:"cause,omitempty"`

	Name     string   `json:"name,omitempty"`
	Timeout  seconds  `json:"timeout_s,omitempty"`
	After    seconds  `json:"after_s,omitempty"`
	Swallow  bool     `json:"swallow,omitempty"`
	Steps    []step   `json:"steps,omitempty"`
	Children [][]step `json:"children,omitempty"`
	Signals  []string `json:"signals,omitempty"`
}

func act(ctx context.Context, wanted steps) (result any, err error) {
	task := corndogs.JobFrom(ctx).Task
	say(object{"event": "begun", "task": task.UUID, "attempt": task.Attempt, "last": corndogs.JobFrom(ctx).IsLastAttempt()})
	for _, step := range wanted.Steps {
		switch step.Do {
		case "return":
			result = step.Value
		case "return_long":
			result = strings.Repeat("x", step.Bytes)
		case "step", "wait_signal", "sleep", "call", "call_all", "first", "together":
			if result, err = step.runDurable(ctx); err != nil {
				return nil, err
			}
		default:
			if err := step.run(ctx); err != nil {
				return nil, err
			}
		}
	}
	say(object{"event": "ended", "task": task.UUID})
	return result, nil
}

func (s step) run(ctx context.Context) (err error) {
	job := corndogs.JobFrom(ctx)
	isEarly := job.Task.Attempt <= s.Times
	switch s.Do {
	case "block":
		<-gone
	case "spin":
		for end := time.Now().Add(s.S.span()); time.Now().Before(end); {
		}
	case "wait", "stay":
		return wait(ctx, s.Do == "stay")
	case "child":
		child := exec.Command("sleep", fmt.Sprint(s.S))
		if err = child.Start(); err == nil {
			say(object{"event": "child", "pid": child.Process.Pid})
		}
	case "report":
		for done := range int64(s.Times) {
			job.Report(done+1, int64(s.Times), "rows")
			time.Sleep(s.S.span() / time.Duration(s.Times))
		}
	case "submit":
		_, err = actTask.Submit(ctx, job.Client(), steps{[]step{}}, corndogs.Queue(s.Queue))
	case "next":
		options := []corndogs.Option{corndogs.Queue(s.Queue)}
		for number := range s.Times {
			options = append(options, corndogs.Label(fmt.Sprint("key", number), "value"))
		}
		job.Next(actTask.With(steps{[]step{}}, options...))
	case "use":
		job.Used("tokens", s.Tokens)
	case "fail":
		return fmt.Errorf("%s: %w", s.Text, errors.New(s.Cause))
	case "fail_first":
		if isEarly {
			return errors.New("not yet")
		}
	case "refuse":
		if isEarly {
			return corndogs.Throttled(s.S.span(), nil, s.Limit)
		}
	default:
		return fmt.Errorf("unknown step %q", s.Do)
	}
	return err
}

func wait(ctx context.Context, stays bool) error {
	select {
	case <-gone:
		return nil
	case <-ctx.Done():
	}
	say(object{"event": "cancelled", "task": corndogs.JobFrom(ctx).Task.UUID})
	if !stays {
		return ctx.Err()
	}
	<-gone
	return nil
}

func (s step) runDurable(ctx context.Context) (any, error) {
	options := []corndogs.Option{corndogs.Queue(s.Queue), corndogs.MaxAttempts(1)}
	switch s.Do {
	case "step":
		return corndogs.Step(ctx, s.Name, func(ctx context.Context) (json.RawMessage, error) {
			say(object{"event": "step", "task": corndogs.JobFrom(ctx).Task.UUID, "name": s.Name, "key": corndogs.StepKey(ctx)})
			time.Sleep(s.S.span())
			return s.Value, nil
		})
	case "wait_signal":
		time.Sleep(s.After.span())
		value, err := corndogs.Wait[int64](ctx, s.Name, cmp.Or(s.Timeout.span(), corndogs.Forever))
		if errors.Is(err, corndogs.ErrWaitTimeout) {
			return "timeout", nil
		} else if s.Swallow {
			return value, nil
		}
		return value, err
	case "sleep":
		return nil, corndogs.Sleep(ctx, s.Name, s.S.span())
	case "call":
		return actTask.Call(ctx, s.Name, steps{s.Steps}, options...)
	case "call_all":
		var children []corndogs.Submission
		for _, child := range s.Children {
			children = append(children, actTask.With(steps{child}, options...))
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
	}
	return together(ctx, s.Steps)
}

func together(ctx context.Context, all []step) (any, error) {
	results, errs := make([]any, len(all)), make([]error, len(all))
	var running sync.WaitGroup
	for at, step := range all {
		running.Add(1)
		go func() {
			defer running.Done()
			results[at], errs[at] = step.runDurable(ctx)
		}()
	}
	running.Wait()
	return results, errors.Join(errs...)
}

type item struct {
	N    int64  `json:"n"`
	Mode string `json:"mode"`
}

func bulk(ctx context.Context, items []*corndogs.Item[item, int64]) error {
	var numbers []int64
	for _, item := range items {
		numbers = append(numbers, item.Args.N)
	}
	say(object{"event": "batch", "items": numbers})
	for _, item := range items {
		item.Job.Used("tokens", item.Args.N)
		switch item.Result = 2 * item.Args.N; item.Args.Mode {
		case "wait":
			if err := wait(ctx, false); err != nil {
				return err
			}
		case "error":
			item.Err = fmt.Errorf("bad item %d", item.Args.N)
		case "retry":
			item.Err = corndogs.RetryAfter(100*time.Second, nil)
		case "raise":
			return errors.New("bad batch")
		}
	}
	return nil
}
