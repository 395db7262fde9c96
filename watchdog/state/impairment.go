package state

import (
	"cmp"
	"time"
)

// This file is about a primary that runs, but on which clients cannot commit.

// impairments are the conditions of such a primary, causes before symptoms.
var impairments = []ID{DiskHung, SQLPortUnreachable, CommitsStalled}

// Impairment returns why clients cannot commit on a running primary, or the zero Condition. It does not cover
// [SemiSyncWait], whose cause is on the replicas.
func (s State) Impairment() Condition {
	for _, id := range impairments {
		if s.Has(id) {
			return s.Get(id)
		}
	}
	return Condition{}
}

// ImpairmentOf returns the [State.Impairment] in a node's last report, however old, dated by this node's clock.
func (v View) ImpairmentOf(node string) Condition {
	report := v.Nodes[node]
	impairment := report.ReportedState().Impairment()
	offset, _ := v.ClockOffset(node, v.Self)
	impairment.Since = StampOf((-offset).Convert(impairment.Since.Time))
	return impairment
}

// CannotCommit reports whether clients are known to be unable to commit, even if the server is writable.
func (s State) CannotCommit() bool { return s.Impairment().ID != "" || s.Has(SemiSyncWait) }

// CausesFailover reports whether automatic failover replaces a primary that has this condition for long enough.
// Stalled commits alone do not count, because a lock or a large transaction causes them as well.
func (c Condition) CausesFailover() bool { return c.ID == DiskHung || c.ID == SQLPortUnreachable }

// ForceCommand is the operator's command for replacing a primary that cannot be demoted.
const ForceCommand = "resilver switch --force"

// impairedWrites explains why clients cannot commit on the recorded primary although it is running: its disk hangs, its
// SQL port is unreachable or its commits stall. The result is zero if none of these applies, or if something else
// explains why there are no writes, such as a role change.
func (v View) impairedWrites(maxAge time.Duration) Writes {
	if v.Primary == nil || v.Primary.ChangeInProgress() {
		return Writes{}
	}
	n := v.Nodes[v.Primary.Node]
	reported := n.ReportedState()
	impairment := reported.Impairment()
	running := n.Writable || !n.Reachable && !reported.Is(Dead)
	if impairment.ID == "" || !n.Fresh(maxAge) || !running {
		return Writes{}
	}

	w := Writes{Node: n.Node, Blocked: true, Reason: n.Node + ": " + impairment.Message(), Hint: impairment.HintOn(n.Node)}
	if disk := reported.Find(HostFault); disk.ID != "" && impairment.ID == CommitsStalled {
		w.Reason += ", because " + disk.Message()
		w.Hint = disk.HintOn(n.Node)
	}

	if impairment.ID == SQLPortUnreachable && n.Committing {
		w.Unknown = true
		w.Reason = n.Node + ": the replicas cannot connect to its SQL port, but some clients still commit"
	}

	switch blocked := reported.Get(FailoverBlocked); {
	case blocked.ID != "":
		w.Reason += "; automatic failover is blocked: " + blocked.Object
		w.Hint += ". Or " + blocked.Hint()
	case v.Primary.Lease != nil && impairment.CausesFailover():
		w.Hint += ". Otherwise resilver promotes a replica after policy.failover_after_stall; to do that now, run `" + ForceCommand + "` on any data node"
	default:
		w.Hint += ". To promote a replica instead, run `" + ForceCommand + "` on any data node"
	}
	return w
}

// withFullDisk marks the writes as unconfirmed if the primary's disk is full and it commits nothing. A statement that
// needs space in a tablespace fails instead of waiting, so no commit stalls, and the server looks like an idle one.
func (v View) withFullDisk(w Writes) Writes {
	primary := v.Nodes[w.Node]
	reported := primary.ReportedState()
	disk := cmp.Or(reported.Get(DiskFull), reported.Get(NoInodes))
	if w.Blocked || disk.ID == "" || primary.Committing {
		return w
	}

	return Writes{
		Node:    w.Node,
		Blocked: true,
		Unknown: true,
		Reason:  w.Node + " commits nothing, and writes may be failing, because " + disk.Message(),
		Hint:    disk.HintOn(w.Node),
	}.withProblemOf(w)
}

// SQLPortCondition returns [SQLPortUnreachable] if most other data nodes report that they cannot connect to this node's
// SQL port. Otherwise it returns the zero Condition, because the fault may be on the reporters' side. That doubt
// remains if there is only one reporter, even if it is the only replica. So its report is ignored if an arbiter (a node
// without mysqld) can connect. If no arbiter has reported yet, the single report counts. Waiting for an arbiter would
// let commits continue without semi-sync, which rules out a failover.
func (v View) SQLPortCondition(maxAge time.Duration) Condition {
	reporters := v.NamesWhere(func(name string, n NodeView) bool {
		return name != v.Self && n.Fresh(maxAge) && n.CannotConnectTo == v.Self
	})
	if 2*len(reporters) <= len(v.Nodes)-1 {
		return Condition{}
	}
	for _, arbiter := range v.Arbiters {
		if len(reporters) == 1 && arbiter.Fresh(maxAge) && arbiter.ConnectsTo == v.Self {
			return Condition{}
		}
	}
	return Condition{ID: SQLPortUnreachable, Object: v.Nodes[v.Self].SQLAddress}
}

// StepDown holds what a running primary knew when it stopped its own writes and asked for a failover. It replaces
// what the replicas have learned from lease renewals.
type StepDown struct {
	At Stamp `json:"at"`
	// Forced is set for `resilver switch --force`, which loses nothing without --lose.
	Forced bool `json:"forced,omitempty"`
	// Crashed is set if the cause is the exit of mysqld, under policy.failover_after_crash. Server is nil then.
	Crashed bool `json:"crashed,omitempty"`
	// Excluded holds the replicas that must not be promoted, and why.
	Excluded map[string]string `json:"excluded,omitempty"`
	// Server is nil if mysqld did not answer.
	Server *StepDownServer `json:"server,omitempty"`
}

// StepDownServer is the state of mysqld in a [StepDown].
type StepDownServer struct {
	// ServerID, Executed and Replicated are as in [Observation].
	ServerID   uint32 `json:"server_id"`
	Executed   string `json:"executed"`
	Replicated string `json:"replicated,omitempty"`
	// SemiSyncActive means that commits waited for replicas, and AckWait is the longest that one may have waited.
	SemiSyncActive bool          `json:"semi_sync_active,omitempty"`
	AckWait        time.Duration `json:"ack_wait,omitempty"`

	// Earlier is what it had executed well before its writes stopped; empty if unknown.
	Earlier string `json:"earlier,omitempty"`
	// Committed is the position of the completed commits just before it was fenced.
	Committed string `json:"committed"`
	// CommittedOlderBy is set if Committed is an earlier reading, because the last one included commits that still waited.
	CommittedOlderBy time.Duration `json:"committed_older_by,omitempty"`
	// EarlierRuns had begun before Committed was read.
	EarlierRuns NodeRuns `json:"earlier_runs,omitzero"`
	// ReadAt is when Committed was read, on each replica's own clock; nil if unknown. It stands in for a missing RunID.
	ReadAt NodeTimes `json:"read_at,omitempty"`
	// Final is the position after which no client can have received an OK; nil if that is unknown. It may include
	// commits that fencing has completed without an OK.
	Final *string `json:"final,omitempty"`
}

// StepDown returns what the primary recorded when it stopped its own writes and asked for the failover that is
// starting. It is nil if there is no such failover. p may be nil.
func (p *PrimaryRecord) StepDown() *StepDown {
	if p.Stage() != StageLeaseExpiring {
		return nil
	}
	return p.RoleChange.StepDown
}
