package e2e

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func TestBatchesShareSlotsWithSingleTasksAndIsolateBadInputs(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	var all []corndogs.Submission
	for n := range int64(60) {
		all = append(all, double.With(number{n}, corndogs.MaxAttempts(2)), note.With(number{}))
	}
	garbage := must(corndogs.NewTask[corndogs.Raw]("double").Submit(ctx, client, corndogs.Raw("garbage")))(t)
	tasks := must(client.SubmitMany(ctx, all...))(t)
	var running, batched atomic.Int32
	occupySlot := func(context.Context, number) error {
		defer running.Add(-1)
		if running.Add(1) > 2 {
			t.Error("more handlers run than there are slots")
		}
		time.Sleep(time.Millisecond)
		return nil
	}
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		note.Handle(worker, occupySlot)
		double.HandleBatch(worker, corndogs.Batch{Size: 10, Linger: time.Second}, func(ctx context.Context, items []*corndogs.Item[number, int64]) error {
			batched.Add(int32(len(items) - 1))
			slices.Reverse(items)
			for _, item := range items {
				item.Result = 600 / item.Args.N
			}
			return occupySlot(ctx, number{})
		})
	}, corndogs.Concurrency(2))
	contains(t, client.Wait(ctx, tasks[0].UUID).Error(), "divide by zero")
	for n := int64(1); n < 60; n++ {
		equal(t, must(double.Result(ctx, client, tasks[2*n].UUID))(t), 600/n)
	}
	contains(t, failedOnce(t, client, garbage.UUID).LastError, "invalid arguments")
	equal(t, batched.Load() > 0, true)
}
