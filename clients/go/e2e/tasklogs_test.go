package e2e

import (
	"context"
	"encoding/json"
	"fmt"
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
