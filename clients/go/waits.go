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

// Forever is a duration without an end, for [Wait], [Receive], [TimeLimit] and [Client.PauseLimit].
const Forever time.Duration = math.MaxInt64

// Wait returns the value that [Client.Signal] sends under this name. Until it arrives, Wait returns [ErrSuspended],
// which the handler should return; the handler runs again when the task resumes.
//
// The timeout is [Forever], or is rounded up to whole seconds, at least one. After it, Wait returns [ErrWaitTimeout].
func Wait[T any](ctx context.Context, name string, timeout time.Duration) (value T, err error) {
	err = Await(ctx, OnSignal(name, &value).within(timeout))
	return value, err
}

// Receive is like [Wait], for the next message that [Client.Send] sends to a topic. It saves the message under name.
func Receive[T any](ctx context.Context, name, topic string, timeout time.Duration) (value T, err error) {
	err = Await(ctx, OnMessage(name, topic, &value).within(timeout))
	return value, err
}

// Sleep returns [ErrSuspended] until the duration, rounded up to whole seconds, has elapsed since the first call.
func Sleep(ctx context.Context, name string, span time.Duration) error {
	return Await(ctx, OnTimer(name, span))
}

// Call submits a child task once, and returns its result, or [ErrSuspended] until it has ended. If the child did not
// complete, the error wraps a [*TaskError], and returning it makes this task dead too. A child that completed without a
// stored result yields [ErrResultMissing] instead.
func Call[R any](ctx context.Context, name string, child Submission) (result R, err error) {
	err = Await(ctx, OnChild(name, child, &result))
	return result, err
}

// Call is like the function [Call], with the types of this definition.
func (f *Func[A, R]) Call(ctx context.Context, name string, arguments A, options ...Option) (R, error) {
	return Call[R](ctx, name, f.With(arguments, options...))
}

// CallAll is like [Call], for children that run concurrently, under the names NAME/0, NAME/1 and so on. Once all have
// ended, it returns their results, and a [*ChildrenError] unless all have succeeded.
func CallAll[R any](ctx context.Context, name string, children ...Submission) ([]R, error) {
	results, all := make([]R, len(children)), make([]Awaited, len(children))
	for at, child := range children {
		all[at] = OnChild(fmt.Sprintf("%s/%d", name, at), child, &results[at])
	}
	errs, err := awaitAll(ctx, name, all...)
	if cmp.Or(errs...) != nil {
		err = &ChildrenError{errs}
	}
	return results, err
}

// Start is like [OnChild], and submits the child now, without waiting. Pass the result to [Await] or [First].
func Start[R any](ctx context.Context, name string, child Submission, into *R) (Awaited, error) {
	started, own := OnChild(name, child, into), &steps.Operation{Name: name + "/start"}
	return started, withWaits(ctx, own, []Awaited{started}, false, func(journal *steps.Journal, waits []wire.Wait) error {
		if isCanceled, err := own.Start(waits[0]); err != nil || !isCanceled {
			return err
		}
		return journal.RaiseCancel()
	})
}

// CancelChild cancels a child, such as the loser of a race, and returns [ErrSuspended] until that has ended. It returns
// false if the child completed first.
func CancelChild(ctx context.Context, name string) (isCanceled bool, err error) {
	decode := func(_ *steps.Journal, step wire.Step) error {
		isCanceled = step.ChildOutcome != StateCompleted
		return nil
	}
	err = Await(Uncancelable(ctx), Awaited{wait: wire.Wait{Name: name + "/cancel", CancelChild: name}, source: wire.FromChild, decode: decode})
	return isCanceled, err
}

// Await waits for one event, such as a child from [Start] or the loser of a race.
func Await(ctx context.Context, awaited Awaited) error {
	errs, err := awaitAll(ctx, awaited.wait.Name, awaited)
	return cmp.Or(err, cmp.Or(errs...))
}

// First returns the name of the alternative that occurred first, or [ErrSuspended] until one has. It saves the winner
// under its own name, so every replay has the same one. The losers can be awaited again.
func First(ctx context.Context, name string, alternatives ...Awaited) (winner string, err error) {
	own := &steps.Operation{Name: name, IsRace: true}
	err = withWaits(ctx, own, alternatives, false, func(journal *steps.Journal, waits []wire.Wait) error {
		if len(waits) == 0 || slices.Contains(own.Events, name) {
			return journal.Fail(name, "First requires alternatives, whose names differ from its own")
		}
		at, err := own.Race(waits)
		if err != nil {
			return err
		}
		if err := journal.CheckWinner(waits[at].Name); err != nil {
			return err
		}
		if err = alternatives[at].resolve(journal, own); err != ErrCanceled {
			winner = waits[at].Name
		}
		return err
	})
	return winner, err
}

// Awaited is an event for [First] or [Await].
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

// OnMessage is the next message of a topic, which stays in the inbox if it loses. Its value is stored as by [OnSignal].
func OnMessage[T any](name, topic string, into *T) Awaited {
	return Awaited{wait: wire.Wait{Name: name, Topic: topic}, source: wire.FromMessage, decode: decoderInto(into)}
}

// OnChild is the end of a child task, which keeps running if it loses. Its result is stored as by [OnSignal].
func OnChild[R any](name string, child Submission, into *R) Awaited {
	return Awaited{wait: wire.Wait{Name: name}, source: wire.FromChild, child: child, decode: decoderInto(into)}
}

// OnTimer is the end of a duration, which is rounded up to whole seconds.
func OnTimer(name string, span time.Duration) Awaited {
	wait := wire.Wait{Name: name, Timeout: cmp.Or(wire.Seconds(span), -1), IsSleep: true}
	return Awaited{wait: wait, source: wire.FromTimeout, decode: decoderInto[None](nil)}
}

func (a Awaited) within(timeout time.Duration) Awaited {
	if timeout != Forever {
		a.wait.Timeout = max(wire.Seconds(timeout), 1)
	}
	return a
}

func (a Awaited) resolve(journal *steps.Journal, own *steps.Operation) error {
	switch step := journal.Find(a.wait.Name); {
	case step.Source == wire.FromCanceled, a.wait.CancelChild == "" && own.PassesCancel(step):
		return journal.RaiseCancel()
	case step.Source == wire.FromTimeout && !a.wait.IsSleep:
		return journal.Raise(step, Dead(fmt.Errorf("step %q: %w", step.Name, ErrWaitTimeout)))
	case step.Source != a.source:
		return journal.CheckSource(step, a.source)
	case step.Source != wire.FromChild, a.wait.CancelChild != "", step.ChildOutcome == StateCompleted && step.ChildError == "":
		return a.decode(journal, step)
	case step.ChildOutcome == StateCompleted:
		return Dead(errorf(ErrResultMissing, "step %q: %s", step.Name, step.ChildError))
	default:
		return journal.Raise(step, Dead(fmt.Errorf("step %q: %w", step.Name, &TaskError{step.ChildUUID, step.ChildOutcome, step.ChildError})))
	}
}

func decoderInto[T any](into *T) func(*steps.Journal, wire.Step) error {
	return func(journal *steps.Journal, step wire.Step) (err error) {
		if step.Source == wire.FromSignal {
			journal.MarkRead(step.Name)
		}
		if into == nil {
			return nil
		}
		// encoding/json would turn a missing value into false or 0.
		kind, isNull := reflect.TypeFor[T]().Kind(), len(step.Value) == 0 || string(step.Value) == "null"
		if step.Source != wire.FromChild && isNull && kind >= reflect.Bool && kind <= reflect.Float64 {
			return journal.Unusable(step.Name, fmt.Sprintf("the %s has no value, but must be of type %s", step.Source, kind))
		}
		marker := step.Name + "/decoded"
		if value, isGenerated := withGeneratedDefaults[T](step.Value); isGenerated || journal.Find(marker).Source != "" {
			if err = journal.Ask(marker, false); err == nil {
				var saved wire.Step
				saved, err = journal.Mark(marker, value)
				step.Value = saved.Value
			}
		}
		if err != nil {
			return err
		}
		return decodeStep(journal, step, into)
	}
}

// awaitAll returns each event's error once all have occurred.
func awaitAll(ctx context.Context, name string, all ...Awaited) (errs []error, err error) {
	own := &steps.Operation{Name: name}
	err = withWaits(ctx, own, all, true, func(journal *steps.Journal, waits []wire.Wait) error {
		if err := own.Wait(waits); err != nil {
			return err
		}
		for _, awaited := range all {
			errs = append(errs, awaited.resolve(journal, own))
		}
		return nil
	})
	if err == ErrCanceled {
		errs = slices.Repeat([]error{err}, len(all))
	}
	return errs, err
}

// withWaits runs an operation on events. It reserves the operation's name, and with reserves, also theirs.
func withWaits(ctx context.Context, own *steps.Operation, all []Awaited, reserves bool, run func(*steps.Journal, []wire.Wait) error) (err error) {
	job, waits := JobFrom(ctx), make([]wire.Wait, len(all))
	for _, awaited := range all {
		own.Events = append(own.Events, awaited.wait.Name)
	}
	if ctx, err = job.begin(ctx, own, true); err != nil {
		return err
	}
	defer own.Leave()
	if own.IsNested && len(all) > 0 {
		return job.journal.Fail(own.Name, "a task cannot wait inside a step")
	}
	for at, awaited := range all {
		awaited.wait.OnCancel = own.OnCancel
		waits[at], err = awaited.request(ctx, job)
		if err = cmp.Or(err, job.journal.Ask(awaited.wait.Name, reserves && awaited.wait.Name != own.Name)); err != nil {
			return err
		}
	}
	return run(job.journal, waits)
}

func (a Awaited) request(ctx context.Context, job *Job) (wire.Wait, error) {
	wait := a.wait
	switch {
	case a.source == wire.FromMessage && wait.Topic == "":
		return wait, job.journal.Fail(wait.Name, "the topic must not be empty")
	case wait.CancelChild != "":
		return wait, job.journal.Ask(wait.CancelChild, false)
	case a.source == wire.FromChild:
		requests, err := job.client.requests(ctx, a.child)
		if err != nil {
			return wait, job.journal.Fail(wait.Name, err)
		}
		wait.Child, requests[0].KeepResult, wait.HasOwnPriority = requests[0], true, a.child.settings.hasPriority
	}
	return wait, nil
}
