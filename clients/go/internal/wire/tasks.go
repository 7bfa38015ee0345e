package wire

import "encoding/json"

// The messages contain only the fields of proto/corndogs/v1alpha1 that this client uses, which are documented there.

// Task is the server's representation of a task.
type Task struct {
	UUID            string            `json:"uuid"`
	Queue           string            `json:"queue"`
	CurrentState    string            `json:"currentState"`
	AutoTargetState string            `json:"autoTargetState"`
	SubmitTime      Int               `json:"submitTime"`
	UpdateTime      Int               `json:"updateTime"`
	Payload         []byte            `json:"payload"`
	Priority        Int               `json:"priority"`
	Attempt         Int               `json:"attempt"`
	Worker          string            `json:"worker"`
	NotBefore       Int               `json:"notBefore"`
	Metadata        map[string]string `json:"metadata"`
	UniqueKey       string            `json:"uniqueKey"`
	MaxAttempts     Int               `json:"maxAttempts"`
	RetryBackoff    *Backoff          `json:"retryBackoff"`
	LastError       string            `json:"lastError"`
	KeepResult      bool              `json:"keepResult"`
	StartBy         Int               `json:"startBy"`
	Progress        *Progress         `json:"progress"`
	Run             string            `json:"run"`
	Costs           map[string]Int    `json:"costs"`
	Used            map[string]Int    `json:"used"`
	FailedAttempts  Int               `json:"failedAttempts"`
	StepCount       Int               `json:"stepCount"`
	IsCanceling     bool              `json:"isCanceling"`
	ReportsHandler  bool              `json:"reportsHandler"`
	IsReserved      bool              `json:"isReserved"`
	Stage           string            `json:"stage"`
	PayloadOmitted  bool              `json:"payloadOmitted"`

	HasDefaultAttempts bool `json:"hasDefaultAttempts"`
}

// MaxAttemptsWith returns the maximum that the server applies if the task's function declares this one; 0 is none, or
// unlimited.
func (t *Task) MaxAttemptsWith(declared Int) Int {
	// Before cluster version 11, no task is marked.
	isUnset := t.MaxAttempts == 0 && t.RetryBackoff == nil
	if declared > 0 && (t.HasDefaultAttempts || isUnset) {
		return declared
	}
	return t.MaxAttempts
}

// Target identifies the task in a request that changes it.
func (t *Task) Target() Target {
	return Target{t.UUID, t.Queue, t.CurrentState, t.Attempt}
}

// Lease identifies the current attempt.
func (t *Task) Lease() Lease { return Lease{t.UUID, t.Attempt} }

// Target identifies a task and its expected state.
type Target struct {
	UUID         string `json:"uuid"`
	Queue        string `json:"queue,omitempty"`
	CurrentState string `json:"currentState,omitempty"`
	Attempt      Int    `json:"attempt,omitempty"`
}

// Backoff is RetryBackoff.
type Backoff struct {
	Initial       Int `json:"initial,omitempty"`
	Cap           Int `json:"cap,omitempty"`
	FactorPercent Int `json:"factorPercent,omitempty"`
	JitterPercent Int `json:"jitterPercent,omitempty"`
}

// Progress is a worker's progress on a task.
type Progress struct {
	Done  Int    `json:"done"`
	Total Int    `json:"total"`
	Text  string `json:"text"`
}

// Submit is SubmitTaskRequest.
type Submit struct {
	Queue             string            `json:"queue"`
	CurrentState      string            `json:"currentState,omitempty"`
	Payload           []byte            `json:"payload,omitempty"`
	Priority          Int               `json:"priority,omitempty"`
	UUID              string            `json:"uuid,omitempty"`
	NotBefore         Int               `json:"notBefore,omitempty"`
	UniqueKey         string            `json:"uniqueKey,omitempty"`
	Metadata          map[string]string `json:"metadata,omitempty"`
	MaxAttempts       Int               `json:"maxAttempts,omitempty"`
	RetryBackoff      *Backoff          `json:"retryBackoff,omitempty"`
	QueueMaxAttempts  bool              `json:"queueMaxAttempts"`
	QueueRetryBackoff bool              `json:"queueRetryBackoff"`
	KeepResult        bool              `json:"keepResult,omitempty"`
	ExpiresIn         Int               `json:"expiresIn,omitempty"`
	UniqueMode        string            `json:"uniqueMode,omitempty"`
	After             []string          `json:"after,omitempty"`
	Before            []string          `json:"before,omitempty"`
	IfPartFails       string            `json:"ifPartFails,omitempty"`
	Run               string            `json:"run,omitempty"`
	Costs             map[string]Int    `json:"costs,omitempty"`
	Inputs            []Input           `json:"-"`
}

// Submits is SubmitTasksRequest.
type Submits struct {
	Tasks []*Submit `json:"tasks"`
}

// TaskResponse is any response with one task. Task is nil if there is none.
type TaskResponse struct {
	Task     *Task    `json:"task"`
	Existing bool     `json:"existing"`
	Warnings []string `json:"warnings"`
}

// SubmitResults is SubmitEachResponse.
type SubmitResults struct {
	Results []SubmitResult `json:"results"`
}

// SubmitResult is the result of one submit in a SubmitEach. Its task has no payload.
type SubmitResult struct {
	TaskResponse
	Status
}

// TasksResponse is any response with several tasks.
type TasksResponse struct {
	Tasks    []*Task  `json:"tasks"`
	Warnings []string `json:"warnings"`
}

// Get is GetTaskRequest.
type Get struct {
	Queue           string `json:"queue,omitempty"`
	UniqueKey       string `json:"uniqueKey,omitempty"`
	WithKeptPayload bool   `json:"withKeptPayload,omitempty"`
	UUID            string `json:"uuid"`
	WaitMs          Int    `json:"waitMs,omitempty"`
}

// TaskDetails is GetTaskResponse, and ListedTask.
type TaskDetails struct {
	Status        string `json:"status"`
	Task          *Task  `json:"task"`
	IsArchived    bool   `json:"isArchived"`
	IsInFlight    bool   `json:"isInFlight"`
	Result        []byte `json:"result"`
	ResultMissing string `json:"resultMissing"`
}

// List is ListTasksRequest.
type List struct {
	Filter      Filter `json:"filter"`
	PageToken   string `json:"pageToken,omitempty"`
	WithPayload bool   `json:"withPayload"`
	Order       string `json:"order,omitempty"`
	NewestFirst bool   `json:"newestFirst,omitempty"`
}

// Filter is TaskFilter.
type Filter struct {
	Queue        string            `json:"queue,omitempty"`
	CurrentState string            `json:"currentState,omitempty"`
	Run          string            `json:"run,omitempty"`
	Metadata     map[string]string `json:"metadata,omitempty"`
	OrArchived   bool              `json:"orArchived"`
	UUIDs        []string          `json:"uuids,omitempty"`
	Statuses     []string          `json:"statuses,omitempty"`
	UniqueKey    string            `json:"uniqueKey,omitempty"`
	Stage        string            `json:"stage,omitempty"`
}

// ListResponse is ListTasksResponse.
type ListResponse struct {
	Tasks         []TaskDetails `json:"tasks"`
	NextPageToken string        `json:"nextPageToken"`
}

// GetParts is GetPartsRequest.
type GetParts struct {
	UUID      string `json:"uuid"`
	PageSize  int    `json:"pageSize"`
	PageToken string `json:"pageToken,omitempty"`
}

// Parts is GetPartsResponse.
type Parts struct {
	Parts         []Part `json:"parts"`
	NextPageToken string `json:"nextPageToken"`
}

// The values of IfPartFails.
const (
	WaitIfPartFails   = "IF_PART_FAILS_WAIT"
	CancelIfPartFails = "IF_PART_FAILS_CANCEL"
	RunIfPartFails    = "IF_PART_FAILS_RUN"
)

// Part is a task that a join waits for.
type Part struct {
	UUID          string `json:"uuid"`
	State         string `json:"state"`
	LastError     string `json:"lastError"`
	Result        []byte `json:"result"`
	ResultMissing string `json:"resultMissing"`
}

// Claim is GetNextTaskRequest.
type Claim struct {
	Queues          []string       `json:"queues"`
	CurrentState    string         `json:"currentState,omitempty"`
	OverrideTimeout Int            `json:"overrideTimeout"`
	Worker          string         `json:"worker"`
	QueueWeights    map[string]int `json:"queueWeights,omitempty"`
	WaitMs          Int            `json:"waitMs,omitempty"`
}

// Claims is GetNextTasksRequest.
type Claims struct {
	Next     Claim `json:"next"`
	MaxTasks int   `json:"maxTasks"`
}

// Operation changes a task that a worker holds.
type Operation interface {
	// Names returns the names of its field in a WorkAct and of its unary method.
	Names() (field, method string)
}

// Complete is CompleteTaskRequest.
type Complete struct {
	Target
	NextTask      *Submit        `json:"nextTask,omitempty"`
	FurtherTasks  []*Submit      `json:"furtherTasks,omitempty"`
	Result        []byte         `json:"result,omitempty"`
	ResultMissing string         `json:"resultMissing,omitempty"`
	ReadSignals   *ReadSignals   `json:"readSignals,omitempty"`
	Used          map[string]Int `json:"used,omitempty"`
	Handler       *HandlerReport `json:"handler,omitempty"`
	// If set, it is sent instead of the completion.
	Move *Move `json:"-"`
}

// Names implements Operation.
func (*Complete) Names() (field, method string) { return "complete", "CompleteTask" }

// Move is an UpdateTaskRequest that moves a task to its next stage.
type Move struct {
	Target
	NewState    string         `json:"newState"`
	Payload     []byte         `json:"payload,omitempty"`
	Priority    *Int           `json:"priority,omitempty"`
	ClearSteps  bool           `json:"clearSteps,omitempty"`
	ReadSignals *ReadSignals   `json:"readSignals,omitempty"`
	Used        map[string]Int `json:"used,omitempty"`
	Handler     *HandlerReport `json:"handler,omitempty"`
	// The idempotency key, which each resend repeats.
	Key string `json:"-"`
}

// Names implements Operation.
func (*Move) Names() (field, method string) { return "update", "UpdateTask" }

// Fail is FailTaskRequest.
type Fail struct {
	Target
	RetryAfter          Int            `json:"retryAfter,omitempty"`
	Message             string         `json:"message,omitempty"`
	NotTried            bool           `json:"notTried,omitempty"`
	Used                map[string]Int `json:"used,omitempty"`
	PauseLimits         []string       `json:"pauseLimits,omitempty"`
	ErrorDetails        *ErrorDetails  `json:"errorDetails,omitempty"`
	FallbackBackoff     *Backoff       `json:"fallbackBackoff,omitempty"`
	FallbackMaxAttempts Int            `json:"fallbackMaxAttempts,omitempty"`
	FailedStep          string         `json:"failedStep,omitempty"`
	Handler             *HandlerReport `json:"handler,omitempty"`
}

// ErrorDetails describes the error behind a failed attempt.
type ErrorDetails struct {
	ErrorType  string `json:"errorType"`
	Location   string `json:"location,omitempty"`
	StackTrace string `json:"stackTrace,omitempty"`
}

// Names implements Operation.
func (*Fail) Names() (field, method string) { return "fail", "FailTask" }

// Extend is ExtendTaskRequest.
type Extend struct {
	Target
	Timeout      Int            `json:"timeout,omitempty"`
	Progress     *Progress      `json:"progress,omitempty"`
	OnlyProgress bool           `json:"onlyProgress,omitempty"`
	Handler      *HandlerReport `json:"handler,omitempty"`
	OnlyHandler  bool           `json:"onlyHandler,omitempty"`
	OmitPayload  bool           `json:"omitPayload,omitempty"`
}

// Names implements Operation.
func (*Extend) Names() (field, method string) { return "extend", "ExtendTask" }

// Release is ReleaseTaskRequest.
type Release struct {
	Lease
	HasBegun bool           `json:"hasBegun,omitempty"`
	Used     map[string]Int `json:"used,omitempty"`
	Cause    string         `json:"cause,omitempty"`
	Message  string         `json:"message,omitempty"`
	Handler  *HandlerReport `json:"handler,omitempty"`
}

// The causes of a release.
const (
	UnknownFunction  = "RELEASE_CAUSE_UNKNOWN_FUNCTION"
	InvalidArguments = "RELEASE_CAUSE_INVALID_ARGUMENTS"
)

// Names implements Operation.
func (*Release) Names() (field, method string) { return "release", "ReleaseTask" }

// OrderedQueues is the capability that the server announces while one of a worker's queues is ordered.
const OrderedQueues = "ordered_queues"

// WorkRequest is a worker's message in its stream.
type WorkRequest struct {
	Hello     *Hello            `json:"hello,omitempty"`
	Credit    Int               `json:"credit,omitempty"`
	Acts      []json.RawMessage `json:"acts,omitempty"`
	Drain     bool              `json:"drain,omitempty"`
	Abandoned *Abandoned        `json:"abandoned,omitempty"`
}

// Hello is WorkHello.
type Hello struct {
	Claim   Claim   `json:"claim"`
	Held    []Lease `json:"held,omitempty"`
	Session string  `json:"session"`
}

// Lease is WorkLease.
type Lease struct {
	UUID    string `json:"uuid"`
	Attempt Int    `json:"attempt"`
}

// LostLease is a WorkLease that the server has ended.
type LostLease struct {
	Lease
	ExceededTimeLimit Int `json:"exceededTimeLimit"`
}

// WorkResponse is the server's message in a worker's stream, and GetNextTasksResponse.
type WorkResponse struct {
	Tasks        []*Task           `json:"tasks"`
	Answers      []OperationResult `json:"answers"`
	Lost         []LostLease       `json:"lost"`
	IsDrained    bool              `json:"isDrained"`
	IsLeaving    bool              `json:"isLeaving"`
	Capabilities []string          `json:"capabilities"`
}

// OperationResult is WorkAnswer.
type OperationResult struct {
	Status
	ID          Int      `json:"id"`
	Warnings    []string `json:"warnings"`
	Steps       []Step   `json:"steps"`
	Suspended   bool     `json:"suspended"`
	IsCanceling bool     `json:"isCanceling"`
	State       string   `json:"state"`
	IsReserved  bool     `json:"isReserved"`
	// Only in an ExtendTaskResponse.
	ExceededTimeLimit Int `json:"exceededTimeLimit"`
}

// Status is the gRPC code and message of one item in a response.
type Status struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Reason  string `json:"reason"`
}

// Err returns nil if the item succeeded.
func (s Status) Err() error {
	switch {
	case s.Code == 0:
		return nil
	case s.Code < 0 || s.Code >= len(byNumber):
		return &Error{Code: Internal, Message: s.Message}
	}
	return &Error{Code: byNumber[s.Code], Message: s.Message, Reason: s.Reason}
}
