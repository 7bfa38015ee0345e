package corndogs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Signal sends a value that a task receives from [Wait], even if it is not waiting yet. It returns false if the name
// already has a value, for example because the wait has timed out, and [ErrNotFound] if no such task is live.
func (c *Client) Signal(ctx context.Context, uuid, name string, value any) (accepted bool, err error) {
	return c.signal(ctx, fields{"uuid": uuid, "name": name}, value)
}

// SignalByKey is like [Client.Signal], for the live task that has this [Unique] key.
func (c *Client) SignalByKey(ctx context.Context, queue, key, name string, value any) (accepted bool, err error) {
	return c.signal(ctx, fields{"queue": queue, "uniqueKey": key, "name": name}, value)
}

func (c *Client) signal(ctx context.Context, request fields, value any) (accepted bool, err error) {
	if request["value"], err = encodeAny(value); err != nil {
		return false, errorf(ErrArguments, "signal %q: %w", request["name"], err)
	}
	var response struct {
		Step     *wire.Step
		Accepted bool
	}
	if err = c.change(ctx, "SignalTask", request, &response); err == nil && response.Step == nil {
		err = errorf(ErrNotFound, "signal %q: no such task is live", request["name"])
	}
	return response.Accepted, err
}

func encodeAny(value any) ([]byte, error) {
	if raw, isRaw := value.(Raw); isRaw {
		return raw, nil
	}
	return encode(&value)
}

// TaskRef identifies a task by its UUID, or by its Queue and UniqueKey. A unique key may pass to a next task.
type TaskRef struct {
	UUID, Queue, UniqueKey string
}

// Message is a value for a task's inbox, which it reads with [Receive].
type Message struct {
	Topic string
	Value any
	// With an IdempotencyKey, sending the message again adds nothing, for as long as the server keeps such keys.
	IdempotencyKey string
}

// Receipt identifies a message that a task's inbox has accepted, for [AwaitReply].
type Receipt struct {
	UUID, Queue, UniqueKey, MessageID string
	// Submitted means that the send submitted the task.
	Submitted bool
}

// Send appends a message to a task's inbox. It returns [ErrNotFound] if no such task is live, and [ErrFull] if the
// inbox is full.
func (c *Client) Send(ctx context.Context, to TaskRef, message Message) (Receipt, error) {
	return c.send(ctx, fields{"uuid": to.UUID, "queue": to.Queue, "uniqueKey": to.UniqueKey}, message)
}

// SendOrSubmit is like [Client.Send], and atomically submits the task unless a live one has its [Unique] key.
func (c *Client) SendOrSubmit(ctx context.Context, task Submission, message Message) (Receipt, error) {
	requests, err := c.requests(ctx, task)
	if err != nil {
		return Receipt{}, err
	}
	return c.send(ctx, fields{"submit": requests[0]}, message)
}

func (c *Client) send(ctx context.Context, request fields, message Message) (receipt Receipt, err error) {
	request["topic"] = message.Topic
	if request["value"], err = encodeAny(message.Value); err != nil {
		return receipt, errorf(ErrArguments, "topic %q: %w", message.Topic, err)
	}
	var response struct {
		Receipt
		Warnings []string
	}
	call := nodes.Call{Method: "SendMessage", Request: request, Answer: &response, Key: cmp.Or(message.IdempotencyKey, nodes.NewKey())}
	if err = c.do(ctx, call); err == nil && response.UUID == "" {
		err = errorf(ErrNotFound, "topic %q: no such task is live", message.Topic)
	}
	c.warnOnce(response.Warnings...)
	return response.Receipt, err
}

// Reply replies to the message that the handler has received under this name. It is saved as NAME/reply.
func Reply(ctx context.Context, name string, value any) error {
	return publish(ctx, name+"/reply", value, func(journal *steps.Journal) (wire.SaveStep, error) {
		if message := journal.Find(name); message.Source == wire.FromMessage {
			return wire.SaveStep{ReplyTo: message.MessageID}, journal.Ask(name, false)
		}
		return wire.SaveStep{}, journal.Fail(name, "no message was received under this name")
	})
}

// Publish saves a value that [Value] returns even after the task has finished.
func Publish(ctx context.Context, name string, value any) error {
	return publish(ctx, name, value, func(*steps.Journal) (wire.SaveStep, error) { return wire.SaveStep{IsPublished: true}, nil })
}

func publish(ctx context.Context, name string, value any, newRequest func(*steps.Journal) (wire.SaveStep, error)) error {
	job, own := JobFrom(ctx), &steps.Operation{Name: name, Events: []string{name}}
	if _, err := job.begin(job.nested(ctx, name), own, true); err != nil {
		return err
	}
	defer own.Leave()
	request, err := newRequest(job.journal)
	if err != nil {
		return err
	}
	if request.Value, err = encodeAny(value); err != nil {
		return job.journal.Fail(name, err)
	}
	step, err := own.Write(request)
	if err == nil && step.Source == wire.FromCanceled {
		return job.journal.RaiseCancel()
	}
	return err
}

// AwaitReply is like [Value], for the [Reply] to a message.
func AwaitReply[T any](ctx context.Context, client *Client, to Receipt) (T, error) {
	return awaitValue[T](ctx, client, TaskRef{to.UUID, to.Queue, to.UniqueKey}, wire.GetStep{MessageID: to.MessageID})
}

// Value blocks until a task has the named value, or the context ends. It returns [ErrNotFound] if the task has ended
// without it, and [ErrResultMissing] if the name holds a failure. Only values from [Publish] outlive the task.
func Value[T any](ctx context.Context, client *Client, of TaskRef, name string) (T, error) {
	return awaitValue[T](ctx, client, of, wire.GetStep{Name: name})
}

// LatestValue is like [Value], for the newest value whose name has this prefix.
func LatestValue[T any](ctx context.Context, client *Client, of TaskRef, prefix string) (T, error) {
	return awaitValue[T](ctx, client, of, wire.GetStep{Name: prefix, IsPrefix: true})
}

func awaitValue[T any](ctx context.Context, client *Client, of TaskRef, request wire.GetStep) (value T, err error) {
	request.UUID, request.Queue, request.UniqueKey, request.WaitMs = of.UUID, of.Queue, of.UniqueKey, waitMs
	var found wire.FoundStep
	for found.Step == nil {
		if found.HasEnded {
			return value, errorf(ErrNotFound, "the task is unknown, or has ended without the value %q", cmp.Or(request.Name, "reply"))
		}
		if err := client.await(ctx, "GetStep", request, &found); err != nil {
			return value, err
		}
	}
	switch end := cmp.Or(found.Step.ChildOutcome, found.Step.Source); end {
	case wire.FromWorker, wire.FromSignal, wire.FromMessage, StateCompleted:
		return decodeResult[T](found.Step.Value)
	default:
		return value, errorf(ErrResultMissing, "%q has no value (%s)", found.Step.Name, end)
	}
}

// CancelByKey is like [Client.Cancel], for the live task that has this [Unique] key.
func (c *Client) CancelByKey(ctx context.Context, queue, key string) error {
	// The key may pass to a next task between the two calls.
	for previous := ""; ; {
		var found wire.FoundStep
		if err := c.query(ctx, "GetStep", fields{"queue": queue, "uniqueKey": key, "name": "cancel"}, &found); err != nil {
			return err
		}
		if found.UUID == "" || found.UUID == previous {
			return errorf(ErrNotFound, "no live task has the unique key %q", key)
		}
		if err := c.Cancel(ctx, found.UUID); !errors.Is(err, ErrNotFound) {
			return err
		}
		previous = found.UUID
	}
}

// StepInfo is a named value of a task.
type StepInfo struct {
	Name string
	// Source is "worker", "signal", "message", "child", "timeout", "failure", "canceled" or "pending".
	Source string
	// Value is encoded, and is empty once the task is archived.
	Value   []byte
	Written time.Time
	// LastError is that of a failed step or child.
	LastError string
	ChildUUID string
}

// Steps returns a task's values, in the order in which they were written.
func (c *Client) Steps(ctx context.Context, uuid string) (all []StepInfo, err error) {
	for request := (wire.GetSteps{UUID: uuid}); ; {
		var page wire.Steps
		if err := c.query(ctx, "GetSteps", request, &page); err != nil {
			return nil, err
		}
		for _, step := range page.Steps {
			all = append(all, StepInfo{step.Name, step.Source, step.Value, step.Time.Time(), cmp.Or(step.Failure.Message, step.ChildError), step.ChildUUID})
		}
		if request.PageToken = page.NextPageToken; request.PageToken == "" {
			return all, nil
		}
	}
}
