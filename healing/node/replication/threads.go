package replication

import "resilver/watchdog/state"

// Set selects threads.
type Set struct {
	Receiver bool `json:"receiver,omitempty"`
	Applier  bool `json:"applier,omitempty"`
}

// Both is the set of both threads.
var Both = Set{Receiver: true, Applier: true}

func (s Set) union(other Set) Set {
	return Set{Receiver: s.Receiver || other.Receiver, Applier: s.Applier || other.Applier}
}

func (s Set) without(other Set) Set {
	return Set{Receiver: s.Receiver && !other.Receiver, Applier: s.Applier && !other.Applier}
}

func (s Set) intersect(other Set) Set { return s.without(Both.without(other)) }

func (s Set) isEmpty() bool { return s == Set{} }

// runningThreads returns the threads that are not stopped. A receiver that is still connecting counts as running.
func runningThreads(obs *state.Observation) Set {
	src := obs.Source()
	return Set{
		Receiver: src != nil && src.Receiver.Running != state.ThreadStopped,
		Applier:  src != nil && src.Applier.Running != state.ThreadStopped,
	}
}

// failedThreads returns the threads that have an error.
func failedThreads(obs *state.Observation) Set {
	src := obs.Source()
	return Set{Receiver: src != nil && src.Receiver.Errno != 0, Applier: src != nil && src.Applier.Errno != 0}
}

// startedThreads returns the threads that run, or have stopped with an error. Any other thread was stopped on purpose.
func startedThreads(obs *state.Observation) Set { return runningThreads(obs).union(failedThreads(obs)) }

// ConnectedTo reports whether the receiver is connected to the server with sourceUUID.
func ConnectedTo(sourceUUID string, obs *state.Observation) bool {
	return isConnected(obs) && obs.Source().UUID == sourceUUID
}

func isConnected(obs *state.Observation) bool {
	return obs.Source() != nil && obs.Source().Receiver.Running == state.ThreadRunning
}

// ReceivesFrom reports whether the receiver is connected or connecting to the server with sourceUUID. An unknown source
// matches too, because MariaDB does not identify one that it has not reached since it started.
func ReceivesFrom(sourceUUID string, obs *state.Observation) bool {
	return runningThreads(obs).Receiver && (obs.Source().UUID == sourceUUID || obs.Source().UUID == "")
}

// MustKeepReceiving reports whether the receiver must not be stopped, because starting it again would discard the relay
// log. That is so on MariaDB while the applier is not running.
func MustKeepReceiving(obs *state.Observation) bool {
	src := obs.Source()
	return isMariaDB(obs) && src != nil && src.Applier.Running != state.ThreadRunning
}

// CanStopReceiver reports whether the receiver can be stopped promptly and safely.
func CanStopReceiver(obs *state.Observation) bool {
	return !waitsForDisk(obs) && !MustKeepReceiving(obs)
}

// waitsForDisk reports whether the receiver waits for disk space. It cannot be stopped until there is some.
func waitsForDisk(obs *state.Observation) bool {
	return obs.Source() != nil && obs.Source().Receiver.WaitsForDiskSpace()
}

// isPromoted reports whether the server is writable and does not replicate.
func isPromoted(obs *state.Observation) bool { return obs.Writable() && runningThreads(obs).isEmpty() }

func isMariaDB(obs *state.Observation) bool { return obs.Flavor == "mariadb" }
