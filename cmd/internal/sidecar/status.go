package sidecar

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Status is the cluster as this node sees it.
func (d *daemon) Status(context.Context) (admin.Status, error) {
	view, group := d.gossip.View(), d.raft.State()
	first := d.decideFirstStart(view, group)
	if first.Reason != "" {
		n := view.Nodes[d.cfg.Node.Name] // whose server is down for no other cause
		n.Conditions, n.Outlook = state.State{Conditions: n.Conditions}.With(state.Condition{ID: state.WaitsToStart, Object: first.Reason}).Conditions, nil
		view.Nodes[d.cfg.Node.Name] = n
	}

	w := state.WritesOf(view, group.ClusterRecord(view.Self), d.maxReportAge())
	if serving := d.Serving(); w.Node == d.cfg.Node.Name && !w.Blocked && serving.WhyNotPrimary() != "" { // which knows more of its own server
		w = state.Writes{Reason: serving.WhyNotPrimary(), Hint: w.Hint, Unknown: serving.Observation.Writable() && !serving.Observation.OfflineMode}
	}

	out := d.clusterStatus(view, group, w)
	if first.Reason != "" {
		out.FirstStart = &first
	}
	for i, n := range out.Nodes {
		if n.Name == d.cfg.Node.Name {
			out.Nodes[i].Rows = admin.RowsOf(d.scanner.Status())
		}
	}
	out.Retry = d.healer.Retry()
	out.Secret = d.secret.findings()
	out.Verdict = admin.VerdictOf(out)
	return out, nil
}

// clusterStatus is the part of the status that gossip and Raft provide. It has no verdict yet.
func (s *member) clusterStatus(view state.View, group model.ConsensusState, w state.Writes) admin.Status {
	now := time.Now()
	out := admin.StatusOf(s.cfg.Cluster.Name, s.cfg.Node.Name, state.StampOf(now), group)
	if c := model.IsolationOf(view, group, now); c != nil {
		out.IsolatedSince, out.Reachable, out.Unreachable, out.Refused = c.Since, c.Reachable, c.Unreachable, c.Refused
	}

	for _, name := range view.Names() {
		n := view.Nodes[name]
		if !n.Fresh(s.maxReportAge()) {
			n.Report = n.AsUnreachable()
		}
		role := state.RoleOf(view, name, s.maxReportAge()).Role
		node := admin.NodeOf(n, role, group.ActiveLease())
		node.Source, node.Drill = state.SourceName(view, name), admin.DrillOf(group.History, name)
		out.Nodes = append(out.Nodes, node)
	}
	for _, name := range slices.Sorted(maps.Keys(view.Arbiters)) {
		out.Arbiters = append(out.Arbiters, admin.ArbiterOf(view.Arbiters[name], s.maxReportAge()))
	}

	out.Certificates = admin.CertificateWarnings(certificateExpiries(view), s.certificateRenewal(), now)
	out.NeverSeen = s.neverSeenAddresses()
	if w.Starting && len(out.NeverSeen) > 0 { // it may be an old cluster, of which only emptied nodes are up
		w = state.Writes{Reason: "no reachable node has data, but " + strings.Join(out.NeverSeen, ", ") + " may have some", Hint: "start those nodes, or restore the network"}
	}
	out.Writes = &w

	if l := group.Primary.CurrentLease(); l != nil {
		out.FailoverSeconds = new(l.FailoverAfter.Seconds())
	}
	out.Failover = view.Readiness(s.maxReportAge())
	out.SemiSync = admin.SemiSyncOf(s.semiSyncMode(), group.Primary, w.Blocked && view.Nodes[w.Node].SemiSync.Blocked)
	out.SemiSync.CheckAgainst(view, s.maxReportAge())
	return out
}

// decideFirstStart is what becomes of a server that waits for its first start; nothing of any other.
func (d *daemon) decideFirstStart(view state.View, group model.ConsensusState) policy.FirstStart {
	switch d.firstStartPhase() {
	case boot.PhaseWaiting:
		return d.secret.refuseWeakSecret(policy.FirstStartOf(view, group, d.gossip.NeverSeen(), d.maxReportAge()), view)
	case boot.PhaseExistingData:
		return d.secret.refuseWeakSecret(policy.AdoptionOf(view, group, d.gossip.NeverSeen(), d.maxReportAge()), view)
	case boot.PhaseDataArrived:
		return policy.FirstStart{Role: state.RoleUnknown, Reason: policy.ReasonDataAppeared}
	}
	return policy.FirstStart{}
}

// firstStartCondition is what a first start does once it is known whose data the node gets.
func (s *Sidecar) firstStartCondition() state.Condition {
	switch phase := s.firstStartPhase(); {
	case phase == boot.PhaseBootstrapping:
		return state.Condition{ID: state.Starting, Object: "it is initialising the cluster's data"}
	case phase.IsFirstPrimary():
		return state.Condition{ID: state.Starting, Object: "it is becoming the primary"}
	case phase == boot.PhaseJoining:
		return s.provisioningCondition()
	}
	return s.installationCondition(s.firstStartPhase())
}

// rebuildRequester is who wants a rebuild. A container asks for its first copy as root, and with no wishes.
func (d *daemon) rebuildRequester(r admin.RebuildRequest) string {
	if phase, _ := boot.FirstStart(d.cfg.StateDir); phase == boot.PhaseJoining && r.Provision && r.From+r.Method == "" && len(r.Override) == 0 {
		return policy.ByFirstStart
	}
	return r.By
}
