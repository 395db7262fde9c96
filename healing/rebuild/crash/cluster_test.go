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

const awayFor = time.Minute

func (w *harness) rejoined() bool { return !w.moved.IsZero() && w.now.Sub(w.moved) > 2*awayFor }

// leads is the server that the group has on record.
func (w *harness) leads() *state.PrimaryRecord {
	switch {
	case w.promoted:
		return &state.PrimaryRecord{Node: "db2", ServerUUID: w.id}
	case !w.moved.IsZero():
		return &state.PrimaryRecord{Node: "db3", ServerUUID: "u3"}
	}
	return &state.PrimaryRecord{Node: "db1", ServerUUID: "u1"}
}

// repoint is what a failover tool does to the replicas that it reaches.
func (w *harness) repoint() error {
	if w.moved.IsZero() || w.server == nil || w.server.source == nil || w.server.source.Host == "db3" || w.now.Sub(w.moved) < awayFor/2 {
		return nil
	}
	w.server.source.Host = "db3"
	return w.server.keep()
}

// source is whom a server follows, empty for nobody.
func (w *harness) source(name string) string {
	switch {
	case name == "db1" && w.rejoined():
		return "db3"
	case name == "db1", name == "db3" && !w.moved.IsZero(), name == "db2" && (w.promoted || w.alien()):
		return ""
	case name == "db2" && w.server != nil && w.server.source != nil:
		return w.server.source.Host
	}
	return "db1"
}

func (w *harness) View() state.View {
	v := state.View{Self: "db2", Primary: w.leads(), Nodes: map[string]state.NodeView{}}
	for _, name := range []string{"db1", "db2", "db3"} {
		r := modeltest.Server(name, w.source(name), allSet).Report
		r.Time = state.StampOf(w.now)
		switch name {
		case "db1":
			r.Writable = r.Writable && !w.promoted
		case "db2":
			if r.ServerUUID, r.Reachable, r.Writable = w.id, w.server != nil, false; r.Reachable {
				r.Writable, r.Executed = !w.server.open.ReadOnly, w.server.executed
			}
			if !w.sound {
				r.Health, r.Class = state.HealthBroken, state.ClassDivergent
			}
		}
		v.Nodes[name] = state.NodeView{Alive: name == "db2" || !w.alone() && !w.away(name), HasReport: true, Report: r}
	}
	return v
}

// alone says that the network is cut.
func (w *harness) alone() bool { return w.now.Before(w.cut) }

// away says that a node is dead.
func (w *harness) away(node string) bool {
	return node == "db1" && !w.moved.IsZero() && w.now.Sub(w.moved) < awayFor
}

func (w *harness) State(name string) (model.PeerState, error) {
	if w.alone() || w.away(name) {
		return model.PeerState{}, errors.New("i/o timeout")
	}
	is := modeltest.Server(name, w.source(name), allSet)
	is.Contents.ExternalTablespaces = w.tablespaces()
	if w.purged != "" {
		is.Observation.Purged, is.Observation.Executed = w.purged, modeltest.Union(allSet, w.purged)
	}
	is.Report, is.Observation.At = w.View().Nodes[name].Report, w.now
	is.Observation.ReadOnly, is.Observation.SuperReadOnly = !is.Report.Writable, !is.Report.Writable
	return is, nil
}

// Raft, as far as a holder sees it.

func (w *harness) Leases() model.ConsensusState {
	l := model.ConsensusState{ClusterID: "c1", Quorum: !w.alone(), Leader: "db1", Lease: w.lease, History: w.history, LastToken: w.token, Clock: w.now}
	if g := w.untold; g.ID != "" {
		l.History = append([]model.Record{g}, w.history...)
	}
	if w.former {
		l.FormerPrimaries = append(l.FormerPrimaries, uuid)
	}
	if !w.moved.IsZero() {
		l.FormerPrimaries = append(l.FormerPrimaries, "u1")
	}
	return l
}

func (w *harness) Acquire(req model.LeaseRequest) (uint64, error) {
	if w.alone() {
		return 0, model.ErrNoQuorum
	}
	if w.lease != nil {
		return 0, &model.Refusal{Guard: "lease", Reason: "held"}
	}
	i := slices.IndexFunc(w.history, func(r model.Record) bool { return r.ID == req.ID })
	if w.untold.ID == req.ID || i >= 0 && !w.history[i].NotAttempted {
		return 0, &model.Refusal{Guard: "lease", Reason: "it has already ended"}
	}
	if i >= 0 {
		w.history = slices.Delete(w.history, i, i+1)
	}
	w.token++
	w.untold = model.Record{ID: req.ID, Token: w.token}
	w.lease = &model.LeaseInfo{Token: w.token, Holder: "db2", Donor: req.Donor, ID: req.ID, Trigger: req.Trigger, Phase: model.PhaseCopying, Since: state.StampOf(w.now)}
	return w.token, nil
}

func (w *harness) holds(token uint64) bool { return w.lease != nil && w.lease.Token == token }

func (w *harness) EnterCritical(token uint64) error {
	if w.alone() {
		return model.ErrNoQuorum
	}
	if !w.holds(token) {
		return model.ErrLeaseLost
	}
	w.lease.Phase = model.PhaseCritical
	return nil
}

func (w *harness) ReleaseLease(token uint64, rec model.Record) error {
	if w.alone() {
		return model.ErrNoQuorum
	}
	switch rec.Token = token; {
	case w.holds(token):
	case w.untold.Token == token && rec.CopyPending: // its lease has expired
		w.untold, w.history = model.Record{}, append([]model.Record{rec}, w.history...)
		return nil
	case len(w.history) > 0 && w.history[0].Token == token && w.history[0].CopyPending:
		w.history[0] = rec
		return nil
	default:
		return model.ErrLeaseLost
	}
	if rec.Outcome == "" {
		w.wrong("the lease is released without an outcome")
	}
	w.lease, w.untold, w.history = nil, model.Record{}, append([]model.Record{rec}, w.history...)
	return nil
}

func (w *harness) Confirm() error {
	if w.alone() {
		return model.ErrNoQuorum
	}
	return nil
}
