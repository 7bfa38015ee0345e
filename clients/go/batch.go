package corndogs

import (
	"context"
	"fmt"
	"time"
)

// Batch specifies when a batch starts: once it has Size tasks (1 to 1,000), or Linger after its first task arrived.
// If one of the worker's queues has [OrderBy], a batch lingers at most 50 ms.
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
