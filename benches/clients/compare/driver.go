// The Go client's driver for run.py.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

type order = map[string]int

func submit(client *corndogs.Client, task *corndogs.Task[order], concurrency, tasks int) {
	var callers sync.WaitGroup
	callers.Add(concurrency)
	for range concurrency {
		go func() {
			defer callers.Done()
			for range tasks / concurrency {
				_, err := task.Submit(context.Background(), client, order{"order": 7})
				check(err)
			}
		}()
	}
	callers.Wait()
}

func drain(client *corndogs.Client, task *corndogs.Task[order], concurrency, tasks int) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var done atomic.Int64
	worker := corndogs.NewWorker(client, corndogs.Concurrency(concurrency))
	task.Handle(worker, func(context.Context, order) error {
		if done.Add(1) == int64(tasks) {
			stop()
		}
		return nil
	})
	check(worker.Run(ctx))
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	client, err := corndogs.Open()
	check(err)
	steps := map[string]func(*corndogs.Client, *corndogs.Task[order], int, int){"submit": submit, "drain": drain}
	for {
		var step, queue string
		var concurrency, tasks int
		if _, err := fmt.Scan(&step, &queue, &concurrency, &tasks); err != nil {
			return
		}
		began := cpuSeconds()
		steps[step](client, corndogs.NewTask[order]("mail", corndogs.Queue(queue)), concurrency, tasks)
		fmt.Println(cpuSeconds() - began)
	}
}
