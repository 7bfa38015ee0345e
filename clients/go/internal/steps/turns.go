package steps

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// How long a goroutine may use a value undisturbed. One that ends takes all of it, so a wide fan-out gets short turns.
	fullTurn, shortTurn = 5 * time.Millisecond, 500 * time.Microsecond
	maxFullTurns        = 32
	// How long a goroutine that has received a value delays a suspension, unless it reaches its next operation.
	awayFor = 100 * time.Millisecond
	// How long a replay waits for its handler to reach a name.
	longPatience, shortPatience = 5 * time.Second, 20 * time.Millisecond

	untilWoken time.Duration = math.MaxInt64
	afterAll   wire.Int      = math.MaxInt64
)

// turns decides which operation returns next; see proto/step-order.md.
type turns struct {
	operations []*Operation
	// The goroutines that have left an operation and have not entered another, and the latest of them.
	leftAt     map[string]time.Time
	turnHolder string
	// Whether a timer was so late that other handlers must be occupying all processors.
	isStarved bool
}

// position has the number at which an operation returns, and that of its value. They differ only for a cancellation.
type position struct {
	at, number            wire.Int
	isOrdered, isCanceled bool
}

// isHeld reports whether the operation has a cancellation that has yet to reach the other branches.
func (p position) isHeld() bool {
	return p.isOrdered && p.at == afterAll
}

// position is zero until the operation has its values.
func (o *Operation) position() position {
	if o.placed.isOrdered {
		return o.placed
	}
	j := o.journal
	p := position{number: -1, isOrdered: len(o.Events) == 0}
	for _, name := range o.Events {
		step := j.steps[name]
		switch isCanceled := step.Source == wire.FromCanceled; {
		case !step.IsFinal() && !o.IsRace:
			return position{}
		case !step.IsFinal():
		case p.number < 0, o.IsRace && step.Number < p.number:
			p = position{number: step.Number, isOrdered: isOrdered(step), isCanceled: isCanceled}
		case !o.IsRace:
			if p.isCanceled = p.isCanceled || isCanceled; step.Number > p.number {
				p.number, p.isOrdered = step.Number, isOrdered(step)
			}
		}
	}
	if p.at, p.isOrdered = p.number, p.isOrdered && !o.IsNested; p.isCanceled {
		p.at = max(p.at, j.cancelNumber())
	} else if o.wantsTurn {
		o.placed = p
	}
	return p
}

func isOrdered(step wire.Step) bool {
	return slices.Contains([]string{wire.Sequential, wire.Concurrent, wire.Optional}, step.Order) && !isPlainFailure(step)
}

// head returns the operation with the earliest position, or nil.
func (j *Journal) head() (head *Operation) {
	var earliest position
	for _, each := range j.operations {
		if p := each.position(); p.isOrdered && (head == nil || cmp.Or(cmp.Compare(p.at, earliest.at), cmp.Compare(p.number, earliest.number)) < 0) {
			head, earliest = each, p
		}
	}
	return head
}

// takeTurn waits until the operations with earlier values have returned, and their goroutines have used those.
func (o *Operation) takeTurn() error {
	j := o.journal
	if p := o.position(); !p.isOrdered {
		// The handler must know what it has to compensate.
		for p.isCanceled && !j.settle() {
		}
		return nil
	}
	o.wantsTurn = true
	for j.touch(); j.interruption() == nil; {
		p := o.position()
		before := p.at
		if p.isHeld() {
			before = p.number
		}
		switch {
		case j.head() != o:
			o.sleep(untilWoken)
		case j.expectsBefore(before) && j.patienceLeft() > 0:
			o.linger(j.patienceLeft())
		case j.expectsBefore(before):
			j.skipBefore(before)
		case p.isHeld():
			o.releaseCancelIfDue()
		case j.turnLeft() > 0:
			o.awaitTurn()
		case len(j.operations) > 1 && p.at > j.horizon:
			j.poll(o.Name, wire.Suspend{})
		default:
			// Turns must not use up the time limit. Only reserved names count, which an endless loop cannot repeat.
			if now := time.Now(); j.hasBranches && j.usedNames[o.Name] {
				j.savedAt.Store(&now)
			}
			return nil
		}
	}
	return j.interruption()
}

// awaitTurn returns once the previous turn has ended, or after a change. A starved goroutine spins through a short turn,
// because after a sleep, each value would have to wait for the time slices of the busy handlers.
func (o *Operation) awaitTurn() {
	j, began, left := o.journal, time.Now(), o.journal.turnLeft()
	if !j.isStarved || left > shortTurn {
		o.sleep(left)
		j.isStarved = j.isStarved || time.Since(began) > left+fullTurn
		return
	}
	j.unlocked(func() {
		for time.Since(began) < left {
		}
	})
}

// patienceLeft returns how much longer to wait for a name. A deploy may have removed it, and then many more.
func (j *Journal) patienceLeft() time.Duration {
	limits := []time.Duration{shortPatience, 0}
	if j.hasBranches {
		limits = []time.Duration{longPatience, shortPatience}
	}
	return limits[min(len(j.skipped), 1)] - time.Since(j.activeAt)
}

func (t *turns) turnLeft() time.Duration {
	if len(t.leftAt) > maxFullTurns {
		return time.Until(t.leftAt[t.turnHolder].Add(shortTurn))
	}
	return time.Until(t.leftAt[t.turnHolder].Add(fullTurn))
}

// quietIn returns how long it takes until nothing has changed for this duration, and no goroutine is likely to arrive.
func (j *Journal) quietIn(span time.Duration) time.Duration {
	left := span - time.Since(j.activeAt)
	for _, since := range j.leftAt {
		left = max(left, awayFor-time.Since(since))
	}
	return left
}
