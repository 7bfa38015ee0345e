package steps

import (
	"testing"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

type quietStore struct{ Store }

func (quietStore) WarnOnce(string) {}

// replaying saves false under these names, and enters the last one.
func replaying(names ...string) (*Journal, *Operation) {
	j := New(quietStore{}, &wire.Task{})
	j.prepare()
	for at, name := range names {
		j.record(wire.Step{Name: name, Number: wire.Int(at), Source: wire.FromWorker, Order: wire.Concurrent, Value: []byte("false")})
	}
	own := &Operation{Name: names[len(names)-1], Events: names[len(names)-1:]}
	j.Enter(own)
	j.Ask(own.Name, true)
	return j, own
}

func TestAFalsePatchTakesNoTurn(t *testing.T) {
	j, own := replaying("following", "patch")
	if _, err := own.Write(wire.SaveStep{IsMarker: true}); err != nil || len(j.skipped) > 0 {
		t.Fatalf("got %v, and skipped %v", err, j.skipped)
	}
}

func TestAReplayedTurnRestartsTheTimeLimit(t *testing.T) {
	j, own := replaying("step")
	if _, err := own.Run(Work{}); err != nil || j.SavedAt(time.Time{}).IsZero() {
		t.Fatalf("got %v, and the start %v", err, j.SavedAt(time.Time{}))
	}
}

func TestAReportedErrorHidesNoValueFromPolls(t *testing.T) {
	j := New(quietStore{}, &wire.Task{})
	j.prepare()
	if j.reported([]wire.Caught{{Name: "step", Failure: &wire.StepFailure{}}}); j.horizon != -1 {
		t.Fatalf("got the horizon %d", j.horizon)
	}
}
