package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

var (
	prompts    sync.Map
	lastPrompt atomic.Int64
)

type effectError struct{ error }

// prompt waits for the suite's response, or returns -1 once interrupted is closed.
func prompt(ctx context.Context, event object, interrupted <-chan struct{}) (int64, error) {
	id, response, task := lastPrompt.Add(1), make(chan request, 1), corndogs.JobFrom(ctx).Task
	prompts.Store(id, response)
	event["event"], event["prompt"], event["task"], event["attempt"] = "prompt", id, task.UUID, task.Attempt
	say(event)
	select {
	case asked := <-response:
		if asked.Error != "" {
			return 0, effectError{errors.New(asked.Error)}
		}
		return asked.Value, nil
	case <-interrupted:
		return -1, nil
	}
}

func respond(asked request) {
	if response, ok := prompts.LoadAndDelete(asked.Prompt); ok {
		response.(chan request) <- asked
	}
}
