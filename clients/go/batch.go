package corndogs

import (
	"context"
	"fmt"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
)

// Batch specifies when a batch starts: once it has Size tasks (1 to 1,000), or Linger after its first task arrived.
type Batch struct {
	Size   int
	Linger time.Duration
}

// Item is one task of a batch. The handler sets Result or Err, which have the effect of a handler's return values.
type Item[A, R any] struct {
	Args   A
	Job    *Job
	Result R
	Err    error
}

// HandleBatch is like [Task.Handle], for a handler that processes many tasks in one call and in one slot. If it returns
// an error or panics, all of them fail. A task that has failed before runs alone. The handler's context is canceled
// with [ErrLeaseLost] only if all of its tasks are lost.
func (t *Task[A]) HandleBatch(worker *Worker, batch Batch, handler func(context.Context, []*Item[A, None]) error) {
	handleBatch(worker, &t.definition, batch, handler)
}

// HandleBatch is like [Task.HandleBatch], for tasks that have results.
func (f *Func[A, R]) HandleBatch(worker *Worker, batch Batch, handler func(context.Context, []*Item[A, R]) error) {
	handleBatch(worker, &f.definition, batch, handler)
}

func handleBatch[A, R any](worker *Worker, defined *definition, batch Batch, call func(context.Context, []*Item[A, R]) error) {
	if batch.Size < 1 || batch.Size > maxBatch || batch.Linger < 0 {
		panic(fmt.Sprintf("corndogs: %s: a batch requires a Size from 1 to %d, and no negative Linger, got %+v", defined.name, maxBatch, batch))
	}
	register[A](worker, defined, batch, func(ctx context.Context, jobs []*Job) error {
		// The handler may reorder its slice.
		items, passed := make([]Item[A, R], len(jobs)), make([]*Item[A, R], len(jobs))
		for at, job := range jobs {
			items[at], passed[at] = Item[A, R]{Args: *job.arguments.(*A), Job: job}, &items[at]
		}
		err := call(ctx, passed)
		for at, job := range jobs {
			if job.itemErr = items[at].Err; job.task.KeepResult && defined.settings.request.KeepResult {
				job.setResult(encode(&items[at].Result))
			}
		}
		return err
	})
}

// openBatch is a batch that accepts more tasks.
type openBatch struct {
	jobs       []*Job
	full, done chan struct{}
	// Reserved when the batch closes.
	slot *slots.Slot
}

// joinBatch adds a job to its handler's open batch, and returns once the batch has ended. The first job's goroutine
// runs the batch. The link counts tasks, so it is resized to make the batch count as one.
func (r *workerRun) joinBatch(known *handler, job *Job, endTurn func()) {
	r.batchesMu.Lock()
	batch, isOpen := r.batches[known]
	if !isOpen {
		batch = &openBatch{full: make(chan struct{}), done: make(chan struct{})}
		r.batches[known] = batch
	}
	if batch.jobs = append(batch.jobs, job); len(batch.jobs) == known.batch.Size {
		r.closeBatch(known, batch)
		close(batch.full)
	}
	r.batchesMu.Unlock()
	endTurn()
	if isOpen {
		<-batch.done
		return
	}
	defer close(batch.done)
	r.resize(known.batch.Size - 1)
	select {
	case <-batch.full:
	case <-time.After(known.batch.Linger):
	case <-r.stopping.Done():
	}
	r.batchesMu.Lock()
	if r.batches[known] == batch {
		r.closeBatch(known, batch)
	}
	r.batchesMu.Unlock()
	r.resize(len(batch.jobs) - known.batch.Size)
	defer r.resize(1 - len(batch.jobs))
	batch.slot.Await(r.stopping.Done(), nil)
	r.process(known, batch.jobs, batch.slot)
}

// closeBatch makes a batch wait for a slot. The caller must hold batchesMu.
func (r *workerRun) closeBatch(known *handler, batch *openBatch) {
	delete(r.batches, known)
	batch.slot = r.slots.Reserve()
}

func (r *workerRun) resize(by int) {
	r.batchesMu.Lock()
	defer r.batchesMu.Unlock()
	before := min(r.batchRoom, r.maxBatchRoom)
	r.batchRoom += by
	r.link.Resize(min(r.batchRoom, r.maxBatchRoom) - before)
}

// hasFailed reports whether a task must run alone.
func (r *workerRun) hasFailed(task TaskInfo) bool {
	return task.FailedAttempts > 0 || task.Attempt > 1 && r.link.HasOldServer(r.over)
}
