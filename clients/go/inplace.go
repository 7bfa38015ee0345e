package corndogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// OpenInPlace creates a client without a server, for tests and examples. Each submit runs its tasks and their next
// tasks before it returns, with the same JSON round trip as with a server. register adds the handlers; if it is nil,
// tasks are only recorded.
//
// Each task gets one attempt, and the submit returns its error. Delays, unique keys and limits don't apply. Besides
// submits, the client supports [Client.Get], [Client.Tasks], [Client.Wait], results and parts; other calls return
// [errors.ErrUnsupported].
//
// Child tasks run in place too, sleeps are skipped, and a wait without an [InPlaceSignal] times out immediately. A batch
// has one task.
func OpenInPlace(register func(*Worker), options ...WorkerOption) *Client {
	client := &Client{inPlace: &inPlace{byUUID: map[string]*recordedTask{}}}
	if register != nil {
		client.inPlace.worker = NewWorker(client, options...)
		register(client.inPlace.worker)
	}
	return client
}

// inPlace serves calls instead of a server.
type inPlace struct {
	worker *Worker

	mu     sync.Mutex
	all    []*recordedTask
	byUUID map[string]*recordedTask
}

// recordedTask is a task that was submitted in place. Its Task is replaced, never modified.
type recordedTask struct {
	wire.TaskDetails
	parts []string
}

func (p *inPlace) do(ctx context.Context, call nodes.Call) (err error) {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	switch request := call.Request.(type) {
	case *wire.Submit:
		tasks, err := p.submit(ctx, request)
		if err == nil {
			call.Answer.(*wire.TaskResponse).Task = tasks[0]
		}
		return err
	case wire.Submits:
		call.Answer.(*wire.TasksResponse).Tasks, err = p.submit(ctx, request.Tasks...)
	case wire.Get:
		found := p.find(request.UUID).TaskDetails
		if request.WaitMs > 0 && found.Task != nil && !found.IsArchived && found.Task.CurrentState != StateDead {
			return errors.New("waiting for an unfinished task would block forever with an in-place client")
		}
		*call.Answer.(*wire.TaskDetails) = found
	case wire.GetParts:
		call.Answer.(*wire.Parts).Parts = p.parts(request.UUID)
	case wire.List:
		call.Answer.(*wire.ListResponse).Tasks = p.list(request.Filter)
	default:
		return wire.Errorf(wire.Unimplemented, "this call requires a server, which an in-place client does not have; start one with corndogstest.Server")
	}
	return err
}

func (p *inPlace) submit(ctx context.Context, requests ...*wire.Submit) ([]*wire.Task, error) {
	var tasks []*wire.Task
	for _, request := range requests {
		task, isNew := p.record(request)
		if isNew && p.worker != nil {
			if err := p.run(ctx, task); err != nil {
				return nil, err
			}
		}
		tasks = append(tasks, p.find(task.UUID).Task)
	}
	return tasks, nil
}

func (p *inPlace) record(request *wire.Submit) (task *wire.Task, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known := p.byUUID[request.UUID]; known != nil {
		return known.Task, false
	}
	now := wire.Nanoseconds(time.Now())
	task = &wire.Task{
		UUID: cmp.Or(request.UUID, wire.NewUUID()), Queue: request.Queue, CurrentState: StateWaiting, SubmitTime: now, UpdateTime: now,
		Payload: request.Payload, Priority: request.Priority, NotBefore: request.NotBefore, Metadata: request.Metadata,
		UniqueKey: request.UniqueKey, MaxAttempts: request.MaxAttempts, RetryBackoff: request.RetryBackoff,
		KeepResult: request.KeepResult, Run: request.Run, Costs: request.Costs,
	}
	added := &recordedTask{wire.TaskDetails{Task: task}, request.After}
	p.all, p.byUUID[task.UUID] = append(p.all, added), added
	return task, true
}

func (p *inPlace) run(ctx context.Context, waiting *wire.Task) error {
	known, err := p.worker.handlerOf(waiting)
	if err != nil {
		return err
	}
	uuid := waiting.UUID
	// The submitter may be a step of another task.
	ctx = context.WithValue(ctx, stepKey{}, "")
	store := &memoryStore{client: p, ctx: ctx, parent: waiting}
	job, ended := p.attempt(ctx, known, store)
	for ended.cause == ErrSuspended {
		job, ended = p.attempt(ctx, known, store)
	}
	task := p.change(uuid, func(found *wire.TaskDetails) {
		if found.Task.Used = job.usedSoFar(); ended.complete == nil {
			found.Task.CurrentState, found.Task.LastError = StateDead, ended.fail.Message
			return
		}
		found.Task.CurrentState, found.IsArchived = StateCompleted, true
		found.Result, found.ResultMissing = ended.complete.Result, ended.complete.ResultMissing
	})
	if ended.complete == nil {
		if p.worker.onDead != nil {
			p.worker.onDead(ctx, infoOf(task), ended.err)
		}
		return fmt.Errorf("%s: %w", known.name, ended.err)
	}
	if next := ended.complete.NextTask; next != nil {
		if next.UUID = cmp.Or(next.UUID, wire.NewUUID()); p.find(next.UUID).Task == nil {
			p.change(uuid, func(found *wire.TaskDetails) { found.NextUUID = next.UUID })
		}
		_, err = p.submit(ctx, append(ended.complete.FurtherTasks, next)...)
	}
	return err
}

func (p *inPlace) attempt(ctx context.Context, known *handler, store *memoryStore) (*Job, outcome) {
	task := p.change(store.parent.UUID, func(found *wire.TaskDetails) {
		found.Task.CurrentState, found.Task.Attempt = StateWorking, found.Task.Attempt+1
	})
	job := newJob(p.worker, task, steps.New(store, true), func(progress wire.Progress) {
		p.change(task.UUID, func(found *wire.TaskDetails) { found.Task.Progress = &progress })
	})
	limited, stop := known.withTimeLimit(ctx)
	defer stop()
	done := make(chan []outcome, 1)
	go p.worker.attempt(limited, known, []*Job{job}, done)
	return job, known.overrule(job, (<-done)[0])
}

func (p *inPlace) change(uuid string, change func(*wire.TaskDetails)) *wire.Task {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := &p.byUUID[uuid].TaskDetails
	task := *found.Task
	found.Task = &task
	change(found)
	return found.Task
}

// find returns the zero value if the task doesn't exist.
func (p *inPlace) find(uuid string) recordedTask {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *cmp.Or(p.byUUID[uuid], &recordedTask{})
}

func (p *inPlace) parts(join string) (parts []wire.Part) {
	for _, uuid := range p.find(join).parts {
		found := p.find(uuid)
		task := cmp.Or(found.Task, &wire.Task{})
		parts = append(parts, wire.Part{
			UUID: uuid, State: task.CurrentState, LastError: task.LastError, Result: found.Result, ResultMissing: found.ResultMissing,
		})
	}
	return parts
}

func (p *inPlace) list(filter wire.Filter) (listed []wire.TaskDetails) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, known := range p.all {
		task := known.Task
		pairs := [][2]string{{filter.Queue, task.Queue}, {filter.CurrentState, task.CurrentState}, {filter.Run, task.Run}, {cmp.Or(filter.UUIDs...), task.UUID}}
		for key, value := range filter.Metadata {
			pairs = append(pairs, [2]string{value, task.Metadata[key]})
		}
		differs := slices.ContainsFunc(pairs, func(pair [2]string) bool { return pair[0] != "" && pair[0] != pair[1] })
		if !differs && (filter.OrArchived || !known.IsArchived) {
			listed = append(listed, known.TaskDetails)
		}
	}
	return listed
}
