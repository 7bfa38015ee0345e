package corndogs

import (
	"encoding/json"
	"reflect"
	"strings"

	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
)

// errorCopy replays the final failure of a step without a policy, whose handler may expect the original error.
type errorCopy struct {
	saved   *StepError
	journal *steps.Journal
}

func (e *errorCopy) Error() string { return e.saved.Error() }

func (e *errorCopy) Unwrap() error { return e.saved }

// Is only observes the test, and leaves its result to the StepError.
func (e *errorCopy) Is(target error) bool {
	if target == ErrStepFailed {
		e.journal.MarkRecognized(e.saved.Name)
	}
	return false
}

// As restores a cause that was saved with its fields.
func (e *errorCopy) As(target any) bool {
	if _, ok := target.(**StepError); ok {
		e.journal.MarkRecognized(e.saved.Name)
	}
	into := reflect.ValueOf(target).Elem()
	for _, cause := range e.saved.causes {
		restored := reflect.New(into.Type())
		if fields, ok := strings.CutPrefix(cause, fieldsPrefix(into.Type())); ok && json.Unmarshal([]byte(fields), restored.Interface()) == nil {
			into.Set(restored.Elem())
			return true
		}
	}
	return false
}

func fieldsPrefix(kind reflect.Type) string {
	if kind.Kind() == reflect.Pointer {
		return "*" + fieldsPrefix(kind.Elem())
	}
	return kind.PkgPath() + " " + kind.String() + "="
}

// encodeFields reports false unless JSON restores the error exactly.
func encodeFields(err error) (encoded string, ok bool) {
	// An error that embeds a nil pointer can panic in a promoted UnmarshalJSON.
	defer func() { _ = recover() }()
	fields, restored := jsonOf(err), reflect.New(reflect.TypeOf(err))
	ok = json.Unmarshal(fields, restored.Interface()) == nil && reflect.DeepEqual(restored.Elem().Interface(), err)
	return fieldsPrefix(reflect.TypeOf(err)) + string(fields), ok
}
