package corndogs

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The states of a task.
const (
	StateWaiting   = "submitted"
	StateWorking   = "submitted-working"
	StateCompleted = "completed"
	StateCanceled  = "canceled"
	StateExpired   = "expired"
	// StateDead marks a permanently failed task (the dead-letter queue). The task is kept until it is requeued or
	// canceled.
	StateDead = "dead"
)

// The statuses of a task.
const (
	StatusScheduled = "scheduled"
	StatusBlocked   = "blocked"
	StatusWaiting   = "waiting"
	StatusRunning   = "running"
	StatusRetrying  = "retrying"
	StatusSuspended = "suspended"
	StatusDead      = "dead"
	StatusCompleted = "completed"
	StatusCanceled  = "canceled"
	StatusExpired   = "expired"
)

// TaskInfo is a snapshot of a task at the time of the server's response. Timestamps that don't apply are zero.
type TaskInfo struct {
	UUID     string
	Queue    string
	Function string
	State    string
	// Stage is the state in which the task waits for its workers, or from which it was claimed if it is running, dead or
	// finished.
	Stage string
	// Status is set only in lookups and lists.
	Status string
	// PayloadOmitted reports that Payload is empty only because the response was too large. A lookup returns it.
	PayloadOmitted bool
	// Payload holds the encoded arguments.
	Payload   []byte
	Metadata  map[string]string
	Priority  int64
	UniqueKey string
	Run       string

	Submitted, Updated time.Time
	NotBefore          time.Time
	// StartBy is when the task expires, unless a worker has started it.
	StartBy time.Time

	// Attempt is the number of times the task was claimed. It may exceed MaxAttempts, which counts only failures.
	Attempt     int
	MaxAttempts int
	// FailedAttempts is the number of attempts that count towards MaxAttempts.
	FailedAttempts int
	Backoff        Backoff
	// Worker is the worker that claimed the task last.
	Worker    string
	LastError string
	Progress  Progress
	// Costs is the maximum cost of an attempt, and Used is the actual cost of the last one, by unit.
	Costs, Used map[string]int64

	// Existing means that a submit created no task, because this existing task has the unique key.
	Existing bool
	// IsCanceling means that the task was canceled, and is still live so that its handler can compensate.
	IsCanceling bool
}

// Progress is the progress that a handler has reported.
type Progress struct {
	// Total is 0 if it isn't known.
	Done, Total int64
	Text        string
}

func infoOf(task *wire.Task) TaskInfo {
	info := TaskInfo{
		UUID: task.UUID, Queue: task.Queue, Function: task.Metadata[functionKey], State: task.CurrentState, Stage: task.Stage,
		Payload: task.Payload, Metadata: maps.Clone(task.Metadata), Priority: int64(task.Priority),
		UniqueKey: task.UniqueKey, Run: task.Run, IsCanceling: task.IsCanceling, PayloadOmitted: task.PayloadOmitted,
		Submitted: task.SubmitTime.Time(), Updated: task.UpdateTime.Time(),
		NotBefore: task.NotBefore.Time(), StartBy: task.StartBy.Time(),
		Attempt: int(task.Attempt), MaxAttempts: int(task.MaxAttempts), Backoff: backoffOf(task.RetryBackoff),
		Worker: task.Worker, LastError: task.LastError, FailedAttempts: int(task.FailedAttempts),
		Costs: wire.Convert[int64](task.Costs), Used: wire.Convert[int64](task.Used),
	}
	if said := task.Progress; said != nil {
		info.Progress = Progress{int64(said.Done), int64(said.Total), said.Text}
	}
	return info
}

func foundInfo(found wire.TaskDetails) TaskInfo {
	info := infoOf(found.Task)
	info.Status = found.Status
	return info
}

// Get returns the current state of a live or archived task, or [ErrNotFound].
func (c *Client) Get(ctx context.Context, uuid string) (TaskInfo, error) {
	return c.get(ctx, wire.Get{UUID: uuid, WithKeptPayload: true})
}

// GetByKey is like [Client.Get], for the live task that has this [Unique] key, or else the one that finished last.
func (c *Client) GetByKey(ctx context.Context, queue, key string) (TaskInfo, error) {
	return c.get(ctx, wire.Get{Queue: queue, UniqueKey: key, WithKeptPayload: true})
}

func (c *Client) get(ctx context.Context, request wire.Get) (TaskInfo, error) {
	var found wire.TaskDetails
	switch err := c.query(ctx, "GetTask", request, &found); {
	case err != nil:
		return TaskInfo{}, err
	case found.Task == nil:
		return TaskInfo{}, noTask(cmp.Or(request.UUID, request.UniqueKey))
	}
	return foundInfo(found), nil
}

// Rerun submits a copy of a finished task. If args is nil, the task's own must have been kept; see [PayloadRetention].
func (c *Client) Rerun(ctx context.Context, uuid string, args any) (_ TaskInfo, err error) {
	request := fields{"uuid": uuid}
	if args != nil {
		if request["payload"], err = encodeAny(args); err != nil {
			return TaskInfo{}, errorf(ErrArguments, "%w", err)
		}
	}
	var answer wire.TaskResponse
	if err = c.change(ctx, "RerunTask", request, &answer); err != nil || answer.Task == nil {
		return TaskInfo{}, cmp.Or(err, noTask(uuid))
	}
	task := infoOf(answer.Task)
	task.Existing = answer.Existing
	return task, nil
}

func noTask(uuid string) error {
	return errorf(ErrNotFound, "task %s is unknown or no longer retained", uuid)
}

// Cancel cancels a task, and the context of its handler if one is running. It returns [ErrNotFound] if no live task has
// the uuid. A task with [HandlesCancelStrictly] stays live until its handler has compensated.
func (c *Client) Cancel(ctx context.Context, uuid string) error {
	return c.cancel(ctx, uuid, wire.Target{UUID: uuid})
}

// ForceCancel is like [Client.Cancel], but ends the task immediately, despite [HandlesCancelStrictly].
func (c *Client) ForceCancel(ctx context.Context, uuid string) error {
	return c.cancel(ctx, uuid, fields{"uuid": uuid, "force": true})
}

func (c *Client) cancel(ctx context.Context, uuid string, request any) error {
	var answer wire.TaskResponse
	err := c.change(ctx, "CancelTask", request, &answer)
	if err == nil && answer.Task == nil {
		return errorf(ErrNotFound, "no live task has the uuid %s", uuid)
	}
	return err
}

// Filter selects the tasks that match all of its fields. An empty string is no condition, and an empty filter
// lists all tasks.
type Filter struct {
	Queue, Function, State, Run string
	Labels                      map[string]string
	UUID, UniqueKey             string
	// Stage selects the tasks of a stage, whether they wait, run or have died there.
	Stage string
	// Statuses selects the tasks that have one of them. If it is empty but not nil, bulk changes affect no task.
	Statuses []string
	// Everything permits a bulk change whose filter has no condition besides Queue.
	Everything bool
	// Order and NewestFirst apply only to lists.
	Order       Order
	NewestFirst bool
}

// Order is the order of a list. The default is by uuid; generated uuids follow the submit time.
type Order string

// ByDueTime lists only scheduled and retrying tasks.
const (
	BySubmitTime Order = "submit_time"
	ByDueTime    Order = "due_time"
)

func (f Filter) message() wire.Filter {
	wanted := wire.Filter{Queue: f.Queue, CurrentState: f.State, Run: f.Run, Metadata: map[string]string{}}
	wanted.Statuses, wanted.UniqueKey, wanted.Stage = f.Statuses, f.UniqueKey, f.Stage
	maps.Copy(wanted.Metadata, f.Labels)
	if f.Function != "" {
		wanted.Metadata[functionKey] = f.Function
	}
	if f.UUID != "" {
		wanted.UUIDs = []string{f.UUID}
	}
	return wanted
}

// Tasks lists live and archived tasks, oldest first by default. An error ends the iteration.
func (c *Client) Tasks(ctx context.Context, filter Filter) iter.Seq2[TaskInfo, error] {
	return c.list(ctx, filter, len(filter.Statuses) == 0 && filter.Order != ByDueTime)
}

func (c *Client) list(ctx context.Context, filter Filter, orArchived bool) iter.Seq2[TaskInfo, error] {
	first := wire.List{Filter: filter.message(), WithPayload: true, Order: string(filter.Order), NewestFirst: filter.NewestFirst}
	first.Filter.OrArchived = orArchived
	return func(yield func(TaskInfo, error) bool) {
		for request := first; ; {
			var page wire.ListResponse
			if err := c.query(ctx, "ListTasks", request, &page); err != nil {
				yield(TaskInfo{}, err)
				return
			}
			for _, found := range page.Tasks {
				if found.Task != nil && !yield(foundInfo(found), nil) {
					return
				}
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return
			}
		}
	}
}

// Listed is a task with its decoded arguments.
type Listed[A any] struct {
	TaskInfo
	Args A
	// ArgsErr is set if the arguments can't be decoded, or fail their validation.
	ArgsErr error
}

// List is like [Client.Tasks], for the live tasks of this definition, including dead ones and those under its [Aliases].
// The filter's Queue defaults to the definition's. Its Statuses and UniqueKey can also select finished tasks.
func (t *Task[A]) List(ctx context.Context, client *Client, filter Filter) iter.Seq2[Listed[A], error] {
	return listTyped[A](ctx, client, &t.definition, filter)
}

// List is like [Task.List].
func (f *Func[A, R]) List(ctx context.Context, client *Client, filter Filter) iter.Seq2[Listed[A], error] {
	return listTyped[A](ctx, client, &f.definition, filter)
}

func listTyped[A any](ctx context.Context, client *Client, defined *definition, filter Filter) iter.Seq2[Listed[A], error] {
	return func(yield func(Listed[A], error) bool) {
		filter := filter
		filter.Queue = cmp.Or(filter.Queue, defined.settings.request.Queue)
		for _, filter.Function = range defined.names() {
			for task, err := range client.list(ctx, filter, false) {
				listed := Listed[A]{TaskInfo: task}
				if err == nil {
					listed.Args, listed.ArgsErr = decodeArguments[A](task.Payload)
				}
				if !yield(listed, err) || err != nil {
					return
				}
			}
		}
	}
}

// Requeue is like [Client.Requeue], for the tasks of this definition. An empty filter selects all of them in the
// definition's queue.
func (d *definition) Requeue(ctx context.Context, client *Client, filter Filter) (total int, err error) {
	filter.Queue = cmp.Or(filter.Queue, d.settings.request.Queue)
	for _, filter.Function = range d.names() {
		count, err := client.Requeue(ctx, filter)
		if total += count; err != nil {
			return total, err
		}
	}
	return total, nil
}

// Requeue retries the dead tasks that match the filter, and returns their number. They keep their saved steps. The
// filter needs a condition besides Queue, or Everything. Its Statuses can select other tasks, such as retrying ones.
func (c *Client) Requeue(ctx context.Context, filter Filter) (int, error) {
	return c.RequeueFromStep(ctx, filter, "")
}

// RequeueFromStep is like [Client.Requeue], and discards the named step and the later ones that may depend on it.
// Tasks without that step are not changed.
func (c *Client) RequeueFromStep(ctx context.Context, filter Filter, step string) (count int, err error) {
	wanted, request := filter.message(), fields{}
	if len(filter.Statuses) == 0 {
		wanted.CurrentState = cmp.Or(filter.State, StateDead)
	}
	if step != "" {
		request["fromStep"] = step
	}
	return c.changeAll(ctx, "RequeueTasks", filter, wanted, request)
}

// RunNow is like [Client.Requeue], but Statuses defaults to [StatusScheduled]: it ends the delay of the matching tasks.
func (c *Client) RunNow(ctx context.Context, filter Filter) (int, error) {
	wanted := filter.message()
	if len(filter.Statuses) == 0 {
		wanted.Statuses = []string{StatusScheduled}
	}
	return c.changeAll(ctx, "RequeueTasks", filter, wanted, fields{})
}

// CancelAll cancels the matching live tasks that are not running, and returns their number. The filter needs a
// condition besides Queue, or Everything.
func (c *Client) CancelAll(ctx context.Context, filter Filter) (int, error) {
	return c.changeAll(ctx, "CancelTasks", filter, filter.message(), fields{})
}

// changeAll needs no capability check: in JSON, a node rejects the conditions that it doesn't know.
func (c *Client) changeAll(ctx context.Context, method string, given Filter, wanted wire.Filter, request fields) (count int, err error) {
	if given.Statuses != nil && len(given.Statuses) == 0 {
		return 0, nil
	}
	// The server would mistake a default status for the caller's condition.
	hasCondition := cmp.Or(given.Function, given.State, given.Stage, given.Run, given.UUID, given.UniqueKey) != "" || len(given.Labels)+len(given.Statuses) > 0
	if !hasCondition && !given.Everything {
		return 0, errorf(ErrInvalid, "the filter is empty or has only a queue; add a condition, or set Everything")
	}
	target := fields{"filter": wanted, "maxTasks": maxBatch}
	if given.Everything {
		target["everything"] = true
	}
	request["target"] = target
	for {
		var page struct {
			Changed       wire.Int
			NextPageToken string
		}
		err := c.change(ctx, method, request, &page)
		if count += int(page.Changed); err != nil || page.NextPageToken == "" {
			return count, err
		}
		target["pageToken"] = page.NextPageToken
	}
}
