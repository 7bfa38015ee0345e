package corndogs

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// The metadata key that lists the functions with which a task shares its unique key, separated by commas.
	sharedKeyLabel = "corndogs.shared_key"
	allFunctions   = "*"

	collisionRemedy = "put each function's name into its keys, or add SharesKey()"
)

func (s *settings) labelSharedKey() {
	switch {
	case s.request.UniqueKey == "", s.request.Metadata[sharedKeyLabel] != "":
	case s.sharesKey:
		s.request.Metadata[sharedKeyLabel] = strings.Join(append([]string{allFunctions}, s.aliases...), ",")
	case len(s.aliases) > 0:
		s.request.Metadata[sharedKeyLabel] = strings.Join(s.aliases, ",")
	}
}

// collide reports whether tasks with this metadata have different functions, and neither shares its key with the other.
func collide(one, other map[string]string) bool {
	first, second := one[functionKey], other[functionKey]
	return first != "" && second != "" && first != second && !sharesKeyWith(one, second) && !sharesKeyWith(other, first)
}

func sharesKeyWith(metadata map[string]string, function string) bool {
	names := strings.Split(metadata[sharedKeyLabel], ",")
	return slices.Contains(names, allFunctions) || slices.Contains(names, function)
}

// collisionError returns nil unless a submit has returned the task of another function.
func collisionError(request *wire.Submit, task TaskInfo) error {
	if request.UniqueKey == "" || !collide(request.Metadata, task.Metadata) {
		return nil
	}
	return errorf(ErrResultMissing, "%s was not submitted, because task %s of %s has its unique key %q; %s",
		request.Metadata[functionKey], task.UUID, task.Function, request.UniqueKey, collisionRemedy)
}

const maxCollisions = 10_000

// collisions holds the errors of recent submits. A uuid alone can't reveal one, because the task's own submit returns it too.
type collisions struct {
	mu            sync.Mutex
	recent, older map[functionAndTask]error
}

type functionAndTask struct{ function, uuid string }

func (c *collisions) record(request *wire.Submit, task TaskInfo) {
	err := collisionError(request, task)
	if err == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent == nil || len(c.recent) == maxCollisions {
		c.recent, c.older = map[functionAndTask]error{}, c.recent
	}
	c.recent[functionAndTask{request.Metadata[functionKey], task.UUID}] = err
}

func (c *collisions) find(function, uuid string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := functionAndTask{function, uuid}
	return cmp.Or(c.recent[key], c.older[key])
}

func (c *Client) warnIfOwnKey(ctx context.Context, request *wire.Submit, returned *wire.Task) {
	if request.UniqueKey == "" || sharesKeyWith(request.Metadata, allFunctions) {
		return
	}
	if own := JobFrom(ctx).Task; own.UUID == returned.UUID {
		c.warnOnce(fmt.Sprintf("%s submitted %s with its own task's unique key, so no task was created; pass it to Job.Next instead, or give it another key",
			cmp.Or(own.Function, "a handler"), request.Metadata[functionKey]))
	}
}

// sampleSettings applies the options of zero arguments, which reveal the template of their unique keys.
func sampleSettings[A any](defined *definition) (sample settings) {
	// TaskOptions may rely on valid arguments.
	defer func() { _ = recover() }()
	var arguments A
	if kind := reflect.TypeFor[A](); kind.Kind() == reflect.Pointer {
		arguments = reflect.New(kind.Elem()).Interface().(A)
	}
	sample = settingsFor(defined, &arguments, nil)
	if sample.request.UniqueKey == "" && sample.hasKeyOption && !defined.settings.hasKeyOption {
		// The key is a field of the arguments, so it is evidently equal only for the same type.
		sample.request.UniqueKey = fmt.Sprintf("%p", reflect.TypeFor[A]())
	}
	sample.labelSharedKey()
	return sample
}

// hasKeysOf reports whether two definitions evidently build the same unique keys for the same queue.
func (h *handler) hasKeysOf(other *handler) bool {
	own, theirs := &h.sample.request, &other.sample.request
	return own.UniqueKey != "" && keyOf(own) == keyOf(theirs) && collide(own.Metadata, theirs.Metadata)
}

type queueKey struct{ queue, key string }

func keyOf(request *wire.Submit) queueKey {
	return queueKey{request.Queue, request.UniqueKey}
}
