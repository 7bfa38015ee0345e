package corndogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/memory"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The server's limit on the result of a task that is not a child.
const maxOwnResultBytes = 64 << 10

// InPlaceSignal supplies a signal to every task of an [OpenInPlace] client. It panics if the value can't be encoded.
func InPlaceSignal[T any](name string, value T) WorkerOption {
	signal := wire.Step{Name: name, Value: mustEncode(name, value), Source: wire.FromSignal}
	return func(w *Worker) { w.signals = append(w.signals, signal) }
}

// InPlaceSignalAt supplies a signal to one task of an [OpenInPlace] client, at a virtual time after its submit. A next
// task with the same [Unique] key inherits such inputs. It panics if the value can't be encoded.
func InPlaceSignalAt[T any](at time.Duration, name string, value T) Option {
	return input(at, wire.Step{Name: name, Value: mustEncode(name, value), Source: wire.FromSignal})
}

// InPlaceMessageAt is like [InPlaceSignalAt], for a message.
func InPlaceMessageAt[T any](at time.Duration, topic string, value T) Option {
	return input(at, wire.Step{Topic: topic, Value: mustEncode(topic, value), Source: wire.FromMessage})
}

// InPlaceCancelAt is like [InPlaceSignalAt], and cancels the task.
func InPlaceCancelAt(at time.Duration) Option {
	return input(at, wire.Step{Source: wire.FromCanceled})
}

func input(at time.Duration, step wire.Step) Option {
	return option(func(s *settings) {
		s.request.Inputs = append(slices.Clip(s.request.Inputs), wire.Input{At: at, Step: step})
	})
}

func mustEncode[T any](name string, value T) []byte {
	encoded, err := encode(&value)
	if err != nil {
		panic(errorf(ErrArguments, "signal or topic %q: %w", name, err))
	}
	return encoded
}

// InPlaceReplay makes an [OpenInPlace] client restart a handler after each step, which exposes side effects outside of
// steps.
func InPlaceReplay() WorkerOption {
	return func(w *Worker) { w.replays = true }
}

// inPlaceHost implements memory.Host for one submit.
type inPlaceHost struct {
	*inPlace
	ctx context.Context
	// Ends when the submit returns.
	running context.Context
}

func (p *inPlace) run(ctx context.Context, request *wire.Submit) error {
	// The submitter may be a step of another task.
	ctx = context.WithValue(context.WithValue(ctx, stepKey{}, ""), uncancelableKey{}, nil)
	running, end := context.WithCancel(context.Background())
	defer end()
	world := memory.World{Host: inPlaceHost{p, ctx, running}, Replays: p.worker.replays, Signals: p.worker.signals}
	return world.Run(request)
}

func (h inPlaceHost) Record(task *memory.Task) memory.Ending {
	if parent := task.Parent(); parent != nil {
		inherit(task.Request.Metadata, parent.Metadata)
	}
	if h.record(&recordedTask{values: task, running: h.running}, task.Request) {
		return memory.Ending{}
	}
	known := h.find(task.Request.UUID)
	return memory.Ending{State: known.Task.CurrentState, Complete: wire.Complete{Result: known.Result, ResultMissing: known.ResultMissing}}
}

func (h inPlaceHost) Archive(task *memory.Task) {
	h.change(task.Request.UUID, func(found *wire.TaskDetails) { found.Task.CurrentState, found.IsArchived = StateCanceled, true })
}

func (h inPlaceHost) Warn(warning string) {
	h.warn(warning)
}

func (h inPlaceHost) Attempt(task *memory.Task) memory.Ending {
	uuid := task.Request.UUID
	if state := h.stopAtFailedPart(task.Request); state != "" {
		return memory.Ending{State: state}
	}
	known, err := h.worker.handlerOf(h.find(uuid).Task)
	if err != nil {
		return memory.Ending{State: StateDead, Err: err}
	}
	switch ended := h.runHandler(known, task); {
	case ended.cause == ErrSuspended, errors.As(ended.cause, &steps.Replay{}):
		return memory.Ending{}
	case ended.complete == nil:
		err := cmp.Or(ended.err, ended.cause)
		dead := h.change(uuid, func(found *wire.TaskDetails) {
			found.Task.CurrentState, found.Task.LastError = StateDead, cmp.Or(ended.fail, &wire.Fail{}).Message
		})
		if h.worker.onDead != nil {
			h.worker.onDead(h.ctx, infoOf(dead), err)
		}
		return memory.Ending{State: StateDead, Err: fmt.Errorf("%s: %w", known.name, err)}
	case task.IsCanceled(), ended.complete.Move != nil && task.IsCanceling():
		h.Archive(task)
		return memory.Ending{State: StateCanceled}
	case ended.complete.Move != nil:
		return h.move(task, ended.complete.Move)
	default:
		return h.complete(task, *ended.complete)
	}
}

// stopAtFailedPart applies a join's IfPartFails. If the join must not run, it returns the state in which it stays.
func (p *inPlace) stopAtFailedPart(join *wire.Submit) string {
	cancels, runs, isBlocked := join.IfPartFails == wire.CancelIfPartFails, join.IfPartFails == wire.RunIfPartFails, false
	for _, part := range p.parts(join.UUID) {
		isDead := part.State == StateDead
		if !runs && part.State == StateCanceled || cancels && isDead {
			return p.change(join.UUID, func(found *wire.TaskDetails) {
				found.Task.CurrentState, found.Task.LastError = StateDead, fmt.Sprintf("its part %s is %s", part.UUID, part.State)
				if cancels {
					found.Task.CurrentState, found.IsArchived = StateCanceled, true
				}
			}).CurrentState
		}
		isBlocked = isBlocked || isDead && !runs || p.find(part.UUID).isBlocked
	}
	if !isBlocked {
		return ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byUUID[join.UUID].isBlocked = true
	return p.byUUID[join.UUID].Task.CurrentState
}

func (h inPlaceHost) runHandler(known *handler, store *memory.Task) outcome {
	all, _ := store.Load()
	task := h.change(store.Request.UUID, func(found *wire.TaskDetails) {
		found.Task.CurrentState, found.Task.Attempt, found.Task.StepCount = found.Task.Stage+workingSuffix, found.Task.Attempt+1, wire.Int(len(all.Steps))
	})
	job := newJob(h.worker, task, steps.New(store, task), func(progress wire.Progress) {
		h.change(task.UUID, func(found *wire.TaskDetails) { found.Task.Progress = &progress })
	})
	limited, stop := known.withTimeLimit(h.ctx, job)
	defer stop()
	done := make(chan []outcome, 1)
	go h.worker.attempt(limited, known, []*Job{job}, done)
	ended := (<-done)[0]
	job.journal.AwaitRunning(cleanUpFor)
	h.change(task.UUID, func(found *wire.TaskDetails) { found.Task.Used = job.usedSoFar() })
	return known.overrule(job, ended)
}

// move continues the task if a handler is defined for its next stage. Otherwise, the task rests there.
func (h inPlaceHost) move(task *memory.Task, move *wire.Move) memory.Ending {
	changesStage := move.NewState != h.find(move.UUID).Task.Stage
	if changesStage {
		task.ClearSteps(move.ReadSignals.Names)
	}
	moved := h.change(move.UUID, func(found *wire.TaskDetails) {
		found.Task.CurrentState, found.Task.Stage = move.NewState, move.NewState
		found.Task.Priority = *cmp.Or(move.Priority, &found.Task.Priority)
		if found.Task.NotBefore = 0; len(move.Payload) > 0 {
			found.Task.Payload = move.Payload
		}
		if next := h.worker.handlerOfStage(found.Task); next != nil && changesStage {
			_, declared := next.settings.fallbacks()
			found.Task.MaxAttempts = cmp.Or(declared, task.Request.MaxAttempts)
		}
	})
	if h.worker.handlerOfStage(moved) == nil {
		return memory.Ending{State: move.NewState}
	}
	return memory.Ending{}
}

func (h inPlaceHost) complete(task *memory.Task, complete wire.Complete) memory.Ending {
	if size := len(complete.Result); size > maxOwnResultBytes && task.Parent() == nil {
		complete.Result, complete.ResultMissing = nil, resultTooLarge(size, maxOwnResultBytes)
	}
	h.change(task.Request.UUID, func(found *wire.TaskDetails) {
		found.Task.CurrentState, found.IsArchived = StateCompleted, true
		found.Result, found.ResultMissing = complete.Result, complete.ResultMissing
	})
	h.passKeyOn(task.Request, complete)
	if _, err := h.submit(h.ctx, complete.FurtherTasks...); err != nil {
		return memory.Ending{State: StateDead, Err: err}
	}
	return memory.Ending{State: StateCompleted, Complete: complete}
}
