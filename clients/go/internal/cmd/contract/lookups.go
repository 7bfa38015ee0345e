package main

import (
	"context"
	"encoding/json"
	"errors"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

var lookups = []string{"get", "list", "cancel_all", "requeue", "run_now", "rerun", "keep_payloads"}

func lookUp(ctx context.Context, client *corndogs.Client, asked request) (any, error) {
	filter := corndogs.Filter{
		Queue: asked.Queue, Statuses: asked.Statuses, State: asked.State, Stage: asked.Stage, UniqueKey: asked.UniqueKey,
		Order: asked.Order, NewestFirst: asked.NewestFirst, Everything: asked.Everything,
	}
	switch asked.Do {
	case "get":
		if asked.UUID != "" {
			return summary(client.Get(ctx, asked.UUID))
		}
		return summary(client.GetByKey(ctx, asked.Queue, asked.UniqueKey))
	case "cancel_all":
		return client.CancelAll(ctx, filter)
	case "requeue":
		return client.Requeue(ctx, filter)
	case "run_now":
		return client.RunNow(ctx, filter)
	case "rerun":
		var args any
		if asked.Arguments != nil {
			args = corndogs.Raw(asked.Arguments)
		}
		task, err := client.Rerun(ctx, asked.UUID, args)
		return task.UUID, err
	case "keep_payloads":
		return nil, client.SetQueue(ctx, asked.Queue, corndogs.PayloadRetention(seconds(asked.Value).span()))
	}
	tasks := []object{}
	for task, err := range client.Tasks(ctx, filter) {
		listed, err := summary(task, err)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, listed)
	}
	return tasks, nil
}

func summary(task corndogs.TaskInfo, err error) (object, error) {
	if errors.Is(err, corndogs.ErrNotFound) {
		return nil, nil
	}
	return object{"uuid": task.UUID, "status": task.Status, "stage": task.Stage, "arguments": json.RawMessage(task.Payload)}, err
}
