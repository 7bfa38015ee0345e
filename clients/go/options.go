package corndogs

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// DefaultQueue is the queue of definitions that don't specify one.
const DefaultQueue = "default"

// functionKey is the metadata key that names a task's function.
const functionKey = "function"

const invalidAttempts = "MaxAttempts must be at least 1, which never retries, or Unlimited"

const defaultCapSeconds, defaultJitterPercent = 3600, 20

// Option configures a task. The definition's options are applied first, then those of the arguments (see [HasOptions]),
// then those of the submit. The last one wins.
type Option interface {
	apply(*settings)
}

// HasOptions is implemented by arguments that supply options for their task, such as its unique key, customer or costs.
type HasOptions interface {
	TaskOptions() []Option
}

type settings struct {
	request   wire.Submit
	delay     time.Duration
	timeLimit time.Duration
	aliases   []string

	handlesCancel bool

	hasPriority, hasKeyOption, sharesKey bool
}

func defaults(name string) settings {
	return settings{request: wire.Submit{
		Queue:             DefaultQueue,
		Metadata:          map[string]string{functionKey: name},
		MaxAttempts:       25,
		RetryBackoff:      &wire.Backoff{Initial: 1, Cap: defaultCapSeconds, FactorPercent: 200, JitterPercent: defaultJitterPercent},
		QueueMaxAttempts:  true,
		QueueRetryBackoff: true,
	}}
}

// with applies the options to a copy, which shares no state that an option modifies.
func (s settings) with(options []Option) settings {
	s.request.Metadata, s.request.Costs = maps.Clone(s.request.Metadata), maps.Clone(s.request.Costs)
	for _, option := range options {
		option.apply(&s)
	}
	return s
}

// fallbacks returns the retry policy that a definition declares, which replaces a task's unset or default values.
// Zero declares nothing, so unlimited attempts are a large number.
func (s *settings) fallbacks() (backoff wire.Backoff, maxAttempts wire.Int) {
	if !s.request.QueueRetryBackoff {
		backoff = *s.request.RetryBackoff
	}
	if !s.request.QueueMaxAttempts {
		maxAttempts = max(cmp.Or(s.request.MaxAttempts, math.MaxUint32), 0)
	}
	return backoff, maxAttempts
}

// completeBackoff adds the default cap to a step's policy that has none.
func (s *settings) completeBackoff() *wire.Backoff {
	backoff := *s.request.RetryBackoff
	if backoff.Cap == 0 {
		backoff.Cap = max(backoff.Initial, defaultCapSeconds)
	}
	return &backoff
}

type option func(*settings)

func (o option) apply(s *settings) { o(s) }

// Queue sets the task's queue. The default is [DefaultQueue]. Workers claim from the queues of their definitions, or
// from their [Queues].
func Queue(name string) Option {
	return option(func(s *settings) {
		if s.request.Queue = name; name == "" {
			s.request.Queue = DefaultQueue
		}
	})
}

// InState sets the state in which the task waits. The default is [StateWaiting]. A definition with a state is a stage of
// a pipeline: its handler also receives the tasks that [Job.Move] moves there, whichever function they name.
func InState(state string) Option {
	return option(func(s *settings) { s.request.CurrentState = state })
}

// Priority sets the task's priority. Tasks with a higher priority are claimed first. The default is 0, or for a
// child task its parent's priority.
func Priority(priority int64) Option {
	return option(func(s *settings) { s.request.Priority, s.hasPriority = wire.Int(priority), true })
}

// Delay postpones the task for the given duration after it is submitted.
func Delay(span time.Duration) Option {
	return option(func(s *settings) { s.delay, s.request.NotBefore = span, 0 })
}

// NotBefore postpones the task until the given time.
func NotBefore(moment time.Time) Option {
	return option(func(s *settings) { s.delay, s.request.NotBefore = 0, wire.Nanoseconds(moment) })
}

// ExpiresIn ends the task as "expired" if no worker has started it within this duration after it became claimable. The
// minimum is one second. With [Unlimited], the task never expires.
func ExpiresIn(span time.Duration) Option {
	if span == Unlimited {
		return option(func(s *settings) { s.request.ExpiresIn = 0 })
	}
	return option(func(s *settings) { s.request.ExpiresIn = max(wire.Seconds(span), 1) })
}

// MaxAttempts sets the number of failures after which the task is dead; [Unlimited] retries indefinitely. The default
// is the setting of the stage or the queue, or else 25. A definition's value also applies to tasks that were moved to its stage.
func MaxAttempts(attempts int) Option {
	// The protocol's 0 is unlimited, and a negative number is invalid.
	switch attempts {
	case Unlimited:
		attempts = 0
	case 0:
		attempts = -1
	}
	return option(func(s *settings) { s.request.MaxAttempts, s.request.QueueMaxAttempts = wire.Int(attempts), false })
}

// Backoff is an [Option] that sets the exponential backoff after a failure. The default is the setting of the stage or
// the queue, or else one second, doubling up to one hour. Its durations are rounded up to whole seconds.
type Backoff struct {
	// Initial is the first delay, up to one year. It is required.
	Initial time.Duration
	// Cap is the maximum delay. 0 means one hour or Initial, whichever is longer.
	Cap time.Duration
	// Factor is the multiplier applied to each successive delay, from 1 to 100; 0 means 2.
	Factor float64
	// Jitter shortens each delay randomly by up to this fraction, from 0 to 1, so that tasks that fail together don't
	// retry together.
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

// backoffProblem returns why the server would reject a backoff, or "".
func backoffProblem(b *wire.Backoff) string {
	switch year := wire.Seconds(maxWait); {
	case b.Initial < 1 || b.Initial > year:
		return "Backoff.Initial must be positive, and at most 365 days"
	case b.Cap < 0 || b.Cap > year:
		return "Backoff.Cap must be from 0 to 365 days"
	case b.FactorPercent != 0 && (b.FactorPercent < 100 || b.FactorPercent > 10_000):
		return "Backoff.Factor must be from 1 to 100"
	case b.JitterPercent < 0 || b.JitterPercent > 100:
		return "Backoff.Jitter must be from 0 to 1"
	}
	return ""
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

// Unique sets a key that only one live task of the queue may have. A duplicate submit returns that task, with
// [TaskInfo.Existing] set. All definitions of a queue share its keys, so put the function's name into each key, as in
// "charge-7", or declare [SharesKey].
func Unique(key string) Option {
	return unique(key, "")
}

// Replace is like [Unique], but the existing task gets the new arguments. If a worker holds that task, a new task is
// created, which runs after it. A waiting task of another function is canceled instead.
func Replace(key string) Option {
	return unique(key, "UNIQUE_MODE_REPLACE")
}

// Debounce is like [Replace], but the task also waits until it has not been submitted again for the duration quiet.
func Debounce(key string, quiet time.Duration) Option {
	return option(func(s *settings) {
		unique(key, debounceMode).apply(s)
		Delay(quiet).apply(s)
	})
}

const debounceMode = "UNIQUE_MODE_DEBOUNCE"

func unique(key, mode string) Option {
	return option(func(s *settings) { s.request.UniqueKey, s.request.UniqueMode, s.hasKeyOption = key, mode, true })
}

// SharesKey declares that tasks of other functions use the same [Unique] key on purpose. Without it, a submit that meets
// such a task logs a warning, and [Pending.Result] and [Func.Result] return [ErrResultMissing] for it.
func SharesKey() Option {
	return option(func(s *settings) { s.sharesKey = true })
}

// UUID sets the task's uuid, so that submitting the same task again, for example after a crash, doesn't create a
// duplicate. If anything differs, such as the end time of a [Delay], that submit returns [ErrExists].
func UUID(uuid string) Option {
	return option(func(s *settings) { s.request.UUID = uuid })
}

// Label adds an entry to the task's metadata, for per-customer limits, fair scheduling and ordering, and for searches.
func Label(key, value string) Option {
	return option(func(s *settings) { s.request.Metadata[key] = value })
}

// Cost sets the maximum cost of an attempt in a unit that a [Limit] counts, such as "tokens". [Job.Used] reports the
// actual cost.
func Cost(unit string, amount int64) Option {
	return option(func(s *settings) {
		if s.request.Costs == nil {
			s.request.Costs = map[string]wire.Int{}
		}
		s.request.Costs[unit] = wire.Int(amount)
	})
}

// InRun adds the task to a run (workflow): a named group of related tasks in any queues. By default, tasks that a
// handler submits belong to the run of the handler's task.
func InRun(run string) Option {
	return option(func(s *settings) { s.request.Run = run })
}

// After makes the task a join: it can't be claimed until the tasks with these uuids, its parts (dependencies), have
// finished. [Client.Gather] submits a join together with its parts.
func After(uuids ...string) Option {
	uuids = slices.Clone(uuids)
	return option(func(s *settings) { s.request.After = slices.Concat(s.request.After, uuids) })
}

// Before adds the task as a part to the joins with these uuids, each of which must still be waiting for another part.
func Before(uuids ...string) Option {
	uuids = slices.Clone(uuids)
	return option(func(s *settings) { s.request.Before = slices.Concat(s.request.Before, uuids) })
}

// WaitIfPartFails makes a join wait until a dead part is requeued and completed, and makes it dead if a part is canceled
// or expires. This is the default.
func WaitIfPartFails() Option {
	return option(func(s *settings) { s.request.IfPartFails = wire.WaitIfPartFails })
}

// CancelIfPartFails cancels a join as soon as a part becomes dead, is canceled or expires.
func CancelIfPartFails() Option {
	return option(func(s *settings) { s.request.IfPartFails = wire.CancelIfPartFails })
}

// RunIfPartFails makes a join run once all its parts have finished, successfully or not. Its handler reads them with
// [PartOutcomes].
func RunIfPartFails() Option {
	return option(func(s *settings) { s.request.IfPartFails = wire.RunIfPartFails })
}

// TimeLimit cancels the handler's context after the given duration, which fails the attempt. Each saved [Step]
// restarts it. It is valid only in definitions, and as the timeout of a [Step]. [Forever] exempts a definition from
// the worker's [DefaultTimeLimit].
func TimeLimit(span time.Duration) Option {
	return option(func(s *settings) { s.timeLimit = span })
}

// HandlesCancelStrictly lets the handler compensate when its task is canceled. From then on, only [Uncancelable] starts
// steps: every other new step, wait, child, [Publish] and [Reply] returns [ErrCanceled], in all goroutines and replays.
// The handler's context stays valid. It is valid only in definitions.
func HandlesCancelStrictly() Option {
	return option(func(s *settings) { s.handlesCancel = true })
}

// Aliases sets previous names, which queued tasks may still use. It is valid only in definitions.
func Aliases(names ...string) Option {
	names = slices.Clone(names)
	return option(func(s *settings) { s.aliases = slices.Concat(s.aliases, names) })
}
