package corndogs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/memory"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// A claim appends this to the stage.
const workingSuffix = "-working"

// OpenInPlace creates a client without a server, for tests and examples. Each submit runs its tasks and their next
// tasks before it returns, with the same JSON round trip as with a server. register adds the handlers; if it is nil,
// tasks are only recorded.
//
// Each task gets one attempt, and the submit returns its error. Delays and limits don't apply. A submit returns the live
// task that has its [Unique] key, and logs a warning if another function has used that key. Besides submits, the client
// supports [Client.Get], [Client.Tasks], [Client.Wait], results, parts, steps and values; other calls return
// [errors.ErrUnsupported].
//
// Child tasks run in place too. Whenever all of a submit's tasks wait, a virtual clock jumps to the next deadline or
// input; see [InPlaceSignalAt]. A batch has one task.
func OpenInPlace(register func(*Worker), options ...WorkerOption) *Client {
	client := &Client{warned: &warnings{}, collisions: &collisions{}}
	client.inPlace = &inPlace{warn: client.warnOnce, byUUID: map[string]*recordedTask{}, byKey: map[queueKey]*keyUsers{}}
	if register != nil {
		client.inPlace.worker = NewWorker(client, options...)
		register(client.inPlace.worker)
		client.inPlace.worker.warnAboutHandlers()
	}
	return client
}

// inPlace serves calls instead of a server.
type inPlace struct {
	worker *Worker
	warn   func(...string)

	mu     sync.Mutex
	all    []*recordedTask
	byUUID map[string]*recordedTask
	byKey  map[queueKey]*keyUsers
}

// recordedTask is a task that was submitted in place. Its Task is replaced, never modified.
type recordedTask struct {
	wire.TaskDetails
	parts  []string
	values *memory.Task
	// The context of the submit that runs the task, which ends when that returns. Nil if tasks are only recorded.
	running context.Context
	// Whether another submit has returned the task.
	hasDuplicate bool
	// Whether it is a join that waits for a dead part, directly or not.
	isBlocked bool
}

func (p *inPlace) do(ctx context.Context, call nodes.Call) (err error) {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	switch request := call.Request.(type) {
	case *wire.Submit:
		tasks, err := p.submit(ctx, request)
		if err == nil {
			*call.Answer.(*wire.TaskResponse) = wire.TaskResponse{Task: tasks[0], Existing: tasks[0].UUID != request.UUID}
		}
		return err
	case wire.Submits:
		call.Answer.(*wire.TasksResponse).Tasks, err = p.submit(ctx, request.Tasks...)
	case wire.Get:
		if request.WaitMs > 0 {
			p.awaitOtherSubmit(ctx, request.UUID)
		}
		found := withStatus(p.find(request.UUID).TaskDetails)
		if request.UniqueKey != "" {
			if all := p.list(wire.Filter{Queue: request.Queue, UniqueKey: request.UniqueKey}); len(all) > 0 {
				found = all[len(all)-1]
			}
		}
		if request.WaitMs > 0 && found.Task != nil && !found.IsArchived && found.Task.CurrentState != StateDead {
			return errors.New("waiting for an unfinished task would block forever with an in-place client")
		}
		*call.Answer.(*wire.TaskDetails) = found
	case wire.GetParts:
		call.Answer.(*wire.Parts).Parts = p.parts(request.UUID)
	case wire.GetSteps:
		*call.Answer.(*wire.Steps) = p.steps(request.UUID)
	case wire.GetStep:
		*call.Answer.(*wire.FoundStep) = p.step(request)
	case wire.List:
		tasks := p.list(request.Filter)
		if request.Order == string(ByDueTime) {
			tasks = slices.DeleteFunc(tasks, func(each wire.TaskDetails) bool { return each.Status != StatusScheduled })
			slices.SortStableFunc(tasks, func(a, b wire.TaskDetails) int { return cmp.Compare(a.Task.NotBefore, b.Task.NotBefore) })
		}
		if request.NewestFirst {
			slices.Reverse(tasks)
		}
		call.Answer.(*wire.ListResponse).Tasks = tasks
	default:
		return wire.Errorf(wire.Unimplemented, "this call requires a server, which an in-place client does not have; start one with corndogstest.Server")
	}
	return err
}

func (p *inPlace) submit(ctx context.Context, requests ...*wire.Submit) ([]*wire.Task, error) {
	if len(requests) > maxBatch {
		p.warn("a server rejects a batch of more than 1,000 tasks; split it with slices.Chunk")
	}
	var tasks []*wire.Task
	for _, request := range requests {
		if holder := p.duplicateOf(request, tasks); holder != nil {
			tasks = append(tasks, holder)
			continue
		}
		if p.worker == nil {
			p.record(&recordedTask{}, request)
		} else if err := p.run(ctx, request); err != nil {
			return nil, err
		}
		tasks = append(tasks, p.find(request.UUID).Task)
	}
	return tasks, nil
}

// awaitOtherSubmit waits for a task that a concurrent submit is running. A handler might be waiting for itself.
func (p *inPlace) awaitOtherSubmit(ctx context.Context, uuid string) {
	if found := p.find(uuid); found.isLive() && found.hasDuplicate && JobFrom(ctx).client == nil {
		select {
		case <-found.running.Done():
		case <-ctx.Done():
		}
	}
}

func (t recordedTask) isLive() bool {
	return t.running != nil && t.running.Err() == nil && !t.IsArchived && t.Task.CurrentState != StateDead
}

// holdsKey reports whether a submit may merge into the task.
func (t recordedTask) holdsKey() bool {
	return t.isLive() && !t.values.IsCanceling()
}

// record also gives the request a uuid.
func (p *inPlace) record(added *recordedTask, request *wire.Submit) (isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if request.UUID = cmp.Or(request.UUID, wire.NewUUID()); p.byUUID[request.UUID] != nil {
		p.warnIfDifferent(request, p.byUUID[request.UUID].Task)
		return false
	}
	p.warnIfUnlikeServer(request)
	now := wire.Nanoseconds(time.Now())
	stage := cmp.Or(request.CurrentState, StateWaiting)
	task := &wire.Task{
		UUID: request.UUID, Queue: request.Queue, CurrentState: stage, Stage: stage, SubmitTime: now, UpdateTime: now,
		Payload: request.Payload, Priority: request.Priority, NotBefore: request.NotBefore, Metadata: request.Metadata,
		UniqueKey: request.UniqueKey, MaxAttempts: request.MaxAttempts, RetryBackoff: request.RetryBackoff,
		KeepResult: request.KeepResult, Run: request.Run, Costs: request.Costs,
	}
	added.Task, added.parts = task, request.After
	p.all, p.byUUID[task.UUID] = append(p.all, added), added
	p.recordKey(request, added)
	return true
}

func (p *inPlace) steps(uuid string) (all wire.Steps) {
	if values := p.find(uuid).values; values != nil {
		all, _ = values.Load()
	}
	return all
}

func (p *inPlace) step(request wire.GetStep) wire.FoundStep {
	found := wire.FoundStep{HasEnded: true}
	for _, each := range p.list(wire.Filter{Queue: request.Queue, UUIDs: []string{request.UUID}, OrArchived: true}) {
		for _, step := range p.steps(each.Task.UUID).Steps {
			isNamed := step.Name == request.Name || request.IsPrefix && strings.HasPrefix(step.Name, request.Name)
			if isNamed && (request.UUID != "" || each.Task.UniqueKey == request.UniqueKey) {
				found.Step = &step
			}
		}
	}
	return found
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
		task := cmp.Or(found.Task, &wire.Task{UUID: uuid})
		// Parts with the same unique key are one task.
		if found.hasDuplicate && slices.ContainsFunc(parts, func(part wire.Part) bool { return part.UUID == task.UUID }) {
			continue
		}
		if task.CurrentState == StateCompleted && !task.KeepResult {
			found.Result, found.ResultMissing = nil, "it was submitted without keep_result"
		}
		parts = append(parts, wire.Part{
			UUID: task.UUID, State: task.CurrentState, LastError: task.LastError, Result: found.Result, ResultMissing: found.ResultMissing,
		})
	}
	return parts
}

func (p *inPlace) list(filter wire.Filter) (listed []wire.TaskDetails) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, known := range p.all {
		task := known.Task
		pairs := [][2]string{{filter.Queue, task.Queue}, {filter.CurrentState, task.CurrentState}, {filter.Run, task.Run}, {cmp.Or(filter.UUIDs...), task.UUID}, {filter.UniqueKey, task.UniqueKey}}
		pairs = append(pairs, [2]string{filter.Stage, task.Stage})
		for key, value := range filter.Metadata {
			pairs = append(pairs, [2]string{value, task.Metadata[key]})
		}
		differs := slices.ContainsFunc(pairs, func(pair [2]string) bool { return pair[0] != "" && pair[0] != pair[1] })
		found, isSelected := withStatus(known.TaskDetails), filter.OrArchived || filter.UniqueKey != "" || !known.IsArchived
		if len(filter.Statuses) > 0 {
			isSelected = slices.Contains(filter.Statuses, found.Status)
		}
		if !differs && isSelected {
			listed = append(listed, found)
		}
	}
	return listed
}

func withStatus(found wire.TaskDetails) wire.TaskDetails {
	switch task := cmp.Or(found.Task, &wire.Task{}); {
	case task.CurrentState == task.Stage+workingSuffix:
		found.Status = StatusRunning
	case task.CurrentState == "", task.CurrentState != task.Stage:
		found.Status = task.CurrentState
	case task.NotBefore.Time().After(time.Now()):
		found.Status = StatusScheduled
	default:
		found.Status = StatusWaiting
	}
	return found
}
