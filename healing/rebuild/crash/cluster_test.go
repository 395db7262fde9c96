package crash

import (
	"errors"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// The simulated cluster has three nodes. db1 is the primary, db2 is the node under test, and db3 is a healthy
// replica. The fault failover promotes db3. db1 is then down for oldPrimaryDowntime, comes back writable, and
// becomes a replica of db3 after the same time again.

const oldPrimaryDowntime = time.Minute

// oldPrimaryRejoined reports whether db1 has become a replica of db3.
func (h *harness) oldPrimaryRejoined() bool {
	return !h.failoverAt.IsZero() && h.now.Sub(h.failoverAt) > 2*oldPrimaryDowntime
}

// primaryRecord returns the primary as the cluster has recorded it.
func (h *harness) primaryRecord() *state.PrimaryRecord {
	switch {
	case h.promoted:
		return &state.PrimaryRecord{Node: "db2", ServerUUID: h.lastUUID}
	case !h.failoverAt.IsZero():
		return &state.PrimaryRecord{Node: "db3", ServerUUID: "u3"}
	}
	return &state.PrimaryRecord{Node: "db1", ServerUUID: "u1"}
}

// repointAfterFailover simulates a failover tool, which after a delay repoints every running replica to db3.
func (h *harness) repointAfterFailover() error {
	if h.failoverAt.IsZero() || h.now.Sub(h.failoverAt) < oldPrimaryDowntime/2 {
		return nil
	}
	if h.server == nil || h.server.source == nil || h.server.source.Host == "db3" {
		return nil
	}

	h.server.source.Host = "db3"
	return h.server.saveSource()
}

// sourceOf returns the node that a node replicates from, or an empty string if it has no source.
func (h *harness) sourceOf(node string) string {
	switch {
	case node == "db1" && h.oldPrimaryRejoined():
		return "db3"
	case node == "db1",
		node == "db3" && !h.failoverAt.IsZero(),
		node == "db2" && (h.promoted || h.isDetachedFormerPrimary()):
		return ""
	case node == "db2" && h.server != nil && h.server.source != nil:
		return h.server.source.Host
	}
	return "db1"
}

// View returns what gossip reports to db2.
func (h *harness) View() state.View {
	view := state.View{Self: "db2", Primary: h.primaryRecord(), Nodes: map[string]state.NodeView{}}
	for _, node := range []string{"db1", "db2", "db3"} {
		alive := node == "db2" || !h.isPartitioned() && !h.isDown(node)
		view.Nodes[node] = state.NodeView{Alive: alive, HasReport: true, Report: h.reportOf(node)}
	}
	return view
}

// reportOf returns the report that a node publishes by gossip.
func (h *harness) reportOf(node string) state.Report {
	report := modeltest.Server(node, h.sourceOf(node), primaryGTIDs).Report
	report.Time = state.StampOf(h.now)

	switch node {
	case "db1":
		report.Writable = report.Writable && !h.promoted
	case "db2":
		report.ServerUUID = h.lastUUID
		report.Reachable = h.server != nil
		report.Writable = false
		if report.Reachable {
			report.Writable = !h.server.access.ReadOnly
			report.Executed = h.server.executed
		}
		if !h.healthy {
			report.Health = state.HealthBroken
			report.Class = state.ClassDivergent
		}
	}
	return report
}

// isPartitioned reports whether db2 is isolated from the other nodes.
func (h *harness) isPartitioned() bool { return h.now.Before(h.partitionedUntil) }

// isDown reports whether a node is down, which only db1 is after a failover.
func (h *harness) isDown(node string) bool {
	return node == "db1" && !h.failoverAt.IsZero() && h.now.Sub(h.failoverAt) < oldPrimaryDowntime
}

// State returns a node's answer to a direct request for its state.
func (h *harness) State(node string) (model.PeerState, error) {
	if h.isPartitioned() || h.isDown(node) {
		return model.PeerState{}, errors.New("i/o timeout")
	}

	peer := modeltest.Server(node, h.sourceOf(node), primaryGTIDs)
	peer.Report = h.View().Nodes[node].Report
	peer.Contents.ExternalTablespaces = h.externalTablespaces()
	peer.Observation.At = h.now
	peer.Observation.ReadOnly = !peer.Report.Writable
	peer.Observation.SuperReadOnly = !peer.Report.Writable
	if h.purgedGTIDs != "" {
		peer.Observation.Purged = h.purgedGTIDs
		peer.Observation.Executed = modeltest.Union(primaryGTIDs, h.purgedGTIDs)
	}
	return peer, nil
}

// The following methods simulate Raft as the holder of a lease sees it. They serve leasesClient and leaseClient.

// Leases returns the replicated state: the lease, the history of rebuilds and the former primaries.
func (h *harness) Leases() model.ConsensusState {
	consensus := model.ConsensusState{
		ClusterID: "c1",
		Quorum:    !h.isPartitioned(),
		Leader:    "db1",
		Lease:     h.lease,
		History:   h.history,
		LastToken: h.token,
		Clock:     h.now,
	}
	if h.unreportedGrant.ID != "" {
		consensus.History = append([]model.Record{h.unreportedGrant}, h.history...)
	}

	if h.formerPrimary {
		consensus.FormerPrimaries = append(consensus.FormerPrimaries, localUUID)
	}
	if !h.failoverAt.IsZero() {
		consensus.FormerPrimaries = append(consensus.FormerPrimaries, "u1")
	}
	return consensus
}

// Acquire grants the lease to db2 and returns its token. A rebuild that is already in the history gets a new lease
// only if it was recorded as not attempted.
func (h *harness) Acquire(req model.LeaseRequest) (uint64, error) {
	if h.isPartitioned() {
		return 0, model.ErrNoQuorum
	}
	if h.lease != nil {
		return 0, &model.Refusal{Guard: "lease", Reason: "held"}
	}

	i := slices.IndexFunc(h.history, func(r model.Record) bool { return r.ID == req.ID })
	if h.unreportedGrant.ID == req.ID || i >= 0 && !h.history[i].NotAttempted {
		return 0, &model.Refusal{Guard: "lease", Reason: "it has already ended"}
	}
	if i >= 0 {
		h.history = slices.Delete(h.history, i, i+1)
	}

	h.token++
	h.unreportedGrant = model.Record{ID: req.ID, Token: h.token}
	h.lease = &model.LeaseInfo{
		Token:   h.token,
		Holder:  "db2",
		Donor:   req.Donor,
		ID:      req.ID,
		Trigger: req.Trigger,
		Phase:   model.PhaseCopying,
		Since:   state.StampOf(h.now),
	}
	return h.token, nil
}

func (h *harness) isLeaseHeld(token uint64) bool { return h.lease != nil && h.lease.Token == token }

// EnterCritical moves the lease to the critical phase, in which it does not expire.
func (h *harness) EnterCritical(token uint64) error {
	if h.isPartitioned() {
		return model.ErrNoQuorum
	}
	if !h.isLeaseHeld(token) {
		return model.ErrLeaseLost
	}

	h.lease.Phase = model.PhaseCritical
	return nil
}

// ReleaseLease releases the lease and adds rec to the history. If the lease has already ended, rec is accepted only
// to report a pending clone, or to replace such a report.
func (h *harness) ReleaseLease(token uint64, rec model.Record) error {
	if h.isPartitioned() {
		return model.ErrNoQuorum
	}

	rec.Token = token
	switch {
	case h.isLeaseHeld(token):
		if rec.Outcome == "" {
			h.violationf("the lease is released without an outcome")
		}
		h.lease = nil
		h.recordOutcome(rec)
	case h.unreportedGrant.Token == token && rec.CopyPending: // the lease has expired
		h.recordOutcome(rec)
	case len(h.history) > 0 && h.history[0].Token == token && h.history[0].CopyPending:
		h.history[0] = rec
	default:
		return model.ErrLeaseLost
	}
	return nil
}

// recordOutcome replaces the unreported grant with rec, at the head of the history.
func (h *harness) recordOutcome(rec model.Record) {
	h.unreportedGrant = model.Record{}
	h.history = append([]model.Record{rec}, h.history...)
}

// Confirm is the read barrier: it fails without a quorum.
func (h *harness) Confirm() error {
	if h.isPartitioned() {
		return model.ErrNoQuorum
	}
	return nil
}
