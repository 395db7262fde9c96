package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
)

// ackWaitLimit is how long commits may be blocked before that is reported. A replica that
// reconnects needs less.
const ackWaitLimit = 3 * time.Second

// ackWait tracks how long a source's commits have been blocked. It is zero while they are not.
type ackWait struct {
	since        time.Time
	acknowledged int // [SemiSync.Acknowledged] at that time
}

// TooFewReplicas reports whether fewer semi-sync replicas are connected than commits wait for. The next commit will
// then block, even if none is waiting now.
func (s SemiSync) TooFewReplicas() bool {
	return s.On && !s.FellBackToAsync && !s.SkipsWait && s.Clients < s.RequiredAcks
}

// next returns w updated with the probe obs. w.since is the time since which commits have waited for a semi-sync
// acknowledgement. It restarts whenever a commit has been acknowledged, and is cleared once semi-sync no longer blocks
// commits.
func (w ackWait) next(obs *Observation, now time.Time) ackWait {
	sync := obs.SemiSync
	active := obs.Writable() && sync.On && !sync.FellBackToAsync
	blocked := sync.Waiting != 0 || sync.TooFewReplicas()

	switch {
	case !obs.Reachable && obs.Failure != FailureDown: // a failed probe says nothing about commits
		return w
	case !active || !blocked:
		return ackWait{}
	case w.since.IsZero() || sync.Acknowledged != w.acknowledged:
		return ackWait{since: now, acknowledged: sync.Acknowledged}
	}
	return w
}

// conditions returns [SemiSyncWait] if this node is the primary and its commits have waited for a semi-sync
// acknowledgement for at least ackWaitLimit.
func (w ackWait) conditions(obs *Observation, role Role, now time.Time) []Condition {
	if role != RolePrimary || !obs.Reachable || w.since.IsZero() || now.Sub(w.since) < ackWaitLimit {
		return nil
	}
	connected := fmt.Sprintf("semi-sync replicas: %d connected, %d required", obs.SemiSync.Clients, obs.SemiSync.RequiredAcks)
	return []Condition{{ID: SemiSyncWait, Since: StampOf(w.since), Object: connected}}
}

// SemiSyncReport is what other nodes need to explain blocked or unprotected commits. It is separate
// from the conditions, because release 0.6 reads it, and may leave SemiSyncWait out.
type SemiSyncReport struct {
	Blocked bool `json:"blocked,omitempty"` // this primary has SemiSyncWait
	TooFew  bool `json:"too_few,omitempty"` // and fewer semi-sync replicas than it waits for
	// FellBackToAsync is true if semi-sync is enabled on this primary, but commits no longer wait for a replica.
	FellBackToAsync bool `json:"async,omitempty"`
	// SourceOff is true if this server is writable, and has the semi-sync source side loaded but disabled.
	SourceOff bool `json:"source_off,omitempty"`
	// Off is true if this replica will not acknowledge until the replica side is enabled and its
	// receiver reconnects. NoPlugin says that it lacks the plugin for that.
	Off      bool `json:"off,omitempty"`
	NoPlugin bool `json:"no_plugin,omitempty"`
	// OldNames is true if the variables are called master and slave, as on MariaDB and with MySQL's
	// older plugins.
	OldNames bool `json:"old_names,omitempty"`
}

// semiSyncReport returns the semi-sync problems that this node tells the other nodes about in its gossip report. The
// result is zero unless commits are blocked, or semi-sync is off or unavailable on this server.
func semiSyncReport(s State, obs *Observation) SemiSyncReport {
	sync := obs.SemiSync
	src := obs.Source()
	switch {
	case s.Has(SemiSyncWait):
		return SemiSyncReport{
			Blocked:  true,
			TooFew:   sync.TooFewReplicas(),
			OldNames: strings.Contains(sync.SourceVariable, "master"),
		}
	case s.Role == RolePrimary && sync.FellBackToAsync:
		return SemiSyncReport{FellBackToAsync: true}
	case src == nil && obs.Writable() && sync.SourceVariable != "" && !sync.On:
		return SemiSyncReport{SourceOff: true}
	case src == nil || sync.Replica:
		return SemiSyncReport{}
	case sync.ReplicaVariable == "":
		return SemiSyncReport{NoPlugin: true}
	case !sync.ReplicaEnabled || src.Receiver.Running == ThreadRunning:
		return SemiSyncReport{Off: true, OldNames: strings.Contains(sync.ReplicaVariable, "slave")}
	}
	return SemiSyncReport{}
}

// WhyUnprotected says why a failover could lose the writes that some server is taking, whatever the Raft record says
// about semi-sync: the server is not the recorded primary, or its semi-sync is off. Otherwise it returns "". The gossip
// reports are checked because the record is updated with a delay, and not at all without quorum.
func (v View) WhyUnprotected(maxAge time.Duration) string {
	for _, name := range v.otherWriters("", maxAge) {
		n := v.Nodes[name]
		switch {
		case v.Primary != nil && v.Primary.RoleChange != nil && n.Epoch < v.Primary.Epoch: // the report may predate a role change
		case !v.Primary.Matches(n):
			return name + " is writable, but is not the recorded primary"
		case n.SemiSync.SourceOff, n.SemiSync.FellBackToAsync:
			return "semi-sync is off on " + name
		}
	}
	return ""
}

// setSourceSideSQL returns the SQL statement that turns semi-sync ON or OFF on a source, for use in a hint.
func (r SemiSyncReport) setSourceSideSQL(value string) string {
	if r.OldNames {
		return "SET GLOBAL rpl_semi_sync_master_enabled=" + value
	}
	return "SET GLOBAL rpl_semi_sync_source_enabled=" + value
}

// enableReplicaSideSQL returns the SQL statement that enables semi-sync on a replica, for use in a hint.
func (r SemiSyncReport) enableReplicaSideSQL() string {
	if r.OldNames {
		return "SET GLOBAL rpl_semi_sync_slave_enabled=ON"
	}
	return "SET GLOBAL rpl_semi_sync_replica_enabled=ON"
}

// withBlockedCommits adds to w that commits on the primary, w.Node, are waiting for a semi-sync acknowledgement, with a
// fix for each replica. Any problem that w already describes comes after that. If no commits are blocked, it returns w
// unchanged.
func (v View) withBlockedCommits(w Writes, maxAge time.Duration) Writes {
	primary := v.Nodes[w.Node]
	if !primary.SemiSync.Blocked {
		return w
	}
	var fixes []string
	hasReleaseHint := false
	managed := v.Primary.ManagedSemiSync()
	for _, name := range v.NamesWhere(func(name string, _ NodeView) bool { return name != w.Node }) {
		n := v.Nodes[name]
		why := v.whyNoAck(n, primary, maxAge)
		fix := ""
		if managed == nil { // otherwise resilver releases the commits
			fix = releaseCommitsHint(n, primary)
		}
		switch {
		case why != "":
			fixes = append(fixes, name+" "+why)
		case fix != "" && !hasReleaseHint:
			fixes = slices.Insert(fixes, 0, fix)
			hasReleaseHint = true
		case fix == "":
			fixes = append(fixes, name+" is connected: if it does not acknowledge, check its disk and network")
		}
	}
	if len(v.Nodes) == 1 {
		fixes = append(fixes, "the cluster has no replica: "+AddServersHint)
	}
	fixes = append(fixes, lastResortHint(managed, primary))

	blocked := Writes{Node: w.Node, Blocked: true, Hint: strings.Join(fixes, ". "),
		Reason: "commits on " + w.Node + " are waiting for a semi-sync acknowledgement"}
	return blocked.withProblemOf(w)
}

// lastResortHint returns the advice on how commits that wait for semi-sync can continue if no replica can acknowledge
// them. managed is nil unless resilver manages semi-sync.
func lastResortHint(managed *ManagedSemiSync, primary NodeView) string {
	noQuorum := fmt.Sprintf(". That needs a quorum of sidecars; without one, run `%s` on %s", primary.SemiSync.setSourceSideSQL("OFF"), primary.Node)

	switch {
	case managed == nil:
		return fmt.Sprintf("As a last resort, run `%s` on %s; a failover can then lose writes until you turn semi-sync on again",
			primary.SemiSync.setSourceSideSQL("OFF"), primary.Node)
	case managed.Mode == SemiSyncStrict:
		return "As a last resort, run `resilver config set policy.semi_sync=auto` on " + primary.Node + "; writes then continue unprotected, and automatic failover is suspended" + noQuorum
	}
	return "Otherwise resilver lets writes continue unprotected after policy.failover_after" + noQuorum
}

// unlessCloneNeeded follows the advice to rejoin: waiting commits block a clone of the primary.
const unlessCloneNeeded = " (if the rejoin needs a clone of the primary, first release the commits with another fix)"

// whyNoAck says why a node does not acknowledge the primary's commits, and how to fix that. The
// text continues a sentence that begins with the node's name. It is empty if nothing is known.
func (v View) whyNoAck(n, primary NodeView, maxAge time.Duration) string {
	s := n.ReportedState()
	run := func(quotedCommand string) string { return fmt.Sprintf("run `%s` on %s", quotedCommand, n.Node) }
	connection := Condition{} // MariaDB's statements must name the connection
	if n.Flavor == mariadb {
		connection.Channel = n.Channel
	}
	sql := func(text string) string { return connection.render(text, connection.quotedArgument, nil) }
	managed := v.Primary.ManagedSemiSync() != nil
	source, sourceIsMember := sourceOf(v, n)
	receiverFault := s.first(func(c Condition) bool { return c.Thread == receiver })

	switch {
	case !n.Fresh(maxAge):
		return "is unreachable: start its host, mysqld and sidecar, or restore the network"
	case s.Has(Rebuilding):
		return "is being rebuilt or rejoined, and can acknowledge afterwards"
	case s.Is(Dead):
		return "is down: start its mysqld"
	case !n.Reachable:
		return "does not answer its sidecar: check its mysqld"
	case n.Channels == 0 && gtidsAhead(n, primary) > 0:
		return fmt.Sprintf("has errant transactions, and cannot rejoin until %s has committed %d more, because GTIDs must not be reused", primary.Node, gtidsAhead(n, primary))
	case n.Channels == 0 && s.Has(ErrantTransactions), s.Has(AheadOfPrimary):
		return "has errant transactions: " + run("resilver rejoin") + " to archive them and replicate from " + primary.Node + unlessCloneNeeded
	case !pointsTo(n, primary) && sourceIsMember && pointsTo(source, primary) && s.Replicates():
		return "replicates from " + source.Node + ", and only direct replicas acknowledge"
	case !pointsTo(n, primary):
		return "does not replicate from " + primary.Node + ": " + run("resilver rejoin") + unlessCloneNeeded
	case n.SemiSync.NoPlugin && !managed:
		return "lacks the semi-sync replica plugin: load and enable it in the option file, and restart its mysqld"
	case receiverFault.ID == ReceiverStopped || receiverFault.ID == ThreadsStopped:
		start := sql("START REPLICA[ {channel}]")
		if n.SemiSync.Off && !managed {
			start = n.SemiSync.enableReplicaSideSQL() + "; " + start
		}
		return "has a stopped I/O thread: " + run(start)
	case receiverFault.ID != "":
		return "is not receiving transactions: " + s.MessageFor(receiverFault)
	case managed && (n.SemiSync.Off || n.SemiSync.NoPlugin):
		return "does not acknowledge yet: it starts once it has caught up, unless `resilver doctor` names an obstacle"
	case n.SemiSync.Off:
		return "has semi-sync off: " + run(n.SemiSync.enableReplicaSideSQL()+sql("; STOP REPLICA[ {channel}] IO_THREAD; START REPLICA[ {channel}] IO_THREAD"))
	}
	return ""
}

// gtidsAhead returns how far the GTIDs that the MariaDB node n wrote itself are ahead of the primary's sequence number
// in the same domain. It returns the largest such difference, or 0. A node that is ahead cannot rejoin yet, because the
// primary would reuse those numbers: see mysql.ReusableGTIDs.
func gtidsAhead(n, primary NodeView) (most int64) {
	if n.Flavor != mariadb || primary.Executed == "" {
		return 0
	}

	for own := range gtidset.Intervals(LastGTIDsOf(n.Executed, n.ServerUUID)) {
		domain := own.Source.Domain()
		ahead := int64(own.Last)
		for s := range gtidset.Intervals(primary.Executed) {
			if s.Source.Domain() == domain {
				ahead = min(ahead, int64(own.Last)-int64(s.Last))
			}
		}
		most = max(most, ahead)
	}
	return most
}

// releaseCommitsHint returns the fix for commits that stay blocked although enough semi-sync replicas, such as n, are
// connected. It returns "" if no fix is known.
//
// A replica that reconnects does not acknowledge what it had received before, but its acknowledgement of a later commit
// releases the earlier ones. So on MySQL the fix is to log one more commit. On MariaDB no later commit can be logged
// once a second commit group waits, so semi-sync must be turned off for a moment. That is advised only if the replica
// has all waiting commits. (Tried on MySQL 9.7 and MariaDB 10.11.)
func releaseCommitsHint(n, primary NodeView) string {
	const why = "a replica does not acknowledge commits that it received before it reconnected"
	newest := cmp.Or(primary.LastGTIDs, LastGTIDsOf(primary.Executed, primary.ServerUUID))
	switch {
	case primary.SemiSync.TooFew:
		return ""
	case primary.Flavor != mariadb:
		return fmt.Sprintf("%s is connected, but %s: run `FLUSH ERROR LOGS` on %s, which is logged as one more commit and releases them; if it hangs, check the disk and network of %[1]s",
			n.Node, why, primary.Node)
	case ContainsGTID(n.Executed, newest):
		return fmt.Sprintf("%s has the waiting commits, but %s: run `%s; %s` on %s to release them",
			n.Node, why, primary.SemiSync.setSourceSideSQL("OFF"), primary.SemiSync.setSourceSideSQL("ON"), primary.Node)
	}
	return ""
}
