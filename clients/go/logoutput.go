package corndogs

// This file captures the text that a logger writes, which has passed the logger's levels, sampling and redaction.

import (
	"context"
	"io"
	"log/slog"

	"github.com/catalystcommunity/corndogs/clients/go/internal/tasklogs"
)

// NewJSONHandler is like [slog.NewJSONHandler]. If [TaskLogs] is enabled, each line that it writes for a record with a
// task handler's context is also stored in that attempt's log:
//
//	slog.SetDefault(slog.New(corndogs.NewJSONHandler(os.Stderr, options)))
func NewJSONHandler(out io.Writer, options *slog.HandlerOptions) slog.Handler {
	hasLogHandler.Store(true)
	return outputHandler{slog.NewJSONHandler(reportingWriter{out}, options)}
}

// NewTextHandler is like [NewJSONHandler], for [slog.NewTextHandler].
func NewTextHandler(out io.Writer, options *slog.HandlerOptions) slog.Handler {
	hasLogHandler.Store(true)
	return outputHandler{slog.NewTextHandler(reportingWriter{out}, options)}
}

// reportingWriter returns each line as its error, which slog's handlers pass on to their caller. A writer gets no context,
// and the alternatives would format a record twice, or hold a lock while the application's methods format it.
type reportingWriter struct{ out io.Writer }

type writtenLine struct {
	text string
	err  error
}

func (*writtenLine) Error() string { return "the line was written" }

func (w reportingWriter) Write(line []byte) (int, error) {
	size, err := w.out.Write(line)
	return size, &writtenLine{string(line), err}
}

type outputHandler struct{ slog.Handler }

func (h outputHandler) Handle(ctx context.Context, record slog.Record) error {
	err := h.Handler.Handle(ctx, record)
	if line, ok := err.(*writtenLine); ok {
		logOf(ctx).Write(line.text)
		return line.err
	}
	return err
}

func (h outputHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return outputHandler{h.Handler.WithAttrs(attrs)}
}

func (h outputHandler) WithGroup(name string) slog.Handler {
	return outputHandler{h.Handler.WithGroup(name)}
}

// TeeLogs captures loggers such as zap, zerolog and logrus. Call it at startup, and call the returned function with a
// handler's context, to get the output for that attempt's logger. Each write to that output goes to out, and if
// [TaskLogs] is enabled, also becomes a record in the attempt's log.
//
// Concurrent attempts share out, so it must be safe for concurrent use, as an [os.File] is.
func TeeLogs(out io.Writer) func(context.Context) io.Writer {
	hasLogHandler.Store(true)
	return func(ctx context.Context) io.Writer { return teeWriter{out, logOf(ctx)} }
}

type teeWriter struct {
	out io.Writer
	log *tasklogs.Log
}

func (w teeWriter) Write(record []byte) (int, error) {
	// First, because the program's own output may block.
	w.log.Write(string(record))
	return w.out.Write(record)
}

// logOf returns nil unless the context belongs to an attempt that is captured.
func logOf(ctx context.Context) *tasklogs.Log {
	if ctx == nil {
		return nil
	}
	if job, ok := ctx.Value(jobKey{}).(*Job); ok {
		return job.log
	}
	return nil
}
