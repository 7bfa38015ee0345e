// Bench is a worker with 64 slots whose handler does nothing. It ends after so many tasks, and prints the seconds since the first began.
//
//	bench QUEUE FUNCTION TASKS
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: bench QUEUE FUNCTION TASKS")
	}
	tasks, err := strconv.ParseInt(os.Args[3], 10, 64)
	if err != nil || tasks < 1 {
		log.Fatalf("TASKS must be 1 or more, got %s", os.Args[3])
	}
	client, err := corndogs.Open()
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var count atomic.Int64
	began := time.Now()
	worker := corndogs.NewWorker(client, corndogs.Concurrency(64))
	corndogs.NewTask[map[string]any](os.Args[2], corndogs.Queue(os.Args[1])).Handle(worker, func(context.Context, map[string]any) error {
		done := count.Add(1)
		if done == 1 {
			began = time.Now()
		}
		if done == tasks {
			stop()
		}
		return nil
	})
	if err := worker.RunUntilSignal(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%.3f\n", time.Since(began).Seconds())
}
