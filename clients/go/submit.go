package corndogs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The maximum number of tasks that one call or one completion can submit.
const maxBatch = 1000

const (
	traceParent = "traceparent"
	traceState  = "tracestate"
)

// Submit submits a task. [Task.Submit] and [Func.Submit] are shorthands for it. Concurrent submits share
// messages, but each has its own result and error.
func (c *Client) Submit(ctx context.Context, task Submission) (TaskInfo, error) {
	requests, err := c.requests(ctx, task)
	if err != nil {
		return TaskInfo{}, err
	}
	return c.submit(ctx, requests[0])
}

func (c *Client) submit(ctx context.Context, request *wire.Submit) (TaskInfo, error) {
	var answer wire.TaskResponse
	var err error
	if c.inPlace != nil {
		err = c.change(ctx, "SubmitTask", request, &answer)
	} else {
		err = callError("SubmitTask", c.nodes.Submit(ctx, request, &answer))
	}
	if err != nil {
		return TaskInfo{}, err
	}
	if answer.Task == nil {
		return TaskInfo{}, callError("SubmitTask", errIncomplete)
	}
	c.warnOnce(answer.Warnings...)
	c.warnIfOwnKey(ctx, request, answer.Task)
	task := infoOf(answer.Task)
	task.Existing = answer.Existing
	c.collisions.record(request, task)
	return task, nil
}

var errIncomplete = wire.Errorf(wire.Internal, "the response is incomplete; check that the address belongs to a Corndogs server")

// SubmitMany submits up to 1,000 tasks atomically, and returns them in the same order. Use [slices.Chunk] to split
// larger batches.
func (c *Client) SubmitMany(ctx context.Context, tasks ...Submission) ([]TaskInfo, error) {
	requests, err := c.requests(ctx, tasks...)
	if err != nil || len(requests) == 0 {
		return nil, err
	}
	return c.submitMany(ctx, requests)
}

func (c *Client) submitMany(ctx context.Context, requests []*wire.Submit) ([]TaskInfo, error) {
	for _, request := range requests {
		// A different uuid in the response then identifies an existing task with the same key.
		if request.UniqueKey != "" && request.UUID == "" {
			request.UUID = wire.NewUUID()
		}
	}
	var answer wire.TasksResponse
	call := nodes.Call{Method: "SubmitTasks", Request: wire.Submits{Tasks: requests}, Answer: &answer, Key: nodes.NewKey()}
	call.Header = nodes.PlaceholderHeader(requests...)
	if err := c.do(ctx, call); err != nil {
		return nil, err
	}
	if len(answer.Tasks) != len(requests) || slices.Contains(answer.Tasks, nil) {
		return nil, callError("SubmitTasks", errIncomplete)
	}
	c.warnOnce(answer.Warnings...)
	tasks := make([]TaskInfo, len(requests))
	for at, task := range answer.Tasks {
		c.warnIfOwnKey(ctx, requests[at], task)
		call.RestorePayload(task, requests[at])
		tasks[at] = infoOf(task)
		tasks[at].Existing = requests[at].UniqueKey != "" && !strings.EqualFold(task.UUID, requests[at].UUID)
		c.collisions.record(requests[at], tasks[at])
	}
	return tasks, nil
}

// Gather submits parts, and a join that can be claimed once all of them have completed (fan-out/fan-in). It returns the
// join, whose handler reads their results with [Parts].
//
// Up to 999 parts are submitted atomically, together with the join. With more parts, Gather logs a warning and calls
// [Client.GatherChunked]. If another task has the join's unique key, that task is returned as existing, and doesn't wait
// for these parts.
func (c *Client) Gather(ctx context.Context, join Submission, parts ...Submission) (TaskInfo, error) {
	if len(parts) >= maxBatch {
		c.warnOnce("Gather is not atomic with more than 999 parts; call GatherChunked to accept that, or GatherAtomic to get an error")
	}
	return c.GatherChunked(ctx, join, parts...)
}

// GatherAtomic is like [Client.Gather], but returns [ErrInvalid] for more than 999 parts.
func (c *Client) GatherAtomic(ctx context.Context, join Submission, parts ...Submission) (TaskInfo, error) {
	if len(parts) >= maxBatch {
		return TaskInfo{}, errorf(ErrInvalid, "at most %d parts can be submitted atomically, got %d", maxBatch-1, len(parts))
	}
	return c.GatherChunked(ctx, join, parts...)
}

// GatherChunked is like [Client.Gather], and submits any number of parts in batches of 1,000. A failed call may already
// have submitted some of them, so give each a [UUID] and repeat the call.
func (c *Client) GatherChunked(ctx context.Context, join Submission, parts ...Submission) (TaskInfo, error) {
	requests, err := c.gatherRequests(ctx, join, parts)
	if err != nil {
		return TaskInfo{}, err
	}
	var last TaskInfo
	for some := range slices.Chunk(requests, maxBatch) {
		tasks, err := c.submitMany(ctx, some)
		if err != nil {
			return TaskInfo{}, err
		}
		last = tasks[len(tasks)-1]
	}
	if last.Existing {
		c.log().Warn("another task has the join's unique key; it will not wait for these parts", "task", last.UUID, "parts", len(parts))
	}
	return last, nil
}

// gatherRequests returns the requests for the parts, followed by that of the join that depends on them.
func (c *Client) gatherRequests(ctx context.Context, join Submission, parts []Submission) ([]*wire.Submit, error) {
	requests, err := c.requests(ctx, append(slices.Clip(parts), join)...)
	if err != nil {
		return nil, err
	}
	last := requests[len(parts)]
	last.After = slices.Clip(last.After)
	for _, part := range requests[:len(parts)] {
		part.UUID, part.KeepResult = cmp.Or(part.UUID, wire.NewUUID()), true
		last.After = append(last.After, part.UUID)
	}
	return requests, nil
}

// requests builds the submit requests, with delays that start now and with the context's trace and run.
func (c *Client) requests(ctx context.Context, tasks ...Submission) ([]*wire.Submit, error) {
	carried := map[string]string{}
	if c.config.Inject != nil {
		c.config.Inject(ctx, carried)
	}
	var run string
	if job, ok := ctx.Value(jobKey{}).(*Job); ok && !job.hasEnded.Load() {
		run = job.task.Run
		inherit(carried, job.trace)
	}
	requests := make([]*wire.Submit, len(tasks))
	for at, task := range tasks {
		request, err := task.request()
		if err != nil {
			return nil, err
		}
		if len(request.Inputs) > 0 && c.inPlace == nil {
			return nil, errorf(ErrInvalid, "inputs at virtual times require an in-place client")
		}
		if request.UniqueMode == debounceMode && request.NotBefore == 0 {
			c.warnOnce(request.Metadata[functionKey] + ": Debounce has the effect of Replace, because its duration is not positive")
		}
		request.Run = cmp.Or(request.Run, run)
		inherit(request.Metadata, carried)
		requests[at] = request
	}
	return requests, nil
}

// inherit adds the entries that the metadata lacks. Metadata with its own trace inherits no part of another trace.
func inherit(metadata, from map[string]string) {
	_, isTraced := metadata[traceParent]
	for key, value := range from {
		if _, has := metadata[key]; !has && key != sharedKeyLabel && !(isTraced && key == traceState) {
			metadata[key] = value
		}
	}
}

// request returns a copy, since a Submission may be used repeatedly and concurrently.
func (s Submission) request() (*wire.Submit, error) {
	if s.err != nil {
		return nil, s.err
	}
	request := s.settings.request
	if request.Queue == "" {
		return nil, errorf(ErrInvalid, "a Submission is empty; create one with the With method of a definition")
	}
	if request.MaxAttempts < 0 {
		return nil, errorf(ErrInvalid, invalidAttempts)
	}
	texts := slices.AppendSeq([]string{request.Queue, request.UniqueKey, request.Run}, maps.Keys(request.Costs))
	for key, value := range request.Metadata {
		texts = append(texts, key, value)
	}
	// JSON would replace the invalid bytes, so that different keys become equal.
	if at := slices.IndexFunc(texts, func(text string) bool { return !utf8.ValidString(text) }); at >= 0 {
		return nil, errorf(ErrInvalid, "the option value %.100q is not valid UTF-8", texts[at])
	}
	request.Metadata = maps.Clone(request.Metadata)
	if s.settings.delay > 0 {
		request.NotBefore = wire.Nanoseconds(time.Now().Add(s.settings.delay))
	}
	return &request, nil
}
