package corndogs

import (
	"errors"
	"runtime/debug"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// reportOutcomes reports the outcomes of a batch. Its completions and the next claim share one message, and therefore
// one log entry on the server.
func (r *workerRun) reportOutcomes(known *handler, jobs []*Job, outcomes []outcome, slot slots.Slot) {
	var reports []func()
	r.link.Together(func() {
		completed, retained := 0, 0
		for at, job := range jobs {
			ended := known.overrule(job, outcomes[at])
			if ended.complete == nil || ended.cause != nil {
				reports = append(reports, func() { r.reportUnfinished(job, ended) })
				continue
			}
			// The lease may only be unconfirmed, so the server decides.
			response := job.held.Complete(*ended.complete)
			reports = append(reports, func() { r.awaitCompletion(job, response) })
			// A next task may have to wait for queue capacity.
			if completed++; ended.complete.NextTask != nil {
				retained++
			}
		}
		// A failure keeps the slot for the OnDead hook.
		if completed == len(jobs) {
			slot.Vacate(retained)
		}
	})
	concurrently(reports)
}

// concurrently runs the actions, the last one in this goroutine, and waits for them.
func concurrently(actions []func()) {
	var others sync.WaitGroup
	defer others.Wait()
	for ; len(actions) > 1; actions = actions[1:] {
		others.Add(1)
		go func(action func()) {
			defer others.Done()
			action()
		}(actions[0])
	}
	if len(actions) == 1 {
		actions[0]()
	}
}

func (r *workerRun) releaseUnstarted(job *Job) {
	if r.stopping.Err() != nil {
		// A pending claim of this worker would otherwise take the task again.
		<-r.link.Drained()
	}
	r.end(job, &wire.Release{Lease: job.task.Lease()})
}

func (r *workerRun) reportUnfinished(job *Job, ended outcome) {
	job.log.End(false)
	switch {
	case ended.cause == ErrSuspended:
	case errors.Is(ended.err, ErrTimeLimit) && job.held.MayBeKept(), ended.fail != nil && hasOverrun(job):
		r.fail(job, ended)
	case ended.cause == ErrLeaseLost, job.held.Context.Err() != nil:
		job.Logger().Warn("task canceled or lease lost; abandoning the attempt")
		job.held.Follow(false)
	case errors.As(ended.cause, &steps.Replay{}):
		job.Logger().Warn(ended.cause.Error())
		r.end(job, &wire.Release{Lease: job.task.Lease(), HasBegun: true, Used: job.usedSoFar()})
	case ended.cause == ErrStopped:
		job.Logger().Info("task released unfinished because the worker is shutting down")
		if r.graceOver.Err() == nil && r.stopping.Err() != nil {
			// A pending claim of this worker would otherwise take the task again.
			<-r.link.Drained()
		}
		r.end(job, &wire.Release{Lease: job.task.Lease(), HasBegun: true, Used: job.usedSoFar()})
	default:
		r.fail(job, ended)
	}
}

func (r *workerRun) fail(job *Job, ended outcome) {
	if !ended.isDirective || ended.fail.RetryAfter < 0 {
		job.explainEmptyLog()
	}
	switch log := job.Logger().With("error", ended.fail.Message); {
	case ended.stack != nil:
		log.Error("handler panicked", "stack", string(ended.stack))
	case ended.fail.NotTried, ended.releaseCause != "":
		log.Warn("task released without consuming an attempt")
	case ended.isDirective && ended.fail.RetryAfter > 0:
		log.Info("task released for a retry")
	default:
		log.Error("attempt failed")
	}

	fail := ended.fail
	fail.Used, fail.FallbackMaxAttempts = job.usedSoFar(), job.fallbackMaxAttempts
	if !errors.Is(ended.err, ErrTimeLimit) {
		fail.FailedStep = job.journal.FailedStep(fail.Message)
	}
	if fail.RetryAfter == 0 {
		fail.FallbackBackoff = &job.fallbackBackoff
	} else if fail.NotTried {
		fail.ErrorDetails = nil
	}
	var operation wire.Operation = fail
	if ended.releaseCause != "" {
		operation = &wire.Release{Lease: job.task.Lease(), Cause: ended.releaseCause, Message: fail.Message}
	}

	if task := r.end(job, operation); task.CurrentState == StateDead && r.onDead != nil {
		r.inDeadHook.Store(job, nil)
		defer func() {
			r.inDeadHook.Delete(job)
			if value := recover(); value != nil {
				job.Logger().Error("the OnDead hook panicked", "panic", value, "stack", string(debug.Stack()))
			}
		}()
		task.LastError, task.Used, task.UpdateTime = fail.Message, fail.Used, wire.Nanoseconds(time.Now())
		task.FailedAttempts++
		r.onDead(r.abandoned, infoOf(&task), ended.err)
	}
}

// end sends a failure or a release. It returns a copy of the task, with its new state.
func (r *workerRun) end(job *Job, operation wire.Operation) wire.Task {
	task := *job.task
	task.FailedAttempts = wire.Int(job.failures())
	var err error
	if task.CurrentState, err = job.held.End(r.over, operation); err != nil && !hasOverrun(job) {
		job.Logger().Warn("release failed; this worker no longer holds the task, or its lease will expire instead", "error", err)
	}
	return task
}

func (r *workerRun) awaitCompletion(job *Job, response link.Response) {
	result, err := response(r.over)
	job.log.End(err == nil && result.State != StateCanceled && !job.journal.HasRaisedCancel.Load())
	switch code := wire.CodeOf(err); {
	case err == nil:
	case wire.IsFull(err):
		r.reportUnfinished(job, outcome{cause: ErrStopped})
	case hasOverrun(job):
		r.fail(job, overran(job))
	case link.IsLeaseLost(err) && !wire.IsPermanent(err):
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
