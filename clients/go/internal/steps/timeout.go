package steps

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/contexts"
)

// TimeoutError is the failure of a try that has exceeded this timeout.
type TimeoutError time.Duration

func (e TimeoutError) Error() string {
	return fmt.Sprintf("the step has exceeded its timeout of %v", time.Duration(e))
}

func (TimeoutError) Unwrap() error { return context.DeadlineExceeded }

// Try is one call of a step's function that has a timeout. Its nested steps share it.
type Try struct {
	journal  *Journal
	timeout  time.Duration
	deadline time.Time
	nested   []string
}

type tryKey struct{ *Journal }

// NewTry starts the timeout.
func (j *Journal) NewTry(timeout time.Duration) *Try {
	j.HasTries.Store(true)
	return &Try{journal: j, timeout: timeout, deadline: time.Now().Add(timeout)}
}

// TryAround returns the try that encloses a nested operation, or nil. The caller may have used the handler's context.
func (j *Journal) TryAround(ctx context.Context) *Try {
	found := ctx.Value(tryKey{j})
	if found == nil && j.HasTries.Load() {
		found, _ = j.triesByGoroutine.Load(goroutineID())
	}
	try, _ := found.(*Try)
	return try
}

// Admit records the name of a nested operation, unless the try has timed out.
func (t *Try) Admit(name string) error {
	t.journal.mu.Lock()
	defer t.journal.mu.Unlock()
	if time.Until(t.deadline) <= 0 {
		return TimeoutError(t.timeout)
	}
	t.nested = append(t.nested, name)
	return nil
}

// FreeNames lets the next try repeat the nested operations.
func (t *Try) FreeNames() {
	t.journal.mu.Lock()
	defer t.journal.mu.Unlock()
	for _, name := range t.nested {
		t.journal.usedNames[name] = false
	}
}

// Run calls work in its own goroutine. At the deadline, it abandons that and returns a TimeoutError.
func (t *Try) Run(ctx context.Context, work func(context.Context)) error {
	j := t.journal
	ctx, cancel := contexts.WithMovingDeadline(context.WithValue(ctx, tryKey{j}, t), func() time.Time { return t.deadline }, TimeoutError(t.timeout))
	defer cancel()
	// Receives a function that ends in the same way as work.
	ended := make(chan func(), 1)
	go func() {
		id, end := goroutineID(), runtime.Goexit
		j.triesByGoroutine.Store(id, t)
		defer func() {
			if value := recover(); value != nil {
				j.warn(fmt.Sprintf("a step panicked: %v\n%s", value, debug.Stack()))
				end = func() { panic(value) }
			}
			j.triesByGoroutine.Delete(id)
			ended <- end
		}()
		work(ctx)
		end = func() {}
	}()
	select {
	case end := <-ended:
		if end(); time.Until(t.deadline) > 0 {
			return nil
		}
	case <-time.After(time.Until(t.deadline)):
	}
	<-ctx.Done()
	return TimeoutError(t.timeout)
}
