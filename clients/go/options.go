package corndogs

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// DefaultQueue is the queue of definitions that name none.
const DefaultQueue = "default"

// functionKey is the metadata key that names a task's function.
const functionKey = "function"

// Option sets something of a task. Those of the definition come first, then those of the arguments (see [HasOptions]), then those of the
// submit; the last one counts.
type Option interface {
	apply(*settings)
}

// HasOptions is for arguments that say something about their task, such as its unique key, its customer or its costs.
type HasOptions interface {
	TaskOptions() []Option
}

type settings struct {
	request   wire.Submit
	delay     time.Duration
	timeLimit time.Duration
	aliases   []string
}

func defaults(name string) settings {
	return settings{request: wire.Submit{
		Queue:             DefaultQueue,
		Metadata:          map[string]string{functionKey: name},
		MaxAttempts:       25,
		RetryBackoff:      &wire.Backoff{Initial: 1, Cap: 3600, FactorPercent: 200, JitterPercent: 20},
		QueueMaxAttempts:  true,
		QueueRetryBackoff: true,
	}}
}

// with makes a copy that shares nothing that an option changes.
func (s settings) with(options []Option) settings {
	s.request.Metadata, s.request.Costs = maps.Clone(s.request.Metadata), maps.Clone(s.request.Costs)
	for _, option := range options {
		option.apply(&s)
	}
	return s
}

type option func(*settings)

func (o option) apply(s *settings) { o(s) }

// Queue is where the task waits: [DefaultQueue] unless this says another. Workers take the queues of their definitions, or their [Queues].
func Queue(name string) Option {
	return option(func(s *settings) {
		if s.request.Queue = name; name == "" {
			s.request.Queue = DefaultQueue
		}
	})
}

// Priority lets the task be claimed before those with a lower one. The default is 0.
func Priority(priority int64) Option {
	return option(func(s *settings) { s.request.Priority = wire.Int(priority) })
}

// Delay lets the task wait for so long after its submit.
func Delay(span time.Duration) Option {
	return option(func(s *settings) { s.delay, s.request.NotBefore = span, 0 })
}

// NotBefore lets the task wait until then.
func NotBefore(moment time.Time) Option {
	return option(func(s *settings) { s.delay, s.request.NotBefore = 0, wire.Nanoseconds(moment) })
}

// ExpiresIn ends the task as "expired" if no worker has begun it within this time from when it could. It is a second at least.
func ExpiresIn(span time.Duration) Option {
	return option(func(s *settings) { s.request.ExpiresIn = max(wire.Seconds(span), 1) })
}

// MaxAttempts is after how many failures the task is dead; 0 means never. The default is that of the queue, else 25.
func MaxAttempts(attempts int) Option {
	return option(func(s *settings) { s.request.MaxAttempts, s.request.QueueMaxAttempts = wire.Int(attempts), false })
}

// Backoff says how long a task waits after a failure, and is an [Option]. The default is that of the queue, else a second that doubles up to
// an hour. Its spans are rounded up to whole seconds.
type Backoff struct {
	// Initial is the first wait.
	Initial time.Duration
	// Cap is the longest one; 0 means a year.
	Cap time.Duration
	// Factor is how much longer each is than the one before, from 1 to 100; 0 means 2.
	Factor float64
	// Jitter shortens each by up to this share, from 0 to 1, so that tasks that failed together don't return together.
	Jitter float64
}

func (b Backoff) apply(s *settings) {
	s.request.RetryBackoff, s.request.QueueRetryBackoff = b.message(), false
}

func (b Backoff) message() *wire.Backoff {
	return &wire.Backoff{
		Initial:       wire.Seconds(b.Initial),
		Cap:           wire.Seconds(b.Cap),
		FactorPercent: wire.Int(math.Round(100 * b.Factor)),
		JitterPercent: wire.Int(math.Round(100 * b.Jitter)),
	}
}

func backoffOf(message *wire.Backoff) Backoff {
	if message == nil {
		return Backoff{}
	}
	return Backoff{
		Initial: message.Initial.Duration(),
		Cap:     message.Cap.Duration(),
		Factor:  float64(message.FactorPercent) / 100,
		Jitter:  float64(message.JitterPercent) / 100,
	}
}

// Unique is a key that only one live task of the queue may have. A further submit returns that task, as [TaskInfo.Existing].
func Unique(key string) Option {
	return unique(key, "")
}

// Replace is [Unique], but the task that has the key gets the new arguments. If a worker holds it, a new one comes after it.
func Replace(key string) Option {
	return unique(key, "UNIQUE_MODE_REPLACE")
}

// Debounce is [Replace], and the task waits until nobody has submitted it for so long.
func Debounce(key string, quiet time.Duration) Option {
	return option(func(s *settings) {
		unique(key, "UNIQUE_MODE_DEBOUNCE").apply(s)
		Delay(quiet).apply(s)
	})
}

func unique(key, mode string) Option {
	return option(func(s *settings) { s.request.UniqueKey, s.request.UniqueMode = key, mode })
}

// UUID chooses the task's uuid. A program that submits the same task again, as after its own crash, then makes no second one. If
// anything differs, such as the end of a [Delay], that submit returns [ErrExists].
func UUID(uuid string) Option {
	return option(func(s *settings) { s.request.UUID = uuid })
}

// Label adds to the task's metadata: for limits, turns and order by customer, and to find the task.
func Label(key, value string) Option {
	return option(func(s *settings) { s.request.Metadata[key] = value })
}

// Cost is the most that an attempt may cost of what a [Limit] counts, such as "tokens". [Job.Used] says what it did cost.
func Cost(unit string, amount int64) Option {
	return option(func(s *settings) {
		if s.request.Costs == nil {
			s.request.Costs = map[string]wire.Int{}
		}
		s.request.Costs[unit] = wire.Int(amount)
	})
}

// InRun names tasks that belong together, whatever their queues. What a handler submits belongs to the run of its task by default.
func InRun(run string) Option {
	return option(func(s *settings) { s.request.Run = run })
}

// After makes the task a join: it can't be claimed until the tasks with these uuids, its parts, are over. [Client.Gather] submits both.
func After(uuids ...string) Option {
	uuids = slices.Clone(uuids)
	return option(func(s *settings) { s.request.After = slices.Concat(s.request.After, uuids) })
}

// Before makes the task one more part of the joins with these uuids, which must still wait for another.
func Before(uuids ...string) Option {
	uuids = slices.Clone(uuids)
	return option(func(s *settings) { s.request.Before = slices.Concat(s.request.Before, uuids) })
}

// WaitIfPartFails lets a join wait until a dead part is requeued and completed. By default it runs once all parts are over in any way.
func WaitIfPartFails() Option {
	return option(func(s *settings) { s.request.IfPartFails = "IF_PART_FAILS_WAIT" })
}

// CancelIfPartFails cancels a join as soon as a part dies, is canceled or expires.
func CancelIfPartFails() Option {
	return option(func(s *settings) { s.request.IfPartFails = "IF_PART_FAILS_CANCEL" })
}

// TimeLimit ends the handler's context after so long, and the attempt has failed. It is for definitions only.
func TimeLimit(span time.Duration) Option {
	return option(func(s *settings) { s.timeLimit = span })
}

// Aliases are earlier names, under which tasks may still wait. It is for definitions only.
func Aliases(names ...string) Option {
	names = slices.Clone(names)
	return option(func(s *settings) { s.aliases = slices.Concat(s.aliases, names) })
}
