package corndogs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
)

// None is the argument type of a task without arguments.
type None struct{}

// Raw is the type of arguments or results that are sent as raw bytes instead of JSON.
type Raw []byte

// Validator is implemented by arguments that validate themselves. Validate is called on submit, and again before the
// handler runs.
type Validator interface {
	Validate() error
}

// as returns the value as an Interface, whether its methods have pointer or value receivers.
func as[Interface, T any](value *T) (Interface, bool) {
	if found, ok := any(value).(Interface); ok {
		return found, true
	}
	found, ok := any(*value).(Interface)
	if pointer := reflect.ValueOf(*value); ok && pointer.Kind() == reflect.Pointer && pointer.IsNil() {
		return found, false
	}
	return found, ok
}

// encodeArguments returns the payload, after checking that a worker will decode the same arguments from it.
func encodeArguments[A any](arguments *A) ([]byte, error) {
	payload, err := encode(arguments)
	if err != nil {
		return nil, err
	}
	if _, isRaw := any(arguments).(*Raw); !isRaw && payload[0] != '{' {
		if string(payload) != "null" || reflect.TypeFor[A]().Kind() != reflect.Map {
			return nil, fmt.Errorf("arguments must be a struct or a map, so that workers in any language can read them by name, got %.40s", payload)
		}
		payload = []byte("{}")
	}
	_, err = decodeArguments[A](payload)
	return payload, err
}

// decodeArguments rejects unknown fields: they come from a newer version of the program, and ignoring them would do
// only part of the work.
func decodeArguments[A any](payload []byte) (arguments A, err error) {
	if raw, isRaw := any(&arguments).(*Raw); isRaw {
		*raw = payload
		return arguments, nil
	}
	if payload = bytes.TrimSpace(payload); len(payload) == 0 || string(payload) == "null" {
		payload = []byte("{}")
	}
	if err := decode(payload, &arguments, true); err != nil {
		return arguments, err
	}
	if validator, ok := as[Validator](&arguments); ok {
		err = validator.Validate()
	}
	return arguments, err
}

func decodeResult[R any](data []byte) (R, error) {
	result, err := decodeValue[R](data)
	if err != nil {
		err = errorf(ErrResultMissing, "%w", err)
	}
	return result, err
}

// decodeValue returns the zero value if there is no result. If R is string, the data need not be JSON, because it may
// be a person's answer.
func decodeValue[R any](data []byte) (result R, err error) {
	if raw, isRaw := any(&result).(*Raw); isRaw {
		*raw = data
		return result, nil
	}
	if text, isText := any(&result).(*string); isText && !json.Valid(data) {
		*text = string(data)
		return result, nil
	}
	if len(data) == 0 {
		return result, nil
	}
	if err := decode(data, &result, false); err != nil {
		return result, fmt.Errorf("cannot decode it as %v: %w", reflect.TypeFor[R](), err)
	}
	return result, nil
}

func decode(data []byte, into any, isStrict bool) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	// A float64 would round large numbers.
	decoder.UseNumber()
	if isStrict {
		decoder.DisallowUnknownFields()
	}
	if err := decoder.Decode(into); err != nil {
		return err
	}
	if _, err := decoder.Token(); err != io.EOF {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}

// encode rejects values that encoding/json would silently change or drop.
func encode[T any](value *T) ([]byte, error) {
	if raw, isRaw := any(value).(*Raw); isRaw {
		return bytes.Clone(*raw), nil
	}
	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	// Encode first, because that detects cycles.
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	if path, why := findLoss(reflect.ValueOf(value).Elem()); why != "" {
		return nil, fmt.Errorf("%v%s %s", reflect.TypeFor[T](), path, why)
	}
	return bytes.TrimSuffix(encoded.Bytes(), []byte("\n")), nil
}

// withGeneratedDefaults encodes data again if each decoding of it differs, as when UnmarshalJSON generates an id.
func withGeneratedDefaults[T any](data []byte) (stable []byte, isGenerated bool) {
	first, err := decodeValue[T](data)
	if second, _ := decodeValue[T](data); err != nil || reflect.DeepEqual(first, second) {
		return data, false
	}
	if stable, err = encode(&first); err != nil {
		return data, false
	}
	// A type with its own UnmarshalJSON may not survive a round trip.
	first, err = decodeValue[T](stable)
	second, _ := decodeValue[T](stable)
	if err != nil || !reflect.DeepEqual(first, second) {
		return data, false
	}
	if again, _ := encode(&first); string(again) != string(stable) {
		return data, false
	}
	return stable, true
}
