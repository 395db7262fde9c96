package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// systemicPeers describes the other replicas that diverged at the same GTID as the local node, or at about the same
// time (the configuration key policy.systemic_window). Such faults share an upstream cause that no rebuild fixes,
// however long ago they began (invariant 7 in docs/architecture.md). Purged binary logs do not count: that fault
// concerns one replica only.
func systemicPeers(in Input, now time.Time) []string {
	local := in.State.Divergence()
	if local.ID == "" || in.systemicNeedsFacts() {
		return nil
	}

	search := systemicSearch{in: in, now: now, gtid: local.GTID, since: local.Since.Time, found: map[string]string{}}
	if search.since.IsZero() {
		search.since = now // the fault was just detected
	}

	primary := in.LocalRole().Primary
	for name, node := range in.View.Nodes {
		if node.HasReport {
			search.addIfDiverged(name, in.View.StateOf(name, primary, in.Policy.MaxReportAge))
		}
	}
	if in.Facts != nil { // direct responses are newer than gossip
		for _, donor := range in.Facts.Donors {
			if donor.State != nil {
				search.addIfDiverged(donor.Node, donor.State.State(donor.Node, primary))
			}
		}
	}
	for _, rec := range in.Lease.History {
		search.addIfRebuiltForDivergence(rec)
	}

	peers := make([]string, 0, len(search.found))
	for _, name := range in.View.Names() {
		if search.found[name] != "" {
			peers = append(peers, search.found[name])
		}
	}
	return peers
}

// systemicSearch collects the nodes whose divergence coincides with that of the local node.
type systemicSearch struct {
	in    Input
	now   time.Time
	gtid  string            // where the local node diverged
	since time.Time         // when the local node diverged
	found map[string]string // descriptions by node name
}

// addIfDiverged adds another node to s.found if its replication has diverged together with the local node's: at the
// same GTID, or at about the same time. current is that node's state.
func (s *systemicSearch) addIfDiverged(node string, current state.State) {
	fault := current.Divergence()
	if fault.ID == "" || node == s.in.View.Self {
		return
	}

	sameGTID := fault.GTID != "" && fault.GTID == s.gtid
	if sameGTID || s.withinWindow(node, fault.Since) {
		s.found[node] = fmt.Sprintf("%s (%s since %s)", node, fault.ID, fault.Since)
	}
}

// addIfRebuiltForDivergence adds the node of a history record to s.found, if it was rebuilt because it diverged at
// about the same time as the local node. It keeps an existing entry for that node.
func (s *systemicSearch) addIfRebuiltForDivergence(rec model.Record) {
	fault := rec.Cause.State().Divergence()
	if fault.ID == "" || rec.Node == s.in.View.Self {
		return
	}

	since := cmp.Or(fault.Since, rec.Started)
	if s.withinWindow(rec.Node, since) && s.found[rec.Node] == "" {
		s.found[rec.Node] = fmt.Sprintf("%s (%s since %s, rebuild started %s)", rec.Node, fault.ID, since, rec.Started)
	}
}

// withinWindow reports whether the time t, read from the given node's clock, is close to the start of the local node's
// fault. The configuration key policy.systemic_window says how close.
func (s *systemicSearch) withinWindow(node string, t state.Stamp) bool {
	distance := t.Sub(s.since)

	peer := s.in.View.Nodes[node]
	if peer.Fresh(s.in.Policy.MaxReportAge) && !peer.Time.IsZero() {
		// A clock that is skewed now may have been correct at t, so try with and without the correction.
		if skew := peer.Time.Add(peer.Age).Sub(s.now); skew.Abs() > model.MaxSkew {
			distance = min(distance.Abs(), (distance - skew).Abs())
		}
	}
	return distance.Abs() <= s.in.Policy.SystemicWindow
}

// systemicNeedsFacts reports whether the servers must be queried before the local fault may be called systemic. A
// systemic fault is one that several replicas share because its cause is upstream. The query is needed for a row error,
// and for transactions that are in no binary log, because the answers may give another explanation. It is not needed
// once in.Facts has the answers, or if in.UpstreamFault is set.
func (in Input) systemicNeedsFacts() bool {
	if in.Facts != nil || in.UpstreamFault {
		return false
	}
	return in.State.MainCondition().Is(state.RowFault) || in.lacksUnloggedTransactions()
}

// rowsAlreadyMatch reports whether a row repair is possible and the replica's rows already show the result of the
// transaction that failed on it. That happens if an operator restores lost rows or deletes extra rows on the primary.
// All replicas then stop at once, but nothing is wrong upstream. A fault on several replicas normally blocks healing.
// In this case a row repair may go ahead, but never a clone.
func (in Input) rowsAlreadyMatch() bool {
	repairable, _ := in.canRepairRows()
	return repairable && in.Facts.AlreadyHasRows
}

// lacksUnloggedTransactions reports whether the primary has transactions that are in no binary log, and that the
// local node has neither executed nor received. The primary reports that case as a purge time of the Unix epoch.
//
// Loading a default mysqldump causes this: its rows are not logged, and `SET GTID_PURGED` marks them as executed.
// All replicas then break at the next write to those tables. A clone fixes each of them, but only an operator knows
// whether that is right: the dump may have replaced tables that only the replicas still have.
func (in Input) lacksUnloggedTransactions() bool {
	purgedAt := model.PurgeTime(in.View, in.View.Self, in.Policy.MaxReportAge)
	return !purgedAt.IsZero() && purgedAt.Unix() <= 0
}

// unloggedCondition returns the condition to report if the local node lacks transactions that the primary has in no
// binary log. It is zero if there are none, or if the node is already diagnosed as needing purged binary logs.
func (in Input) unloggedCondition(primary string) state.Condition {
	if in.Facts == nil || in.Facts.Unlogged.Problem == "" || in.State.Purged() {
		return state.Condition{}
	}
	return state.Condition{ID: state.Unlogged, Node: primary, Quoted: in.Facts.Unlogged.Problem}
}
