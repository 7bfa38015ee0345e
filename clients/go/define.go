package corndogs

import (
	"context"
	"reflect"
	"slices"
)

// Task defines tasks that have arguments of type A and no result. A is a struct, a map, [None] or [Raw].
type Task[A any] struct {
	definition
}

// Func defines tasks that have arguments of type A and a result of type R. The server stores results of up to 64 KiB,
// for one day by default, so that clients can fetch them.
type Func[A, R any] struct {
	definition
}

type definition struct {
	name     string
	settings settings
}

// NewTask defines a task. Submitters and workers in all languages identify it by its name. It panics if the name is
// empty, or if a [Backoff] is out of range.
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
		panic("corndogs: a definition requires a name")
	}
	defined := definition{name, defaults(name).with(options)}
	// A worker sends the backoff with each failure, which the server would reject as a whole.
	if problem := backoffProblem(defined.settings.request.RetryBackoff); problem != "" {
		panic("corndogs: " + name + ": " + problem)
	}
	return defined
}

// Name returns the name that the tasks store in the metadata key "function".
func (d *definition) Name() string {
	return d.name
}

func (d *definition) names() []string {
	return append([]string{d.name}, d.settings.aliases...)
}

// Submission is a task that is ready to be submitted: in a batch, as a next task, by a schedule, or as a [Row].
// [Task.With] and [Func.With] create one. If its arguments are invalid, any call that receives it fails with
// [ErrArguments].
type Submission struct {
	settings settings
	err      error
}

func prepare[A any](defined *definition, arguments A, options []Option) Submission {
	payload, err := encodeArguments(&arguments)
	if err != nil {
		return Submission{err: errorf(ErrArguments, "%s: %w", defined.name, err)}
	}
	all := settingsFor(defined, &arguments, options)
	if all.timeLimit != defined.settings.timeLimit || len(all.aliases) != len(defined.settings.aliases) {
		return Submission{err: errorf(ErrInvalid, "%s: TimeLimit and Aliases cannot be set on a submission; set them on the definition", defined.name)}
	}
	if all.handlesCancel != defined.settings.handlesCancel {
		return Submission{err: errorf(ErrInvalid, "%s: HandlesCancelStrictly cannot be set on a submission; set it on the definition", defined.name)}
	}
	all.request.Payload = payload
	all.labelSharedKey()
	return Submission{settings: all}
}

func settingsFor[A any](defined *definition, arguments *A, options []Option) settings {
	if own, ok := as[HasOptions](arguments); ok {
		options = slices.Concat(own.TaskOptions(), options)
	}
	return defined.settings.with(options)
}

// With prepares a task with these arguments.
func (t *Task[A]) With(arguments A, options ...Option) Submission {
	return prepare(&t.definition, arguments, options)
}

// Submit submits a task with these arguments. Once it returns without an error, the task is on disk.
func (t *Task[A]) Submit(ctx context.Context, client *Client, arguments A, options ...Option) (TaskInfo, error) {
	return client.Submit(ctx, t.With(arguments, options...))
}

// Handle registers the handler for these tasks with a worker. An error or a panic fails the attempt, and the task is
// retried after its backoff. Return [Dead], [RetryAfter], [NotTried] or [Throttled] to change that.
//
// Handle panics if the worker already has a handler with this name, or is already running.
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
	submission := f.With(arguments, options...)
	task, err := client.Submit(ctx, submission)
	return Pending[R]{task, client, collisionError(&submission.settings.request, task)}, err
}

// Result is like [Result], with the result type of this definition. It returns [ErrResultMissing] if a submit of this
// definition has returned that task of another function to the client, which remembers its last 10,000 such collisions.
func (f *Func[A, R]) Result(ctx context.Context, client *Client, uuid string) (R, error) {
	if err := client.collisions.find(f.name, uuid); err != nil {
		return *new(R), err
	}
	return Result[R](ctx, client, uuid)
}

// Handle is like [Task.Handle], for a handler that returns a result. If the result is too large or can't be encoded,
// the task is still completed. A handler that returns the zero value, and whose last [Job.Next] is a [Func], stores no
// result, so that its parent receives that of the next task.
func (f *Func[A, R]) Handle(worker *Worker, handler func(context.Context, A) (R, error)) {
	handle(worker, &f.definition, func(ctx context.Context, job *Job, arguments A) error {
		result, err := handler(ctx, arguments)
		if err == nil && job.task.KeepResult && !(reflect.ValueOf(&result).Elem().IsZero() && job.continuesWithResult()) {
			job.setResult(encode(&result))
		}
		return err
	})
}

// Pending is a submitted task whose result has type R.
type Pending[R any] struct {
	TaskInfo
	client *Client
	// Set if the task belongs to another function.
	collision error
}

// Result calls [Result] for this task. It returns [ErrResultMissing] if the submit met the unique key of another
// function's task; see [SharesKey].
func (p Pending[R]) Result(ctx context.Context) (R, error) {
	if p.client == nil || p.UUID == "" {
		return *new(R), errorf(ErrNotFound, "the task was not submitted")
	}
	if p.collision != nil {
		return *new(R), p.collision
	}
	return Result[R](ctx, p.client, p.UUID)
}
