package doctor

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Failover holds the facts about automatic failover, as this node sees them.
type Failover struct {
	Auto             bool                // policy.failover is auto
	Primary          string              // the recorded primary; empty if there is no record
	Lease            *state.PrimaryLease // the recorded primary lease
	NoLeaseCondition state.Condition     // the reason that the primary reports for having no lease
	Exceptions       state.Exceptions    // of the primary
	Suspended        bool                // managed semi-sync does not protect writes
	StandbyRunning   bool                // the fence process is running on this node
	OtherTools       []string            // signs that another tool promotes replicas
	MissingGrant     string              // the GRANT that is needed to move scheduled events to this node
}

// FailoverOf returns the facts that follow from the primary's record, which may be nil, and from gossip. own are the
// latest exceptions of the node self.
func FailoverOf(self string, record *state.PrimaryRecord, view state.View, own state.Exceptions) Failover {
	if record == nil {
		return Failover{}
	}

	primary := view.Nodes[record.Node]
	facts := Failover{
		Primary:          record.Node,
		Lease:            record.CurrentLease(),
		NoLeaseCondition: primary.ReportedState().Get(state.FailoverInactive),
		Exceptions:       record.Exceptions(),
		Suspended:        record.SemiSync != nil && !record.SemiSync.Protected(),
	}
	if record.Node == self {
		facts.Exceptions = own // newer than the record
	}
	return facts
}

// checkFailover adds findings on whether resilver would replace a failed primary automatically, and whether
// acknowledged writes could be lost then. durable means that the servers' settings allow a lossless failover. If
// automatic failover is on, it also checks two things on the given node. First, the fence process must be running
// (failover.StandbyRunning). That process can fence a primary even while the sidecar is dead. Second, the node must
// have the privileges to take over the primary's scheduled events.
func (f *Findings) checkFailover(node string, failover Failover, durable bool) {
	const id = "failover"

	lease := failover.Lease
	switch {
	case !failover.Auto && len(failover.OtherTools) > 0:
		f.Pass(id, "automatic failover is off (policy.failover is never), which is correct because another failover tool is in use: %s",
			joinNames(failover.OtherTools))
	case !failover.Auto:
		f.Pass(id, "automatic failover is off (policy.failover is never): if the primary fails, you or another tool must promote a replica")
	case len(failover.OtherTools) > 0:
		f.Warn(id, "policy.failover is auto, but another failover tool may also promote a replica: "+joinNames(failover.OtherTools),
			"use only one: run `resilver config set policy.failover=never`, or turn off failover in the other tool")
	case failover.NoLeaseCondition.ID != "":
		f.Warn(id, "the primary: "+failover.NoLeaseCondition.Message(), failover.NoLeaseCondition.HintOn(failover.Primary))
	case lease == nil:
		f.Warn(id, "policy.failover is auto on "+node+", but the primary has not acquired the primary lease",
			"run `resilver config set policy.failover=auto` to set it on all nodes, then check `resilver status` for other problems")
	case failover.Suspended:
		// checkManagedSemiSync has already warned about this.
	case lease.SemiSync == nil:
		f.Pass(id, "resilver fails over %s after the primary fails; without semi-sync, the new primary lacks any transactions that no replica received, and resilver preserves them when the former primary returns",
			state.FormatDuration(lease.FailoverAfter))
	case !lease.SemiSyncOutlasts(0):
		f.Warn(id, fmt.Sprintf("semi-sync stops waiting for replicas before the primary lease (%s) expires: a failover may lose acknowledged writes", state.FormatDuration(lease.TTL())),
			fmt.Sprintf("on the primary, set the semi-sync timeout above %d ms and keep wait_no_replica on", lease.TTL()/time.Millisecond))
	case !durable:
		f.Pass(id, "resilver fails over %s after the primary fails; acknowledged writes may be lost, see the semi-sync and durability warnings",
			state.FormatDuration(lease.FailoverAfter))
	default:
		f.Pass(id, "resilver fails over %s after the primary fails, and no acknowledged write is lost%s",
			state.FormatDuration(lease.FailoverAfter), failover.Exceptions.Caveat())
	}

	if !failover.Auto {
		return
	}
	if !failover.StandbyRunning {
		f.Warn("fence", "no fence process is running on "+node+", so there is no automatic failover while it is the primary", state.StartFenceHint(node))
	}
	if lease != nil && len(lease.Events) > 0 && failover.MissingGrant != "" {
		f.Warn("failover-events", "the primary's scheduled events would not run on "+node+" after a failover", "run as root on the primary: "+failover.MissingGrant)
	}
}

// checkDurabilityExceptions warns about the writes that a switchover or failover can lose although semi-sync works,
// such as writes to schemas that are not in the binary log. It checks the primary, and also this node, which may be
// promoted. A warning that applies to both nodes is reported only for the primary.
func (f *Findings) checkDurabilityExceptions(facts Facts) {
	warnings := append(facts.Failover.Exceptions.Warnings(facts.primary()), facts.Exceptions.Warnings(facts.Node)...)

	reported := map[string]bool{}
	for _, w := range warnings {
		if !reported[w.ID] {
			f.Warn(w.ID, w.Text, w.Fix)
		}
		reported[w.ID] = true
	}
}

// checkKeylessTables warns about tables in which a replica has to search for each row that a transaction changes.
func (f *Findings) checkKeylessTables(facts Facts) {
	if len(facts.Keyless) == 0 {
		return
	}

	f.Warn("keyless-tables", "these tables have no primary key: "+state.OneLine(model.AbbreviateList(facts.Keyless))+
		". A replica may need hours to apply a large UPDATE or DELETE on them, and a failover waits for that",
		"on the primary, run `ALTER TABLE name ADD PRIMARY KEY (columns)` for each")
}

// checkUnmanagedReplicas warns about this server's replicas that have no sidecar, because a switchover or failover does
// not repoint them.
func (f *Findings) checkUnmanagedReplicas(facts Facts) {
	if facts.Unmanaged == "" {
		return
	}

	when := "to repoint them to the primary"
	if facts.PrimaryAddress == "" {
		when = "after a switchover or failover"
	}
	f.Warn("unmanaged-replicas", facts.Node+" has replicas without a sidecar, which resilver does not repoint: "+facts.Unmanaged,
		when+", run `"+state.RepointStatement(facts.Server.Flavor, facts.PrimaryAddress)+"` on each")
}
