// Contract is this client's adapter for the client contract tests. tests/clients/README.md describes its requests.
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

type request struct {
	ID          int
	Do          string
	Addresses   []string
	Function    string
	Arguments   json.RawMessage
	Queue       string
	UUID        string
	Priority    int64
	Concurrency int
	Prefetch    any
	Submits     []request
	Functions   []string
	Hooks       []string
	ExpiresIn   seconds        `json:"expires_in_s"`
	Backoff     seconds        `json:"backoff_s"`
	Timeout     seconds        `json:"timeout_s"`
	Lease       seconds        `json:"lease_s"`
	Grace       seconds        `json:"grace_s"`
	TimeLimit   seconds        `json:"time_limit_s"`
	Linger      seconds        `json:"linger_s"`
	BatchSize   int            `json:"batch_size"`
	UniqueKey   string         `json:"unique_key"`
	MaxAttempts int            `json:"max_attempts"`
	Weights     map[string]int `json:"queue_weights"`
	Name        string
	Value       int64
	Statuses    []string
	State       string
	Stage       string
	Order       corndogs.Order
	NewestFirst bool `json:"newest_first"`
	Everything  bool

	MaxAbandoned     *int    `json:"max_abandoned"`
	DefaultTimeLimit seconds `json:"default_time_limit_s"`

	After       []string
	IfPartFails string `json:"if_part_fails"`

	UniqueMode    string  `json:"unique_mode"`
	SharesKey     bool    `json:"shares_key"`
	ResultTimeout seconds `json:"result_timeout_s"`

	Prompt                        int64
	Error, Topic, Signal          string
	Prefix, Force, Replay, Cancel bool
	Steps                         []step
	Inputs                        []request
	At                            seconds `json:"at_s"`
	IdempotencyKey                string  `json:"idempotency_key"`
}

type seconds float64

func (s seconds) span() time.Duration {
	return time.Duration(float64(s) * float64(time.Second))
}

type object = map[string]any

var saying sync.Mutex

func say(said object) {
	saying.Lock()
	defer saying.Unlock()
	// If stdout has no reader, the test has finished.
	if json.NewEncoder(os.Stdout).Encode(said) != nil {
		os.Exit(0)
	}
}

func main() {
	slog.SetDefault(slog.New(corndogs.NewLogHandler(slog.Default().Handler(), nil)))
	client, err := corndogs.Open()
	if err != nil {
		log.Fatal(err)
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Buffer(nil, 16<<20); lines.Scan(); {
		var asked request
		if err := json.Unmarshal(lines.Bytes(), &asked); err != nil {
			log.Fatal(err)
		}
		switch asked.Do {
		case "open":
			if client, err = corndogs.Open(asked.Addresses...); err != nil {
				answer(asked, nil, err)
				continue
			}
			answer(asked, client.Addresses(), nil)
		case "go":
			letGo()
			answer(asked, nil, nil)
		case "respond":
			respond(asked)
			answer(asked, nil, nil)
		case "work":
			answer(asked, nil, nil)
			go work(client, asked)
		default:
			go call(client, asked)
		}
	}
}

var kinds = map[string]error{
	"invalid": corndogs.ErrInvalid, "exists": corndogs.ErrExists, "full": corndogs.ErrFull, "unavailable": corndogs.ErrUnavailable,
	"failed": corndogs.ErrTaskFailed, "missing": corndogs.ErrResultMissing, "arguments": corndogs.ErrArguments,
}

func answer(asked request, value any, err error) {
	said := outcome(value, err)
	said["id"] = asked.ID
	say(said)
}

func outcome(value any, err error) object {
	if err == nil {
		return object{"ok": value}
	}
	kind := "other"
	if errors.Is(err, context.DeadlineExceeded) {
		kind = "unavailable"
	}
	for name, known := range kinds {
		if errors.Is(err, known) {
			kind = name
		}
	}
	return object{"error": object{"kind": kind, "reason": corndogs.Reason(err), "message": err.Error()}}
}

func call(client *corndogs.Client, asked request) {
	var value any
	var err error
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(asked.Timeout.span(), time.Minute))
	defer cancel()
	switch {
	case slices.Contains(lookups, asked.Do):
		value, err = lookUp(ctx, client, asked)
	case asked.Do == "send":
		value, err = send(ctx, client, asked)
	case asked.Do == "value" && asked.Prefix:
		value, err = corndogs.LatestValue[int64](ctx, client, asked.task(), asked.Name)
	case asked.Do == "value":
		value, err = corndogs.Value[int64](ctx, client, asked.task(), asked.Name)
	case asked.Do == "steps":
		value, err = listSteps(ctx, client, asked.UUID)
	case asked.Do == "cancel" && asked.Force:
		err = client.ForceCancel(ctx, asked.UUID)
	case asked.Do == "cancel":
		err = client.Cancel(ctx, asked.UUID)
	case asked.Do == "in_place":
		value, err = runInPlace(ctx, asked)
	case asked.Do == "result":
		value, err = corndogs.Result[any](ctx, client, asked.UUID)
	case asked.Do == "signal" && asked.UUID != "":
		value, err = client.Signal(context.Background(), asked.UUID, asked.Name, asked.Value)
	case asked.Do == "signal":
		value, err = client.SignalByKey(context.Background(), asked.Queue, asked.UniqueKey, asked.Name, asked.Value)
	case asked.Do == "submit_concurrently":
		value = submitConcurrently(client, asked.Submits)
	default:
		value, err = submitByName(client, asked)
	}
	answer(asked, value, err)
}

func (r request) task() corndogs.TaskRef {
	return corndogs.TaskRef{UUID: r.UUID, Queue: r.Queue, UniqueKey: r.UniqueKey}
}

func send(ctx context.Context, client *corndogs.Client, asked request) (_ object, err error) {
	var receipt corndogs.Receipt
	var reply any
	message := corndogs.Message{Topic: asked.Topic, Value: asked.Value, IdempotencyKey: asked.IdempotencyKey}
	if asked.Steps == nil {
		receipt, err = client.Send(ctx, asked.task(), message)
	} else {
		receipt, err = client.SendOrSubmit(ctx, actTask.With(steps{asked.Steps}, corndogs.Queue(asked.Queue), corndogs.Unique(asked.UniqueKey)), message)
	}
	if err == nil && asked.Timeout > 0 {
		reply, err = corndogs.AwaitReply[int64](ctx, client, receipt)
	}
	return object{"uuid": receipt.UUID, "reply": reply}, err
}

func listSteps(ctx context.Context, client *corndogs.Client, uuid string) ([]object, error) {
	all, err := client.Steps(ctx, uuid)
	listed := []object{}
	for _, step := range all {
		listed = append(listed, object{"name": step.Name, "source": step.Source})
	}
	return listed, err
}

func runInPlace(ctx context.Context, asked request) (object, error) {
	var settings []corndogs.WorkerOption
	if asked.Replay {
		settings = append(settings, corndogs.InPlaceReplay())
	}
	client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
		actTask.Handle(worker, act)
		corndogs.NewFunc[steps, any]("staged", corndogs.InState("paid")).Handle(worker, act)
		corndogs.NewFunc[steps, any]("strict", corndogs.HandlesCancelStrictly()).Handle(worker, act)
	}, settings...)
	options := []corndogs.Option{corndogs.MaxAttempts(1)}
	for _, input := range asked.Inputs {
		switch at := input.At.span(); {
		case input.Cancel:
			options = append(options, corndogs.InPlaceCancelAt(at))
		case input.Topic != "":
			options = append(options, corndogs.InPlaceMessageAt(at, input.Topic, input.Value))
		default:
			options = append(options, corndogs.InPlaceSignalAt(at, input.Signal, input.Value))
		}
	}
	task, err := corndogs.NewFunc[steps, any](asked.Function).Submit(ctx, client, steps{asked.Steps}, options...)
	if err != nil {
		return object{"state": "dead", "error": err.Error()}, nil
	} else if task.State != corndogs.StateCompleted {
		return object{"state": task.State}, nil
	}
	result, err := task.Result(ctx)
	return object{"state": task.State, "result": result}, err
}

func submitConcurrently(client *corndogs.Client, submits []request) []object {
	outcomes := make([]object, len(submits))
	var all sync.WaitGroup
	for at, asked := range submits {
		all.Add(1)
		go func() {
			defer all.Done()
			outcomes[at] = outcome(submitByName(client, asked))
		}()
	}
	all.Wait()
	return outcomes
}

func submitByName(client *corndogs.Client, asked request) (string, error) {
	if asked.Function == "values" {
		return submit(client, valuesTask, asked)
	}
	return submit(client, corndogs.NewFunc[steps, any](asked.Function), asked)
}

func submit[A, R any](client *corndogs.Client, task *corndogs.Func[A, R], asked request) (string, error) {
	// Arguments that fail to decode here would not compile in a real program.
	var arguments A
	decoder := json.NewDecoder(bytes.NewReader(asked.Arguments))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&arguments); err != nil {
		return "", fmt.Errorf("%w: %w", corndogs.ErrArguments, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(asked.Timeout.span(), time.Hour))
	defer cancel()
	submitted, err := task.Submit(ctx, client, arguments, asked.options()...)
	if err == nil && asked.ResultTimeout > 0 {
		ctx, cancel := context.WithTimeout(ctx, asked.ResultTimeout.span())
		defer cancel()
		_, err = submitted.Result(ctx)
	}
	return submitted.UUID, err
}

func (r request) options() []corndogs.Option {
	options := []corndogs.Option{corndogs.Queue(r.Queue), corndogs.InState(r.State), corndogs.UUID(r.UUID), corndogs.Priority(r.Priority)}
	if r.ExpiresIn > 0 {
		options = append(options, corndogs.ExpiresIn(r.ExpiresIn.span()))
	}
	if r.Backoff > 0 {
		options = append(options, corndogs.Backoff{Initial: r.Backoff.span()})
	}
	switch r.UniqueMode {
	case "replace":
		options = append(options, corndogs.Replace(r.UniqueKey))
	case "debounce":
		options = append(options, corndogs.Debounce(r.UniqueKey, 0))
	default:
		options = append(options, corndogs.Unique(r.UniqueKey))
	}
	if len(r.After) > 0 {
		options = append(options, corndogs.After(r.After...))
	}
	switch r.IfPartFails {
	case "cancel":
		options = append(options, corndogs.CancelIfPartFails())
	case "run":
		options = append(options, corndogs.RunIfPartFails())
	}
	if r.SharesKey {
		options = append(options, corndogs.SharesKey())
	}
	return options
}

func work(client *corndogs.Client, asked request) {
	worker := corndogs.NewWorker(client, corndogs.Queues(asked.Queue), corndogs.FromState(asked.State), corndogs.Concurrency(asked.Concurrency),
		corndogs.Queues(slices.Collect(maps.Keys(asked.Weights))...), corndogs.QueueWeights(asked.Weights),
		corndogs.Lease(asked.Lease.span()), corndogs.Grace(asked.Grace.span()), corndogs.DefaultTimeLimit(asked.DefaultTimeLimit.span()))
	if tasks, ok := asked.Prefetch.(float64); ok {
		corndogs.Prefetch(int(tasks))(worker)
	} else if asked.Prefetch == "auto" {
		corndogs.AutoPrefetch()(worker)
	}
	if asked.MaxAbandoned != nil {
		corndogs.MaxAbandoned(*asked.MaxAbandoned)(worker)
	}
	for _, name := range asked.Hooks {
		hooks[name](worker)
	}
	if asked.BatchSize > 0 {
		asked.Functions = []string{"bulk"}
		bulkTask.HandleBatch(worker, corndogs.Batch{Size: asked.BatchSize, Linger: asked.Linger.span()}, bulk)
	}
	declared := []corndogs.Option{corndogs.TimeLimit(asked.TimeLimit.span())}
	if asked.MaxAttempts != 0 {
		declared = append(declared, corndogs.MaxAttempts(asked.MaxAttempts))
	}
	if asked.Stage != "" {
		asked.Functions = []string{"staged"}
		corndogs.NewFunc[steps, any]("staged", append(declared, corndogs.Queue(asked.Queue), corndogs.InState(asked.Stage))...).Handle(worker, act)
	}
	if slices.Contains(asked.Functions, "strict") {
		corndogs.NewFunc[steps, any]("strict", append(declared, corndogs.HandlesCancelStrictly())...).Handle(worker, act)
	}
	if asked.Functions == nil || slices.Contains(asked.Functions, "act") {
		corndogs.NewFunc[steps, any]("act", declared...).Handle(worker, act)
	}
	if asked.Functions == nil || slices.Contains(asked.Functions, "values") {
		valuesTask.Handle(worker, tell)
	}
	if err := worker.RunUntilSignal(context.Background()); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}
