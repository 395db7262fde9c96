package watchdog

import (
	"fmt"
	"time"

	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// simCause is what keeps a modelled server from replicating until it is taken away.
type simCause int

const (
	simDown    simCause = iota // the server does not run
	simCut                     // its source is out of its reach
	simRefused                 // its source refuses its account
	simLock                    // a session holds what the applier needs
	simFull                    // its disk is full
	simStopped                 // an operator has stopped threads
	simHung                    // looks at it do not end
	simLate                    // its reports come late
	simCauses
)

// How modelled receivers and appliers try, before they give up.
const (
	simRetry    = 60 * time.Second
	simAttempts = 10
)

// simServer is a modelled server with its sidecar, whose memory and reports are the real ones.
type simServer struct {
	Loop
	sim  *simulation
	name string

	causes   [simCauses]int // how many of each hold now
	damaged  bool           // its relay logs are
	real     state.ID       // the fault that only a copy cures: row-missing, duplicate-key, purged
	broke    time.Time      // since when
	source   *simServer     // nil: none is configured; a new primary may still have its old one
	open     bool           // it accepts writes
	opened   bool           // by a statement, and not since its start
	started  time.Time
	receiver state.ThreadStatus
	applier  state.ThreadStatus
	stops    int  // by operators, so that each ends its own
	stopped  bool // since the server's start
	attempts int
	nextTry  time.Time
	lockedAt time.Time
	lockWait time.Duration // for so long its applier tries
	received int
	executed int
	looked   time.Time

	ill, free time.Time // since when it does not replicate, and since when it could
	slow      bool
	waited    bool   // for its receiver's next try, since it could replicate
	refused   string // the guards that the last look failed at
}

func (n *simServer) has(c simCause) bool { return n.causes[c] > 0 }

func (n *simServer) isPrimary() bool { return n.sim.primary == n }

// well says that it does what it should.
func (n *simServer) well() bool {
	return !n.has(simDown) && (n.isPrimary() || n.receiver.Running == state.ThreadRunning && n.applier.Running == state.ThreadRunning)
}

// hindered: something keeps it from replicating, or its sidecar from knowing enough.
func (n *simServer) hindered() bool {
	for _, held := range n.causes {
		if held > 0 {
			return true
		}
	}
	if n.sim.unproven() || n.sim.rests() {
		return true
	}
	for _, other := range n.sim.nodes {
		if other.has(simLate) {
			return true
		}
		if n.real != "" && other.source == n {
			return true // one that was down at a failover still follows it, and a copy would cut that off
		}
	}
	p := n.sim.primary
	if old := p.source; old != nil && (!old.well() || old.has(simHung)) {
		return true // two that name each other, and neither replicates: either may be the primary
	}
	return p.has(simDown) || p.has(simHung) || p.has(simCut) || n.source != p
}

// start is START REPLICA: errors are forgotten, and the threads try anew.
func (n *simServer) start() {
	n.receiver, n.applier = state.ThreadStatus{Running: state.ThreadConnecting}, state.ThreadStatus{Running: state.ThreadRunning}
	n.attempts, n.nextTry, n.lockedAt = 0, time.Time{}, time.Time{}
}

// run lets the threads go on until now, and says whether one has changed.
func (n *simServer) run() (changed bool) {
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
	case n.has(simCut) || n.source.has(simCut) || n.source.has(simDown):
	case n.has(simRefused) && n.receiver.Running != state.ThreadRunning: // nobody is asked twice
		errno, why = 1045, "Access denied for user 'repl'@'db2' (using password: YES)"
	case n.real == state.Purged:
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
	case n.damaged:
		fails(13121, "Relay log read failure: Could not parse relay log event entry.")
	case n.has(simFull):
		fails(1114, WorkerErrorText("The table 'big' is full"))
	case n.has(simLock) && n.lockedAt.IsZero():
		n.lockedAt = n.sim.now
	case n.has(simLock):
		if n.sim.now.Sub(n.lockedAt) >= n.lockWait {
			fails(1205, WorkerErrorText("Lock wait timeout exceeded; try restarting transaction"))
		}
	case n.real == state.RowMissing:
		fails(1032, WorkerErrorText("Could not execute Delete_rows event on table t.a; Can't find record in 'a', Error_code: 1032"))
	case n.real == state.DuplicateKey:
		fails(1062, WorkerErrorText("Could not execute Write_rows event on table t.a; Duplicate entry '1' for key 'a.PRIMARY', Error_code: 1062"))
	default:
		n.executed = n.received
	}
}

// observe is what a look at the server shows.
func (n *simServer) observe() state.Observation {
	switch {
	case n.has(simDown):
		return state.Observation{Failure: state.FailureDown, Err: "connection refused"}
	case n.has(simHung):
		return state.Observation{Failure: state.FailureHung, Err: "no answer"}
	}
	o := state.Observation{
		Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Address: n.name + ":3306", ServerUUID: "uuid-" + n.name, StartedAt: n.started, StartsReplica: !n.stopped,
		ReadOnly: !n.open, SuperReadOnly: !n.open, MadeWritable: n.opened, Executed: fmt.Sprintf("u:1-%d", n.executed),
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

// report is what the others hear of it.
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
