package corndogs_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

type Mail struct {
	Order int64 `json:"order"`
}

type Size struct {
	Name  string `json:"name"`
	Width int    `json:"width"`
}

var (
	SendMail = corndogs.NewTask[Mail]("send_mail", corndogs.Queue("mail"), corndogs.MaxAttempts(5))
	Resize   = corndogs.NewFunc[Size, string]("resize", corndogs.Queue("images"))
	Album    = corndogs.NewFunc[corndogs.None, []string]("album", corndogs.Queue("images"))
)

func resize(_ context.Context, size Size) (string, error) {
	return fmt.Sprintf("%s with %d pixels", size.Name, size.Width), nil
}

// These examples run their tasks in place. A program has [corndogs.Open] there, and a worker.
func Example() {
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
		SendMail.Handle(worker, func(_ context.Context, mail Mail) error {
			fmt.Println("mailing order", mail.Order)
			return nil
		})
	})
	if _, err := SendMail.Submit(context.Background(), client, Mail{Order: 7}, corndogs.Priority(5)); err != nil {
		log.Fatal(err)
	}
	// Output: mailing order 7
}

func ExampleWorker_RunUntilSignal() {
	client, err := corndogs.Open("node1", "node2", "node3")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	worker := corndogs.NewWorker(client, corndogs.Concurrency(32), corndogs.Grace(time.Minute))
	Resize.Handle(worker, resize)
	if err := worker.RunUntilSignal(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func ExamplePending_Result() {
	ctx := context.Background()
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) { Resize.Handle(worker, resize) })

	asked, err := Resize.Submit(ctx, client, Size{Name: "dog.jpg", Width: 100})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(asked.Result(ctx))
	// Output: dog.jpg with 100 pixels <nil>
}

func ExampleClient_Gather() {
	ctx := context.Background()
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
		Resize.Handle(worker, resize)
		Album.Handle(worker, func(ctx context.Context, _ corndogs.None) (pages []string, err error) {
			parts, err := corndogs.Parts[string](ctx)
			for _, part := range parts {
				pages = append(pages, part.Result)
			}
			return pages, err
		})
	})

	album, err := client.Gather(ctx, Album.With(corndogs.None{}), Resize.With(Size{"a.jpg", 10}), Resize.With(Size{"b.jpg", 20}))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(Album.Result(ctx, client, album.UUID))
	// Output: [a.jpg with 10 pixels b.jpg with 20 pixels] <nil>
}

func ExampleJob_Next() {
	charge := corndogs.NewTask[Mail]("charge")
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
		charge.Handle(worker, func(ctx context.Context, mail Mail) error {
			corndogs.JobFrom(ctx).Next(SendMail.With(mail))
			fmt.Println("charged")
			return nil
		})
		SendMail.Handle(worker, func(context.Context, Mail) error {
			fmt.Println("mailed")
			return nil
		})
	})
	if _, err := charge.Submit(context.Background(), client, Mail{Order: 7}); err != nil {
		log.Fatal(err)
	}
	// Output:
	// charged
	// mailed
}

func ExampleDead() {
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
		SendMail.Handle(worker, func(_ context.Context, mail Mail) error {
			return corndogs.Dead(fmt.Errorf("order %d: %w", mail.Order, os.ErrNotExist))
		})
	})
	_, err := SendMail.Submit(context.Background(), client, Mail{Order: 13})
	fmt.Println(errors.Is(err, os.ErrNotExist))
	// Output: true
}

type Prompt struct {
	Org  string `json:"org"`
	Text string `json:"text"`
}

func (p Prompt) TaskOptions() []corndogs.Option {
	return []corndogs.Option{corndogs.Label("org", p.Org), corndogs.Cost("tokens", int64(2000+len(p.Text)))}
}

func ExampleHasOptions() {
	answer := corndogs.NewTask[Prompt]("answer")
	task, err := answer.Submit(context.Background(), corndogs.OpenInPlace(nil), Prompt{Org: "acme", Text: "why?"})
	fmt.Println(task.Metadata["org"], task.Costs["tokens"], err)
	// Output: acme 2004 <nil>
}

func ExampleAround() {
	told := corndogs.Around(func(ctx context.Context, next func(context.Context) error) error {
		err := next(ctx)
		fmt.Println(corndogs.JobFrom(ctx).Task.Function, "has ended:", err)
		return err
	})
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) { Resize.Handle(worker, resize) }, told)
	if _, err := Resize.Submit(context.Background(), client, Size{Name: "dog.jpg"}); err != nil {
		log.Fatal(err)
	}
	// Output: resize has ended: <nil>
}
