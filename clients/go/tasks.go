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

// TaskInfo is a snapshot of a task at the time of the server's response. Timestamps that don't apply are zero.
type TaskInfo struct {
	UUID     string
	Queue    string
	Function string
	State    string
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
	// FailedAttempts is the number of attempts that count towards MaxAttempts; 0 if the server is too old to report it.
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
		UUID: task.UUID, Queue: task.Queue, Function: task.Metadata[functionKey], State: task.CurrentState,
		Payload: task.Payload, Metadata: maps.Clone(task.Metadata), Priority: int64(task.Priority),
		UniqueKey: task.UniqueKey, Run: task.Run, IsCanceling: task.IsCanceling,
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

// Get returns the current state of a live or archived task, or [ErrNotFound].
func (c *Client) Get(ctx context.Context, uuid string) (TaskInfo, error) {
	var found wire.TaskDetails
	if err := c.query(ctx, "GetTask", wire.Get{UUID: uuid}, &found); err != nil {
		return TaskInfo{}, err
	}
	if found.Task == nil {
		return TaskInfo{}, noTask(uuid)
	}
	return infoOf(found.Task), nil
}

func noTask(uuid string) error {
	return errorf(ErrNotFound, "task %s is unknown or no longer retained", uuid)
}

// Cancel cancels a task, and the context of its handler if one is running. It returns [ErrNotFound] if no live task has
// the uuid. A task with [HandlesCancel] stays live until its handler has compensated.
func (c *Client) Cancel(ctx context.Context, uuid string) error {
	return c.cancel(ctx, uuid, wire.Target{UUID: uuid})
}

// ForceCancel is like [Client.Cancel], but ends the task immediately, despite [HandlesCancel].
func (c *Client) ForceCancel(ctx context.Context, uuid string) error {
	if err := c.cancel(ctx, uuid, fields{"uuid": uuid, "force": true}); Reason(err) != wire.UnknownField {
		return err
	}
	// On an older server, every cancellation is immediate.
	return c.Cancel(ctx, uuid)
}

func (c *Client) cancel(ctx context.Context, uuid string, request any) error {
	var answer wire.TaskResponse
	err := c.change(ctx, "CancelTask", request, &answer)
	if err == nil && answer.Task == nil {
		return errorf(ErrNotFound, "no live task has the uuid %s", uuid)
	}
	return err
}

// Filter selects the tasks that match all of its fields. An empty filter selects all tasks.
type Filter struct {
	Queue, Function, State, Run string
	Labels                      map[string]string
	UUID                        string
}

func (f Filter) message() wire.Filter {
	wanted := wire.Filter{Queue: f.Queue, CurrentState: f.State, Run: f.Run, Metadata: map[string]string{}}
	maps.Copy(wanted.Metadata, f.Labels)
	if f.Function != "" {
		wanted.Metadata[functionKey] = f.Function
	}
	if f.UUID != "" {
		wanted.UUIDs = []string{f.UUID}
	}
	return wanted
}

// Tasks lists live and archived tasks in uuid order, which is oldest first. An error ends the iteration.
func (c *Client) Tasks(ctx context.Context, filter Filter) iter.Seq2[TaskInfo, error] {
	wanted := filter.message()
	wanted.OrArchived = true
	return c.list(ctx, wanted)
}

func (c *Client) list(ctx context.Context, wanted wire.Filter) iter.Seq2[TaskInfo, error] {
	return func(yield func(TaskInfo, error) bool) {
		for request := (wire.List{Filter: wanted, WithPayload: true}); ; {
			var page wire.ListResponse
			if err := c.query(ctx, "ListTasks", request, &page); err != nil {
				yield(TaskInfo{}, err)
				return
			}
			for _, found := range page.Tasks {
				if found.Task != nil && !yield(infoOf(found.Task), nil) {
					return
				}
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return
			}
		}
	}
}

// Listed is a live task with its decoded arguments.
type Listed[A any] struct {
	TaskInfo
	Args A
	// ArgsErr is set if the arguments can't be decoded, or fail their validation.
	ArgsErr error
}

// List is like [Client.Tasks], for the live tasks of this definition, including dead ones and those under its [Aliases].
// The filter's Queue defaults to the definition's.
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
			for task, err := range client.list(ctx, filter.message()) {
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
// filter must not be empty; to requeue all dead tasks, set its State to [StateDead].
func (c *Client) Requeue(ctx context.Context, filter Filter) (int, error) {
	return c.RequeueFromStep(ctx, filter, "")
}

// RequeueFromStep is like [Client.Requeue], and discards the named step and the later ones that may depend on it.
// Tasks without that step are not changed.
func (c *Client) RequeueFromStep(ctx context.Context, filter Filter, step string) (count int, err error) {
	if cmp.Or(filter.Queue, filter.Function, filter.State, filter.Run, filter.UUID) == "" && len(filter.Labels) == 0 {
		return 0, errorf(ErrInvalid, "the filter is empty; to requeue all dead tasks, set its State to StateDead")
	}
	filter.State = cmp.Or(filter.State, StateDead)
	target := fields{"filter": filter.message(), "maxTasks": maxBatch}
	request := fields{"target": target}
	if step != "" {
		request["fromStep"] = step
	}
	for {
		var page struct {
			Changed       wire.Int
			NextPageToken string
		}
		err := c.change(ctx, "RequeueTasks", request, &page)
		if count += int(page.Changed); err != nil || page.NextPageToken == "" {
			return count, err
		}
		target["pageToken"] = page.NextPageToken
	}
}
