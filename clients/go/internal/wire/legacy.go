package wire

// This file holds the fallbacks for released servers, which announce no capabilities and report no reasons.

import (
	"cmp"
	"maps"
	"math"
	"math/rand/v2"
	"regexp"
	"time"
)

// Arguments that no worker has accepted after this many claims, which take about a day, make their task dead.
const maxInvalidAttempts = 1500

// The patterns are anchored, because a message may quote user input.
var legacyReasons = map[string]*regexp.Regexp{
	LeaseLost:       regexp.MustCompile(`^failed_precondition: [^"]*lease is no longer valid`),
	MessageTooLarge: regexp.MustCompile(`^resource_exhausted: the request: at most`),
	UnknownField:    regexp.MustCompile(`^invalid_argument: [^"]*unrecognized field name`),
	"queue_full":    regexp.MustCompile(`^resource_exhausted: .*is full: max_waiting [^"]*$`),
	"group_full":    regexp.MustCompile(`^resource_exhausted: .*is full: max_waiting_per_group [^"]*$`),
}

func legacyReason(rejection *Error) string {
	for reason, pattern := range legacyReasons {
		if pattern.MatchString(string(rejection.Code) + ": " + rejection.Message) {
			return reason
		}
	}
	return string(rejection.Code)
}

// Probe detects whether a released server has durable steps. Error details and failure counts came with them.
type Probe struct {
	at    time.Time
	found Capabilities
}

// Capabilities keeps a response for a minute. If the call fails, it returns the previous result, and calls again the
// next time.
func (p *Probe) Capabilities(call func(method string, request any) error) Capabilities {
	if time.Since(p.at) > time.Minute {
		switch err := call("GetSteps", GetSteps{UUID: NewUUID()}); {
		case CodeOf(err) == Unimplemented:
			p.at, p.found = time.Now(), nil
		case err == nil, IsPermanent(err):
			p.at, p.found = time.Now(), Capabilities{CanSteps}
		}
	}
	return p.found
}

// IsUndecided reports whether no call has received a response yet.
func (p *Probe) IsUndecided() bool {
	return p.at.IsZero()
}

// Failures returns the task's failed attempts, or an upper bound if the server doesn't count them.
func (c Capabilities) Failures(task *Task) Int {
	if c.Has(CanSteps) || c.Has(CanReasons) {
		return task.FailedAttempts
	}
	return max(task.Attempt-1, 0)
}

// Deliver sends a failure or a release in a form that the server supports. If that is rejected, as after a failover to
// an older node, it tries ever older forms.
func (c Capabilities) Deliver(task *Task, operation Operation, send func(Operation) error, warn func(...string)) (err error) {
	isRejected := func(form Operation) bool {
		err = send(form)
		return CodeOf(err) == InvalidArgument || CodeOf(err) == Unimplemented || ReasonOf(err) == ClusterVersion
	}
	var fail Fail
	switch operation := operation.(type) {
	case *Release:
		if c.Has(CanRelease) && !isRejected(operation) {
			return err
		}
		// Only a failure can delay a task, or report usage to limits. A claim has swapped the two states.
		if operation.Cause == "" && len(task.Costs)+len(operation.Used) == 0 {
			return send(&update{task.Target(), task.AutoTargetState, task.CurrentState, task.Priority, -1})
		}
		fail = releaseAsFailure(task, operation)
	case *Fail:
		if c.Has(CanRetryFallback) && !isRejected(operation) {
			return err
		}
		fail = c.applyFallback(task, *operation)
	}

	if fail.ErrorDetails != nil && c.Has(CanSteps) && !isRejected(&fail) {
		return err
	}
	if fail.ErrorDetails = nil; !isRejected(&fail) || len(fail.Used)+len(fail.PauseLimits) == 0 {
		return err
	}
	warn("the server rejected the attempt's reported usage or limit pauses: " + err.Error())
	fail.Used, fail.PauseLimits = nil, nil
	return send(&fail)
}

func (c Capabilities) applyFallback(task *Task, fail Fail) Fail {
	switch backoff, most := fail.FallbackBackoff, fail.FallbackMaxAttempts; {
	case task.RetryBackoff != nil:
		// Its submitter has chosen a policy, which may be to retry indefinitely.
	case !fail.NotTried && task.MaxAttempts == 0 && most > 0 && task.FailedAttempts+1 >= most:
		fail.RetryAfter = -1
	case backoff != nil:
		if backoff.Initial == 0 {
			backoff = &Backoff{Initial: 1, Cap: 300}
		}
		growth := math.Pow(float64(cmp.Or(backoff.FactorPercent, 200))/100, float64(c.Failures(task)))
		delay := min(float64(backoff.Initial)*growth, float64(cmp.Or(backoff.Cap, 365*24*3600)))
		fail.RetryAfter = max(Int(delay*(1-rand.Float64()*float64(backoff.JitterPercent)/100)), 1)
	}
	fail.FallbackBackoff, fail.FallbackMaxAttempts, fail.FailedStep = nil, 0, ""
	return fail
}

func releaseAsFailure(task *Task, release *Release) Fail {
	fail := Fail{Target: task.Target(), RetryAfter: 1, NotTried: true, Message: cmp.Or(release.Message, "released before the handler started")}
	switch {
	case release.Cause == InvalidArguments && task.Attempt >= maxInvalidAttempts:
		fail.RetryAfter, fail.NotTried = -1, false
	case release.Cause != "":
		// The delay grows, because many tasks that no worker can run would starve all others.
		fail.RetryAfter = min(Int(1)<<min(max(task.Attempt-5, 0), 6), 60)
	case release.HasBegun:
		fail.Message, fail.Used = "released unfinished", map[string]Int{}
		maps.Copy(fail.Used, task.Costs)
		maps.Copy(fail.Used, release.Used)
	}
	return fail
}

type update struct {
	Target
	NewState        string `json:"newState"`
	AutoTargetState string `json:"autoTargetState"`
	Priority        Int    `json:"priority"`
	Timeout         Int    `json:"timeout"`
}

func (*update) Names() (field, method string) { return "update", "UpdateTask" }
