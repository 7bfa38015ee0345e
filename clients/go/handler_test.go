package corndogs

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func runOnce(ctx context.Context, task wire.Task, handler func(context.Context, None) error) outcome {
	worker, done := NewWorker(OpenInPlace(nil)), make(chan []outcome, 1)
	NewTask[None]("test").Handle(worker, handler)
	worker.attempt(ctx, worker.handlers[0], []*Job{newJob(worker, &task, steps.New(nil, &task), nil)}, done)
	return (<-done)[0]
}

func TestOnlyAHandlerThatCheckedItsEndedContextIsUnfinished(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(ErrStopped)
	for name, use := range map[string]func(context.Context) any{
		"JobFrom": func(ctx context.Context) any { return JobFrom(ctx) },
		"Done":    func(ctx context.Context) any { return ctx.Done() },
		"Err":     func(ctx context.Context) any { return ctx.Err() },
		"Cause":   func(ctx context.Context) any { return context.Cause(ctx) },
	} {
		ended := runOnce(ctx, wire.Task{}, func(ctx context.Context, _ None) error {
			use(ctx)
			return nil
		})
		if (ended.cause == nil) != (name == "JobFrom") {
			t.Errorf("%s: got the cause %v", name, ended.cause)
		}
	}
}

func explode(context.Context, None) error { panic("no more") }

func TestErrorsHaveATypeAndPanicsALocation(t *testing.T) {
	if got := *detailsOf(Dead(fmt.Errorf("loading: %w", &fs.PathError{Err: fs.ErrNotExist}))); got != (wire.ErrorDetails{ErrorType: "*fs.PathError"}) {
		t.Errorf("got %+v", got)
	}
	got := runOnce(t.Context(), wire.Task{}, explode).fail.ErrorDetails
	if got.Location != "handler_test.go in go.explode" || !strings.Contains(got.StackTrace, "explode") {
		t.Errorf("got %+v", got)
	}
}
