package corndogs

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/tasklogs"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// How long a handler may take to clean up after it is canceled.
	cleanUpFor = 5 * time.Second
	// How long releasing the tasks may take after that.
	releaseFor = 10 * time.Second
	// How long a handler may take after its time limit to return its own error, before the attempt fails without it.
	timeLimitSlack = 500 * time.Millisecond
)

// workerRun is the state of a worker from startup to shutdown.
type workerRun struct {
	*Worker
	link *link.Link
	// Nil if task logs are off.
	logs *tasklogs.Sender
	// The shutdown phases, in order: no handler starts; handlers are canceled; they are abandoned; nothing more is
	// sent.
	stopping, graceOver, abandoned, over phase
	// The jobs whose OnDead hooks are running.
	inDeadHook sync.Map
}

// phase is a context that is done once the phase has begun.
type phase struct {
	context.Context
	begin context.CancelFunc
}

func newWorkerRun(ctx context.Context, worker *Worker, claim wire.Claim, logs *tasklogs.Sender) *workerRun {
	r := &workerRun{Worker: worker, logs: logs}
	for _, each := range []*phase{&r.stopping, &r.graceOver, &r.abandoned, &r.over} {
		each.Context, each.begin = context.WithCancel(context.WithoutCancel(ctx))
	}
	hasBatches := slices.ContainsFunc(r.handlers, func(known *handler) bool { return known.batch.Size > 0 })
	r.link = link.New(worker.client.nodes, link.Options{
		Claim: claim, Concurrency: r.concurrency, Prefetch: r.prefetch, AutoPrefetch: r.autoPrefetch && !hasBatches,
		MaxAbandoned: r.maxAbandoned, Batching: r.batching, Work: r.work, GraceOver: r.graceOver.Done(),
	})
	return r
}

func (r *workerRun) run(ctx context.Context) (err error) {
	log := r.client.log()
	if r.state != "" {
		log = log.With("state", r.state)
	}
	log.Info("started: claiming tasks", "queues", strings.Join(r.link.Claim.Queues, ","),
		"addresses", strings.Join(r.client.config.Addresses, ","), "concurrency", r.concurrency)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err = r.link.Run(r.over)
	}()
	select {
	case <-ctx.Done():
	case <-r.halted.Done():
	case <-ended:
	}
	r.shutDown()
	<-ended
	return err
}

func (r *workerRun) shutDown() {
	defer r.over.begin()
	r.stopping.begin()
	grace, drained := time.After(r.grace), r.link.Drain()
	tasks, _ := r.link.Holds()
	r.client.log().Info("stopping: waiting for running tasks", "tasks", tasks, "grace", r.grace)
	r.waitForTasks(grace, r.halted.Done())
	r.graceOver.begin()
	r.waitForTasks(time.After(cleanUpFor), r.halted.Done())
	r.abandoned.begin()
	<-drained
	r.waitForTasks(time.After(releaseFor), nil)
	r.link.FlushReports()
	tasks, _ = r.link.Holds()
	for job := range r.inDeadHook.Range {
		job.(*Job).Logger().Warn("the worker stops before the task's OnDead hook has finished")
		tasks--
	}
	if tasks > 0 {
		r.client.log().Warn("cannot report the outcome of some tasks to the server; they will be delivered again", "tasks", tasks)
	}
}

func (r *workerRun) waitForTasks(timeout <-chan time.Time, hurry <-chan struct{}) {
	_, none := r.link.Holds()
	select {
	case <-none:
	case <-timeout:
	case <-hurry:
	}
}

func (r *workerRun) batching(task *wire.Task) slots.Batching {
	known, err := r.handlerOf(task)
	if err != nil {
		return slots.Batching{}
	}
	return slots.Batching{Function: known.name, Size: known.batch.Size, Linger: known.batch.Linger}
}

// work processes the tasks of a slot, and reports their outcomes to the server.
func (r *workerRun) work(tasks []*link.HeldTask, slot slots.Slot) {
	known, err := r.handlerOf(tasks[0].Task)
	if err == nil {
		_, maxAttempts := known.settings.fallbacks()
		link.ConfirmStarts(tasks, maxAttempts)
	}
	var jobs []*Job
	var actions []func()
	for _, held := range tasks {
		store := &link.StepStore{Held: held, Context: r.over}
		job := newJob(r.Worker, held.Task, steps.New(store, held.Task), held.Report)
		job.held, store.Used = held, job.usedSoFar
		switch state := held.Begin(); {
		case state == link.Lost:
			job.Logger().Warn("lease lost before the handler started")
			held.Follow(false)
		case state == link.Unstarted:
			actions = append(actions, func() { r.releaseUnstarted(job) })
		case err != nil:
			held.HandlerEnded()
			r.fail(job, declined(job.task, wire.UnknownFunction, err))
		default:
			job.fallbackBackoff, job.fallbackMaxAttempts = known.settings.fallbacks()
			if known.batch.Size == 0 {
				job.log = r.logs.Open(job.task.Lease())
			}
			jobs = append(jobs, job)
		}
	}
	if len(jobs) > 0 {
		actions = append(actions, func() { r.runHandler(known, jobs, slot) })
	}
	concurrently(actions)
}

// runHandler runs the handler until it returns or the worker stops. Whatever ends the attempts, a handler that is still
// running cleanUpFor later is abandoned.
func (r *workerRun) runHandler(known *handler, jobs []*Job, slot slots.Slot) {
	ctx, cancel := whileAnyIsHeld(jobs)
	defer cancel(nil)
	ctx, stop := known.withTimeLimit(ctx, jobs[0])
	defer stop()
	done := make(chan []outcome, 1)
	go r.attempt(ctx, known, jobs, done)
	var late, overdue <-chan time.Time
	leased, revoked, isAbandoned := jobs, jobs[0].held.Revoked(), false
	for graceOver, interrupted, awaitsResult := r.graceOver.Done(), ctx.Done(), true; awaitsResult; {
		select {
		case ended := <-done:
			cancel(nil)
			jobs[0].journal.AwaitRunning(cleanUpFor)
			recordEnd(jobs)
			r.reportOutcomes(known, jobs, ended, slot)
			return
		case <-graceOver:
			graceOver = nil
			cancel(ErrStopped)
		case <-interrupted:
			interrupted = nil
			if deadline, ok := ctx.Deadline(); ok {
				late = time.After(time.Until(deadline.Add(timeLimitSlack)))
			}
		case <-revoked:
			if leased = leased[1:]; len(leased) > 0 {
				revoked = leased[0].held.Revoked()
			} else if revoked, overdue = nil, time.After(cleanUpFor); slices.ContainsFunc(jobs, hasOverrun) {
				late, interrupted = time.After(timeLimitSlack), nil
			}
		case <-overdue:
			// After a lost lease, the server may still accept the result.
			r.abandon(jobs, slot)
			isAbandoned = true
		case <-r.abandoned.Done():
			cancel(ErrStopped)
			awaitsResult = false
		case <-late:
			overdue, awaitsResult = cmp.Or(overdue, time.After(cleanUpFor-timeLimitSlack)), false
		}
	}
	if isAbandoned {
		<-follow(jobs, done)
		return
	}
	cause := context.Cause(ctx)
	if r.abandoned.Err() == nil && jobs[0].held.MayBeKept() {
		cause = ErrTimeLimit
	}
	r.reportOutcomes(known, jobs, slices.Repeat([]outcome{{cause: cause}}, len(jobs)), slot)
	ended := follow(jobs, done)
	select {
	case <-ended:
		return
	case <-overdue:
	case <-r.abandoned.Done():
	}
	r.abandon(jobs, slot)
	<-ended
}

// abandon stops waiting for a handler, and reuses its slot if MaxAbandoned allows that.
func (r *workerRun) abandon(jobs []*Job, slot slots.Slot) {
	if log := jobs[0].Logger(); !slot.Abandon() && r.stopping.Err() == nil {
		log.Error("handler is still running after its attempt ended, and keeps its slot because the limit of abandoned handlers "+
			"is reached; restart the worker, and add timeouts to the calls that hang", "max_abandoned", r.maxAbandoned)
	} else if r.halted.Err() == nil {
		log.Warn("handler is still running after its context ended; abandoning it")
	}
	for _, job := range jobs {
		job.held.Abandon()
	}
}

func hasOverrun(job *Job) bool {
	return job.held.Overrun() != nil
}

func recordEnd(jobs []*Job) {
	for _, job := range jobs {
		job.held.HandlerEnded()
	}
}

// follow reports on a handler that has outlived its attempt. The channel is closed once it has returned.
func follow(jobs []*Job, done <-chan []outcome) <-chan struct{} {
	for _, job := range jobs {
		job.held.Follow(true)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		<-done
		recordEnd(jobs)
	}()
	return ended
}

// whileAnyIsHeld returns a context that ends when the leases of all jobs have ended.
func whileAnyIsHeld(jobs []*Job) (context.Context, context.CancelCauseFunc) {
	if len(jobs) == 1 {
		return context.WithCancelCause(jobs[0].held.Context)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(jobs[0].held.Context))
	var lost atomic.Int32
	for _, job := range jobs {
		context.AfterFunc(job.held.Context, func() {
			if int(lost.Add(1)) == len(jobs) {
				cancel(context.Cause(job.held.Context))
			}
		})
	}
	return ctx, cancel
}
