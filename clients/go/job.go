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
	"sync/atomic"
	"unicode"

	"github.com/catalystcommunity/corndogs/clients/go/internal/contexts"
	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/tasklogs"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// The limit for a child's result. The server applies the lower limit of other tasks.
	maxResultBytes   = wire.MaxValueBytes
	maxProgressBytes = 255
	// The maximum amount of a unit that the server counts.
	maxUnits = 1 << 40
)

// Job is a handler's attempt at a task. Its methods are safe for concurrent use.
type Job struct {
	// Task is the task as it was claimed.
	Task TaskInfo

	client              *Client
	report              func(wire.Progress)
	worker              *Worker
	task                *wire.Task
	trace               map[string]string
	journal             *steps.Journal
	hasEnded            atomic.Bool
	fallbackBackoff     wire.Backoff
	fallbackMaxAttempts wire.Int
	watched             *contexts.Watched
	// Nil for a task that runs in place.
	held *link.HeldTask
	// Nil unless the attempt's log is captured.
	log *tasklogs.Log
	// Used only by the goroutine that runs the handler.
	arguments any
	itemErr   error

	mu sync.Mutex
	// The handler's context, from which next tasks take their trace.
	ctx           context.Context
	used          map[string]wire.Int
	next          []*wire.Submit
	nextErr       error
	move          *wire.Move
	moveErr       error
	result        []byte
	resultMissing string
}

type jobKey struct{}

// JobFrom returns the job of a handler's context. For any other context, it returns a job whose methods have no effect,
// so that a test can call a handler as a plain function.
func JobFrom(ctx context.Context) *Job {
	if job, ok := ctx.Value(jobKey{}).(*Job); ok {
		return job
	}
	return &Job{}
}

func newJob(worker *Worker, task *wire.Task, journal *steps.Journal, report func(wire.Progress)) *Job {
	job := &Job{Task: infoOf(task), client: worker.client, report: report, worker: worker, task: task, journal: journal}
	if parent, ok := task.Metadata[traceParent]; ok {
		job.trace = map[string]string{traceParent: parent}
		if state, ok := task.Metadata[traceState]; ok {
			job.trace[traceState] = state
		}
	}
	return job
}

// IsLastAttempt reports whether a failure now would make the task dead. Unlike [TaskInfo.Attempt], it counts only
// failures.
func (j *Job) IsLastAttempt() bool {
	if j.task == nil {
		return false
	}
	most := j.task.MaxAttemptsWith(j.fallbackMaxAttempts)
	return most > 0 && wire.Int(j.failures()+1) >= most || j.journal.ReplaysLastAttempt.Load()
}

// failures returns the server's count, which a saved step resets.
func (j *Job) failures() int {
	if j.journal.HasProgress.Load() {
		return 0
	}
	return j.Task.FailedAttempts
}

// isRunning reports whether a method can still affect the attempt, and logs an error if it can't.
func (j *Job) isRunning(method string) bool {
	if j.hasEnded.Load() {
		j.Logger().Error(method + " has no effect: call it before the handler returns, and in a batch, on an item's Job")
		return false
	}
	return j.client != nil
}

// Client returns the worker's client. Until the handler returns, tasks submitted with its context belong to this
// task's trace and run.
func (j *Job) Client() *Client {
	return j.client
}

// Logger returns the client's logger, with attributes that identify the task. If that logger has a slog handler of this
// package, its records are captured even without the task handler's context.
func (j *Job) Logger() *slog.Logger {
	if j.client == nil {
		return slog.Default()
	}
	logger := j.client.log().With("function", j.Task.Function, "task", j.Task.UUID, "attempt", j.Task.Attempt)
	if j.log == nil {
		return logger
	}
	return slog.New(jobHandler{logger.Handler(), j})
}

// Report reports progress, for clients that inspect the task; total is 0 if it is unknown. Report never blocks and may
// be called often: only the latest value is sent, at most once per second.
func (j *Job) Report(done, total int64, text string) {
	if j.report == nil {
		return
	}
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, wire.Truncate(text, maxProgressBytes))
	j.report(wire.Progress{Done: wire.Int(max(done, 0)), Total: wire.Int(max(total, 0)), Text: text})
}

// Used reports the actual cost of the work, which limits then count instead of the task's [Cost], even if the attempt
// fails. Calls accumulate.
func (j *Job) Used(unit string, amount int64) {
	if !j.isRunning("Used") {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.used == nil {
		j.used = map[string]wire.Int{}
	}
	j.used[unit] = min(j.used[unit]+wire.Int(min(max(amount, 0), maxUnits)), maxUnits)
}

// Next submits tasks atomically with this task's completion: all of them exactly once, or none if the handler fails or
// its worker crashes. Calls accumulate, up to 1,000 tasks. While one of their queues is full, the worker holds the
// finished task and waits. A call inside a [Step] logs a warning, because a replay omits it.
func (j *Job) Next(tasks ...Submission) {
	if j.isRunning("Next") {
		j.add(j.client.requests(j.context(), tasks...))
	}
}

// Gather is like [Client.Gather], but submits the tasks atomically with the completion, as [Job.Next] does.
func (j *Job) Gather(join Submission, parts ...Submission) {
	if j.isRunning("Gather") {
		j.add(j.client.gatherRequests(j.context(), join, parts))
	}
}

// continuesWithResult reports whether the next task can supply this task's result to its parent.
func (j *Job) continuesWithResult() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.next) > 0 && j.next[len(j.next)-1].KeepResult
}

func (j *Job) add(requests []*wire.Submit, err error) {
	if j.journal.IsRunning() && isInStep() {
		j.journal.Store.WarnOnce(fmt.Sprintf("function %q: a replay skips a saved step, and loses the tasks of a Next or Gather inside it; "+
			"move that call into the handler", j.Task.Function))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isRunning("Next") {
		j.next, j.nextErr = append(j.next, requests...), cmp.Or(j.nextErr, err)
	}
}

func (j *Job) context() context.Context {
	j.mu.Lock()
	defer j.mu.Unlock()
	return context.WithValue(j.ctx, jobKey{}, j)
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
		j.resultMissing = wire.Truncate("the result cannot be encoded: "+err.Error(), maxErrorBytes)
	case len(result) > maxResultBytes:
		j.resultMissing = resultTooLarge(len(result), maxResultBytes)
	default:
		j.result = result
	}
}

func resultTooLarge(size, most int) string {
	return fmt.Sprintf("the result is too large to store: %d bytes, maximum %d", size, most)
}

func (j *Job) usedSoFar() map[string]wire.Int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return maps.Clone(j.used)
}

// outcome ends the job with the error that its handler returned.
func (j *Job) outcome(err error) outcome {
	j.journal.AwaitCompensations(j.watched.Context)
	j.hasEnded.Store(true)
	if j.journal.HasRaisedCancel.Load() && isOnlyCanceled(err) {
		// The server archives the task as canceled.
		err = nil
	} else if err == ErrCanceled && !j.journal.Store.IsCanceling() {
		j.client.warnOnce(j.Task.Function + " returned ErrCanceled, but its task was not canceled, so the attempt fails; " +
			"to end the task, return nil or wrap the error in Dead")
	}
	if err != nil {
		// An interrupted handler may have been about to continue.
		if j.watched.Context.Err() == nil {
			j.journal.ReplayIfUnrecognized(describe(err))
		}
		return failed(j.task, err)
	}
	if move, err := j.requestedMove(); err != nil {
		return failed(j.task, Dead(err))
	} else if move != nil {
		return outcome{complete: &wire.Complete{Move: move}}
	}
	complete, err := j.completion()
	if err != nil {
		// A retry would repeat the work, and fail in the same way.
		return failed(j.task, Dead(err))
	}
	complete.ReadSignals = j.journal.ReadSignals(complete.NextTask != nil)
	return outcome{complete: complete}
}

// completion builds the request for a handler that returned nil. It returns an error if the next tasks are invalid.
func (j *Job) completion() (*wire.Complete, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.nextErr != nil {
		return nil, fmt.Errorf("next task: %w", j.nextErr)
	}
	if len(j.next) > maxBatch {
		return nil, errorf(ErrInvalid, "at most %d next tasks are allowed, got %d", maxBatch, len(j.next))
	}
	complete := &wire.Complete{Target: j.task.Target(), Result: j.result, ResultMissing: j.resultMissing, Used: maps.Clone(j.used)}
	if last := len(j.next) - 1; last >= 0 {
		complete.FurtherTasks, complete.NextTask = slices.Clone(j.next[:last]), j.next[last]
	}
	return complete, nil
}
