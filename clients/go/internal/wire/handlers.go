package wire

// HandlerState is the progress of a task's handler.
type HandlerState int

// The states have the numbers of the protocol.
const (
	HandlerWaiting HandlerState = iota
	HandlerStarting
	HandlerRunning
	HandlerEnded
)

// HandlerReport tells the server about a task's handler.
type HandlerReport struct {
	State               HandlerState `json:"state"`
	RunTimeUs           Int          `json:"runTimeUs,omitempty"`
	FallbackMaxAttempts Int          `json:"fallbackMaxAttempts,omitempty"`
	RunningAttempt      Int          `json:"runningAttempt,omitempty"`
	IsStopping          bool         `json:"isStopping,omitempty"`
}

// Abandoned is AbandonedHandlers.
type Abandoned struct {
	Count         int `json:"count"`
	OccupiedSlots int `json:"occupiedSlots"`
}
