package corndogs

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unsafe"
)

var hasLogHandler, hasOpaqueLogHandler atomic.Bool

// NewLogHandler returns a handler that passes all records to next, and copies those that have a task handler's context
// to that attempt's log, if [TaskLogs] is enabled:
//
//	slog.SetDefault(slog.New(corndogs.NewLogHandler(slog.Default().Handler(), nil)))
//
// It captures only slog's built-in, JSON and text handlers, whose redaction it can apply to the copy. Any other handler is
// returned unchanged, and the worker warns at startup: put middleware around the returned handler, or use [TeeLogs].
// The ReplaceAttr of the options applies to the copy, after that of next.
//
// If next is slog's built-in handler, add attributes after wrapping it: it is replaced by one with the same format,
// because it would deadlock inside a default logger.
func NewLogHandler(next slog.Handler, options *slog.HandlerOptions) slog.Handler {
	hasLogHandler.Store(true)
	if fmt.Sprintf("%T", next) == "*slog.defaultHandler" {
		flags := log.Flags()
		next = builtinHandler{levels: next, flags: flags, out: log.New(log.Writer(), log.Prefix(), flags&^(log.Lshortfile|log.Llongfile))}
	}
	format, isKnown := formatOf(next)
	if !isKnown {
		hasOpaqueLogHandler.Store(true)
		return next
	}
	if options != nil && options.ReplaceAttr != nil {
		format.replace = chain(format.replace, options.ReplaceAttr)
	}
	return captureHandler{next, format}
}

// formatOf returns a format that hides everything that the handler hides, if that is known.
func formatOf(handler slog.Handler) (format recordFormat, isKnown bool) {
	format.unfolds = true
	switch handler.(type) {
	case builtinHandler:
		return format, true
	case *slog.TextHandler:
	case *slog.JSONHandler:
		format.marshals = true
	default:
		return format, false
	}
	// No method returns the redaction. If a later version of Go has other fields, the handler is unknown.
	defer func() { _ = recover() }()
	fields := reflect.ValueOf(handler).Elem()
	read := func(name string) any {
		field := fields.FieldByName(name)
		return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Interface()
	}
	format.replace, format.groups = read("opts").(slog.HandlerOptions).ReplaceAttr, read("groups").([]string)
	return format, true
}

type replaceAttr = func(groups []string, attr slog.Attr) slog.Attr

// chain applies both functions. Programs often pass the same one twice, which may not accept its own result.
func chain(first, second replaceAttr) replaceAttr {
	// Functions are not comparable, and reflect doesn't distinguish the closures of one function.
	if first == nil || *(*unsafe.Pointer)(unsafe.Pointer(&first)) == *(*unsafe.Pointer)(unsafe.Pointer(&second)) {
		return second
	}
	return func(groups []string, attr slog.Attr) slog.Attr {
		attr = first(groups, attr)
		attr.Value = attr.Value.Resolve()
		return second(groups, attr)
	}
}

type captureHandler struct {
	slog.Handler
	format recordFormat
}

func (h captureHandler) Handle(ctx context.Context, record slog.Record) error {
	// First, because the program's own output may block.
	if log := logOf(ctx); log != nil {
		log.Write(h.format.text(record))
	}
	return h.Handler.Handle(ctx, record)
}

func (h captureHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	// The attributes of Job.Logger would be the same on every line of a task's log.
	if !slices.EqualFunc(attrs, []string{"function", "task", "attempt"}, func(a slog.Attr, key string) bool { return a.Key == key }) {
		h.format = h.format.withAttrs(attrs)
	}
	return captureHandler{h.Handler.WithAttrs(attrs), h.format}
}

func (h captureHandler) WithGroup(name string) slog.Handler {
	return captureHandler{h.Handler.WithGroup(name), h.format.withGroup(name)}
}

// jobHandler attributes all records to one job, whatever their context.
type jobHandler struct {
	slog.Handler
	job *Job
}

func (h jobHandler) Handle(ctx context.Context, record slog.Record) error {
	return h.Handler.Handle(context.WithValue(ctx, jobKey{}, h.job), record)
}

func (h jobHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return jobHandler{h.Handler.WithAttrs(attrs), h.job}
}

func (h jobHandler) WithGroup(name string) slog.Handler {
	return jobHandler{h.Handler.WithGroup(name), h.job}
}

// builtinHandler replaces slog's built-in handler. That one writes to the log package's default logger, which
// slog.SetDefault redirects to the new default handler, and thus back to itself.
type builtinHandler struct {
	levels slog.Handler
	flags  int
	out    *log.Logger
	format recordFormat
}

func (h builtinHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.levels.Enabled(ctx, level)
}

func (h builtinHandler) Handle(_ context.Context, record slog.Record) error {
	text := h.format.text(record)
	if h.flags&(log.Lshortfile|log.Llongfile) != 0 {
		frame, _ := runtime.CallersFrames([]uintptr{record.PC}).Next()
		if h.flags&log.Lshortfile != 0 {
			frame.File = path.Base(frame.File)
		}
		text = fmt.Sprintf("%s:%d: %s", frame.File, frame.Line, text)
	}
	return h.out.Output(0, text)
}

func (h builtinHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.format = h.format.withAttrs(attrs)
	return h
}

func (h builtinHandler) WithGroup(name string) slog.Handler {
	h.format = h.format.withGroup(name)
	return h
}

// recordFormat formats records as "LEVEL message key=value".
type recordFormat struct {
	replace replaceAttr
	// Whether a string with several lines, such as a stack trace, follows the record instead of being quoted.
	unfolds bool
	// Whether structs are shown as JSON, which hides the fields that a JSON handler hides.
	marshals bool
	groups   []string
	// The formatted attributes of WithAttrs.
	attrs, unfolded string
}

func (f recordFormat) text(record slog.Record) string {
	message := slog.String(slog.MessageKey, record.Message)
	if f.replace != nil {
		message = f.replace(nil, message)
	}
	if message.Key == "" {
		message.Value = slog.StringValue("")
	}
	f = f.withAttrsOf(record)
	return record.Level.String() + " " + message.Value.Resolve().String() + f.attrs + f.unfolded
}

func (f recordFormat) withGroup(name string) recordFormat {
	f.groups = append(slices.Clip(f.groups), name)
	return f
}

func (f recordFormat) withAttrs(attrs []slog.Attr) recordFormat {
	var record slog.Record
	record.AddAttrs(attrs...)
	return f.withAttrsOf(record)
}

func marshaled(value slog.Value) (shown slog.Value) {
	// slog recovers from a value's panic too, but only after ReplaceAttr.
	defer func() {
		if cause := recover(); cause != nil {
			shown = slog.StringValue(fmt.Sprint("!PANIC: ", cause))
		}
	}()
	if value.Any() == nil {
		return value
	}
	_, isMarshaler := value.Any().(json.Marshaler)
	if err, isError := value.Any().(error); isError && !isMarshaler {
		return slog.StringValue(err.Error())
	}
	encoded, err := json.Marshal(value.Any())
	if err != nil {
		return slog.StringValue("!ERROR:" + err.Error())
	}
	var text string
	if json.Unmarshal(encoded, &text) != nil {
		text = string(encoded)
	}
	return slog.StringValue(text)
}

func (f recordFormat) withAttrsOf(record slog.Record) recordFormat {
	if record.NumAttrs() == 0 {
		return f
	}
	var out strings.Builder
	seen := 0
	var text slog.Handler = slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(groups []string, attr slog.Attr) slog.Attr {
		// The level and the message come first.
		if seen++; seen <= 2 {
			return slog.Attr{}
		}
		if f.replace != nil {
			attr = f.replace(groups, attr)
			attr.Value = attr.Value.Resolve()
		}
		if f.marshals && attr.Value.Kind() == slog.KindAny {
			attr.Value = marshaled(attr.Value)
		}
		if f.unfolds && attr.Key != "" && attr.Value.Kind() == slog.KindString && strings.Contains(attr.Value.String(), "\n") {
			f.unfolded += "\n" + strings.Join(append(slices.Clip(groups), attr.Key), ".") + "=" + strings.TrimSuffix(attr.Value.String(), "\n")
			return slog.Attr{}
		}
		return attr
	}})
	for _, group := range f.groups {
		text = text.WithGroup(group)
	}
	record.Time = time.Time{}
	// A strings.Builder returns no error.
	if _ = text.Handle(context.Background(), record); out.Len() > 1 {
		f.attrs += " " + strings.TrimSuffix(out.String(), "\n")
	}
	return f
}
