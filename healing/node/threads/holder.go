package threads

import "resilver/watchdog/state"

// Holder names the operation that has control of the replication threads. The values are stored, and shown by `resilver
// status`.
type Holder string

// The holders.
const (
	RoleChange Holder = "role change"
	Repoint    Holder = "source change"
	Rebuild    Holder = "rebuild" // also a rollback, a wipe and a flashback; their journal restores the threads
	Repair     Holder = "row repair"
	Scan       Holder = "scan"
	Donor      Holder = "donor backup"
	Restart    Holder = "restart"
	Remedy     Holder = "replication restart"
	Password   Holder = "password change"
	SemiSync   Holder = "semi-sync change"
	Reconnect  Holder = "reconnect"
	External   Holder = "change of the external source"
)

// rules define how the owner treats a holder.
type rules struct {
	// protected holds are never pre-empted, because the server's data is being changed.
	protected bool
	// pausesApplier holds make the node ineligible for promotion, so they are pre-empted before a failover begins.
	pausesApplier bool
	// finishesItself holders complete their own work after a failure or a crash. The owner only keeps their record.
	finishesItself bool
	// needsRecord holders can be postponed, and are refused unless their record is on disk.
	needsRecord bool
	// keepsRelayLog holders act on a replica whose acknowledgements count, so an unapplied relay log is never discarded.
	keepsRelayLog bool
	// retriesApplier holders remove the cause of an applier's error, so it is started despite that error.
	retriesApplier bool
	// brief holds stop threads for so short a time that the health checks should not notice.
	brief bool
}

var holderRules = map[Holder]rules{
	RoleChange: {finishesItself: true, keepsRelayLog: true},
	Repoint:    {finishesItself: true, needsRecord: true},
	Rebuild:    {protected: true, retriesApplier: true},
	Repair:     {protected: true, retriesApplier: true},
	Scan:       {pausesApplier: true, needsRecord: true, brief: true},
	Donor:      {pausesApplier: true, needsRecord: true},
}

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

func (s Set) isEmpty() bool { return s == Set{} }

// startedThreads returns the replication threads that are running or have stopped with an error. Any other thread was
// stopped on purpose.
func startedThreads(obs *state.Observation) Set {
	src := obs.Source()
	if src == nil {
		return Set{}
	}
	return runningThreads(src).union(Set{Receiver: src.Receiver.Errno != 0, Applier: src.Applier.Errno != 0})
}

// runningThreads returns the replication threads that are not stopped. A receiver (I/O thread) that is still connecting
// counts as running.
func runningThreads(src *state.SourceStatus) Set {
	return Set{
		Receiver: src.Receiver.Running != state.ThreadStopped,
		Applier:  src.Applier.Running != state.ThreadStopped,
	}
}

// MustKeepReceiving reports whether the receiver (I/O thread) must not be stopped, because starting it again would
// discard the relay log. That is so on MariaDB while the applier (SQL thread) is not running.
func MustKeepReceiving(obs *state.Observation) bool {
	src := obs.Source()
	return obs.Flavor == "mariadb" && src != nil && src.Applier.Running != state.ThreadRunning
}

// CanStopReceiver reports whether the receiver (I/O thread) can be stopped promptly and safely. It cannot while it
// waits for disk space, or if MariaDB would discard the relay log when the thread is started again.
func CanStopReceiver(obs *state.Observation) bool {
	src := obs.Source()
	return src == nil || !src.Receiver.WaitsForDiskSpace() && !MustKeepReceiving(obs)
}
