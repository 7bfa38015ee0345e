package corndogs

import (
	"context"
	"fmt"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Wait blocks until a task has finished or the context ends. It returns nil if the task completed, a [*TaskError] if it
// is dead, canceled or expired, and [ErrNotFound] if it doesn't exist.
func (c *Client) Wait(ctx context.Context, uuid string) error {
	_, err := c.completed(ctx, uuid)
	return err
}

// Result is like [Client.Wait], but also returns the handler's result. Any process can fetch it by the uuid alone.
//
// It returns [ErrResultMissing] if the result was not stored or is not an R. A handler that waits for another task
// occupies its slot in the meantime, which [Job.Next] and [Job.Gather] avoid.
func Result[R any](ctx context.Context, client *Client, uuid string) (result R, err error) {
	found, err := client.completed(ctx, uuid)
	switch {
	case err != nil:
		return result, err
	case found.ResultMissing != "":
		return result, errorf(ErrResultMissing, "%s", found.ResultMissing)
	case !found.Task.KeepResult:
		return result, errorf(ErrResultMissing, "the task completed, but was submitted without a result type; define it with NewFunc to store its result")
	}
	return decodeResult[R](found.Result)
}

func (c *Client) completed(ctx context.Context, uuid string) (*wire.TaskDetails, error) {
	for {
		var found wire.TaskDetails
		switch err := c.await(ctx, "GetTask", wire.Get{UUID: uuid, WaitMs: waitMs}, &found); {
		case err != nil:
			return nil, err
		case found.Task == nil:
			return nil, noTask(uuid)
		case found.IsArchived && found.Task.CurrentState == StateCompleted:
			return &found, nil
		case found.IsArchived, found.Task.CurrentState == StateDead && !found.IsInFlight:
			return nil, &TaskError{uuid, found.Task.CurrentState, found.Task.LastError}
		}
	}
}

// Part is the outcome of one of a join's dependencies.
type Part[R any] struct {
	UUID   string
	Result R
	// Err is a [*TaskError] if the part did not complete, or matches [ErrResultMissing]. Only [PartOutcomes] sets it.
	Err error
}

// Parts returns a join's parts with their results, in the order in which they were listed. Call it from the join's
// handler, with that handler's context. If the results have different types, R can be [encoding/json.RawMessage].
//
// It returns a [*TaskError] if a part did not complete, and [ErrResultMissing] if a result was not stored, has expired
// or is not an R.
func Parts[R any](ctx context.Context) ([]Part[R], error) {
	parts, err := PartOutcomes[R](ctx)
	for _, part := range parts {
		if part.Err != nil {
			return nil, fmt.Errorf("%w (PartOutcomes also returns parts without a result)", part.Err)
		}
	}
	return parts, err
}

// PartOutcomes is like [Parts], but reports each absent result in that part's Err. See [RunIfPartFails].
func PartOutcomes[R any](ctx context.Context) ([]Part[R], error) {
	job := JobFrom(ctx)
	if job.client == nil {
		return nil, errorf(ErrInvalid, "Parts requires a handler's context")
	}
	var parts []Part[R]
	for request := (wire.GetParts{UUID: job.Task.UUID, PageSize: maxBatch}); ; {
		var page wire.Parts
		if err := job.client.query(ctx, "GetParts", request, &page); err != nil {
			return nil, err
		}
		for _, found := range page.Parts {
			parts = append(parts, partOf[R](found))
		}
		if request.PageToken = page.NextPageToken; request.PageToken == "" {
			return parts, nil
		}
	}
}

func partOf[R any](found wire.Part) Part[R] {
	part := Part[R]{UUID: found.UUID}
	switch {
	case found.State != StateCompleted:
		part.Err = &TaskError{found.UUID, found.State, found.LastError}
	case found.ResultMissing != "":
		part.Err = errorf(ErrResultMissing, "part %s: %s", found.UUID, found.ResultMissing)
	default:
		part.Result, part.Err = decodeResult[R](found.Result)
	}
	return part
}
