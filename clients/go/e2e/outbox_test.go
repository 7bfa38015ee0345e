package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

var blob = corndogs.NewTask[corndogs.Raw]("blob")

// relayed gives a client, and what does with a row what `corndogs relay` does.
func relayed(t *testing.T) (*corndogs.Client, func(corndogs.Row)) {
	address := corndogstest.Start(t)
	inject := func(_ context.Context, metadata map[string]string) { metadata["tenant"] = "acme" }
	config := corndogs.Config{Addresses: []string{address}, Logger: corndogstest.Logger(t), IgnoreEnvironment: true, Inject: inject}
	client := must(corndogs.OpenWith(config))(t)
	t.Cleanup(func() { client.Close() })
	return client, func(row corndogs.Row) {
		command := exec.CommandContext(t.Context(), cmp.Or(os.Getenv("CORNDOGS_BIN"), "corndogs"), "task", "submit-many")
		command.Env = []string{"CORNDOGS_ADDRESS=" + address}
		command.Stdin = strings.NewReader(`{"uuid":"` + row.UUID + `",` + row.Task[1:])
		if said, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, said)
		}
	}
}

func fieldsOf(t *testing.T, row corndogs.Row) (fields map[string]any) {
	is(t, json.Unmarshal([]byte(row.Task), &fields), nil)
	return fields
}

func TestARowMakesTheTaskThatASubmitMakes(t *testing.T) {
	ctx := begin(t)
	client, relay := relayed(t)
	for _, task := range []corndogs.Submission{
		note.With(number{math.MaxInt64}),
		blob.With(corndogs.Raw("\x00\xff")),
		blob.With(corndogs.Raw("")),
		double.With(number{7}, corndogs.Queue("mail"), corndogs.Priority(math.MaxInt64), corndogs.NotBefore(time.Now().Add(time.Hour)),
			corndogs.ExpiresIn(time.Minute), corndogs.MaxAttempts(corndogs.Unlimited), corndogs.Backoff{Initial: time.Minute, Cap: time.Hour, Factor: 1.5, Jitter: 0.1},
			corndogs.Replace("order-7"), corndogs.Label("byWhom", `Zoë \u0000`), corndogs.Cost("tokens", 1<<40), corndogs.InRun("night")),
	} {
		direct := must(client.Submit(ctx, task))(t)
		is(t, client.Cancel(ctx, direct.UUID), nil)
		row := must(task.Row(ctx, client))(t)
		relay(row)
		found := must(client.Get(ctx, row.UUID))(t)
		found.UUID, found.Submitted, found.Updated = direct.UUID, direct.Submitted, direct.Updated
		// A submit reports no status.
		direct.Status = found.Status
		equal(t, found, direct)
	}
}

func TestAWorkerRunsRowsAndTheirUUIDsGiveTheResults(t *testing.T) {
	ctx := begin(t)
	client, relay := relayed(t)
	part := must(double.With(number{21}).Row(ctx, nil))(t)
	join := must(sum.With(corndogs.None{}, corndogs.After(part.UUID), corndogs.CancelIfPartFails()).Row(ctx, nil))(t)
	relay(part)
	relay(join)
	corndogstest.Work(t, client, arithmetic)
	equal(t, must(sum.Result(ctx, client, join.UUID))(t), 42)
}

func TestOnlyAPrintablePayloadIsATextInARow(t *testing.T) {
	for payload, want := range map[string][]any{" ~": {" ~", nil, nil}, "a\n": {nil, "YQo=", nil}, "\x7f": {nil, "fw==", nil}} {
		fields := fieldsOf(t, must(blob.With(corndogs.Raw(payload)).Row(t.Context(), nil))(t))
		equal(t, []any{fields["payload_text"], fields["payload_base64"], fields["payload"]}, want)
	}
}

func TestARowHasItsOwnUUIDOrANewOne(t *testing.T) {
	ctx, task, own := begin(t), note.With(number{1}), "0192f5e0-1234-7abc-8def-0123456789ab"
	equal(t, must(task.Row(ctx, nil))(t).UUID == must(task.Row(ctx, nil))(t).UUID, false)
	row := must(note.With(number{1}, corndogs.UUID("urn:uuid:"+strings.ToUpper(own))).Row(ctx, nil))(t)
	equal(t, []any{row.UUID, fieldsOf(t, row)["uuid"]}, []any{own, nil})
}

func TestARowHasItsTimeAndTheRunOfItsHandlerAndIsNotRunInPlace(t *testing.T) {
	ctx := begin(t)
	var client *corndogs.Client
	var row corndogs.Row
	client = corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		note.Handle(worker, func(ctx context.Context, in number) (err error) {
			row, err = double.With(in, corndogs.Delay(time.Hour)).Row(ctx, client)
			return err
		})
	})
	must(note.Submit(ctx, client, number{1}, corndogs.InRun("night")))(t)
	fields := fieldsOf(t, row)
	equal(t, fields["run"], "night")
	due := time.Unix(0, must(strconv.ParseInt(fields["not_before"].(string), 10, 64))(t))
	equal(t, time.Until(due).Round(10*time.Minute), time.Hour)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{Queue: corndogs.DefaultQueue})), 1)
}

func TestARowThatWouldAbortTheTransactionIsRefused(t *testing.T) {
	for name, option := range map[string]corndogs.Option{
		"metadata": corndogs.Label("by", "\\\x00"), "unique_key": corndogs.Unique("\x00"), "uuid": corndogs.UUID("order-7"),
	} {
		err := errorOf(note.With(number{1}, option).Row(t.Context(), nil))
		is(t, err, corndogs.ErrInvalid)
		contains(t, err.Error(), name+": ")
	}
}
