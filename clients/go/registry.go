package corndogs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// handler is a type-erased handler function of the application.
type handler struct {
	*definition
	// The zero value means that the handler receives single tasks.
	batch Batch
	// The definition's limit, or else the worker's.
	timeLimit time.Duration
	// The settings of a task whose arguments have their zero value.
	sample settings
	// decode sets a job's arguments, which call passes to the handler.
	decode func(*Job) error
	call   func(context.Context, []*Job) error
}

func handle[A any](worker *Worker, defined *definition, call func(context.Context, *Job, A) error) {
	register[A](worker, defined, Batch{}, func(ctx context.Context, jobs []*Job) error {
		return call(ctx, jobs[0], *jobs[0].arguments.(*A))
	})
}

func register[A any](worker *Worker, defined *definition, batch Batch, call func(context.Context, []*Job) error) {
	added := &handler{definition: defined, batch: batch, call: call, decode: func(job *Job) error {
		arguments, err := decodeArguments[A](job.Task.Payload)
		job.arguments = &arguments
		return err
	}}
	added.timeLimit, added.sample = cmp.Or(defined.settings.timeLimit, worker.timeLimit), sampleSettings[A](defined)
	worker.mu.Lock()
	defer worker.mu.Unlock()
	if worker.hasRun {
		panic("corndogs: the handler of " + defined.name + " was registered after Worker.Run")
	}
	for _, name := range defined.names() {
		if worker.byName[name] != nil {
			panic("corndogs: the worker has two handlers named " + name)
		}
		worker.byName[name] = added
	}
	worker.handlers = append(worker.handlers, added)
}

// warnAboutHandlers logs the options that can't have their effect. It follows the last registration.
func (w *Worker) warnAboutHandlers() {
	for at, known := range w.handlers {
		if known.batch.Size > 0 && known.settings.handlesCancel {
			w.client.warnOnce(known.name + ": a batch handler cannot handle cancellations, because it has no durable steps")
		}
		for _, earlier := range w.handlers[:at] {
			if known.hasKeysOf(earlier) {
				w.client.warnOnce(fmt.Sprintf("%s and %s have the same unique keys in queue %q, so a live task of one prevents the other's; %s",
					earlier.name, known.name, known.sample.request.Queue, collisionRemedy))
			}
		}
	}
}

// state is empty for the default state.
func (h *handler) state() string {
	return h.settings.request.CurrentState
}

func (w *Worker) handlersIn(state string) []*handler {
	return slices.DeleteFunc(slices.Clone(w.handlers), func(known *handler) bool { return known.state() != state })
}

// handlerOfStage returns the handler that is defined for a task's stage, or nil. A task keeps the name of its first
// stage's function, so the only handler of a stage gets tasks of any name.
func (w *Worker) handlerOfStage(task *wire.Task) *handler {
	stage := cmp.Or(task.Stage, StateWaiting)
	if named := w.byName[task.Metadata[functionKey]]; named != nil && cmp.Or(named.state(), StateWaiting) == stage {
		return named
	}
	staged := slices.DeleteFunc(w.handlersIn(stage), func(known *handler) bool {
		return known.settings.request.Queue != task.Queue && len(w.handlers) > 1
	})
	if len(staged) != 1 {
		return nil
	}
	return staged[0]
}

// handlerOf finds the handler of a task's stage, or else the one that the task names. A task without a name, such as
// one from the command line, gets the only handler of its queue.
func (w *Worker) handlerOf(task *wire.Task) (*handler, error) {
	if found := w.handlerOfStage(task); found != nil {
		return found, nil
	}
	name, isNamed := task.Metadata[functionKey]
	if found := w.byName[name]; found != nil && found.state() == "" {
		return found, nil
	}
	var names []string
	for _, known := range w.handlersIn("") {
		if known.settings.request.Queue == task.Queue || len(w.handlers) == 1 {
			names = append(names, known.name)
		}
	}
	if !isNamed && len(names) == 1 {
		return w.byName[names[0]], nil
	}
	if stage := cmp.Or(task.Stage, StateWaiting); stage != StateWaiting || w.byName[name] != nil {
		return nil, fmt.Errorf("this worker has no function %q for the stage %q; to handle all of its tasks, give exactly one definition of this queue InState(%[2]q)", name, stage)
	}
	slices.Sort(names)
	if !isNamed {
		return nil, fmt.Errorf("the task does not specify a function; set function=NAME in its metadata (this worker has %q)", names)
	}
	return nil, fmt.Errorf("this worker has no function %q (it has %q); if it was renamed, add Aliases(%[1]q)", name, names)
}
