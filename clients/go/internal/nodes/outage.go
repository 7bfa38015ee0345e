package nodes

import (
	"log/slog"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// How long an outage must last before it is logged: longer than an election takes.
	quietFor = 2 * time.Second
	// Failures that are further apart belong to separate outages.
	outageGap   = time.Minute
	remindEvery = 5 * time.Minute
)

// LogThrottle keeps a persistent problem from filling the log.
type LogThrottle struct {
	mu       sync.Mutex
	what     string
	loggedAt time.Time
}

// IsDue reports whether to log this message now: it is new, or was last logged at least five minutes ago.
func (r *LogThrottle) IsDue(what string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if what == r.what && time.Since(r.loggedAt) < remindEvery {
		return false
	}
	r.what, r.loggedAt = what, time.Now()
	return true
}

// outage logs when no node responds, and when one responds again.
type outage struct {
	addresses string
	log       func() *slog.Logger

	mu                    sync.Mutex
	since, last, loggedAt time.Time
}

func (o *outage) recordFailure(why error) {
	o.mu.Lock()
	now := time.Now()
	if o.since.IsZero() || now.Sub(o.last) > outageGap {
		o.since = now
	}
	o.last = now
	isDue := now.Sub(o.since) >= quietFor && now.Sub(o.loggedAt) >= remindEvery
	if isDue {
		o.loggedAt = now
	}
	o.mu.Unlock()
	if delay := wire.RetryAfter(why); isDue && delay > 0 {
		o.log().Warn("a gateway is throttling this client; retrying", "addresses", o.addresses, "delay", delay, "error", why)
	} else if isDue && wire.ReasonOf(why) == wire.DiskFull {
		o.log().Warn("the server lacks disk space or memory; retrying", "addresses", o.addresses, "error", why)
	} else if isDue {
		o.log().Warn("cannot reach a server (start one with `corndogs run`); retrying", "addresses", o.addresses, "error", why,
			"hint", "if it is running, check the TLS settings")
	}
}

func (o *outage) recordRecovery(address string) {
	o.mu.Lock()
	wasLogged := !o.loggedAt.IsZero()
	o.since, o.loggedAt = time.Time{}, time.Time{}
	o.mu.Unlock()
	if wasLogged {
		o.log().Info("the server is reachable again", "address", address)
	}
}
