package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func TestInPlaceRunsTasksAndWhatComesNext(t *testing.T) {
	ctx := begin(t)
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(ctx context.Context, in number) error {
			job := corndogs.JobFrom(ctx)
			job.Report(1, 2, "half")
			job.Used("tokens", 9)
			job.Gather(sum.With(corndogs.None{}), double.With(in), double.With(in))
			return nil
		})
	})
	task := must(note.Submit(ctx, client, number{3}, corndogs.InRun("r"), corndogs.Delay(time.Hour)))(t)
	equal(t, []any{task.State, task.Progress.Text, task.Used["tokens"]}, []any{corndogs.StateCompleted, "half", int64(9)})
	ran := corndogstest.Tasks(t, client, corndogs.Filter{Run: "r"})
	equal(t, len(ran), 4)
	equal(t, must(sum.Result(ctx, client, ran[3].UUID))(t), 12)

	is(t, errorOf(double.Submit(ctx, client, number{-1})), errNegative)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{State: corndogs.StateDead})), 1)
	contains(t, errorOf(corndogs.NewTask[number]("new").Submit(ctx, client, number{})).Error(), `no function "new"`)
	is(t, client.PauseQueue(ctx, "q", 0, ""), errors.ErrUnsupported)
}

func TestInPlaceJoinRunsAfterAFailedPartOnlyOnRequest(t *testing.T) {
	ctx, client := begin(t), corndogstest.InPlace(t, arithmetic)
	join := func(part string, options ...corndogs.Option) corndogs.TaskInfo {
		return must(sum.Submit(ctx, client, corndogs.None{}, append(options, corndogs.After(part))...))(t).TaskInfo
	}
	const dead = "0192f5e0-1234-7abc-8def-0123456789ab"
	is(t, errorOf(double.Submit(ctx, client, number{-1}, corndogs.UUID(dead))), errNegative)
	blocked, canceled := join(dead), join(dead, corndogs.CancelIfPartFails())
	equal(t, []string{blocked.State, canceled.State}, []string{corndogs.StateWaiting, corndogs.StateCanceled})
	equal(t, join(blocked.UUID, corndogs.RunIfPartFails()).State, corndogs.StateWaiting)
	equal(t, join(canceled.UUID).State, corndogs.StateDead)
	equal(t, must(sum.Result(ctx, client, join(dead, corndogs.RunIfPartFails()).UUID))(t), 1000)
}

func TestPartsFailsIfAResultIsAbsent(t *testing.T) {
	ctx, total := begin(t), corndogs.NewTask[corndogs.None]("total")
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(context.Context, number) error { return nil })
		total.Handle(worker, func(ctx context.Context, _ corndogs.None) error { return errorOf(corndogs.Parts[int64](ctx)) })
	})
	is(t, errorOf(client.Gather(ctx, total.With(corndogs.None{}), note.With(number{}))), nil)
	notKept := must(note.Submit(ctx, client, number{}))(t)
	is(t, errorOf(total.Submit(ctx, client, corndogs.None{}, corndogs.After(notKept.UUID))), corndogs.ErrResultMissing)
	const dead = "0192f5e0-1234-7abc-8def-0123456789ab"
	is(t, errorOf(double.Submit(ctx, client, number{-1}, corndogs.UUID(dead))), errNegative)
	is(t, errorOf(total.Submit(ctx, client, corndogs.None{}, corndogs.After(dead), corndogs.RunIfPartFails())), corndogs.ErrTaskFailed)
}

func TestInPlaceWithoutHandlersOnlyNotesTasks(t *testing.T) {
	ctx, client := begin(t), corndogstest.InPlace(t, nil)
	task := must(double.Submit(ctx, client, number{1}, corndogs.Label("org", "acme")))(t)
	must(double.Submit(ctx, client, number{2}))(t)
	later := must(double.Submit(ctx, client, number{3}, corndogs.Unique("k"), corndogs.Delay(time.Hour)))(t)
	task.Status, later.Status = corndogs.StatusWaiting, corndogs.StatusScheduled
	equal(t, must(client.GetByKey(ctx, later.Queue, "k"))(t), later.TaskInfo)
	equal(t, corndogstest.Tasks(t, client, corndogs.Filter{Statuses: []string{later.Status}}), []corndogs.TaskInfo{later.TaskInfo})
	equal(t, corndogstest.Tasks(t, client, corndogs.Filter{Labels: map[string]string{"org": "acme"}}), []corndogs.TaskInfo{task.TaskInfo})
	contains(t, errorOf(task.Result(ctx)).Error(), "block forever")
}

func TestAHandlerCanBeCalledAsAPlainFunction(t *testing.T) {
	job := corndogs.JobFrom(t.Context())
	job.Report(1, 2, "")
	job.Used("tokens", 1)
	job.Next(note.With(number{}))
	equal(t, job.Logger() != nil && job.Task.UUID == "", true)
	is(t, errorOf(corndogs.Parts[int](t.Context())), corndogs.ErrInvalid)
}

// echo submits a value, and gives what its handler got.
func echo[A any](t *testing.T, arguments A) (got A, err error) {
	task := corndogs.NewTask[A]("echo")
	_, err = task.Submit(t.Context(), corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		task.Handle(worker, func(_ context.Context, in A) error {
			got = in
			return nil
		})
	}), arguments)
	return got, err
}

type positive struct{ N int }

func (p positive) Validate() error {
	if p.N < 0 {
		return errNegative
	}
	return nil
}

func TestValuesArriveAsTheyAre(t *testing.T) {
	type all struct {
		number
		Large   uint64
		Bytes   []byte
		When    time.Time
		Address netip.Addr
		Nested  map[int][]*positive
		skipped int `json:"-"`
	}
	want := all{number{math.MinInt64}, math.MaxUint64, []byte{0xff}, time.Unix(7, 1).UTC(), netip.IPv6Loopback(), map[int][]*positive{1: {nil, {2}}}, 0}
	sent := want
	sent.skipped = 1
	equal(t, must(echo(t, sent))(t), want)
	equal(t, must(echo(t, &number{1}))(t), &number{1})
	equal(t, must(echo(t, map[string]any{"id": int64(math.MaxInt64)}))(t)["id"], any(json.Number("9223372036854775807")))
	equal(t, must(echo(t, map[string]int(nil)))(t), map[string]int{})
	equal(t, must(echo(t, corndogs.Raw("\xffhello")))(t), corndogs.Raw("\xffhello"))
}

func TestValuesThatWouldNotArriveAreRefused(t *testing.T) {
	type (
		lower  struct{ id int }
		circle struct{ Next *circle }
	)
	round := &circle{}
	round.Next = round
	for says, err := range map[string]error{
		"lower.id is not exported":     errorOf(echo(t, lower{7})),
		`["a"][1] is not valid UTF-8`:  errorOf(echo(t, map[string][]string{"a": {"", "\xff"}})),
		`struct or a map`:              errorOf(echo(t, "hello")),
		"got null":                     errorOf(echo(t, (*order)(nil))),
		"NaN":                          errorOf(echo(t, struct{ X float64 }{math.NaN()})),
		"cycle":                        errorOf(echo(t, round)),
		"of type fmt.Stringer":         errorOf(echo(t, struct{ X fmt.Stringer }{time.Second})),
		"echo: " + errNegative.Error(): errorOf(echo(t, positive{-1})),
	} {
		is(t, err, corndogs.ErrArguments)
		contains(t, err.Error(), says)
	}
}

// money has a custom encoding, but no custom decoding.
type money struct{ Cents int }

func (m money) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, `{"cents":%d}`, m.Cents), nil }

type Payment struct {
	money
	Payee string
}

type receipt Payment

func (r receipt) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"cents": r.Cents, "payee": r.Payee})
}

func TestHiddenFieldsAreRefused(t *testing.T) {
	type (
		User   struct{ ID int }
		Team   struct{ ID int }
		invite struct {
			User
			*Team
		}
		shadowed struct {
			User
			ID int
		}
		event struct {
			time.Time
			Name string
		}
		tagged struct {
			ID    int
			Other int `json:"ID"`
		}
	)
	for says, err := range map[string]error{
		"invite.User.ID":    errorOf(echo(t, invite{User{1}, &Team{2}})),
		`["a"].Team.ID`:     errorOf(echo(t, map[string]any{"a": invite{Team: &Team{2}}})),
		"shadowed.User.ID":  errorOf(echo(t, shadowed{User{1}, 2})),
		"At.Name":           errorOf(echo(t, struct{ At event }{event{time.Now(), "launch"}})),
		"e2e.Payment.Payee": errorOf(echo(t, Payment{money{1}, "me"})),
		"}.Payment.Payee":   errorOf(echo(t, struct{ *Payment }{&Payment{money{1}, "me"}})),
		"tagged.ID":         errorOf(echo(t, tagged{1, 2})),
	} {
		is(t, err, corndogs.ErrArguments)
		contains(t, err.Error(), says+" would be lost")
	}
	must(echo(t, Payment{money: money{1}}))(t)
	equal(t, must(echo(t, receipt{money{1}, "me"}))(t), receipt{money{1}, "me"})
	must(echo(t, shadowed{ID: 2}))(t)
	must(echo(t, struct{ At event }{event{Time: time.Now()}}))(t)
}

func TestNamesThatAreNotUTF8AreRefused(t *testing.T) {
	client := corndogstest.InPlace(t, nil)
	for _, option := range []corndogs.Option{corndogs.Unique("caf\xe9"), corndogs.Label("org", "caf\xe9"), corndogs.InRun("caf\xe9")} {
		is(t, errorOf(note.Submit(t.Context(), client, number{}, option)), corndogs.ErrInvalid)
	}
	is(t, errorOf(client.SignalByKey(t.Context(), "q", "caf\xe9", "approved", true)), corndogs.ErrInvalid)
}
