package corndogs

import (
	"errors"
	"runtime/debug"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// reportOutcomes reports the outcomes of a task or a batch. The completions share one message.
func (r *workerRun) reportOutcomes(known *handler, jobs []*Job, outcomes []outcome) {
	var reports []func()
	prepare := func() {
		for at, job := range jobs {
			if ended := known.overrule(job, outcomes[at]); ended.complete != nil && ended.cause == nil {
				// The lease may only be unconfirmed, so the server decides.
				response := job.held.Send(ended.complete)
				reports = append(reports, func() { r.awaitCompletion(job, ended.complete, response) })
			} else {
				reports = append(reports, func() { r.reportUnfinished(job, ended) })
			}
		}
	}
	if len(jobs) == 1 {
		prepare()
	} else {
		r.link.Together(prepare)
	}
	concurrently(reports, func(report func()) { report() })
}

// concurrently calls do for all items, of which there must be at least one, and waits for the calls.
func concurrently[T any](items []T, do func(T)) {
	var others sync.WaitGroup
	defer others.Wait()
	for _, item := range items[1:] {
		others.Add(1)
		go func() {
			defer others.Done()
			do(item)
		}()
	}
	do(items[0])
}

func (r *workerRun) reportUnfinished(job *Job, ended outcome) {
	switch {
	case ended.cause == ErrSuspended:
	case ended.cause == ErrLeaseLost, job.held.Context.Err() != nil:
		job.Logger().Warn("task canceled or lease lost; abandoning the attempt")
	case ended.cause == ErrStopped:
		job.Logger().Info("task released unfinished because the worker is shutting down")
		r.sendFailureOrRelease(job, release(job.task, job.usedSoFar(), true))
	default:
		r.fail(job, ended)
	}
}

func (r *workerRun) fail(job *Job, ended outcome) {
	switch log := job.Logger().With("error", ended.fail.Message); {
	case ended.stack != nil:
		log.Error("handler panicked", "stack", string(ended.stack))
	case ended.fail.NotTried:
		log.Warn("task released without consuming an attempt")
	case ended.isDirective && ended.fail.RetryAfter > 0:
		log.Info("task released for a retry")
	default:
		log.Error("attempt failed")
	}
	if ended.fail.Used = job.usedSoFar(); ended.fail.NotTried || r.link.HasOldServer(r.over) {
		ended.fail.ErrorDetails = nil
	}
	if task := r.sendFailureOrRelease(job, ended.fail); task != nil && task.CurrentState == StateDead && r.onDead != nil {
		defer func() {
			if value := recover(); value != nil {
				job.Logger().Error("the OnDead hook panicked", "panic", value, "stack", string(debug.Stack()))
			}
		}()
		task.Payload = job.task.Payload
		r.onDead(r.abandoned, infoOf(task), ended.err)
	}
}

// sendFailureOrRelease returns the changed task if the OnDead hook needs it.
func (r *workerRun) sendFailureOrRelease(job *Job, act wire.Operation) *wire.Task {
	fail, isFailure := act.(*wire.Fail)
	send := func() (wire.OperationResult, error) {
		if isFailure && r.onDead != nil {
			return job.held.Call(r.over, act)
		}
		return job.held.Send(act)(r.over)
	}
	result, err := send()
	if isFailure && wire.CodeOf(err) == wire.InvalidArgument && fail.ErrorDetails != nil {
		// During a rolling upgrade, some nodes don't know this field.
		fail.ErrorDetails = nil
		result, err = send()
	}
	if isFailure && wire.CodeOf(err) == wire.InvalidArgument {
		// The handler specified an invalid unit or limit. Its failure must still be recorded.
		fail.Used, fail.PauseLimits = nil, nil
		job.Logger().Warn("the server rejected the attempt's reported usage or limit pauses", "error", err)
		result, err = send()
	}
	if err != nil {
		job.Logger().Warn("release failed; this worker no longer holds the task, or its lease will expire instead", "error", err)
	}
	return result.Task
}

// awaitCompletion holds the task while the queue of a next task is full. That is not a failure, because the work is
// done.
func (r *workerRun) awaitCompletion(job *Job, complete *wire.Complete, response link.Response) {
	_, err := response(r.over)
	for tries := 2; complete.NextTask != nil && wire.IsQueueFull(err); tries++ {
		if r.full.IsDue("") {
			job.Logger().Warn("task finished, but held until the queue has capacity for its next tasks", "error", err)
		}
		select {
		case <-time.After(nodes.Backoff(tries)):
			err = job.held.Apply(r.over, complete)
		case <-job.held.Context.Done():
			r.reportUnfinished(job, outcome{cause: ErrLeaseLost})
			return
		case <-r.graceOver.Done():
			r.reportUnfinished(job, outcome{cause: ErrStopped})
			return
		}
	}
	switch code := wire.CodeOf(err); {
	case err == nil:
	case link.IsLeaseLost(err) && (complete.NextTask == nil || !wire.IsPermanent(err)):
		job.Logger().Warn("task not completed; abandoning the attempt", "error", err)
	case code == "" || code.IsRetryable():
		job.Logger().Error("completion not confirmed", "error", err)
	default:
		rejection := errors.New("the server rejected the completion: " + err.Error())
		if wire.IsPermanent(err) {
			// A retry would repeat the work, and be rejected again.
			rejection = Dead(rejection)
		}
		r.fail(job, failed(job.task, rejection))
	}
}
