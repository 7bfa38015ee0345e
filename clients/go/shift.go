package corndogs

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// How long a handler may clean up after it was told to end.
	cleanUpFor = 5 * time.Second
	// How long giving tasks back may take after that.
	giveBackFor = 10 * time.Second
)

// shift is a worker from its start to its end.
type shift struct {
	*Worker
	link  *link.Link
	claim wire.Claim
	full  nodes.Rarely
	// The steps of its end, in their order: no handler begins; handlers are told to end; they are left behind; nothing is sent any more.
	stopping, graceOver, abandoned, over phase
}

// phase is done once it has begun.
type phase struct {
	context.Context
	begin context.CancelFunc
}

func newShift(ctx context.Context, worker *Worker, claim wire.Claim) *shift {
	s := &shift{Worker: worker, claim: claim}
	for _, each := range []*phase{&s.stopping, &s.graceOver, &s.abandoned, &s.over} {
		each.Context, each.begin = context.WithCancel(context.WithoutCancel(ctx))
	}
	s.link = link.New(worker.client.nodes, claim, worker.concurrency, s.work)
	return s
}

func (s *shift) run(ctx context.Context) (err error) {
	s.client.log().Info("started: the worker takes tasks", "queues", strings.Join(s.claim.Queues, ","),
		"addresses", strings.Join(s.client.config.Addresses, ","), "concurrency", s.concurrency)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err = s.link.Run(s.over)
	}()
	select {
	case <-ctx.Done():
	case <-s.halted.Done():
	case <-ended:
	}
	s.windDown()
	<-ended
	return err
}

func (s *shift) windDown() {
	defer s.over.begin()
	s.stopping.begin()
	grace, drained := time.After(s.grace), s.link.Drain()
	tasks, _ := s.link.Holds()
	s.client.log().Info("stopping: the worker takes no more tasks, and waits for those that it has", "tasks", tasks, "grace", s.grace)
	s.waitForTasks(grace, s.halted.Done())
	s.graceOver.begin()
	s.waitForTasks(time.After(cleanUpFor), s.halted.Done())
	s.abandoned.begin()
	<-drained
	s.waitForTasks(time.After(giveBackFor), nil)
	if tasks, _ := s.link.Holds(); tasks > 0 {
		s.client.log().Warn("the server could not be told what came of some tasks, so they will be done again", "tasks", tasks)
	}
}

func (s *shift) waitForTasks(timeout <-chan time.Time, hurry <-chan struct{}) {
	_, none := s.link.Holds()
	select {
	case <-none:
	case <-timeout:
	case <-hurry:
	}
}

// work does a task, and tells the server what came of it.
func (s *shift) work(held *link.Held) {
	task := held.Task
	job := newJob(s.client, task, held.Report)
	known, err := s.handlerOf(task)
	switch {
	case held.Context.Err() != nil:
		job.Logger().Warn("the lease was lost before the work began")
	case s.stopping.Err() != nil:
		s.giveBack(held, job, release(task, nil, false))
	case err != nil:
		s.fail(held, job, failed(task, misfit(job.Task.Attempt, err)))
	default:
		s.settle(held, job, known.timed(task, s.watch(held, job, known)))
	}
}

// watch runs the handler until it returns, or is left behind. One whose lease is lost keeps its slot.
func (s *shift) watch(held *link.Held, job *Job, known *handler) outcome {
	ctx, cancel := context.WithCancelCause(held.Context)
	defer cancel(nil)
	ctx, stop := known.limited(ctx)
	defer stop()
	done := make(chan outcome, 1)
	go s.attempt(ctx, known, held.Task, job, done)
	var overdue <-chan time.Time
	if limit := known.settings.timeLimit; limit > 0 {
		overdue = time.After(max(limit, limit+cleanUpFor))
	}
	for graceOver := s.graceOver.Done(); ; graceOver = nil {
		select {
		case ended := <-done:
			return ended
		case <-graceOver:
			cancel(ErrStopped)
			continue
		case <-s.abandoned.Done():
			cancel(ErrStopped)
		case <-overdue:
		}
		if s.halted.Err() == nil {
			job.Logger().Warn("the handler goes on though its context has ended, and is left behind")
		}
		return outcome{cause: context.Cause(ctx)}
	}
}

func (s *shift) settle(held *link.Held, job *Job, ended outcome) {
	switch {
	case held.Context.Err() != nil:
		job.Logger().Warn("the task was canceled or its lease is lost, and the work on it is dropped")
	case ended.cause == ErrStopped:
		// Also if it has returned nil: it may have been in the middle of its work.
		job.Logger().Info("given back unfinished, as the worker stops")
		s.giveBack(held, job, release(held.Task, job.usedSoFar(), true))
	case ended.complete != nil:
		s.complete(held, job, ended.complete)
	default:
		s.fail(held, job, ended)
	}
}

func (s *shift) fail(held *link.Held, job *Job, ended outcome) {
	switch log := job.Logger().With("error", ended.fail.Message); {
	case ended.stack != nil:
		log.Error("the handler has panicked", "stack", string(ended.stack))
	case ended.fail.NotTried:
		log.Warn("given back, which uses up no attempt")
	case ended.isVerdict && ended.fail.RetryAfter > 0:
		log.Info("given back for another try")
	default:
		log.Error("the attempt has failed")
	}
	ended.fail.Used = job.usedSoFar()
	s.giveBack(held, job, ended.fail)
}

func (s *shift) giveBack(held *link.Held, job *Job, act wire.Act) {
	err := held.Act(s.over, act)
	if fail, ok := act.(*wire.Fail); ok && wire.CodeOf(err) == wire.InvalidArgument {
		// The handler has named a unit or a limit that can't be. Its failure still counts.
		fail.Used, fail.PauseLimits = nil, nil
		job.Logger().Warn("the server refuses what the attempt has used or paused", "error", err)
		err = held.Act(s.over, fail)
	}
	if err != nil {
		job.Logger().Warn("not given back: it is no longer this worker's, or its lease runs out instead", "error", err)
	}
}

// complete holds the task while the queue of a next one is full. That is no failure: the work is done.
func (s *shift) complete(held *link.Held, job *Job, complete *wire.Complete) {
	err := held.Act(s.over, complete)
	for tries := 2; complete.NextTask != nil && isNoRoom(err); tries++ {
		if s.full.IsDue("") {
			job.Logger().Warn("done, and held until there is room for what comes next", "error", err)
		}
		select {
		case <-time.After(nodes.Pause(tries)):
			err = held.Act(s.over, complete)
		case <-held.Context.Done():
			s.settle(held, job, outcome{})
			return
		case <-s.graceOver.Done():
			s.settle(held, job, outcome{cause: ErrStopped})
			return
		}
	}
	switch code := wire.CodeOf(err); {
	case err == nil:
	// A next task can be refused with the code of a lost lease. If it is that, the failure is refused, too.
	case code == wire.NotFound, link.IsLoss(err) && complete.NextTask == nil:
		job.Logger().Warn("not completed, and the work on it is dropped", "error", err)
	case code == "" || code.Passes():
		job.Logger().Error("not known whether it is completed", "error", err)
	default:
		s.fail(held, job, failed(held.Task, errors.New("the server refuses the completion: "+err.Error())))
	}
}

// isNoRoom tells a full queue from a message that is too long, which has the same code, but never passes.
func isNoRoom(err error) bool {
	return wire.CodeOf(err) == wire.ResourceExhausted && !wire.IsTooLong(err)
}
