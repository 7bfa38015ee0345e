package wire

// The writers of a step's value.
const (
	FromWorker  = "worker"
	FromSignal  = "signal"
	FromChild   = "child"
	FromTimeout = "timeout"
)

// Step is a named value of a task.
type Step struct {
	Name         string `json:"name"`
	Value        []byte `json:"value"`
	Source       string `json:"source"`
	ChildUUID    string `json:"childUuid"`
	ChildOutcome string `json:"childOutcome"`
	ChildError   string `json:"childError"`
}

// SaveStep is SaveStepRequest.
type SaveStep struct {
	Lease
	Name  string `json:"name"`
	Value []byte `json:"value,omitempty"`
}

// Names implements Operation.
func (*SaveStep) Names() (field, method string) { return "saveStep", "SaveStep" }

// Suspend is SuspendTaskRequest.
type Suspend struct {
	Lease
	Waits      []Wait         `json:"waits"`
	WaitForAll bool           `json:"waitForAll,omitempty"`
	Used       map[string]Int `json:"used,omitempty"`
}

// Names implements Operation.
func (*Suspend) Names() (field, method string) { return "suspend", "SuspendTask" }

// Wait is a name that a task waits for.
type Wait struct {
	Name    string  `json:"name"`
	Timeout Int     `json:"timeout,omitempty"`
	Child   *Submit `json:"child,omitempty"`
	IsSleep bool    `json:"isSleep,omitempty"`
}

// GetSteps is GetStepsRequest.
type GetSteps struct {
	UUID      string `json:"uuid"`
	PageToken string `json:"pageToken,omitempty"`
}

// Steps is GetStepsResponse.
type Steps struct {
	Steps         []Step `json:"steps"`
	NextPageToken string `json:"nextPageToken"`
}
