package nodes

import (
	"log/slog"
	"sync"
	"time"
)

const (
	// Longer than an election takes.
	quietFor = 2 * time.Second
	// Failures that are further apart are not one outage.
	outageGap   = time.Minute
	remindEvery = 5 * time.Minute
)

// Rarely keeps a trouble that lasts from filling the log.
type Rarely struct {
	mu   sync.Mutex
	what string
	said time.Time
}

// IsDue says whether to log this now: it is new, or was last said five minutes ago.
func (r *Rarely) IsDue(what string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if what == r.what && time.Since(r.said) < remindEvery {
		return false
	}
	r.what, r.said = what, time.Now()
	return true
}

// outage logs that no node answers, and that one answers again.
type outage struct {
	addresses string
	log       func() *slog.Logger

	mu                sync.Mutex
	since, last, told time.Time
}

func (o *outage) goesOn(why error) {
	o.mu.Lock()
	now := time.Now()
	if o.since.IsZero() || now.Sub(o.last) > outageGap {
		o.since = now
	}
	o.last = now
	isDue := now.Sub(o.since) >= quietFor && now.Sub(o.told) >= remindEvery
	if isDue {
		o.told = now
	}
	o.mu.Unlock()
	if isDue {
		o.log().Warn("no server answers; `corndogs run` starts one. Tries go on", "addresses", o.addresses, "error", why)
	}
}

func (o *outage) ends(address string) {
	o.mu.Lock()
	wasTold := !o.told.IsZero()
	o.since, o.told = time.Time{}, time.Time{}
	o.mu.Unlock()
	if wasTold {
		o.log().Info("the server answers again", "address", address)
	}
}
