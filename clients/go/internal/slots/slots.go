// Package slots decides when a worker's tasks start, and how many more it may claim. A single task is a batch of one.
package slots

import (
	"slices"
	"sync"
	"time"
)

// Batching specifies which tasks share a slot. With the zero value, a task runs alone.
type Batching struct {
	Function string
	Size     int
	Linger   time.Duration
}

// Slot lets a batch leave its slot before Run returns.
type Slot interface {
	// Vacate gives the slot to the next batch while this one's outcomes are reported. The worker claims replacements
	// for all but the retained number of its tasks.
	Vacate(retained int)
	// Abandon counts the batch as abandoned, and reports whether that has freed the slot.
	Abandon() bool
}

// Scheduler starts batches in the order of their first tasks.
type Scheduler[T comparable] struct {
	Concurrency, Prefetch, MaxAbandoned int
	// Run is called in a new goroutine for each batch.
	Run func([]T, Slot)
	// Changed is called when Free or Abandoned may have changed. It must not block.
	Changed func()

	mu      sync.Mutex
	waiting []*batch[T]
	// The waiting batches that accept more tasks.
	open             []*batch[T]
	running, vacated int
	abandoned        int
	// The number of tasks that are waiting or retained.
	withoutSlot    int
	extraAllowance int
	isStopped      bool
}

type batch[T any] struct {
	Batching
	tasks []T
	isDue bool
}

// Free returns how many more tasks the worker may claim, which may be negative.
func (s *Scheduler[T]) Free() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	idle := max(s.Concurrency-s.running-s.occupied(), 0)
	// Without this bound, a worker would keep claiming from a server that doesn't acknowledge its outcomes.
	unacknowledged := max(s.vacated-s.Concurrency-s.Prefetch-s.extraAllowance, 0)
	free := idle + s.Prefetch - s.withoutSlot - unacknowledged
	for _, lingering := range s.open[:min(idle, len(s.open))] {
		free += lingering.Size - 1
	}
	return free
}

// Abandoned returns the number of abandoned batches that are still running, and of the slots that they occupy.
func (s *Scheduler[T]) Abandoned() (count, occupied int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.abandoned, s.occupied()
}

func (s *Scheduler[T]) occupied() int {
	return max(s.abandoned-s.MaxAbandoned, 0)
}

// AllowUnacknowledged sets how many batches beyond Concurrency and Prefetch may await acknowledgment before Free shrinks.
func (s *Scheduler[T]) AllowUnacknowledged(batches int) {
	s.change(func() { s.extraAllowance = batches })
}

// Add schedules a task.
func (s *Scheduler[T]) Add(task T, batching Batching) {
	s.change(func() {
		at := slices.IndexFunc(s.open, func(b *batch[T]) bool { return b.Batching == batching })
		if at < 0 {
			added := &batch[T]{Batching: batching}
			at, s.open, s.waiting = len(s.open), append(s.open, added), append(s.waiting, added)
			if batching.Size > 1 {
				time.AfterFunc(batching.Linger, func() { s.change(func() { added.isDue = true }) })
			}
		}
		b := s.open[at]
		if b.tasks = append(b.tasks, task); len(b.tasks) >= b.Size {
			b.isDue, s.open = true, without(s.open, b)
		}
		s.withoutSlot++
	})
}

// Remove withdraws a task, and reports whether it was still waiting.
func (s *Scheduler[T]) Remove(task T) (wasWaiting bool) {
	s.change(func() {
		at := slices.IndexFunc(s.waiting, func(b *batch[T]) bool { return slices.Contains(b.tasks, task) })
		if wasWaiting = at >= 0; wasWaiting {
			b := s.waiting[at]
			if b.tasks = without(b.tasks, task); len(b.tasks) == 0 {
				s.waiting, s.open = without(s.waiting, b), without(s.open, b)
			}
			s.withoutSlot--
		}
	})
	return wasWaiting
}

// Stop passes all waiting and later tasks to Run immediately, which must release them.
func (s *Scheduler[T]) Stop() {
	s.change(func() { s.isStopped = true })
}

// change applies a change under the lock, and then starts the batches that can start.
func (s *Scheduler[T]) change(apply func()) {
	defer s.Changed()
	s.mu.Lock()
	defer s.mu.Unlock()
	for apply(); s.running+s.occupied() < s.Concurrency || s.isStopped; s.running++ {
		at := slices.IndexFunc(s.waiting, func(b *batch[T]) bool { return b.isDue || s.isStopped })
		if at < 0 {
			return
		}
		next := s.waiting[at]
		// Few batches linger ahead of it, whereas thousands may wait behind it.
		copy(s.waiting[1:], s.waiting[:at])
		s.waiting, s.open, s.withoutSlot = s.waiting[1:], without(s.open, next), s.withoutSlot-len(next.tasks)
		go s.run(next.tasks)
		// The batch's timer must not keep the payloads in memory.
		next.tasks = nil
	}
}

func (s *Scheduler[T]) run(tasks []T) {
	taken := &slot[T]{Scheduler: s, leave: func() { s.running-- }}
	defer func() { s.change(taken.leave) }()
	s.Run(tasks, taken)
}

type slot[T comparable] struct {
	*Scheduler[T]
	// Removes the batch from the counts that currently include it.
	leave func()
}

func (s *slot[T]) Vacate(retained int) {
	s.change(func() {
		s.leave()
		s.vacated, s.withoutSlot = s.vacated+1, s.withoutSlot+retained
		s.leave = func() { s.vacated, s.withoutSlot = s.vacated-1, s.withoutSlot-retained }
	})
}

func (s *slot[T]) Abandon() (isFreed bool) {
	s.change(func() {
		s.leave()
		s.abandoned++
		s.leave, isFreed = func() { s.abandoned-- }, s.occupied() == 0
	})
	return isFreed
}

func without[T comparable](items []T, item T) []T {
	return slices.DeleteFunc(items, func(each T) bool { return each == item })
}
