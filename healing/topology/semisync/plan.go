package semisync

import (
	"maps"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// situation is what the primary knows in one round.
type situation struct {
	mode    state.SemiSyncMode // policy.semi_sync
	epoch   uint64             // of the record
	primary string
	server  state.Observation // of the primary
	// waitCount is how many replicas the server really waits for.
	waitCount int

	members  []string // the data nodes, including the primary
	view     state.View
	statuses map[string]model.SemiSyncStatus // of the replicas whose sidecars answered
	// disconnectedAt is when a replica last confirmed that its dump thread on the primary is a leftover.
	disconnectedAt map[string]time.Time

	blockedTooLong  bool // commits could not complete for policy.failover_after
	recentlyBlocked bool // commits have recently waited for long enough to need the last-resort replicas
	foreignClient   bool // hasUnexplainedClient has been true for a while
	mayRaise        bool // false for a while after replicas that looked healthy failed to acknowledge
}

// maxWaitFor returns how many acknowledgements a commit should wait for in a healthy cluster with this many data nodes.
// On MySQL that number lets a failover tolerate as many failed nodes as the quorum does. MariaDB can only wait for one
// replica.
func maxWaitFor(flavor string, nodes int) int {
	if flavor == "mariadb" {
		return 1
	}
	return max(1, (nodes-1)/2)
}

// maxWaitFor returns how many semi-sync acknowledgements a commit should wait for while this cluster is healthy.
func (s *situation) maxWaitFor() int { return maxWaitFor(s.server.Flavor, len(s.members)) }

// withImmediateChanges returns a copy of the semi-sync record with all changes that are safe to save at once. It
// updates which replicas should acknowledge commits, and how many acknowledgements a commit waits for. It may also
// lower Guaranteed, the number of replicas that are known to have every acknowledged commit. Raising Guaranteed and
// removing replicas need the replicas' confirmation, and are left to withConfirmedChanges.
func (s *situation) withImmediateChanges(current *state.ManagedSemiSync) *state.ManagedSemiSync {
	next := current.Clone()
	next.Mode = s.mode
	next.ForeignClient = s.foreignClient || current.ForeignClient && s.hasUnexplainedClient(current)

	for _, node := range current.Active() {
		s.considerLeaving(next, node)
	}
	for _, node := range slices.Sorted(maps.Keys(s.statuses)) {
		s.considerJoining(next, node)
	}
	next.WaitFor = s.waitFor(next)

	next.Guaranteed = min(next.Guaranteed, next.WaitFor, s.waitCount)
	if next.ForeignClient {
		next.Guaranteed = 0
	}
	return next
}

// considerLeaving decides whether node should stop acknowledging commits. If so, it sets the node's Leaving flag in
// next, the planned semi-sync record. If the node stops for a rebuild or repair (Healing), it also lowers next.WaitFor
// to fit the remaining replicas. A node that has lost its relay log in a restart can go on acknowledging.
// considerLeaving then clears its Run, which tells a failover not to rely on that log.
func (s *situation) considerLeaving(next *state.ManagedSemiSync, node string) {
	entry := next.Find(node)
	status, answered := s.statuses[node]
	others := slices.DeleteFunc(next.Active(), func(other string) bool { return other == node })

	switch {
	case node == s.primary, !slices.Contains(s.members, node), status.Exited:
		entry.Leaving = true

	case status.Healing:
		remaining := count(others, s.probablyAcknowledges)
		if status.Acknowledging && remaining < s.mode.MinWaitFor() {
			return
		}
		entry.Leaving = true
		next.WaitFor = min(next.WaitFor, max(remaining, s.mode.MinWaitFor()))

	case status.MustRefetch && entry.Same(status.Run):
		entry.Leaving = true // it can join again once its relay log is no longer needed

	case status.MustRefetch && entry.Known():
		entry.Run = state.Run{} // the recorded process and its relay log are gone

	case answered && !s.shouldAcknowledge(next, node) && !s.neededAsLastResort(next, node):
		// An ineligible replica is still a second copy of each commit, so it stays unless it can be spared.
		replacements := count(others, func(other string) bool { return s.ready(other) && s.shouldAcknowledge(next, other) })
		entry.Leaving = replacements >= max(1, next.WaitFor)
	}
}

// considerJoining decides whether node should start acknowledging commits, and updates next, the planned semi-sync
// record. The node starts if it is connected, has caught up and is needed. A node on which semi-sync was enabled
// outside resilver is added to next in any case. A node that next already requires to acknowledge is left alone. A node
// that was told to stop (Leaving) may be about to discard its relay log. considerJoining then clears its Run,
// which tells a failover not to rely on that log.
func (s *situation) considerJoining(next *state.ManagedSemiSync, node string) {
	if next.MustAcknowledge(node) {
		return
	}
	entry := next.Find(node)
	status := s.statuses[node]
	wanted := s.shouldAcknowledge(next, node) || s.neededAsLastResort(next, node)
	joins := status.Connected && status.HasPosition && !status.Healing && wanted
	mustKeepRelayLog := entry != nil && status.MustRefetch && entry.Same(status.Run)

	switch {
	case entry == nil && !status.Off && status.Known():
		// Semi-sync was enabled outside resilver, and the node may have acknowledged commits.
		next.Put(state.Acknowledger{Node: node, Leaving: !joins})
	case joins && status.MustRefetch && !mustKeepRelayLog:
		next.Put(state.Acknowledger{Node: node})
	case entry == nil && joins:
		next.Put(state.Acknowledger{Node: node, Run: status.Run})
	case entry == nil:
	case joins && !mustKeepRelayLog:
		entry.Leaving = false
	case status.Discarding, status.MustRefetch && !status.Connected: // an operator's START REPLICA would discard the relay log too
		entry.Run = state.Run{}
	}
}

// neededAsLastResort reports whether a replica that cannot apply its relay log should acknowledge commits anyway. Such
// a replica reports LastResort. It is needed if commits were recently blocked, or if record lists too few healthy
// replicas that acknowledge. A failover may then have to wait for this replica, but without it commits would block or
// be unprotected. A healthy replica that is briefly down still counts, because its outage may be the first sign of the
// primary's failure.
func (s *situation) neededAsLastResort(record *state.ManagedSemiSync, node string) bool {
	others := count(record.Active(), func(other string) bool {
		status := s.statuses[other]
		return status.IneligibleReason == "" && !status.Healing && (record.WaitFor > 0 || s.ready(other))
	})
	return s.statuses[node].LastResort && (s.recentlyBlocked || others < max(1, record.WaitFor))
}

// shouldAcknowledge reports whether a replica should acknowledge commits. A replica that reports an IneligibleReason
// should not. One in the primary's zone should not either, if the other zones have enough acknowledging replicas.
// Enough means more than a commit waits for. A failover can then do without the primary's whole zone.
func (s *situation) shouldAcknowledge(record *state.ManagedSemiSync, node string) bool {
	eligible := func(node string) bool { return s.statuses[node].IneligibleReason == "" }
	primaryZone := s.view.Nodes[s.primary].Zone
	if primaryZone == "" || s.view.Nodes[node].Zone != primaryZone {
		return eligible(node)
	}

	remote := count(record.Active(), func(other string) bool {
		zone := s.view.Nodes[other].Zone
		return zone != "" && zone != primaryZone && s.statuses[other].Acknowledging && eligible(other)
	})
	return eligible(node) && remote <= s.maxWaitFor()
}

// waitFor returns how many semi-sync acknowledgements each commit should wait for, given the replicas in the planned
// record next. It lowers the number if commits have been blocked for too long, and raises it when more replicas keep
// up.
func (s *situation) waitFor(next *state.ManagedSemiSync) int {
	active := next.Active()
	ready := count(active, s.ready)

	waitFor := next.WaitFor
	switch {
	case s.blockedTooLong:
		waitFor = max(s.mode.MinWaitFor(), min(waitFor-1, ready))
	case s.mayRaise:
		waitFor = max(waitFor, ready)
	}

	// The result drops at once when replicas leave, but reaches 0 only after commits have been blocked for too long.
	return min(waitFor, s.maxWaitFor(), max(1, len(active)))
}

// withConfirmedChanges returns a copy of the semi-sync record, updated with what the replicas have confirmed. It
// removes the replicas that were told to stop acknowledging commits and have done so. It notes the new run of
// replicas that have restarted. It also raises Guaranteed, the number of replicas that are known to have every
// acknowledged commit. Before saving the result, the caller must check that this many replicas have received the
// primary's current position; see Controller.requireReceived.
func (s *situation) withConfirmedChanges(current *state.ManagedSemiSync) *state.ManagedSemiSync {
	next := current.Clone()

	for _, entry := range current.Acknowledgers {
		status := s.statuses[entry.Node]
		keepsRelayLog := status.Known() && !status.MustRefetch
		switch {
		case entry.Leaving && s.confirmedOff(entry.Node):
			next.Remove(entry.Node)
		case !entry.Leaving && keepsRelayLog && s.needsNewRun(entry, status.Run):
			next.Find(entry.Node).Run = status.Run
		}
	}

	if !s.hasUnexplainedClient(current) {
		provable := min(next.WaitFor, s.waitCount, count(next.Active(), s.ready))
		next.Guaranteed = max(next.Guaranteed, provable)
	}
	return next
}

// needsNewRun reports whether an entry does not name the process that now runs on its node. An entry of release 0.6 gets
// its ID once no Raft leader can drop that again.
func (s *situation) needsNewRun(entry state.Acknowledger, run state.Run) bool {
	return !entry.Same(run) || entry.RunID == "" && run.RunID != "" && s.view.AllOfThisRelease()
}

// confirmedOff reports whether a node that was told to stop acknowledging commits is known to have stopped.
func (s *situation) confirmedOff(node string) bool {
	switch {
	case node == s.primary:
		return !s.server.MayAcknowledge()
	case !slices.Contains(s.members, node):
		return true // if it still acknowledges, it is detected as a semi-sync client from outside the cluster
	}

	status := s.statuses[node]
	disconnected := s.view.Nodes[node].ServerUUID != "" && !s.attached(node)
	return (status.Off || status.OffWhenDisconnected && disconnected) && status.Epoch == s.epoch
}

// ready reports whether a replica acknowledges commits and keeps up: it has received everything that the primary had
// logged when it asked for the replica's status.
func (s *situation) ready(node string) bool {
	status := s.statuses[node]
	return status.Acknowledging && status.HasPosition
}

// probablyAcknowledges reports whether a replica acknowledges commits and keeps up. If the replica's sidecar has not
// answered, the result is a guess. The guess is true if the replica is connected, and the primary has more semi-sync
// clients than the other replicas account for.
func (s *situation) probablyAcknowledges(node string) bool {
	if _, answered := s.statuses[node]; answered {
		return s.ready(node)
	}
	return s.attached(node) && s.server.SemiSync.Clients > count(s.members, s.acknowledges)
}

func (s *situation) acknowledges(node string) bool { return s.statuses[node].Acknowledging }

// attached reports whether the primary has a dump thread for the node.
func (s *situation) attached(node string) bool {
	return slices.Contains(s.server.Attached, s.view.Nodes[node].ServerUUID)
}

// hasUnexplainedClient reports whether a replica from outside the cluster seems to be connected with semi-sync. That is
// so if the primary counts more semi-sync clients than the cluster's nodes account for. A node accounts for one if it
// reports that it acknowledges commits. If the node does not report a connection, a dump thread for it on the primary
// may still account for one.
func (s *situation) hasUnexplainedClient(record *state.ManagedSemiSync) bool {
	explained := count(s.members, func(node string) bool {
		if status := s.statuses[node]; status.Connected {
			return status.Acknowledging
		}
		_, leftoverDumpThread := s.disconnectedAt[node]
		return s.attached(node) && (leftoverDumpThread || record.Find(node) != nil)
	})
	return s.server.SemiSync.Clients > explained
}

func count(nodes []string, matches func(string) bool) (n int) {
	for _, node := range nodes {
		if matches(node) {
			n++
		}
	}
	return n
}
