package corndogs

import (
	"context"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Wait waits until a task is over, or the context ends. It returns nil if the task is completed, a [*TaskError] if it is dead, canceled or
// expired, and [ErrNotFound] if there is none.
func (c *Client) Wait(ctx context.Context, uuid string) error {
	_, err := c.completed(ctx, uuid)
	return err
}

// Result is [Client.Wait], and returns what the task's handler returned. Any process can ask for it; the uuid is enough.
//
// It returns [ErrResultMissing] if the result was not kept, or is no R. A handler that waits for another task holds its slot meanwhile:
// [Job.Next] and [Job.Gather] need none.
func Result[R any](ctx context.Context, client *Client, uuid string) (result R, err error) {
	found, err := client.completed(ctx, uuid)
	switch {
	case err != nil:
		return result, err
	case found.ResultMissing != "":
		return result, errorf(ErrResultMissing, "%s", found.ResultMissing)
	case !found.Task.KeepResult:
		return result, errorf(ErrResultMissing, "the task is completed, but was submitted as one without a result: NewFunc defines one with it")
	}
	return decodeResult[R](found.Result)
}

func (c *Client) completed(ctx context.Context, uuid string) (*wire.Found, error) {
	for {
		var found wire.Found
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

// Part is what came of a task that a join has waited for.
type Part[R any] struct {
	UUID   string
	Result R
	// Err is a [*TaskError] if the part isn't completed, or an [ErrResultMissing].
	Err error
}

// Parts is for the handler of a join, with its context. It returns what came of the parts, in the order in which they were named. For parts
// with results of several types, R can be [encoding/json.RawMessage].
func Parts[R any](ctx context.Context) ([]Part[R], error) {
	job := JobFrom(ctx)
	if job.client == nil {
		return nil, errorf(ErrInvalid, "Parts needs the context of a handler")
	}
	var parts []Part[R]
	for request := (wire.GetParts{UUID: job.Task.UUID, PageSize: mostAtOnce}); ; {
		var page wire.Parts
		if err := job.client.ask(ctx, "GetParts", request, &page); err != nil {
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
		part.Err = errorf(ErrResultMissing, "%s", found.ResultMissing)
	default:
		part.Result, part.Err = decodeResult[R](found.Result)
	}
	return part
}
