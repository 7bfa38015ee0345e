package corndogs

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	mostResultBytes   = 64 << 10
	mostProgressBytes = 255
	// The most that the server counts of a unit.
	mostUnits = 1 << 40
)

// Job is the attempt at a task that a handler makes. Any goroutine may call its methods.
type Job struct {
	// Task is the task as it was claimed.
	Task TaskInfo

	client      *Client
	report      func(wire.Progress)
	run         string
	trace       map[string]string
	keepsResult bool

	mu sync.Mutex
	// The handler's, for the trace of next tasks.
	ctx           context.Context
	used          map[string]wire.Int
	next          []*wire.Submit
	nextErr       error
	result        []byte
	resultMissing string
}

type jobKey struct{}

// JobFrom gives the job of a handler's context. For any other context, it gives one that tells nobody anything: so a test can call a handler
// as the plain function that it is.
func JobFrom(ctx context.Context) *Job {
	if job, ok := ctx.Value(jobKey{}).(*Job); ok {
		return job
	}
	return &Job{}
}

func newJob(client *Client, task *wire.Task, report func(wire.Progress)) *Job {
	job := &Job{Task: infoOf(task), client: client, report: report, run: task.Run, keepsResult: task.KeepResult}
	if parent, ok := task.Metadata[traceParent]; ok {
		job.trace = map[string]string{traceParent: parent}
		if state, ok := task.Metadata[traceState]; ok {
			job.trace[traceState] = state
		}
	}
	return job
}

// Client is the worker's. What is submitted with the handler's context belongs to the task's trace and run.
func (j *Job) Client() *Client {
	return j.client
}

// Logger is the client's, and names the task in each line.
func (j *Job) Logger() *slog.Logger {
	if j.client == nil {
		return slog.Default()
	}
	return j.client.log().With("function", j.Task.Function, "task", j.Task.UUID, "attempt", j.Task.Attempt)
}

// Report says how far the work is, for whoever looks at the task; total is 0 if it isn't known. It may be called often, and never waits: the
// latest is sent, once a second at most.
func (j *Job) Report(done, total int64, text string) {
	if j.report == nil {
		return
	}
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, wire.Cut(text, mostProgressBytes))
	j.report(wire.Progress{Done: wire.Int(max(done, 0)), Total: wire.Int(max(total, 0)), Text: text})
}

// Used says what the work did cost, which limits then count in place of the task's [Cost], also if the attempt fails. Calls add up.
func (j *Job) Used(unit string, amount int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.used == nil {
		j.used = map[string]wire.Int{}
	}
	j.used[unit] = min(j.used[unit]+wire.Int(min(max(amount, 0), mostUnits)), mostUnits)
}

// Next submits tasks in the same atomic step that completes this one: all of them once, or none if the handler fails or its worker dies.
// Calls add up, to 1,000 tasks. While one of their queues is full, the worker holds the finished task and waits.
func (j *Job) Next(tasks ...Submission) {
	if j.client != nil {
		j.add(j.client.requests(j.context(), tasks...))
	}
}

// Gather is [Client.Gather] in the way of [Job.Next].
func (j *Job) Gather(join Submission, parts ...Submission) {
	if j.client != nil {
		j.add(j.client.gathered(j.context(), join, parts))
	}
}

func (j *Job) add(requests []*wire.Submit, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.next, j.nextErr = append(j.next, requests...), cmp.Or(j.nextErr, err)
}

func (j *Job) context() context.Context {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.ctx
}

func (j *Job) setContext(ctx context.Context) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ctx = ctx
}

func (j *Job) setResult(result []byte, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.result, j.resultMissing = nil, ""
	switch {
	case err != nil:
		j.resultMissing = wire.Cut("the result can't be encoded: "+err.Error(), mostErrorBytes)
	case len(result) > mostResultBytes:
		j.resultMissing = fmt.Sprintf("the result has %d bytes, of which at most %d are kept", len(result), mostResultBytes)
	default:
		j.result = result
	}
}

func (j *Job) usedSoFar() map[string]wire.Int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return maps.Clone(j.used)
}

// completion is what the server is told of a handler that has returned nil. An error says what is wrong with the next tasks.
func (j *Job) completion(task *wire.Task) (*wire.Complete, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.nextErr != nil {
		return nil, fmt.Errorf("what comes next: %w", j.nextErr)
	}
	if len(j.next) > mostAtOnce {
		return nil, errorf(ErrInvalid, "a task can end with %d next tasks, got %d", mostAtOnce, len(j.next))
	}
	complete := &wire.Complete{Target: task.Target(), Result: j.result, ResultMissing: j.resultMissing, Used: maps.Clone(j.used)}
	if last := len(j.next) - 1; last >= 0 {
		complete.FurtherTasks, complete.NextTask = slices.Clone(j.next[:last]), j.next[last]
	}
	return complete, nil
}
