package e2e

import (
	"context"
	"testing"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

var (
	firstStage  = corndogs.NewFunc[number, string]("charge", corndogs.InState("new"))
	secondStage = corndogs.NewFunc[number, string]("pack", corndogs.InState("paid"))
)

func pipeline(worker *corndogs.Worker) {
	firstStage.Handle(worker, func(ctx context.Context, given number) (string, error) {
		job := corndogs.JobFrom(ctx)
		if job.Move("paid"); given.N < 0 {
			job.Next(note.With(given))
		}
		return "discarded", nil
	})
	secondStage.Handle(worker, func(ctx context.Context, _ number) (string, error) {
		return corndogs.JobFrom(ctx).Task.Stage, nil
	})
}

func TestWorkersWithAllStagesOfAPipelineEachNeedAState(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	ambiguous := corndogs.NewWorker(client)
	pipeline(ambiguous)
	is(t, ambiguous.Run(ctx), corndogs.ErrInvalid)

	corndogstest.Work(t, client, pipeline, corndogs.FromState("new"))
	corndogstest.Work(t, client, pipeline, corndogs.FromState("paid"))
	task := must(firstStage.Submit(ctx, client, number{7}))(t)
	equal(t, must(task.Result(ctx))(t), "paid")
}

func TestAMoveWithANextTaskIsRejected(t *testing.T) {
	_, err := firstStage.Submit(begin(t), corndogs.OpenInPlace(pipeline), number{-1})
	is(t, err, corndogs.ErrInvalid)
	contains(t, err.Error(), "cannot be combined")
}
