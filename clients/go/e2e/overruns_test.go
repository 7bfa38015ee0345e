package e2e

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

// withoutStreams returns the address of a gateway behind which a worker polls.
func withoutStreams(t *testing.T, next http.Handler) string {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/Work") {
			w.WriteHeader(http.StatusNotImplemented)
		} else {
			next.ServeHTTP(w, r)
		}
	})
}

func TestQueueTimeLimitFailsTheAttemptHoweverTheWorkerLearnsOfIt(t *testing.T) {
	t.Parallel()
	server := corndogstest.Start(t)
	for _, way := range []string{"stream", "stubborn", "heartbeat", "completion"} {
		t.Run(way, func(t *testing.T) {
			ctx, address, out := begin(t), server, &logged{}
			if way != "stream" && way != "stubborn" {
				address = withoutStreams(t, passTo(t, address))
			}
			client, lease := open(t, corndogs.Config{Logger: out.logger()}, address), time.Minute
			if way == "heartbeat" {
				lease = 3 * time.Second
			}
			isOver, errs := make(chan struct{}), make(chan error, 2)
			hangs := corndogs.NewTask[number](way, corndogs.Queue(way), corndogs.MaxAttempts(1))
			onDead := corndogs.OnDead(func(_ context.Context, _ corndogs.TaskInfo, err error) { errs <- err })
			worker := corndogs.NewWorker(client, corndogs.Lease(lease), onDead)
			hangs.Handle(worker, func(ctx context.Context, _ number) error {
				switch way {
				case "stubborn":
					<-t.Context().Done()
				case "completion":
					<-isOver
				default:
					<-ctx.Done()
					errs <- context.Cause(ctx)
				}
				return nil
			})
			start(t, worker)
			is(t, client.SetQueue(ctx, way, corndogs.QueueTimeLimit(time.Second)), nil)
			is(t, client.Wait(ctx, must(hangs.Submit(ctx, client, number{}))(t).UUID), corndogs.ErrTaskFailed)
			close(isOver)

			if way != "stubborn" && way != "completion" {
				is(t, receive(t, errs), corndogs.ErrTimeLimit)
			}
			err := receive(t, errs)
			is(t, err, corndogs.ErrTimeLimit)
			is(t, err, corndogs.ErrLeaseLost)
			equal(t, []int{out.count("exceeded its queue's time limit of 1s"), out.count("level=WARN")}, []int{1, 0})
		})
	}
}
