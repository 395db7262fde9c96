package pass

import (
	"sync"

	"resilver/watchdog/state"
)

// Latest holds the last assessed probe, and takes requests for an early pass. It exists before the loop, so that the
// components that the loop needs can use it.
type Latest struct {
	requests chan struct{} // capacity 1

	mu    sync.Mutex
	local state.Observation
	state state.State
}

// NewLatest returns the Latest of a server that has not been probed yet.
func NewLatest() *Latest {
	return &Latest{
		requests: make(chan struct{}, 1),
		state:    state.State{Role: state.RoleUnknown}.With(state.Condition{ID: state.NotProbedYet}),
	}
}

// Set is called by the loop after each assessment.
func (l *Latest) Set(local state.Observation, current state.State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.local, l.state = local, current
}

// Observation returns the last assessed probe, whether or not it succeeded.
func (l *Latest) Observation() state.Observation {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.local
}

// State returns this node's state as of that probe.
func (l *Latest) State() state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// TriggerProbe makes the loop begin a pass at once instead of after its usual interval, so that load balancers learn of
// a change without delay.
func (l *Latest) TriggerProbe() {
	select {
	case l.requests <- struct{}{}:
	default:
	}
}

// Triggered receives once after any number of calls of TriggerProbe.
func (l *Latest) Triggered() <-chan struct{} { return l.requests }
