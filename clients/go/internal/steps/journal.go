// Package steps holds one attempt's view of its task's named values, and orders concurrent steps and waits.
package steps

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	maxValueBytes = 256 << 10
	// How long no step may have run before a suspension, so that other goroutines reach their next step or wait.
	settleFor = 5 * time.Millisecond
)

// ErrSuspended means that the task waits, and that its handler should return.
var ErrSuspended = errors.New("the task is suspended")

// Fatal is an error that makes the task dead, whatever its handler returns.
type Fatal struct{ error }

// Store holds the values of one task.
type Store interface {
	// Load returns all values, in the order in which they were written.
	Load() ([]wire.Step, error)
	// Save returns the stored step, which is the earlier one if the name has a value.
	Save(name string, value []byte) (wire.Step, error)
	// Suspend returns ErrSuspended, or nil if the condition already holds.
	Suspend(waits []wire.Wait, forAll bool) error
}

// Journal is safe for concurrent use.
type Journal struct {
	store    Store
	halt     atomic.Pointer[error]
	hasSaved atomic.Bool

	// Also held while values are loaded or a suspension is sent, so that no step starts in the meantime.
	mu        sync.Mutex
	stepEnded sync.Cond
	isLoaded  bool
	steps     []wire.Step
	usedNames map[string]bool
	waiting   map[string][]wire.Wait
	running   int
	activeAt  time.Time
}

// New creates a journal, which loads the task's values when they are first needed.
func New(store Store, hasSteps bool) *Journal {
	j := &Journal{store: store, isLoaded: !hasSteps}
	j.stepEnded.L = &j.mu
	return j
}

// Halted returns the reason why no more steps run, or nil.
func (j *Journal) Halted() error {
	return *cmp.Or(j.halt.Load(), new(error))
}

// Halt prevents further steps, and returns the first reason for that.
func (j *Journal) Halt(reason error) error {
	j.halt.CompareAndSwap(nil, &reason)
	return j.Halted()
}

// HasSaved reports whether this attempt has saved a step.
func (j *Journal) HasSaved() bool {
	return j.hasSaved.Load()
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
func (j *Journal) load(name string) (err error) {
	if err = j.Halted(); err != nil || j.isLoaded {
		return err
	}
	if j.steps, err = j.store.Load(); err != nil {
		return j.rejected(name, err)
	}
	j.isLoaded, j.activeAt = true, time.Now()
	return nil
}

// Reserve reserves a name for the rest of the attempt.
func (j *Journal) Reserve(name string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case name == "" || !utf8.ValidString(name):
		return j.Fail(name, "the name must be valid UTF-8, and not empty")
	case j.usedNames[name]:
		return j.Fail(name, `the name is used twice; in a loop, use a name such as fmt.Sprint("page-", n)`)
	case j.usedNames == nil:
		j.usedNames, j.waiting = map[string]bool{}, map[string][]wire.Wait{}
	}
	j.usedNames[name], j.activeAt = true, time.Now()
	return j.load(name)
}

// Earliest returns the value that was written first under any of these reserved names.
func (j *Journal) Earliest(names ...string) (wire.Step, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.earliest(names...)
}

func (j *Journal) earliest(names ...string) (wire.Step, bool) {
	for _, step := range j.steps {
		if slices.Contains(names, step.Name) {
			return step, true
		}
	}
	return wire.Step{}, false
}

// Run returns the value of a reserved name. If there is none, it calls work and saves the result.
func (j *Journal) Run(name string, work func() ([]byte, error)) (step wire.Step, err error) {
	j.mu.Lock()
	j.running++
	step, isSaved := j.earliest(name)
	j.mu.Unlock()
	defer func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		// The handler may retry a step that has failed.
		j.usedNames[name], j.running, j.activeAt = err == nil, j.running-1, time.Now()
		j.stepEnded.Broadcast()
	}()
	if err = j.Halted(); err == nil && !isSaved {
		step, err = j.save(name, work)
	}
	if err != nil {
		return step, err
	}
	return step, j.CheckSource(step, wire.FromWorker)
}

func (j *Journal) save(name string, work func() ([]byte, error)) (step wire.Step, err error) {
	value, err := work()
	if err != nil {
		return step, err
	}
	if len(value) > maxValueBytes {
		return step, j.Fail(name, fmt.Sprintf("the value is too large: %d bytes, maximum %d", len(value), maxValueBytes))
	}
	if step, err = j.store.Save(name, value); err != nil {
		return step, j.rejected(name, err)
	}
	j.hasSaved.Store(true)
	return step, nil
}

// Wait returns nil once any or all of the waits have values; otherwise, it suspends the task. The name must be
// reserved. Concurrent waits share one suspension.
func (j *Journal) Wait(name string, waits []wire.Wait, forAll bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.waiting[name] = waits
	defer delete(j.waiting, name)
	for j.load(name) == nil {
		switch open, unsettled := len(j.open(waits)), settleFor-time.Since(j.activeAt); {
		case open == 0, open < len(waits) && !forAll:
			j.activeAt = time.Now()
			return nil
		case j.running > 0:
			j.stepEnded.Wait()
		case unsettled > 0:
			j.mu.Unlock()
			time.Sleep(unsettled)
			j.mu.Lock()
		default:
			all := distinct(j.open(slices.Collect(maps.Values(j.waiting))...))
			if err := j.store.Suspend(all, forAll && len(j.waiting) == 1); err != nil {
				return j.rejected(name, err)
			}
			j.isLoaded = false
		}
	}
	return j.Halted()
}

// open returns the waits that have no value. The caller must hold the lock.
func (j *Journal) open(waits ...[]wire.Wait) []wire.Wait {
	return slices.DeleteFunc(slices.Concat(waits...), func(wait wire.Wait) bool {
		_, hasValue := j.earliest(wait.Name)
		return hasValue
	})
}

// distinct removes repeated names, since concurrent races may share a signal.
func distinct(waits []wire.Wait) []wire.Wait {
	seen := map[string]bool{}
	return slices.DeleteFunc(waits, func(wait wire.Wait) bool {
		isRepeated := seen[wait.Name]
		seen[wait.Name] = true
		return isRepeated
	})
}
