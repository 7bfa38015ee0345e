// Command ledgerstage is the Go stage of tests/python/languages/test_mixed_pipeline.py, which describes the payload
// and the ledger.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

type order struct {
	ID    int      `json:"order"`
	Trail []string `json:"trail"`
}

var pack = corndogs.NewTask[order]("pack", corndogs.Queue("orders"), corndogs.InState("reserved"))

func main() {
	if err := work(); err != nil {
		log.Fatal(err)
	}
}

func work() error {
	ledger, err := os.OpenFile("ledger", os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer ledger.Close()
	client, err := corndogs.Open()
	if err != nil {
		return err
	}
	defer client.Close()

	worker := corndogs.NewWorker(client, corndogs.FromState("reserved"), corndogs.Concurrency(2))
	pack.Handle(worker, func(ctx context.Context, o order) error {
		job := corndogs.JobFrom(ctx)
		entry := fmt.Sprint("reserved:", job.Task.Attempt)
		if _, err := fmt.Fprintln(ledger, "start", o.ID, entry); err != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
		o.Trail = append(o.Trail, entry)
		job.Move("packed", corndogs.MoveArgs(o))
		_, err := fmt.Fprintln(ledger, "end", o.ID, entry)
		return err
	})
	return worker.RunUntilSignal(context.Background())
}
