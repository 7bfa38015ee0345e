package corndogs

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Forever is a duration without an end, for [Wait] and [Client.PauseLimit].
const Forever time.Duration = math.MaxInt64

type stepKey struct{}

// Step calls work and saves its value, or returns the value that an earlier attempt saved under this name. If work
// fails, nothing is saved. A step is at-least-once: it runs again if the worker crashes before the value is saved.
//
// The task becomes dead if its handler uses a name twice, or if the value can't be saved or decoded.
func Step[T any](ctx context.Context, name string, work func(context.Context) (T, error)) (value T, err error) {
	job, err := reserveStep(ctx, name)
	if err != nil {
		return value, err
	}
	step, err := job.journal.Run(name, func() ([]byte, error) {
		var result T
		err := job.worker.aroundStep(context.WithValue(ctx, stepKey{}, job.Task.UUID+"/"+name), name, func(ctx context.Context) (err error) {
			result, err = work(ctx)
			return err
		})
		if err != nil {
			return nil, err
		}
		encoded, err := encode(&result)
		if err != nil {
			return nil, job.journal.Fail(name, err)
		}
		return encoded, nil
	})
	if err == nil {
		err = decoderInto(&value)(job.journal, step)
	}
	return value, err
}

// StepKey returns an idempotency key that is the same in all attempts. It is empty unless ctx belongs to a [Step].
func StepKey(ctx context.Context) string {
	key, _ := ctx.Value(stepKey{}).(string)
	return key
}

// Wait returns the value that [Client.Signal] sends under this name. Until it arrives, Wait returns [ErrSuspended],
// which the handler should return; the handler runs again when the task resumes.
//
// The timeout is [Forever], or is rounded up to whole seconds, at least one. After it, Wait returns [ErrWaitTimeout].
func Wait[T any](ctx context.Context, name string, timeout time.Duration) (value T, err error) {
	awaited := OnSignal(name, &value)
	if timeout != Forever {
		awaited.wait.Timeout = max(wire.Seconds(timeout), 1)
	}
	err = awaitAll(ctx, name, awaited)
	return value, err
}

// Sleep returns [ErrSuspended] until the duration, rounded up to whole seconds, has elapsed since the first call.
func Sleep(ctx context.Context, name string, span time.Duration) error {
	if span <= 0 {
		return awaitAll(ctx, name)
	}
	return awaitAll(ctx, name, OnTimer(name, span))
}

// Call submits a child task once, and returns its result, or [ErrSuspended] until it has ended. If the child did not
// complete, the error wraps a [*TaskError], and returning it makes this task dead too.
func Call[R any](ctx context.Context, name string, child Submission) (result R, err error) {
	err = awaitAll(ctx, name, OnChild(name, child, &result))
	return result, err
}

// Call is like the function [Call], with the types of this definition.
func (f *Func[A, R]) Call(ctx context.Context, name string, arguments A, options ...Option) (R, error) {
	return Call[R](ctx, name, f.With(arguments, options...))
}

// CallAll is like [Call], for children that run concurrently, under the names NAME/0, NAME/1 and so on. Once all have
// ended, it returns their results, and the first failure in the list.
func CallAll[R any](ctx context.Context, name string, children ...Submission) ([]R, error) {
	results, all := make([]R, len(children)), make([]Awaited, len(children))
	for at, child := range children {
		all[at] = OnChild(fmt.Sprintf("%s/%d", name, at), child, &results[at])
	}
	return results, awaitAll(ctx, name, all...)
}

// First returns the name of the alternative that occurred first, or [ErrSuspended] until one has. It saves the winner
// under its own name, so every replay has the same one.
func First(ctx context.Context, name string, alternatives ...Awaited) (winner string, err error) {
	journal, waits, err := reserveWaits(ctx, name, alternatives)
	if err != nil {
		return "", err
	}
	var names []string
	for _, wait := range waits {
		names = append(names, wait.Name)
	}
	if len(names) == 0 || slices.Contains(names, name) {
		return "", journal.Fail(name, "First requires alternatives, whose names differ from its own")
	}
	if _, isDecided := journal.Earliest(name); !isDecided {
		if err := journal.Wait(name, waits, false); err != nil {
			return "", err
		}
	}
	earliest, _ := journal.Earliest(names...)
	step, err := journal.Run(name, func() ([]byte, error) { return encode(&earliest.Name) })
	if err = cmp.Or(err, decoderInto(&winner)(journal, step)); err != nil {
		return "", err
	}
	if at := slices.Index(names, winner); at >= 0 {
		return winner, alternatives[at].resolve(journal)
	}
	return "", journal.Unusable(name, fmt.Sprintf("the winner %q is no longer an alternative", winner))
}

// Awaited is an alternative for [First].
type Awaited struct {
	wait   wire.Wait
	source string
	child  Submission
	decode func(*steps.Journal, wire.Step) error
}

// OnSignal is the arrival of a signal. If it wins, its value is stored in into, unless that is nil.
func OnSignal[T any](name string, into *T) Awaited {
	return Awaited{wait: wire.Wait{Name: name}, source: wire.FromSignal, decode: decoderInto(into)}
}

// OnChild is the end of a child task, which keeps running if it loses. Its result is stored as by [OnSignal].
func OnChild[R any](name string, child Submission, into *R) Awaited {
	return Awaited{wait: wire.Wait{Name: name}, source: wire.FromChild, child: child, decode: decoderInto(into)}
}

// OnTimer is the end of a duration, which is rounded up to whole seconds, at least one.
func OnTimer(name string, span time.Duration) Awaited {
	wait := wire.Wait{Name: name, Timeout: max(wire.Seconds(span), 1), IsSleep: true}
	return Awaited{wait: wait, source: wire.FromTimeout, decode: decoderInto[None](nil)}
}

func (a Awaited) resolve(journal *steps.Journal) error {
	step, _ := journal.Earliest(a.wait.Name)
	if step.Source == wire.FromTimeout && !a.wait.IsSleep {
		return Dead(fmt.Errorf("step %q: %w", step.Name, ErrWaitTimeout))
	}
	switch err := journal.CheckSource(step, a.source); {
	case err != nil:
		return err
	case step.Source == wire.FromChild && step.ChildOutcome != StateCompleted:
		return Dead(fmt.Errorf("step %q: %w", step.Name, &TaskError{step.ChildUUID, step.ChildOutcome, step.ChildError}))
	case step.ChildError != "":
		return Dead(errorf(ErrResultMissing, "step %q: %s", step.Name, step.ChildError))
	}
	return a.decode(journal, step)
}

func decoderInto[T any](into *T) func(*steps.Journal, wire.Step) error {
	return func(journal *steps.Journal, step wire.Step) (err error) {
		if into == nil {
			return nil
		}
		// encoding/json would turn a missing value into false or 0.
		kind, isNull := reflect.TypeFor[T]().Kind(), len(step.Value) == 0 || string(step.Value) == "null"
		if step.Source == wire.FromSignal && isNull && kind >= reflect.Bool && kind <= reflect.Float64 {
			return journal.Unusable(step.Name, "the signal has no value, but must be of type "+kind.String())
		}
		if *into, err = decodeValue[T](step.Value); err != nil {
			return journal.Unusable(step.Name, err)
		}
		return nil
	}
}

func awaitAll(ctx context.Context, name string, all ...Awaited) error {
	journal, waits, err := reserveWaits(ctx, name, all)
	if err == nil {
		err = journal.Wait(name, waits, true)
	}
	if err != nil {
		return err
	}
	for _, awaited := range all {
		err = cmp.Or(err, awaited.resolve(journal))
	}
	return err
}

func reserveStep(ctx context.Context, name string) (*Job, error) {
	job := JobFrom(ctx)
	if job.journal == nil || job.hasEnded.Load() {
		return nil, errorf(ErrInvalid, "step %q requires the context of a running handler of a single task", name)
	}
	if ctx.Err() != nil {
		return nil, cmp.Or(job.journal.Halted(), context.Cause(ctx))
	}
	return job, job.journal.Reserve(name)
}

func reserveWaits(ctx context.Context, name string, all []Awaited) (*steps.Journal, []wire.Wait, error) {
	job, err := reserveStep(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	if StepKey(ctx) != "" {
		return nil, nil, job.journal.Fail(name, "a task cannot wait inside a step")
	}
	waits := make([]wire.Wait, len(all))
	for at, awaited := range all {
		// A signal may take part in several races.
		if waits[at] = awaited.wait; awaited.wait.Name != name && awaited.source != wire.FromSignal {
			if err := job.journal.Reserve(awaited.wait.Name); err != nil {
				return nil, nil, err
			}
		}
		if awaited.source == wire.FromChild {
			requests, err := job.client.requests(ctx, awaited.child)
			if err != nil {
				return nil, nil, job.journal.Fail(awaited.wait.Name, err)
			}
			waits[at].Child, requests[0].KeepResult = requests[0], true
		}
	}
	return job.journal, waits, nil
}

// Signal sends a value that a task receives from [Wait], even if it is not waiting yet. It returns false if the name
// already has a value, for example because the wait has timed out, and [ErrNotFound] if no such task is live.
func (c *Client) Signal(ctx context.Context, uuid, name string, value any) (accepted bool, err error) {
	return c.signal(ctx, fields{"uuid": uuid, "name": name}, value)
}

// SignalByKey is like [Client.Signal], for the live task that has this [Unique] key.
func (c *Client) SignalByKey(ctx context.Context, queue, key, name string, value any) (accepted bool, err error) {
	return c.signal(ctx, fields{"queue": queue, "uniqueKey": key, "name": name}, value)
}

func (c *Client) signal(ctx context.Context, request fields, value any) (accepted bool, err error) {
	if raw, isRaw := value.(Raw); isRaw {
		request["value"] = raw
	} else if request["value"], err = encode(&value); err != nil {
		return false, errorf(ErrArguments, "signal %q: %w", request["name"], err)
	}
	var response struct {
		Step     *wire.Step
		Accepted bool
	}
	if err = c.change(ctx, "SignalTask", request, &response); err == nil && response.Step == nil {
		err = errorf(ErrNotFound, "signal %q: no such task is live", request["name"])
	}
	return response.Accepted, err
}
