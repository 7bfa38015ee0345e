package corndogs

import (
	"log"
	"log/slog"
	"os"
	"strings"
	"testing"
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
