package corndogs

import (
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
	// StateDead is that of a task that has failed for good. It is kept until somebody requeues or cancels it.
	StateDead = "dead"
)

// TaskInfo is what the server knew of a task when it was asked. Times that don't apply are zero.
type TaskInfo struct {
	UUID     string
	Queue    string
	Function string
	State    string
	// Payload is the arguments, as they travel.
	Payload   []byte
	Metadata  map[string]string
	Priority  int64
	UniqueKey string
	Run       string

	Submitted, Updated time.Time
	NotBefore          time.Time
	// StartBy is when it expires, unless a worker has begun it.
	StartBy time.Time

	// Attempt is how often it was claimed. That may be more than MaxAttempts, which counts only failures.
	Attempt     int
	MaxAttempts int
	Backoff     Backoff
	// Worker is the one that claimed it last.
	Worker    string
	LastError string
	Progress  Progress
	// Costs are the most that an attempt may cost, and Used what the last one did, by unit.
	Costs, Used map[string]int64

	// Existing says that a submit made no task, since this one has the unique key.
	Existing bool
}

// Progress is how far a handler has said that it is.
type Progress struct {
	// Total is 0 if it isn't known.
	Done, Total int64
	Text        string
}

func infoOf(task *wire.Task) TaskInfo {
	info := TaskInfo{
		UUID: task.UUID, Queue: task.Queue, Function: task.Metadata[functionKey], State: task.CurrentState,
		Payload: task.Payload, Metadata: maps.Clone(task.Metadata), Priority: int64(task.Priority),
		UniqueKey: task.UniqueKey, Run: task.Run,
		Submitted: task.SubmitTime.Time(), Updated: task.UpdateTime.Time(),
		NotBefore: task.NotBefore.Time(), StartBy: task.StartBy.Time(),
		Attempt: int(task.Attempt), MaxAttempts: int(task.MaxAttempts), Backoff: backoffOf(task.RetryBackoff),
		Worker: task.Worker, LastError: task.LastError,
		Costs: wire.Convert[int64](task.Costs), Used: wire.Convert[int64](task.Used),
	}
	if said := task.Progress; said != nil {
		info.Progress = Progress{int64(said.Done), int64(said.Total), said.Text}
	}
	return info
}

// Get returns a task as it is now, live or archived, or [ErrNotFound].
func (c *Client) Get(ctx context.Context, uuid string) (TaskInfo, error) {
	var found wire.Found
	if err := c.ask(ctx, "GetTask", wire.Get{UUID: uuid}, &found); err != nil {
		return TaskInfo{}, err
	}
	if found.Task == nil {
		return TaskInfo{}, noTask(uuid)
	}
	return infoOf(found.Task), nil
}

func noTask(uuid string) error {
	return errorf(ErrNotFound, "no task has the uuid %s, or it was forgotten", uuid)
}

// Cancel ends a task, and the context of its handler if one runs. It returns [ErrNotFound] if no live task has the uuid.
func (c *Client) Cancel(ctx context.Context, uuid string) error {
	var answer wire.One
	err := c.change(ctx, "CancelTask", wire.Target{UUID: uuid}, &answer)
	if err == nil && answer.Task == nil {
		return errorf(ErrNotFound, "no live task has the uuid %s", uuid)
	}
	return err
}

// Filter chooses the tasks that match all of its fields. An empty one chooses all.
type Filter struct {
	Queue, Function, State, Run string
	Labels                      map[string]string
}

// Tasks lists tasks, live and archived, in the order of their uuids: the oldest first. An error ends the list.
func (c *Client) Tasks(ctx context.Context, filter Filter) iter.Seq2[TaskInfo, error] {
	wanted := wire.Filter{Queue: filter.Queue, CurrentState: filter.State, Run: filter.Run, OrArchived: true, Metadata: map[string]string{}}
	maps.Copy(wanted.Metadata, filter.Labels)
	if filter.Function != "" {
		wanted.Metadata[functionKey] = filter.Function
	}
	return func(yield func(TaskInfo, error) bool) {
		for request := (wire.List{Filter: wanted, WithPayload: true}); ; {
			var page wire.Listed
			if err := c.ask(ctx, "ListTasks", request, &page); err != nil {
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
