package corndogs

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/catalystcommunity/corndogs/clients/go/internal/tasklogs"
)

// LogMode selects the attempts whose logs the server stores.
type LogMode string

// LogsFailed keeps the logs of running attempts, and of those that end without completing their task.
const (
	LogsOff    LogMode = "off"
	LogsFailed LogMode = "failed"
	LogsAll    LogMode = "all"
)

const (
	logsVariable     = "CORNDOGS_TASK_LOGS"
	captureFunctions = "corndogs.NewJSONHandler, NewTextHandler, NewLogHandler or TeeLogs"
)

// TaskLogs makes the worker send the records that [NewJSONHandler], [NewTextHandler], [NewLogHandler] and [TeeLogs]
// capture to the server, which stores them with their attempt. The default is the environment variable
// CORNDOGS_TASK_LOGS, or else [LogsOff].
func TaskLogs(mode LogMode) WorkerOption {
	return func(w *Worker) { w.logMode = mode }
}

// newLogSender returns nil if capture is off.
func (w *Worker) newLogSender() (*tasklogs.Sender, error) {
	source, value := "the TaskLogs option", string(w.logMode)
	if value == "" {
		source, value = logsVariable, os.Getenv(logsVariable)
	}
	mode := cmp.Or(LogMode(strings.ToLower(value)), LogsOff)
	switch {
	case mode == LogsOff:
		return nil, nil
	case mode != LogsFailed && mode != LogsAll:
		return nil, fmt.Errorf(`%s must be "off", "failed" or "all", got %q`, source, value)
	case !slices.ContainsFunc(w.handlers, func(known *handler) bool { return known.batch.Size == 0 }):
		w.client.warnOnce(source + " enables task logs, but this worker has only batch handlers, which are not captured")
	case !hasLogHandler.Load():
		w.client.warnOnce(source + " enables task logs, but no logger captures them; set one up with " + captureFunctions)
	case hasOpaqueLogHandler.Load():
		w.client.warnOnce("corndogs.NewLogHandler captures only slog's own handlers, because any other may redact values; " +
			"put middleware around it, or give the handler the output of corndogs.TeeLogs")
	}
	return tasklogs.New(w.client.nodes, mode == LogsAll), nil
}

// explainEmptyLog shows the reader of a failed attempt's log why it may lack the handler's records.
func (j *Job) explainEmptyLog() {
	if j.log.IsEmpty() {
		j.log.Write("INFO no records were captured; a record needs the handler's context, as in slog.InfoContext(ctx, ...), " +
			"and a logger that uses " + captureFunctions)
	}
}
