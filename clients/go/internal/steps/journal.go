// Package steps holds one attempt's view of its task's named values, and orders concurrent steps and waits.
package steps

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	maxNameBytes = 255
	// How much of an error's text identifies it in a failure's message, which is truncated.
	matchedBytes = 300
	// How long no step may have run before a suspension, so that other goroutines reach their next step or wait.
	settleFor = 5 * time.Millisecond
)

// The errors with which a handler should return.
var (
	ErrSuspended = errors.New("the task is suspended")
	ErrStopped   = errors.New("the worker is shutting down")
	ErrCanceled  = errors.New("the task was canceled")
	errEnded     = errors.New("the handler has ended")
)

// Fatal is an error that makes the task dead, whatever its handler returns.
type Fatal struct{ error }

// Declined is an error that leaves the task to a worker with other code.
type Declined struct{ error }

// Replay is an error that releases the task, so that its handler starts again.
type Replay struct{ error }

// Store holds the values of one task. It adds the lease to each request.
type Store interface {
	// Linger returns how long a cancellation waits for branches that are between operations.
	Linger() time.Duration
	IsCanceling() bool
	IsStopping() bool
	WarnOnce(warning string)
	// Load returns all values, in the order in which they were written, and the open waits.
	Load() (wire.Steps, error)
	Begin(wire.BeginStep) (wire.Step, error)
	// Save returns the stored step, which is the earlier one if the name has a value.
	Save(wire.SaveStep) (wire.Step, error)
	// Suspend returns ErrSuspended, or values of the waits if the worker keeps its lease.
	Suspend(wire.Suspend) ([]wire.Step, error)
}

// Journal is safe for concurrent use.
type Journal struct {
	Store Store
	// HasProgress means that the server has reset the task's count of failures.
	HasProgress atomic.Bool
	// ReplaysLastAttempt means that the latest failure of a step without a policy was final.
	ReplaysLastAttempt atomic.Bool
	HasRaisedCancel    atomic.Bool
	// HasTries means that a step with a timeout has begun, whose function may outlive it.
	HasTries atomic.Bool

	task    *wire.Task
	halt    atomic.Pointer[error]
	savedAt atomic.Pointer[time.Time]
	// The number of running steps, for callers that must not wait for the lock.
	runningCount     atomic.Int32
	triesByGoroutine sync.Map
	closed           chan struct{}
	closing          sync.Once

	// Also held while values are loaded or a suspension is sent, so that no step starts in the meantime.
	mu      sync.Mutex
	changed sync.Cond
	ledger
	turns
	cancellation
	isLoaded           bool
	usedNames, running map[string]bool
	activeAt, polledAt time.Time
}

// New creates a journal, which loads the task's values when they are first needed.
func New(store Store, task *wire.Task) *Journal {
	// An earlier attempt may have left open waits, which are not counted.
	j := &Journal{Store: store, task: task, isLoaded: task.StepCount == 0 && task.Attempt <= 1}
	j.changed.L, j.closed = &j.mu, make(chan struct{})
	return j
}

// prepare allocates what only handlers with steps need.
func (j *Journal) prepare() {
	if j.usedNames == nil {
		j.ledger, j.usedNames, j.running = newLedger(), map[string]bool{}, map[string]bool{}
		j.leftAt, j.polledAt = map[string]time.Time{}, time.Now()
	}
}

// Close ends all waits for a value or a turn. Running steps are still saved.
func (j *Journal) Close() {
	j.closing.Do(func() { close(j.closed) })
}

func (j *Journal) warn(text string) {
	j.Store.WarnOnce(fmt.Sprintf("function %q: %s", j.task.Metadata["function"], text))
}

// Halted returns the reason why no more steps run, or nil.
func (j *Journal) Halted() error {
	return *cmp.Or(j.halt.Load(), new(error))
}

// Halt prevents further steps, and returns the first reason for that.
func (j *Journal) Halt(reason error) error {
	j.halt.CompareAndSwap(nil, &reason)
	j.Close()
	return j.Halted()
}

// SavedAt returns when this attempt last saved a step, or else the fallback.
func (j *Journal) SavedAt(fallback time.Time) time.Time {
	return *cmp.Or(j.savedAt.Load(), &fallback)
}

// IsRunning reports whether a step has begun and is not saved yet.
func (j *Journal) IsRunning() bool {
	return j.runningCount.Load() > 0
}

// AwaitRunning waits until the running steps are saved, but no longer than the timeout.
func (j *Journal) AwaitRunning(timeout time.Duration) {
	for began := time.Now(); j.IsRunning() && time.Since(began) < timeout; {
		time.Sleep(settleFor)
	}
}

// Fail makes the task dead.
func (j *Journal) Fail(name string, why any) error {
	return j.Halt(Fatal{fmt.Errorf("step %q: %v", name, why)})
}

// Unusable makes the task dead because of a stored value.
func (j *Journal) Unusable(name string, why any) error {
	return j.Fail(name, fmt.Sprintf("%.300s; to discard the value, requeue the task with --from-step %s", why, name))
}

// CheckSource keeps a submitter from forging a value, since an early signal can take any name.
func (j *Journal) CheckSource(step wire.Step, expected string) error {
	if step.Source == expected {
		return nil
	}
	return j.Unusable(step.Name, fmt.Sprintf("the value was written by a %s, not a %s", step.Source, expected))
}

func (j *Journal) rejected(name string, err error) error {
	if wire.IsPermanent(err) {
		return j.Fail(name, err)
	}
	return j.Halt(err)
}

// load fails if the journal has halted, and loads the values if necessary. The caller must hold the lock.
func (j *Journal) load(name string) error {
	if err := j.Halted(); err != nil || j.isLoaded {
		return err
	}
	all, err := j.Store.Load()
	if err != nil {
		return j.rejected(name, err)
	}
	j.recordAll(all)
	j.isLoaded = true
	j.touch()
	return nil
}

// Ask records that the handler has reached a name. With reserves, the name can't be reserved again in this attempt.
// It must precede all other uses of the name.
func (j *Journal) Ask(name string, reserves bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case name == "" || len(name) > maxNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return j.Fail(name, fmt.Sprintf("a name must be 1 to %d bytes of valid UTF-8, without control characters", maxNameBytes))
	case reserves && j.usedNames[name]:
		return j.Fail(name, `the name is used twice; in a loop, use a name such as fmt.Sprint("page-", n)`)
	}
	j.prepare()
	j.usedNames[name] = j.usedNames[name] || reserves
	err := j.load(name)
	j.reach(name)
	return err
}

// Find returns a name's value. Its source is empty if there is none.
func (j *Journal) Find(name string) wire.Step {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.steps[name]
}

// HasSaved reports whether a step has a final outcome, which it returns without running.
func (j *Journal) HasSaved(name string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.prepare()
	return j.load(name) == nil && !j.mayRun(name) && slices.Contains([]string{wire.FromWorker, wire.FromFailure}, j.steps[name].Source)
}

// IsReplaying reports whether an earlier run got further than this one has.
func (j *Journal) IsReplaying() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for name := range j.openWaits {
		if !j.asked[name] {
			return true
		}
	}
	return j.hasUnasked(func(step wire.Step) bool { return step.Source != wire.FromSignal || step.WasAwaited })
}

// MarkRead records that a wait has returned a signal.
func (j *Journal) MarkRead(signal string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.readSignals[signal] = true
}

// ReadSignals returns the signals for a completion to report.
func (j *Journal) ReadSignals(hasNextTask bool) *wire.ReadSignals {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !hasNextTask && j.task.StepCount == 0 && len(j.steps) == 0 {
		return nil
	}
	return &wire.ReadSignals{Names: slices.Sorted(maps.Keys(j.readSignals))}
}

// Raise records an error that the handler receives in place of a saved value, as it will in every replay.
func (j *Journal) Raise(step wire.Step, err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.raised = append(j.raised, raisedError{step.Name, err.Error()})
	if isPlainFailure(step) {
		j.usedNames[step.Name], j.unrecognized[step.Name] = false, true
		j.ReplaysLastAttempt.Store(true)
	}
	if !step.IsHandled {
		j.unreported[step.Name] = wire.Caught{Name: step.Name}
	}
	return err
}

// FailedStep returns the name of the operation whose error a failure's message contains.
func (j *Journal) FailedStep(message string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, each := range slices.Backward(j.raised) {
		if strings.Contains(message, wire.Truncate(each.text, matchedBytes)) {
			return each.name
		}
	}
	return ""
}

// reported records that the server has acknowledged these errors. The caller must hold the lock.
func (j *Journal) reported(caught []wire.Caught) {
	for _, each := range caught {
		delete(j.unreported, each.Name)
		if each.Failure != nil && j.steps[each.Name].Source != wire.FromWorker {
			j.record(wire.Step{Name: each.Name, Number: -1, Source: wire.Pending, Failure: *each.Failure})
		}
	}
	if hasUnsaved(caught) {
		j.hasCaught = true
		j.Store.WarnOnce(fmt.Sprintf("function %q continued after a step failed, so replays may run that step again; "+
			"give the step a retry policy with MaxAttempts", j.task.Metadata["function"]))
	}
}

// settle reports whether no step has run for a while, and otherwise waits for a change. The caller must hold the lock.
func (j *Journal) settle() bool {
	switch unsettled := settleFor - time.Since(j.activeAt); {
	case len(j.running) > 0:
		j.changed.Wait()
	case unsettled > 0:
		j.unlocked(func() { time.Sleep(unsettled) })
	default:
		return true
	}
	return false
}

func (j *Journal) unlocked(action func()) {
	j.mu.Unlock()
	defer j.mu.Lock()
	action()
}
