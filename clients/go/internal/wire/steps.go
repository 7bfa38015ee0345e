package wire

import "time"

// The writers of a step's value.
const (
	FromWorker   = "worker"
	FromSignal   = "signal"
	FromMessage  = "message"
	FromChild    = "child"
	FromTimeout  = "timeout"
	FromFailure  = "failure"
	FromCanceled = "canceled"
	Pending      = "pending"
)

// The values of OnCancel. It is empty if the handler doesn't handle cancellation.
const (
	Defer  = "ON_CANCEL_DEFER"
	Strict = "ON_CANCEL_STRICT"
)

// The values of StepOrder that give a value a place in a replay.
const (
	Sequential = "STEP_ORDER_SEQUENTIAL"
	Concurrent = "STEP_ORDER_CONCURRENT"
	Optional   = "STEP_ORDER_OPTIONAL"
)

// The server's limits on the values of a task.
const (
	MaxValues     = 1000
	MaxValueBytes = 256 << 10
	MaxTaskBytes  = 4 << 20
)

// Step is a named value of a task.
type Step struct {
	Name         string      `json:"name"`
	Value        []byte      `json:"value"`
	Source       string      `json:"source"`
	Time         Int         `json:"time"`
	Attempt      Int         `json:"attempt"`
	ChildUUID    string      `json:"childUuid"`
	ChildOutcome string      `json:"childOutcome"`
	ChildError   string      `json:"childError"`
	Number       Int         `json:"number"`
	Failure      StepFailure `json:"failure"`
	IsHandled    bool        `json:"isHandled"`
	WasAwaited   bool        `json:"wasAwaited"`
	Topic        string      `json:"topic"`
	MessageID    string      `json:"messageId"`
	IsBackingOff bool        `json:"isBackingOff"`
	Order        string      `json:"order"`
}

// IsFinal reports whether the step exists and is not pending.
func (s Step) IsFinal() bool {
	return s.Source != "" && s.Source != Pending
}

// StepFailure is the error of a step's function.
type StepFailure struct {
	ErrorType string `json:"errorType"`
	Message   string `json:"message"`
	Count     Int    `json:"count"`
	HasPolicy bool   `json:"hasPolicy,omitempty"`
}

// StepRetry is a step's own retry policy.
type StepRetry struct {
	MaxAttempts Int      `json:"maxAttempts"`
	Backoff     *Backoff `json:"backoff,omitempty"`
}

// Caught is CaughtError.
type Caught struct {
	Name                string       `json:"name"`
	Failure             *StepFailure `json:"failure,omitempty"`
	FallbackMaxAttempts Int          `json:"fallbackMaxAttempts,omitempty"`
	Value               []byte       `json:"value,omitempty"`
}

// BeginStep is BeginStepRequest.
type BeginStep struct {
	Lease
	Name     string   `json:"name"`
	OnCancel string   `json:"onCancel,omitempty"`
	Caught   []Caught `json:"caught,omitempty"`
}

// Names implements Operation.
func (*BeginStep) Names() (field, method string) { return "beginStep", "BeginStep" }

// SaveStep is SaveStepRequest.
type SaveStep struct {
	Lease
	Name        string       `json:"name"`
	Value       []byte       `json:"value,omitempty"`
	Failure     *StepFailure `json:"failure,omitempty"`
	Retry       *StepRetry   `json:"retry,omitempty"`
	IsMarker    bool         `json:"isMarker,omitempty"`
	HasDiverged bool         `json:"hasDiverged,omitempty"`
	IsPublished bool         `json:"isPublished,omitempty"`
	ReplyTo     string       `json:"replyTo,omitempty"`
	Order       string       `json:"order,omitempty"`
}

// Names implements Operation.
func (*SaveStep) Names() (field, method string) { return "saveStep", "SaveStep" }

// Suspend is SuspendTaskRequest.
type Suspend struct {
	Lease
	Waits      []Wait         `json:"waits,omitempty"`
	WaitForAll bool           `json:"waitForAll,omitempty"`
	Used       map[string]Int `json:"used,omitempty"`
	Caught     []Caught       `json:"caught,omitempty"`
	KeepsLease bool           `json:"keepsLease,omitempty"`
	Progress   *Progress      `json:"progress,omitempty"`
	Handler    *HandlerReport `json:"handler,omitempty"`
	Order      string         `json:"order,omitempty"`
	Race       string         `json:"race,omitempty"`
	Poll       *StepPoll      `json:"poll,omitempty"`
}

// Names implements Operation.
func (*Suspend) Names() (field, method string) { return "suspend", "SuspendTask" }

// StepPoll asks for the values that other writers have added.
type StepPoll struct {
	FromNumber Int `json:"fromNumber"`
}

// Wait is a name that a task waits for.
type Wait struct {
	Name           string  `json:"name"`
	Timeout        Int     `json:"timeout,omitempty"`
	Child          *Submit `json:"child,omitempty"`
	IsSleep        bool    `json:"isSleep,omitempty"`
	Topic          string  `json:"topic,omitempty"`
	CancelChild    string  `json:"cancelChild,omitempty"`
	OnCancel       string  `json:"onCancel,omitempty"`
	HasOwnPriority bool    `json:"hasOwnPriority,omitempty"`
}

// ReadSignals lists the signals that a handler's waits have returned.
type ReadSignals struct {
	Names []string `json:"names,omitempty"`
}

// GetSteps is GetStepsRequest.
type GetSteps struct {
	UUID      string `json:"uuid"`
	PageToken string `json:"pageToken,omitempty"`
}

// Steps is GetStepsResponse.
type Steps struct {
	Steps         []Step `json:"steps"`
	Waits         []Wait `json:"waits"`
	NextPageToken string `json:"nextPageToken"`
}

// GetStep is GetStepRequest.
type GetStep struct {
	UUID      string `json:"uuid,omitempty"`
	Queue     string `json:"queue,omitempty"`
	UniqueKey string `json:"uniqueKey,omitempty"`
	Name      string `json:"name,omitempty"`
	IsPrefix  bool   `json:"isPrefix,omitempty"`
	MessageID string `json:"messageId,omitempty"`
	WaitMs    Int    `json:"waitMs,omitempty"`
}

// FoundStep is GetStepResponse.
type FoundStep struct {
	Step     *Step  `json:"step"`
	UUID     string `json:"uuid"`
	HasEnded bool   `json:"hasEnded"`
}

// Input is a signal, a message or a cancellation that a task which runs in place receives at a virtual time.
type Input struct {
	At time.Duration
	Step
}
