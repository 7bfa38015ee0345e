package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func awaitLog(t *testing.T, address, uuid, part string) (text string) {
	t.Helper()
	until(t, part, func() bool {
		url := "http://" + address + "/corndogs.v1alpha1.CorndogsService/ReadTaskLogs"
		response := must(http.Post(url, "application/json", strings.NewReader(fmt.Sprintf(`{"uuid":%q}`, uuid))))(t)
		defer response.Body.Close()
		var log struct{ Segments []struct{ Text string } }
		is(t, json.NewDecoder(response.Body).Decode(&log), nil)
		text = fmt.Sprint(log.Segments)
		return strings.Contains(text, part)
	})
	return text
}

func TestTaskLogHasRedactedRecordsAndPanicStackOrExplainsTheirAbsence(t *testing.T) {
	ctx, address := begin(t), corndogstest.Start(t)
	options := &slog.HandlerOptions{ReplaceAttr: func(_ []string, attr slog.Attr) slog.Attr {
		if attr.Value.Kind() == slog.KindString {
			attr.Value = slog.StringValue(strings.ReplaceAll(attr.Value.String(), "hunter2", "***"))
		}
		return attr
	}}
	logger := slog.New(corndogs.NewLogHandler(slog.NewJSONHandler(&logged{}, options), options))
	client := open(t, corndogs.Config{Logger: logger}, address)
	workOnNotes(t, client, func(ctx context.Context, in number) error {
		if logger.Info("without a context"); in.N < 0 {
			return errNegative
		}
		logger.DebugContext(ctx, "below the level")
		logger.With("key", "hunter2").WithGroup("db").WarnContext(ctx, "using hunter2", "password", "hunter2")
		corndogs.JobFrom(ctx).Logger().Info("from the job", "n", in.N)
		panic("out of mustard")
	}, corndogs.TaskLogs(corndogs.LogsFailed))

	text := awaitLog(t, address, must(note.Submit(ctx, client, number{1}, corndogs.MaxAttempts(1)))(t).UUID, "panicked")
	contains(t, text, "Z WARN using *** key=*** db.password=***\n", "Z INFO from the job n=1\n", "out of mustard", "\nstack=goroutine ", "\n\t")
	for _, absent := range []string{"hunter2", "without a context", "below the level", "no records"} {
		equal(t, strings.Contains(text, absent), false)
	}
	text = awaitLog(t, address, must(note.Submit(ctx, client, number{-1}, corndogs.MaxAttempts(1)))(t).UUID, "it is negative")
	contains(t, text, "no records were captured", "slog.InfoContext")
}

func TestLogThatAGatewayKeepsRejectingBlocksNoOtherLog(t *testing.T) {
	ctx, address := begin(t), corndogstest.Start(t)
	pass := passTo(t, address)
	gateway := withoutStreams(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Body = io.NopCloser(bytes.NewReader(body)); bytes.Contains(body, []byte("line -1")) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		pass.ServeHTTP(w, r)
	}))
	logger := slog.New(corndogs.NewLogHandler(slog.NewTextHandler(io.Discard, nil), nil))
	client := open(t, corndogs.Config{Logger: logger}, gateway)
	workOnNotes(t, client, func(ctx context.Context, in number) error {
		logger.InfoContext(ctx, fmt.Sprint("line ", in.N))
		return nil
	}, corndogs.TaskLogs(corndogs.LogsAll))
	must(note.Submit(ctx, client, number{-1}))(t)
	awaitLog(t, address, must(note.Submit(ctx, client, number{1}))(t).UUID, "line 1")
}

type counted struct{ calls *int }

func (c counted) LogValue() slog.Value {
	*c.calls++
	return slog.IntValue(*c.calls)
}

func TestTaskLogHasExactlyTheLinesThatItsAttemptWrites(t *testing.T) {
	ctx, address, out := begin(t), corndogstest.Start(t), &logged{}
	logger, tee := slog.New(corndogs.NewTextHandler(out, nil)), corndogs.TeeLogs(out)
	client := open(t, corndogs.Config{Logger: logger}, address)
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		logger.With("a", 1).InfoContext(ctx, "once", "calls", counted{new(int)})
		logger.Info("unrelated")
		fmt.Fprintln(tee(context.Background()), "unrelated")
		fmt.Fprintln(tee(ctx), "last")
		return nil
	}, corndogs.TaskLogs(corndogs.LogsAll))
	text := awaitLog(t, address, must(note.Submit(ctx, client, number{1}))(t).UUID, "Z last\n")
	contains(t, text, "level=INFO msg=once a=1 calls=1\n")
	equal(t, strings.Contains(text, "unrelated"), false)
	equal(t, []int{out.count("msg=once a=1 calls=1\n"), out.count("unrelated\n"), out.count("\nlast\n")}, []int{1, 2, 1})
}
