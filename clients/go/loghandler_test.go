package corndogs

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/catalystcommunity/corndogs/clients/go/internal/tasklogs"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func TestWrappedBuiltinHandlerAsDefaultKeepsItsOutputWithoutDeadlock(t *testing.T) {
	builtin, flags := slog.Default(), log.Flags()
	t.Cleanup(func() {
		slog.SetDefault(builtin)
		log.SetOutput(os.Stderr)
		log.SetFlags(flags)
	})
	var out strings.Builder
	log.SetOutput(&out)
	log.SetFlags(log.Lshortfile)
	logAll := func() string {
		out.Reset()
		slog.Debug("hidden")
		slog.With("a", "two words").WithGroup("g").Warn("text", "msg", "x\ny", slog.Group("h", "n", 1))
		return out.String()
	}
	want := logAll()
	slog.SetDefault(slog.New(NewLogHandler(builtin.Handler(), nil)))
	if got := logAll(); got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
	if log.Print("plain"); !strings.HasSuffix(out.String(), "plain\n") {
		t.Fatalf("got %q", out.String())
	}
}

func TestEnabledCaptureWithoutLogHandlerWarnsAndInvalidModeFails(t *testing.T) {
	hasLogHandler.Store(false)
	for _, test := range []struct{ variable, option, want string }{
		{"Failed", "", "NewLogHandler"},
		{"yes", "", `CORNDOGS_TASK_LOGS must be "off", "failed" or "all", got "yes"`},
		{"yes", "off", ""},
	} {
		t.Setenv("CORNDOGS_TASK_LOGS", test.variable)
		var out strings.Builder
		client := &Client{config: Config{Logger: slog.New(slog.NewTextHandler(&out, nil))}, warned: &warnings{}}
		worker := NewWorker(client, TaskLogs(LogMode(test.option)))
		worker.handlers = []*handler{{}}
		if _, err := worker.newLogSender(); err != nil {
			out.WriteString(err.Error())
		}
		if got := out.String(); !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

// masking returns options that replace each occurrence of secret in a string.
func masking(secret string) *slog.HandlerOptions {
	return &slog.HandlerOptions{ReplaceAttr: func(_ []string, attr slog.Attr) slog.Attr {
		return slog.String(attr.Key, strings.ReplaceAll(attr.Value.String(), secret, "***"))
	}}
}

func TestWrappedUnknownHandlerIsNotCapturedAndWarns(t *testing.T) {
	t.Cleanup(func() { hasOpaqueLogHandler.Store(false) })
	for _, options := range []*slog.HandlerOptions{nil, {}, masking("other")} {
		hasOpaqueLogHandler.Store(false)
		var out strings.Builder
		logger := slog.New(NewLogHandler(struct{ slog.Handler }{slog.NewTextHandler(&out, masking("hunter2"))}, options))
		job := &Job{log: tasklogs.New(nil, true).Open(wire.Lease{})}
		logger.InfoContext(context.WithValue(t.Context(), jobKey{}, job), "signed in", "password", "hunter2")
		if !job.log.IsEmpty() || !strings.Contains(out.String(), "password=***") {
			t.Errorf("options %v: the record was stored, or is missing in %q", options, out.String())
		}
		worker := NewWorker(&Client{config: Config{Logger: logger}, warned: &warnings{}}, TaskLogs(LogsAll))
		worker.handlers = []*handler{{}}
		if _, err := worker.newLogSender(); err != nil || !strings.Contains(out.String(), "TeeLogs") {
			t.Errorf("options %v: got %v, %q", options, err, out.String())
		}
	}
}

func TestCopyAppliesTheReplaceAttrOfBothTheHandlerAndTheOptions(t *testing.T) {
	var record slog.Record
	record.Add("login", "ann:hunter2")
	handler := NewLogHandler(slog.NewTextHandler(io.Discard, masking("hunter2")), masking("ann"))
	if got := handler.(captureHandler).format.text(record); got != "INFO  login=***:***" {
		t.Errorf("got %q", got)
	}
}

func TestCopyAppliesASharedReplaceAttrOnce(t *testing.T) {
	var record slog.Record
	record.Add("stars", "*")
	options := masking("*")
	if got := NewLogHandler(slog.NewTextHandler(io.Discard, options), options).(captureHandler).format.text(record); got != "INFO  stars=***" {
		t.Errorf("got %q", got)
	}
}

func TestCopyHidesTheFieldsThatJSONHides(t *testing.T) {
	user := struct {
		Name     string
		Password string `json:"-"`
	}{"ann", "hunter2"}
	var record slog.Record
	record.Add("user", user, "error", os.ErrNotExist)
	handler := NewLogHandler(slog.NewJSONHandler(os.Stderr, nil), nil).(captureHandler)
	got := handler.format.text(record)
	if strings.Contains(got, "hunter2") || !strings.Contains(got, "ann") || !strings.Contains(got, "does not exist") {
		t.Fatalf("got %q", got)
	}
}

type order struct{ customer *struct{ name string } }

func (o order) MarshalJSON() ([]byte, error) { return []byte(o.customer.name), nil }

type verboseError struct{ error }

func (verboseError) Format(to fmt.State, _ rune) { fmt.Fprint(to, "hunter2") }

func TestCopyShowsValuesAsTheJSONHandlerDoesWithoutPanicking(t *testing.T) {
	var record slog.Record
	record.Add("order", order{}, "error", verboseError{os.ErrNotExist})
	handler := NewLogHandler(slog.NewJSONHandler(io.Discard, nil), nil).WithAttrs([]slog.Attr{slog.Any("with", order{})})
	got := handler.(captureHandler).format.text(record)
	if strings.Count(got, "!PANIC") != 2 || !strings.Contains(got, "does not exist") {
		t.Fatalf("got %q", got)
	}
}

func TestCopyUsesTheReplaceAttrOfAStandardHandlerWhoseOptionsWereNotPassed(t *testing.T) {
	options := &slog.HandlerOptions{ReplaceAttr: func(groups []string, attr slog.Attr) slog.Attr {
		if len(groups) == 1 {
			attr.Value = slog.StringValue("***")
		}
		return attr
	}}
	var record slog.Record
	record.Add("password", "hunter2")
	for _, next := range []slog.Handler{slog.NewJSONHandler(io.Discard, options), slog.NewTextHandler(io.Discard, options)} {
		if got := NewLogHandler(next.WithGroup("db"), nil).(captureHandler).format.text(record); got != "INFO  db.password=***" {
			t.Errorf("%T: got %q", next, got)
		}
	}
}
