package admin

import (
	"slices"

	"resilver/watchdog"
)

// NodeOf puts a node's report on the wire. Lease is the one in force, which
// alone says who is being copied from.
func NodeOf(n watchdog.NodeView, role watchdog.Role, lease *watchdog.Holding) NodeStatus {
	s := NodeStatus{
		Name: n.Node, Address: Text(n.SQLAddress), Role: role, Health: n.Health, Reason: Text(n.Reason), Detail: Text(n.Detail), Plain: n.Plain, Cure: Text(n.Cure),
		LagSeconds: n.LagSeconds, GTIDExecuted: Text(n.Executed), Version: Text(n.Version),
		DonorState: DonorNone, Rebuild: n.Progress, RowsProven: n.RowsProven,
	}
	if lease != nil && lease.Donor == n.Node {
		s.DonorState = DonorBackuping
	}
	if s.Health == "" {
		s.Health = watchdog.HealthUnknown
	}
	return s
}

// DrillOf puts the node's last drill in history on the wire, nil for none.
func DrillOf(history []watchdog.Record, node string) *DrillStatus {
	r := watchdog.LastDrill(history, node)
	if r == nil {
		return nil
	}
	d := &DrillStatus{ID: r.ID, Trigger: r.Trigger, Outcome: r.Outcome, Ended: r.Ended, Error: Text(r.Error)}
	if r.Outcome == watchdog.Failed {
		d.Cure = Text(r.WayOn())
	}
	return d
}

// RowsOf puts on the wire what of this node's rows is compared, nil where nothing is.
func RowsOf(is watchdog.Scan) *RowsStatus {
	if is.Off != "" {
		return nil
	}
	return &RowsStatus{Oldest: Text(is.Oldest), Overdue: is.Overdue, LeftOut: is.LeftOut[:min(len(is.LeftOut), 10)], Omitted: len(is.LeftOut)}
}

// StatusOf puts what raft holds on the wire; Nodes are added by the caller.
func StatusOf(cluster, node string, now watchdog.Stamp, l watchdog.LeaseState) Status {
	return Status{
		Cluster: cluster, Node: node, Time: now, Leader: Text(l.Leader), Quorum: l.Quorum, Lease: leaseOf(l.InForce()),
		Paused: pausedOf(l.Pauses, node), Pauses: pausesOf(l.Pauses), Breaker: breakerOf(l.Breaker), LeaseUnknownSince: l.Lapsed,
		Awaited: l.Awaited,
	}
}

// PlanOf puts a decision on the wire.
func PlanOf(node string, diag watchdog.Diagnosis, d watchdog.Decision, e Estimate) Plan {
	donors := slices.Clone(d.Donors)
	for i := range donors {
		donors[i].Reasons = append([]string{}, donors[i].Reasons...)
	}
	return Plan{
		Node: node,
		Diagnosis: PlanDiagnosis{Class: diag.Class, Reason: Text(diag.Reason), Detail: Text(diag.Detail), Cure: Text(diag.Cure(d.Rung)),
			Since: diag.Since, Ladder: Text(diag.Ladder())},
		Rung: Text(d.Rung), WouldAct: d.WouldAct, Guards: d.Guards, Donors: donors,
		Method: Text(d.Method), Repairs: d.Repairs, Rewinds: d.Rewinds, Estimate: e, Warnings: d.Warnings,
	}
}

func leaseStateOf(l watchdog.LeaseState) Lease {
	return Lease{
		ClusterID: Text(l.ClusterID), Quorum: l.Quorum, Leader: Text(l.Leader), Lease: leaseOf(l.InForce()),
		Pauses: pausesOf(l.Pauses), Breaker: breakerOf(l.Breaker), LastToken: l.LastToken,
		Voters: l.Voters, Applied: l.Applied, LeaseUnknownSince: l.Lapsed,
	}
}

// AckOf says what an ack ended, by what raft held before and after it. A critical
// lease that its holder ended in that moment has another outcome.
func AckOf(before, after watchdog.LeaseState) AckAnswer {
	a := AckAnswer{Breaker: new(breakerOf(before.Breaker))}
	l := before.Lease
	if l != nil && l.Phase == watchdog.PhaseCritical && slices.ContainsFunc(after.History, func(r watchdog.Record) bool {
		return r.Token == l.Token && r.Outcome == watchdog.Failed
	}) {
		a.Lease = leaseOf(l)
	}
	return a
}

func leaseOf(h *watchdog.Holding) *LeaseStatus {
	if h == nil {
		return nil
	}
	return &LeaseStatus{Holder: h.Holder, Donor: Text(h.Donor), Token: h.Token, Phase: h.Phase, ID: h.ID, Trigger: Text(h.Trigger), Since: h.Since}
}

func pauseOf(p watchdog.Pause) PauseStatus {
	return PauseStatus{By: Text(p.By), Reason: Text(p.Reason), Until: p.Until, Node: Text(p.Node), Cure: Text(p.Cure())}
}

func pausesOf(ps []watchdog.Pause) List[PauseStatus] {
	var out List[PauseStatus]
	for _, p := range ps {
		out = append(out, pauseOf(p))
	}
	return out
}

func pausedOf(ps []watchdog.Pause, node string) *PauseStatus {
	for _, want := range []string{"", node} {
		if i := slices.IndexFunc(ps, func(p watchdog.Pause) bool { return p.Node == want }); i >= 0 {
			p := pauseOf(ps[i])
			return &p
		}
	}
	if len(ps) > 0 {
		p := pauseOf(ps[0])
		return &p
	}
	return nil
}

func breakerOf(b watchdog.Breaker) BreakerStatus {
	s := BreakerStatus{Open: b.Open, Reason: Text(b.Reason), Since: b.Since}
	if b.Open {
		s.Cure = Text(watchdog.CureOf("breaker"))
	}
	return s
}

// cause is a watchdog.Cause with null for what is absent.
type cause struct {
	Class  Text           `json:"class"`
	Reason Text           `json:"reason"`
	GTID   Text           `json:"gtid"`
	Since  watchdog.Stamp `json:"since"`
}

func causeOf(c watchdog.Cause) cause {
	return cause{Class: Text(c.Class), Reason: Text(c.Reason), GTID: Text(c.GTID), Since: c.Since}
}

// record is a watchdog.Record with null for what is absent.
type record struct {
	ID            string                  `json:"id"`
	Node          string                  `json:"node"`
	Trigger       string                  `json:"trigger"`
	By            Text                    `json:"by"`
	Cause         cause                   `json:"cause"`
	Donor         Text                    `json:"donor"`
	Method        Text                    `json:"method"`
	Token         uint64                  `json:"token"`
	Started       watchdog.Stamp          `json:"started"`
	Ended         watchdog.Stamp          `json:"ended"`
	Outcome       Text                    `json:"outcome"`
	Error         Text                    `json:"error"`
	Bytes         int64                   `json:"bytes"`
	OutageSeconds *float64                `json:"outage_seconds"`
	Backup        Text                    `json:"backup"`
	Steps         List[watchdog.StepTime] `json:"steps"`
	Guards        List[watchdog.Guard]    `json:"guards"`
	Archive       *watchdog.Archive       `json:"archive"`
	OnlyHere      *watchdog.OnlyHere      `json:"only_here"`
	Compared      *watchdog.Compared      `json:"compared"`
	Held          *watchdog.Held          `json:"held"`
	Repaired      *watchdog.Repaired      `json:"repaired"`
	Lost          List[string]            `json:"lost"`
	Own           *watchdog.Own           `json:"own"`
	DonorFault    Text                    `json:"donor_fault"`
	Untouched     bool                    `json:"untouched"`
}

// HistoryOf puts outcomes on the wire.
func HistoryOf(rs []watchdog.Record) any { return recordsOf(rs) }

func recordsOf(rs []watchdog.Record) List[record] {
	var out List[record]
	for _, r := range rs {
		out = append(out, record{
			ID: r.ID, Node: r.Node, Trigger: r.Trigger, By: Text(r.By), Cause: causeOf(r.Cause), Donor: Text(r.Donor),
			Method: Text(r.Method), Token: r.Token, Started: r.Started, Ended: r.Ended, Outcome: Text(r.Result()),
			Error: Text(r.Error), Bytes: r.Bytes, OutageSeconds: r.OutageSeconds, Backup: Text(r.Backup), Steps: r.Steps,
			Guards: r.Guards, Archive: r.Archive, OnlyHere: r.OnlyHere, Compared: r.Compared, Held: r.Held, Repaired: r.Repaired, Lost: r.Lost, Own: r.Own, DonorFault: Text(r.DonorFault), Untouched: r.Untouched,
		})
	}
	return out
}

// event is a watchdog.Event with null for what is absent.
type event struct {
	Time watchdog.Stamp     `json:"time"`
	Node Text               `json:"node"`
	Kind watchdog.EventKind `json:"kind"`
	Text string             `json:"text"`
	Cure Text               `json:"cure"`
	ID   Text               `json:"id"`
}

func eventsOf(es []watchdog.Event) List[event] {
	var out List[event]
	for _, e := range es {
		out = append(out, event{Time: e.Time, Node: Text(e.Node), Kind: e.Kind, Text: e.Text, Cure: Text(e.Cure), ID: Text(e.ID)})
	}
	return out
}
