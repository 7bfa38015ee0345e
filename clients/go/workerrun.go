package corndogs

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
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
	link  *link.Link
	claim wire.Claim
	full  nodes.LogThrottle
	// The shutdown phases, in order: no handler starts; handlers are canceled; they are abandoned; nothing more is
	// sent.
	stopping, graceOver, abandoned, over phase
	// Limits the running handlers if the link holds more tasks than there are slots, with prefetch or batch handlers.
	slots *slots.Queue

	batchesMu sync.Mutex
	batches   map[*handler]*openBatch
	// How many additional tasks the batches need, and how many of them the link may hold.
	batchRoom, maxBatchRoom int
}

// phase is a context that is done once the phase has begun.
type phase struct {
	context.Context
	begin context.CancelFunc
}

func newWorkerRun(ctx context.Context, worker *Worker, claim wire.Claim) *workerRun {
	r := &workerRun{Worker: worker, claim: claim, batches: map[*handler]*openBatch{}, maxBatchRoom: math.MaxInt}
	largestBatch := 1
	for _, known := range worker.handlers {
		largestBatch = max(largestBatch, known.batch.Size)
	}
	if largestBatch > 1 || worker.prefetch > 0 {
		r.slots = slots.New(worker.concurrency)
	}
	if worker.prefetch > 0 {
		// Prefetch counts tasks, so a batch that waits for a slot gets no room of its own.
		r.maxBatchRoom = worker.concurrency * (largestBatch - 1)
	}
	for _, each := range []*phase{&r.stopping, &r.graceOver, &r.abandoned, &r.over} {
		each.Context, each.begin = context.WithCancel(context.WithoutCancel(ctx))
	}
	r.link = link.New(worker.client.nodes, claim, worker.concurrency, worker.prefetch, r.work)
	return r
}

func (r *workerRun) run(ctx context.Context) (err error) {
	r.client.log().Info("started: claiming tasks", "queues", strings.Join(r.claim.Queues, ","),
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
	if tasks, _ := r.link.Holds(); tasks > 0 {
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

// work processes a task, and reports its outcome to the server.
func (r *workerRun) work(held *link.HeldTask) {
	task := held.Task
	store := &link.StepStore{Held: held, Context: r.over}
	job := newJob(r.Worker, task, steps.New(store, task.StepCount > 0), held.Report)
	job.held, store.Used = held, job.usedSoFar
	endTurn := held.AwaitTurn()
	switch known, err := r.handlerOf(task); {
	case err != nil:
		endTurn()
		r.fail(job, failed(task, retryElsewhere(job.Task.Attempt, err)))
	case known.batch.Size > 1 && !r.hasFailed(job.Task):
		r.joinBatch(known, job, endTurn)
	default:
		reserved := r.slots.Reserve()
		endTurn()
		reserved.Await(r.stopping.Done(), held.Context.Done())
		r.process(known, []*Job{job}, reserved)
	}
}

// process runs the handler of a task or a batch in its slot, unless the tasks are lost or the worker is shutting down.
func (r *workerRun) process(known *handler, all []*Job, reserved *slots.Slot) {
	defer reserved.Release()
	var jobs []*Job
	for _, job := range all {
		if job.held.HasLease() {
			jobs = append(jobs, job)
		} else {
			job.Logger().Warn("lease lost before the handler started")
		}
	}
	switch {
	case len(jobs) == 0:
	case r.stopping.Err() != nil:
		// A pending claim of this worker would otherwise take the tasks again.
		<-r.link.Drained()
		concurrently(jobs, func(job *Job) { r.sendFailureOrRelease(job, release(job.task, nil, false)) })
	default:
		r.runHandler(known, jobs, reserved)
	}
}

// runHandler runs the handler until it returns or is abandoned. A handler whose lease is lost keeps its slot.
func (r *workerRun) runHandler(known *handler, jobs []*Job, reserved *slots.Slot) {
	ctx, cancel := whileAnyIsHeld(jobs)
	defer cancel(nil)
	ctx, stop := known.withTimeLimit(ctx)
	defer stop()
	done := make(chan []outcome, 1)
	go r.attempt(ctx, known, jobs, done)
	var late, overdue <-chan time.Time
	if limit := known.settings.timeLimit; limit > 0 {
		late, overdue = time.After(max(limit, limit+timeLimitSlack)), time.After(max(limit, limit+cleanUpFor))
	}
	for graceOver := r.graceOver.Done(); ; graceOver = nil {
		select {
		case ended := <-done:
			cancel(nil)
			if !slices.ContainsFunc(ended, func(each outcome) bool { return each.complete == nil }) {
				// The next handler needn't wait for the server. A failure keeps the slot for the OnDead hook.
				reserved.Release()
			}
			r.reportOutcomes(known, jobs, ended)
			return
		case <-graceOver:
			cancel(ErrStopped)
			continue
		case <-r.abandoned.Done():
			cancel(ErrStopped)
		case <-late:
			<-ctx.Done()
		}
		break
	}
	r.reportOutcomes(known, jobs, slices.Repeat([]outcome{{cause: context.Cause(ctx)}}, len(jobs)))
	select {
	case <-done:
		return
	case <-overdue:
	case <-r.abandoned.Done():
	}
	if r.halted.Err() == nil {
		jobs[0].Logger().Warn("handler is still running after its context ended; abandoning it")
	}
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
				cancel(ErrLeaseLost)
			}
		})
	}
	return ctx, cancel
}
