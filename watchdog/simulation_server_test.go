package watchdog

import (
	"fmt"
	"time"

	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// simCause is a transient fault that keeps a simulated server from replicating.
type simCause int

const (
	simDown        simCause = iota // the server does not run
	simPartitioned                 // it cannot reach its source
	simRefused                     // its source refuses its account
	simLock                        // a session holds a lock that the applier needs
	simFull                        // its disk is full
	simStopped                     // an operator has stopped threads
	simHung                        // probes of it hang
	simLate                        // its reports come late
	simCauses
)

// The retry interval and limit of a simulated receiver.
const (
	simRetry    = 60 * time.Second
	simAttempts = 10
)

// simServer is a simulated server. Its sidecar's memory and reports come from the real Loop.
type simServer struct {
	Loop
	sim  *simulation
	name string

	causes          [simCauses]int // the number of active faults of each kind
	relayLogDamaged bool
	dataFault       state.ID // a fault that only a rebuild fixes: row-missing, duplicate-key or purged
	dataFaultSince  time.Time
	source          *simServer // nil if none is configured; a new primary may still have its old one
	writable        bool
	madeWritable    bool // by a statement, rather than at its start
	started         time.Time
	receiver        state.ThreadStatus
	applier         state.ThreadStatus
	stops           int  // counts stops and starts, so that an operator undoes only their own stop
	stopped         bool // the threads were stopped since the server's start
	attempts        int
	nextTry         time.Time
	lockedAt        time.Time
	lockWait        time.Duration // how long its applier waits for a lock
	received        int
	executed        int
	probedAt        time.Time

	brokenSince       time.Time // when it stopped replicating
	unblockedSince    time.Time // when the last fault that blocked it ended
	needsRetry        bool      // only another attempt can show that its fault has ended
	waitedForReceiver bool      // it has waited for the receiver's next retry since unblockedSince
	failingGuards     string    // at the last probe
}

func (n *simServer) has(c simCause) bool { return n.causes[c] > 0 }

func (n *simServer) isPrimary() bool { return n.sim.primary == n }

// isHealthy reports whether the server is up, and is the primary or has both threads running.
func (n *simServer) isHealthy() bool {
	return !n.has(simDown) && (n.isPrimary() || n.receiver.Running == state.ThreadRunning && n.applier.Running == state.ThreadRunning)
}

// isBlocked reports whether a fault keeps the server from replicating, or its sidecar from knowing enough to act.
func (n *simServer) isBlocked() bool {
	for _, held := range n.causes {
		if held > 0 {
			return true
		}
	}
	if n.sim.promotionUnobserved() || n.sim.looksLikeMaintenance() {
		return true
	}
	for _, other := range n.sim.nodes {
		if other.has(simLate) {
			return true
		}
		if n.dataFault != "" && other.source == n {
			return true // a node that was down during a failover still replicates from it, and a rebuild would cut that off
		}
	}
	p := n.sim.primary
	if old := p.source; old != nil && (!old.isHealthy() || old.has(simHung)) {
		return true // each of the two is the other's source and neither replicates, so either may be the primary
	}
	return p.has(simDown) || p.has(simHung) || p.has(simPartitioned) || n.source != p
}

// startReplica simulates START REPLICA, which clears errors and retry counts.
func (n *simServer) startReplica() {
	n.receiver, n.applier = state.ThreadStatus{Running: state.ThreadConnecting}, state.ThreadStatus{Running: state.ThreadRunning}
	n.attempts, n.nextTry, n.lockedAt = 0, time.Time{}, time.Time{}
}

// runThreads advances the replication threads to the current time, and reports whether one has started or stopped.
func (n *simServer) runThreads() (changed bool) {
	if n.isPrimary() {
		n.received, n.executed = n.sim.written, n.sim.written
		return false
	}
	if n.has(simDown) || n.source == nil {
		return false
	}
	rx, ap := n.receiver.Running, n.applier.Running
	if rx != state.ThreadStopped {
		n.receive()
	}
	if ap == state.ThreadRunning {
		n.apply()
	}
	return rx != n.receiver.Running || ap != n.applier.Running
}

func (n *simServer) receive() {
	now := n.sim.now
	if n.receiver.Running == state.ThreadConnecting && now.Before(n.nextTry) {
		return
	}
	errno, why := 2003, "Can't connect to MySQL server on 'db1:3306' (111)"
	switch {
	case n.has(simPartitioned) || n.source.has(simPartitioned) || n.source.has(simDown):
	case n.has(simRefused) && n.receiver.Running != state.ThreadRunning: // an established connection is not authenticated again
		errno, why = 1045, "Access denied for user 'repl'@'db2' (using password: YES)"
	case n.dataFault == state.Purged:
		n.receiver = state.ThreadStatus{Running: state.ThreadStopped, Errno: 13114, Message: DumpThreadErrorText("Cannot replicate because the source purged required binary logs.")}
		return
	default:
		n.receiver, n.attempts = state.ThreadStatus{Running: state.ThreadRunning}, 0
		if n.has(simFull) {
			n.receiver.State = "Waiting for disk space"
			return
		}
		n.received = max(n.received, n.source.executed)
		return
	}
	n.attempts, n.nextTry = n.attempts+1, now.Add(simRetry)
	n.receiver = state.ThreadStatus{Running: state.ThreadConnecting, Errno: errno, Message: fmt.Sprintf(
		"Error connecting to source 'repl@db1:3306'. This was attempt %d/%d, with a delay of 60 seconds between attempts. Message: %s", n.attempts, simAttempts, why)}
	if n.attempts == simAttempts {
		n.receiver.Running = state.ThreadStopped
	}
}

func (n *simServer) apply() {
	fails := func(errno int, message string) {
		n.applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: errno, Message: message, GTID: fmt.Sprintf("u:%d", n.executed+1)}
	}
	if !n.has(simLock) {
		n.lockedAt = time.Time{}
	}
	switch {
	case n.relayLogDamaged:
		fails(13121, "Relay log read failure: Could not parse relay log event entry.")
	case n.has(simFull):
		fails(1114, WorkerErrorText("The table 'big' is full"))
	case n.has(simLock) && n.lockedAt.IsZero():
		n.lockedAt = n.sim.now
	case n.has(simLock):
		if n.sim.now.Sub(n.lockedAt) >= n.lockWait {
			fails(1205, WorkerErrorText("Lock wait timeout exceeded; try restarting transaction"))
		}
	case n.dataFault == state.RowMissing:
		fails(1032, WorkerErrorText("Could not execute Delete_rows event on table t.a; Can't find record in 'a', Error_code: 1032"))
	case n.dataFault == state.DuplicateKey:
		fails(1062, WorkerErrorText("Could not execute Write_rows event on table t.a; Duplicate entry '1' for key 'a.PRIMARY', Error_code: 1062"))
	default:
		n.executed = n.received
	}
}

// observe returns the result of a probe.
func (n *simServer) observe() state.Observation {
	switch {
	case n.has(simDown):
		return state.Observation{Failure: state.FailureDown, Err: "connection refused"}
	case n.has(simHung):
		return state.Observation{Failure: state.FailureHung, Err: "no answer"}
	}
	o := state.Observation{
		Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Address: n.name + ":3306", ServerUUID: "uuid-" + n.name, StartedAt: n.started, StartsReplica: !n.stopped,
		ReadOnly: !n.writable, SuperReadOnly: !n.writable, MadeWritable: n.madeWritable, Executed: fmt.Sprintf("u:1-%d", n.executed),
	}
	for _, other := range n.sim.nodes {
		if other.source == n && !other.has(simDown) && other.receiver.Running == state.ThreadRunning {
			o.Attached = append(o.Attached, "uuid-"+other.name)
		}
	}
	if n.source != nil {
		o.Sources = []state.SourceStatus{{Host: n.source.name, Port: 3306, UUID: "uuid-" + n.source.name, AutoPosition: true, Receiver: n.receiver, Applier: n.applier}}
	}
	return o
}

// report returns the node as the others see it through gossip.
func (n *simServer) report() state.NodeView {
	v := state.NodeView{Alive: true, HasReport: true}
	if n.has(simLate) {
		v.Age = time.Minute
	}
	if n.obs = n.observe(); n.obs.Reachable {
		n.lastReachable = n.obs
	}
	v.Report = n.Report()
	return v
}
