package corndogs

import (
	"context"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// RunInfo says how far a run is, as far as the caller may see its tasks.
type RunInfo struct {
	// IsOver says that no task is left that may still be worked on. Dead ones may be left.
	IsOver     bool
	IsCanceled bool
	// How many tasks were submitted since its begin, and what became of them.
	Submitted, Completed, Canceled, Expired, Dead int64
	// Stuck says why it can't go on by itself; it is empty if it can.
	Stuck string
}

type runAnswer struct {
	IsKnown, IsOver, IsCanceled             bool
	Submitted, Completed, Canceled, Expired wire.Int
	Stuck                                   string
	Lines                                   []struct {
		State string
		Live  wire.Int
	}
}

func (a *runAnswer) info(run string) (RunInfo, error) {
	if !a.IsKnown {
		return RunInfo{}, errorf(ErrNotFound, "there is no run %q", run)
	}
	info := RunInfo{
		IsOver: a.IsOver, IsCanceled: a.IsCanceled, Stuck: a.Stuck,
		Submitted: int64(a.Submitted), Completed: int64(a.Completed), Canceled: int64(a.Canceled), Expired: int64(a.Expired),
	}
	for _, line := range a.Lines {
		if line.State == StateDead {
			info.Dead += int64(line.Live)
		}
	}
	return info, nil
}

// GetRun says how far the tasks that were submitted with [InRun] are, or returns [ErrNotFound].
func (c *Client) GetRun(ctx context.Context, run string) (RunInfo, error) {
	var answer runAnswer
	if err := c.ask(ctx, "GetRun", fields{"run": run}, &answer); err != nil {
		return RunInfo{}, err
	}
	return answer.info(run)
}

// WaitRun is [Client.GetRun] once the run is over, unless the context ends before.
func (c *Client) WaitRun(ctx context.Context, run string) (RunInfo, error) {
	for {
		var answer runAnswer
		if err := c.await(ctx, "GetRun", fields{"run": run, "waitMs": waitMs}, &answer); err != nil {
			return RunInfo{}, err
		}
		if answer.IsOver || !answer.IsKnown {
			return answer.info(run)
		}
	}
}

// CancelRun cancels the tasks of a run, also those that are submitted to it later. Those in queues on which the caller has no role are left
// alone, and the log says so.
func (c *Client) CancelRun(ctx context.Context, run string) error {
	return c.cancelRun(ctx, run, false)
}

// ResumeRun lets the tasks run that are submitted to a canceled run from now on.
func (c *Client) ResumeRun(ctx context.Context, run string) error {
	return c.cancelRun(ctx, run, true)
}

func (c *Client) cancelRun(ctx context.Context, run string, undo bool) error {
	var answer struct{ IsKnown, OthersLeft bool }
	if err := c.change(ctx, "CancelRun", fields{"run": run, "undo": undo}, &answer); err != nil {
		return err
	}
	if answer.OthersLeft {
		c.log().Warn("the run has tasks in queues on which this client may not cancel: they are left alone", "run", run)
	}
	if !answer.IsKnown {
		return errorf(ErrNotFound, "there is no run %q", run)
	}
	return nil
}
