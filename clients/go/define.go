package corndogs

import (
	"context"
	"slices"
)

// Task defines tasks with arguments of the type A, and without a result. A is a struct, a map, [None] or [Raw].
type Task[A any] struct {
	definition
}

// Func defines tasks with arguments of the type A, whose result of the type R is kept for whoever waits for it: for a day by default, and
// up to 64 KiB.
type Func[A, R any] struct {
	definition
}

type definition struct {
	name     string
	settings settings
}

// NewTask defines a task. Its name is what submitters and workers know it by, in all languages.
func NewTask[A any](name string, options ...Option) *Task[A] {
	return &Task[A]{define(name, options)}
}

// NewFunc defines a task that has a result.
func NewFunc[A, R any](name string, options ...Option) *Func[A, R] {
	defined := &Func[A, R]{define(name, options)}
	defined.settings.request.KeepResult = true
	return defined
}

func define(name string, options []Option) definition {
	if name == "" {
		panic("corndogs: a definition needs a name")
	}
	return definition{name, defaults(name).with(options)}
}

// Name is what the tasks' metadata has as "function".
func (d *definition) Name() string {
	return d.name
}

// Submission is a task that is ready to be submitted: with others, as what comes next, by a schedule, or as a [Row]. [Task.With] and
// [Func.With] make it. If its arguments don't fit, whatever it is given to fails with [ErrArguments].
type Submission struct {
	settings settings
	err      error
}

func prepare[A any](defined *definition, arguments A, options []Option) Submission {
	payload, err := encodeArguments(&arguments)
	if err != nil {
		return Submission{err: errorf(ErrArguments, "%s: %w", defined.name, err)}
	}
	if own, ok := as[HasOptions](&arguments); ok {
		options = slices.Concat(own.TaskOptions(), options)
	}
	all := defined.settings.with(options)
	if all.timeLimit != defined.settings.timeLimit || len(all.aliases) != len(defined.settings.aliases) {
		return Submission{err: errorf(ErrInvalid, "%s: TimeLimit and Aliases don't travel with a task: give them to its definition", defined.name)}
	}
	all.request.Payload = payload
	return Submission{settings: all}
}

// With prepares a task with these arguments.
func (t *Task[A]) With(arguments A, options ...Option) Submission {
	return prepare(&t.definition, arguments, options)
}

// Submit submits a task with these arguments. Once it returns without an error, the task is on disk.
func (t *Task[A]) Submit(ctx context.Context, client *Client, arguments A, options ...Option) (TaskInfo, error) {
	return client.Submit(ctx, t.With(arguments, options...))
}

// Handle lets a worker run this handler on the tasks. An error or a panic fails the attempt, and the task is tried again after its backoff;
// [Dead], [RetryAfter], [NotTried] and [Throttled] say otherwise.
//
// It panics if the worker has a handler of this name, or runs already.
func (t *Task[A]) Handle(worker *Worker, handler func(context.Context, A) error) {
	handle(worker, &t.definition, func(ctx context.Context, _ *Job, arguments A) error {
		return handler(ctx, arguments)
	})
}

// With prepares a task with these arguments.
func (f *Func[A, R]) With(arguments A, options ...Option) Submission {
	return prepare(&f.definition, arguments, options)
}

// Submit submits a task with these arguments. Once it returns without an error, the task is on disk.
func (f *Func[A, R]) Submit(ctx context.Context, client *Client, arguments A, options ...Option) (Pending[R], error) {
	task, err := client.Submit(ctx, f.With(arguments, options...))
	return Pending[R]{task, client}, err
}

// Result is [Result], with the type of this definition.
func (f *Func[A, R]) Result(ctx context.Context, client *Client, uuid string) (R, error) {
	return Result[R](ctx, client, uuid)
}

// Handle is [Task.Handle] for a handler with a result. If that is too long or can't be encoded, the task is completed all the same.
func (f *Func[A, R]) Handle(worker *Worker, handler func(context.Context, A) (R, error)) {
	handle(worker, &f.definition, func(ctx context.Context, job *Job, arguments A) error {
		result, err := handler(ctx, arguments)
		if err == nil && job.keepsResult {
			job.setResult(encode(&result))
		}
		return err
	})
}

// Pending is a submitted task whose result has the type R.
type Pending[R any] struct {
	TaskInfo
	client *Client
}

// Result is [Result] for this task.
func (p Pending[R]) Result(ctx context.Context) (R, error) {
	if p.client == nil || p.UUID == "" {
		return *new(R), errorf(ErrNotFound, "the task was not submitted")
	}
	return Result[R](ctx, p.client, p.UUID)
}
