package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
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
	Mode   string          `json:"mode,omitempty"`
	S      seconds         `json:"s,omitempty"`
	FirstS *seconds        `json:"first_s,omitempty"`
	Times  int             `json:"times,omitempty"`
	Queue  string          `json:"queue,omitempty"`
	Tokens int64           `json:"tokens,omitempty"`
	Limit  any             `json:"limit,omitempty"`
	Value  json.RawMessage `json:"value,omitempty"`
	Bytes  int             `json:"bytes,omitempty"`
	Text   string          `json:"text,omitempty"`
	Cause  string          `json:"cause,omitempty"`
	Case   string          `json:"case,omitempty"`

	State    string `json:"state,omitempty"`
	Priority *int64 `json:"priority,omitempty"`

	Name     string   `json:"name,omitempty"`
	Timeout  seconds  `json:"timeout_s,omitempty"`
	After    seconds  `json:"after_s,omitempty"`
	Swallow  bool     `json:"swallow,omitempty"`
	Steps    []step   `json:"steps,omitempty"`
	Children [][]step `json:"children,omitempty"`
	Signals  []string `json:"signals,omitempty"`

	Tag         string            `json:"tag,omitempty"`
	Topic       string            `json:"topic,omitempty"`
	Function    string            `json:"function,omitempty"`
	UniqueKey   string            `json:"unique_key,omitempty"`
	MaxAttempts int               `json:"max_attempts,omitempty"`
	Backoff     seconds           `json:"backoff_s,omitempty"`
	Cooperative bool              `json:"cooperative,omitempty"`
	Throttles   bool              `json:"throttles,omitempty"`
	UntilCancel bool              `json:"until_cancel,omitempty"`
	Rethrow     bool              `json:"rethrow,omitempty"`
	IfLast      bool              `json:"if_last,omitempty"`
	Settles     bool              `json:"settles,omitempty"`
	Group       bool              `json:"group,omitempty"`
	ByItem      bool              `json:"by_item,omitempty"`
	Of          []step            `json:"of,omitempty"`
	Catch       map[string][]step `json:"catch,omitempty"`
	Then        map[string][]step `json:"then,omitempty"`
}

func act(ctx context.Context, wanted steps) (result any, err error) {
	task := corndogs.JobFrom(ctx).Task
	say(object{"event": "begun", "task": task.UUID, "attempt": task.Attempt, "last": corndogs.JobFrom(ctx).IsLastAttempt()})
	for _, step := range wanted.Steps {
		switch step.Do {
		case "parts":
			result, err = partResults(ctx)
		case "return_long":
			result = strings.Repeat("x", step.Bytes)
		case "work", "block", "spin", "wait", "stay", "child", "report", "log", "log_record", "submit", "next", "move", "use", "fail", "fail_first", "refuse":
			err = step.run(ctx)
		default:
			result, err = step.runDurable(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	say(object{"event": "ended", "task": task.UUID})
	return result, nil
}

func partResults(ctx context.Context) (results []any, err error) {
	parts, err := corndogs.Parts[any](ctx)
	for _, part := range parts {
		results = append(results, part.Result)
	}
	return results, err
}

func (s step) run(ctx context.Context) (err error) {
	job := corndogs.JobFrom(ctx)
	isEarly := job.Task.Attempt <= s.Times
	switch s.Do {
	case "work":
		if s.FirstS != nil && job.Task.FailedAttempts == 0 {
			s.S = *s.FirstS
		}
		return writeLedger(ctx, s.S.span(), s.Mode, job)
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
	case "log":
		for number := range max(s.Times, 1) {
			slog.InfoContext(ctx, fmt.Sprint(s.Text, " ", number))
			runtime.Gosched()
		}
	case "log_record":
		logRecord(ctx, s.Case)
	case "submit":
		_, err = actTask.Submit(ctx, job.Client(), steps{[]step{}}, corndogs.Queue(s.Queue), corndogs.Unique(s.UniqueKey))
	case "next":
		options := []corndogs.Option{corndogs.Queue(s.Queue), corndogs.InState(s.State)}
		for number := range s.Times {
			options = append(options, corndogs.Label(fmt.Sprint("key", number), "value"))
		}
		job.Next(actTask.With(steps{[]step{}}, options...))
	case "move":
		var options []corndogs.MoveOption
		if s.Steps != nil {
			options = append(options, corndogs.MoveArgs(steps{s.Steps}))
		}
		if s.Priority != nil {
			options = append(options, corndogs.MovePriority(*s.Priority))
		}
		job.Move(s.State, options...)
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
			return corndogs.Throttled(s.S.span(), nil, s.Limit.(string))
		}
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

var hooks = map[string]corndogs.WorkerOption{
	"around": corndogs.Around(func(ctx context.Context, next func(context.Context) error) error {
		task := corndogs.JobFrom(ctx).Task.UUID
		say(object{"event": "around", "task": task})
		defer say(object{"event": "left", "task": task})
		_ = wait(ctx, true)
		return next(ctx)
	}),
	"on_dead": corndogs.OnDead(func(_ context.Context, task corndogs.TaskInfo, _ error) {
		say(object{"event": "on_dead", "task": task.UUID})
		<-gone
		say(object{"event": "left", "task": task.UUID})
	}),
}

// writeLedger is the step work.
func writeLedger(ctx context.Context, span time.Duration, mode string, jobs ...*corndogs.Job) (err error) {
	write := func(event string) {
		at := float64(time.Now().UnixMicro()) / 1e6
		for _, job := range jobs {
			say(object{"event": event, "task": job.Task.UUID, "attempt": job.Task.Attempt, "at": at, "finished": err == nil})
		}
	}
	write("start")
	var canceled <-chan struct{}
	switch mode {
	case "crash":
		os.Exit(9)
	case "cooperative":
		canceled = ctx.Done()
	}
	select {
	case <-canceled:
		err = ctx.Err()
	case <-time.After(span):
	}
	write("stop")
	return err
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
	if items[0].Args.Mode == "work" {
		var jobs []*corndogs.Job
		for _, item := range items {
			jobs = append(jobs, item.Job)
		}
		return writeLedger(ctx, time.Duration(numbers[0])*time.Millisecond, "stubborn", jobs...)
	}
	for _, item := range items {
		item.Job.Used("tokens", item.Args.N)
		switch item.Result = 2 * item.Args.N; item.Args.Mode {
		case "wait":
			if err := wait(ctx, false); err != nil {
				return err
			}
		case "error":
			item.Err = fmt.Errorf("bad item %d", item.Args.N)
		case "move":
			item.Job.Move("paid")
		case "retry":
			item.Err = corndogs.RetryAfter(100*time.Second, nil)
		case "raise":
			return errors.New("bad batch")
		}
	}
	return nil
}
