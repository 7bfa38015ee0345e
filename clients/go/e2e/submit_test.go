package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

type order struct {
	ID       int    `json:"id"`
	Customer string `json:"customer"`
}

func (o *order) TaskOptions() []corndogs.Option {
	return []corndogs.Option{corndogs.Unique(fmt.Sprint("order-", o.ID)), corndogs.Label("customer", o.Customer), corndogs.Priority(2)}
}

func TestOptionsReachTheServer(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	backoff := corndogs.Backoff{Initial: 10 * time.Second, Cap: time.Minute, Factor: 1.5, Jitter: 0.1}
	ship := corndogs.NewTask[order]("ship", corndogs.Queue("orders"), corndogs.Priority(1), corndogs.MaxAttempts(3), backoff)
	later, uuid := time.Now().Add(time.Hour), "0192f5e0-1234-7abc-8def-0123456789ab"
	must(ship.Submit(ctx, client, order{7, "acme"}, corndogs.NotBefore(later), corndogs.ExpiresIn(time.Minute), corndogs.UUID(uuid),
		corndogs.Cost("tokens", 40), corndogs.InRun("night"), corndogs.Label("by", "ann")))(t)

	task := must(client.Get(ctx, uuid))(t)
	equal(t, []any{task.Queue, task.Function, task.State, task.UniqueKey, task.Run}, []any{"orders", "ship", corndogs.StateWaiting, "order-7", "night"})
	equal(t, []any{task.Priority, task.MaxAttempts, task.Backoff, task.Costs["tokens"]}, []any{int64(2), 3, backoff, int64(40)})
	equal(t, task.Metadata, map[string]string{"function": "ship", "customer": "acme", "by": "ann"})
	equal(t, string(task.Payload), `{"id":7,"customer":"acme"}`)
	equal(t, task.NotBefore.UnixNano(), later.UnixNano())
	equal(t, task.StartBy.Sub(task.NotBefore), time.Minute)

	// Nothing of one submit stays with the definition.
	other := must(ship.Submit(ctx, client, order{8, "zoo"}, corndogs.Priority(3)))(t)
	equal(t, []any{other.Priority, other.Metadata["by"], len(other.Costs), other.NotBefore.IsZero()}, []any{int64(3), "", 0, true})
}

func TestTheQueuesDefaultsCountUnlessATaskHasItsOwn(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	equal(t, must(note.Submit(ctx, client, number{}))(t).MaxAttempts, 25)
	is(t, client.SetQueue(ctx, corndogs.DefaultQueue, corndogs.DefaultMaxAttempts(4)), nil)
	equal(t, must(note.Submit(ctx, client, number{}))(t).MaxAttempts, 4)
	is(t, errorOf(note.Submit(ctx, client, number{}, corndogs.MaxAttempts(0))), corndogs.ErrInvalid)
	equal(t, must(note.Submit(ctx, client, number{}, corndogs.MaxAttempts(corndogs.Unlimited)))(t).MaxAttempts, 0)
}

func TestADelayCountsFromTheSubmit(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	prepared := note.With(number{}, corndogs.Delay(time.Hour))
	before := time.Now()
	task := must(client.Submit(ctx, prepared))(t)
	equal(t, task.NotBefore.Before(before.Add(time.Hour)), false)
	never := must(note.Submit(ctx, client, number{}, corndogs.NotBefore(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC))))(t)
	equal(t, never.NotBefore.Year(), 2262)
}

func TestUniqueKeys(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	first := must(note.Submit(ctx, client, number{1}, corndogs.Unique("k")))(t)
	kept := must(note.Submit(ctx, client, number{2}, corndogs.Unique("k")))(t)
	equal(t, []any{first.Existing, kept.Existing, kept.UUID, string(kept.Payload)}, []any{false, true, first.UUID, `{"n":1}`})

	must(note.Submit(ctx, client, number{3}, corndogs.Replace("k")))(t)
	equal(t, string(must(client.Get(ctx, first.UUID))(t).Payload), `{"n":3}`)
	must(note.Submit(ctx, client, number{4}, corndogs.Debounce("k", time.Hour)))(t)
	equal(t, must(client.Get(ctx, first.UUID))(t).NotBefore.After(time.Now()), true)

	many := must(client.SubmitMany(ctx, note.With(number{}, corndogs.Unique("k")), note.With(number{}, corndogs.Unique("l"))))(t)
	equal(t, []bool{many[0].Existing, many[1].Existing}, []bool{true, false})
}

func TestTheSameUUIDMakesNoSecondTask(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, arithmetic)
	uuid := corndogs.UUID("0192f5e0-1234-7abc-8def-0123456789ab")
	for range 2 {
		equal(t, must(must(double.Submit(ctx, client, number{1}, uuid))(t).Result(ctx))(t), 2)
	}
	is(t, errorOf(double.Submit(ctx, client, number{2}, uuid)), corndogs.ErrExists)
	is(t, errorOf(double.Submit(ctx, client, number{1}, uuid, corndogs.Delay(time.Hour))), corndogs.ErrExists)
	equal(t, corndogstest.Tasks(t, client, corndogs.Filter{})[0].Attempt, 1)
}

func TestManyAreSubmittedAllOrNone(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	wrong := note.With(number{}, corndogs.Queue(strings.Repeat("x", 256)))
	is(t, errorOf(client.SubmitMany(ctx, note.With(number{}), wrong)), corndogs.ErrInvalid)
	is(t, errorOf(client.SubmitMany(ctx, note.With(number{}), corndogs.Submission{})), corndogs.ErrInvalid)
	is(t, errorOf(note.Submit(ctx, client, number{}, corndogs.TimeLimit(time.Second))), corndogs.ErrInvalid)
	equal(t, len(must(client.SubmitMany(ctx))(t)), 0)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{})), 0)

	tasks := []corndogs.Submission{double.With(number{})}
	for n := range int64(250) {
		tasks = append(tasks, note.With(number{n}))
	}
	equal(t, string(must(client.SubmitMany(ctx, tasks...))(t)[250].Payload), `{"n":249}`)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{Function: "note"})), 250)
}

func TestResults(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, arithmetic)
	asked := must(double.Submit(ctx, client, number{1<<53 + 1}))(t)
	equal(t, must(asked.Result(ctx))(t), 1<<54+2)
	equal(t, must(double.Result(ctx, client, asked.UUID))(t), 1<<54+2)
	is(t, errorOf(corndogs.Result[bool](ctx, client, asked.UUID)), corndogs.ErrResultMissing)

	unkept := must(corndogs.NewTask[number]("double").Submit(ctx, client, number{1}))(t)
	is(t, client.Wait(ctx, unkept.UUID), nil)
	is(t, errorOf(double.Result(ctx, client, unkept.UUID)), corndogs.ErrResultMissing)

	dead := must(double.Submit(ctx, client, number{-1}))(t)
	var failed *corndogs.TaskError
	equal(t, errors.As(errorOf(dead.Result(ctx)), &failed), true)
	equal(t, *failed, corndogs.TaskError{UUID: dead.UUID, State: corndogs.StateDead, LastError: "it is negative"})

	late := must(double.Submit(ctx, client, number{1}, corndogs.Delay(time.Hour)))(t)
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	is(t, errorOf(late.Result(short)), context.DeadlineExceeded)
	is(t, client.Cancel(ctx, late.UUID), nil)
	is(t, errorOf(late.Result(ctx)), corndogs.ErrTaskFailed)
	is(t, client.Cancel(ctx, late.UUID), corndogs.ErrNotFound)
	is(t, client.Wait(ctx, "0192f5e0-1234-7abc-8def-0123456789ab"), corndogs.ErrNotFound)
}

func TestAJoinSumsUpItsPartsAndItsRunEnds(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, arithmetic)
	run := corndogs.InRun("sums")
	join := must(client.Gather(ctx, sum.With(corndogs.None{}, run, corndogs.RunIfPartFails()), double.With(number{1}, run), double.With(number{2}, run), double.With(number{-1}, run)))(t)
	equal(t, must(sum.Result(ctx, client, join.UUID))(t), 1006)
	equal(t, must(client.WaitRun(ctx, "sums"))(t), corndogs.RunInfo{IsOver: true, Submitted: 4, Completed: 3, Dead: 1})

	strict := must(client.Gather(ctx, sum.With(corndogs.None{}, corndogs.CancelIfPartFails()), double.With(number{-1})))(t)
	contains(t, client.Wait(ctx, strict.UUID).Error(), "is canceled")
	empty := must(client.Gather(ctx, sum.With(corndogs.None{})))(t)
	equal(t, must(sum.Result(ctx, client, empty.UUID))(t), 0)
}

func TestAJoinOfMorePartsThanOneCallTakes(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, arithmetic, corndogs.Concurrency(200))
	parts := make([]corndogs.Submission, 1001)
	for at := range parts {
		parts[at] = double.With(number{1})
	}
	join := must(client.Gather(ctx, sum.With(corndogs.None{}), parts...))(t)
	equal(t, must(sum.Result(ctx, client, join.UUID))(t), 2002)
}

func TestAJoinByUUIDsGetsMoreParts(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	first := must(double.Submit(ctx, client, number{1}))(t)
	join := must(sum.Submit(ctx, client, corndogs.None{}, corndogs.After(first.UUID), corndogs.WaitIfPartFails()))(t)
	must(double.Submit(ctx, client, number{2}, corndogs.Before(join.UUID)))(t)
	corndogstest.Work(t, client, arithmetic)
	equal(t, must(join.Result(ctx))(t), 6)
}

func TestARunIsCanceledAndResumed(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	is(t, errorOf(client.GetRun(ctx, "r")), corndogs.ErrNotFound)
	task := must(note.Submit(ctx, client, number{}, corndogs.InRun("r")))(t)
	is(t, client.CancelRun(ctx, "r"), nil)
	is(t, client.Wait(ctx, task.UUID), corndogs.ErrTaskFailed)
	equal(t, must(client.GetRun(ctx, "r"))(t).IsCanceled, true)
	is(t, client.ResumeRun(ctx, "r"), nil)
	equal(t, must(client.GetRun(ctx, "r"))(t).IsCanceled, false)
}
