package crash

import (
	"errors"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// The cluster: db1 is the primary, db3 a healthy replica, until it takes its place. Then
// db1 is away for a while, accepts writes again when it comes back, and is made a replica
// of db3 in the end.

const oldPrimaryDowntime = time.Minute

func (h *harness) oldPrimaryRejoined() bool {
	return !h.failoverAt.IsZero() && h.now.Sub(h.failoverAt) > 2*oldPrimaryDowntime
}

// primaryRecord is the server that the group has on record.
func (h *harness) primaryRecord() *state.PrimaryRecord {
	switch {
	case h.promoted:
		return &state.PrimaryRecord{Node: "db2", ServerUUID: h.lastUUID}
	case !h.failoverAt.IsZero():
		return &state.PrimaryRecord{Node: "db3", ServerUUID: "u3"}
	}
	return &state.PrimaryRecord{Node: "db1", ServerUUID: "u1"}
}

// repointAfterFailover is what a failover tool does to the replicas that it reaches.
func (h *harness) repointAfterFailover() error {
	if h.failoverAt.IsZero() || h.server == nil || h.server.source == nil || h.server.source.Host == "db3" || h.now.Sub(h.failoverAt) < oldPrimaryDowntime/2 {
		return nil
	}
	h.server.source.Host = "db3"
	return h.server.saveSource()
}

// sourceOf is whom a server follows, empty for nobody.
func (h *harness) sourceOf(name string) string {
	switch {
	case name == "db1" && h.oldPrimaryRejoined():
		return "db3"
	case name == "db1", name == "db3" && !h.failoverAt.IsZero(), name == "db2" && (h.promoted || h.isDetachedFormerPrimary()):
		return ""
	case name == "db2" && h.server != nil && h.server.source != nil:
		return h.server.source.Host
	}
	return "db1"
}

func (h *harness) View() state.View {
	v := state.View{Self: "db2", Primary: h.primaryRecord(), Nodes: map[string]state.NodeView{}}
	for _, name := range []string{"db1", "db2", "db3"} {
		r := modeltest.Server(name, h.sourceOf(name), primaryGTIDs).Report
		r.Time = state.StampOf(h.now)
		switch name {
		case "db1":
			r.Writable = r.Writable && !h.promoted
		case "db2":
			if r.ServerUUID, r.Reachable, r.Writable = h.lastUUID, h.server != nil, false; r.Reachable {
				r.Writable, r.Executed = !h.server.access.ReadOnly, h.server.executed
			}
			if !h.healthy {
				r.Health, r.Class = state.HealthBroken, state.ClassDivergent
			}
		}
		v.Nodes[name] = state.NodeView{Alive: name == "db2" || !h.isPartitioned() && !h.isDown(name), HasReport: true, Report: r}
	}
	return v
}

// isPartitioned says that the network is cut.
func (h *harness) isPartitioned() bool { return h.now.Before(h.partitionedUntil) }

// isDown says that a node is dead.
func (h *harness) isDown(node string) bool {
	return node == "db1" && !h.failoverAt.IsZero() && h.now.Sub(h.failoverAt) < oldPrimaryDowntime
}

func (h *harness) State(name string) (model.PeerState, error) {
	if h.isPartitioned() || h.isDown(name) {
		return model.PeerState{}, errors.New("i/o timeout")
	}
	is := modeltest.Server(name, h.sourceOf(name), primaryGTIDs)
	is.Contents.ExternalTablespaces = h.externalTablespaces()
	if h.purgedGTIDs != "" {
		is.Observation.Purged, is.Observation.Executed = h.purgedGTIDs, modeltest.Union(primaryGTIDs, h.purgedGTIDs)
	}
	is.Report, is.Observation.At = h.View().Nodes[name].Report, h.now
	is.Observation.ReadOnly, is.Observation.SuperReadOnly = !is.Report.Writable, !is.Report.Writable
	return is, nil
}

// Raft, as far as a holder sees it.

func (h *harness) Leases() model.ConsensusState {
	l := model.ConsensusState{ClusterID: "c1", Quorum: !h.isPartitioned(), Leader: "db1", Lease: h.lease, History: h.history, LastToken: h.token, Clock: h.now}
	if g := h.unreportedGrant; g.ID != "" {
		l.History = append([]model.Record{g}, h.history...)
	}
	if h.formerPrimary {
		l.FormerPrimaries = append(l.FormerPrimaries, localUUID)
	}
	if !h.failoverAt.IsZero() {
		l.FormerPrimaries = append(l.FormerPrimaries, "u1")
	}
	return l
}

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
	h.lease = &model.LeaseInfo{Token: h.token, Holder: "db2", Donor: req.Donor, ID: req.ID, Trigger: req.Trigger, Phase: model.PhaseCopying, Since: state.StampOf(h.now)}
	return h.token, nil
}

func (h *harness) isLeaseHeld(token uint64) bool { return h.lease != nil && h.lease.Token == token }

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

func (h *harness) ReleaseLease(token uint64, rec model.Record) error {
	if h.isPartitioned() {
		return model.ErrNoQuorum
	}
	switch rec.Token = token; {
	case h.isLeaseHeld(token):
	case h.unreportedGrant.Token == token && rec.CopyPending: // its lease has expired
		h.unreportedGrant, h.history = model.Record{}, append([]model.Record{rec}, h.history...)
		return nil
	case len(h.history) > 0 && h.history[0].Token == token && h.history[0].CopyPending:
		h.history[0] = rec
		return nil
	default:
		return model.ErrLeaseLost
	}
	if rec.Outcome == "" {
		h.violationf("the lease is released without an outcome")
	}
	h.lease, h.unreportedGrant, h.history = nil, model.Record{}, append([]model.Record{rec}, h.history...)
	return nil
}

func (h *harness) Confirm() error {
	if h.isPartitioned() {
		return model.ErrNoQuorum
	}
	return nil
}
