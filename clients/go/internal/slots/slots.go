// Package slots limits how many handlers of a worker run concurrently.
package slots

import "sync"

// Queue grants a worker's slots in the order of their reservations. A nil queue grants every reservation.
type Queue struct {
	mu      sync.Mutex
	free    int
	waiting []*Slot
}

// Slot is a reservation, which must be released whether or not it was granted.
type Slot struct {
	queue   *Queue
	granted chan struct{}
	// Guarded by the queue's lock.
	isGranted, isReleased bool
}

// New creates a queue with this many free slots.
func New(free int) *Queue {
	return &Queue{free: free}
}

// Reserve doesn't wait for a slot.
func (q *Queue) Reserve() *Slot {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	reserved := &Slot{queue: q, granted: make(chan struct{})}
	q.waiting = append(q.waiting, reserved)
	q.grant()
	return reserved
}

// grant passes the free slots on. The caller must hold the lock.
func (q *Queue) grant() {
	for ; len(q.waiting) > 0 && (q.free > 0 || q.waiting[0].isReleased); q.waiting = q.waiting[1:] {
		if next := q.waiting[0]; !next.isReleased {
			q.free--
			next.isGranted = true
			close(next.granted)
		}
	}
}

// Await returns once the slot is granted, or one of the channels is closed.
func (s *Slot) Await(stopping, lost <-chan struct{}) {
	if s == nil {
		return
	}
	select {
	case <-s.granted:
	case <-stopping:
	case <-lost:
	}
}

// Release frees the slot, or withdraws the reservation. Further calls do nothing.
func (s *Slot) Release() {
	if s == nil {
		return
	}
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	if s.isGranted && !s.isReleased {
		s.queue.free++
	}
	s.isReleased = true
	s.queue.grant()
}
