package admin

import (
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// What servers say may quote rows and statements. Whoever has not proven who he is gets
// copies without that, made of the fields that are named here: one that is added later,
// or forgotten, is not shown.

// Where the rest is told, in the place of what is left out.
const (
	moreInStatus  = "more is told by `resilver status`, or here with a password (http.web_config)"
	moreInHistory = "told by `resilver history ID`, or here with a password (http.web_config)"
	seeHistory    = "see `resilver history ID`"
)

// unless is a text that is left out, but not silently.
func unless[T ~string](said T, where string) T {
	if said == "" {
		return ""
	}
	return T(where)
}

// Open is the status for everybody.
func (s Status) Open() Status {
	out := Status{
		Cluster: s.Cluster, Node: s.Node, Time: s.Time, Leader: s.Leader, Quorum: s.Quorum, Breaker: s.Breaker.open(),
		Unheard: s.Unheard, CutOffSince: s.CutOffSince, Reached: s.Reached, Unreached: s.Unreached, LeaseUnknownSince: s.LeaseUnknownSince,
	}
	if w := s.Writes; w != nil {
		out.Writes = &WritesStatus{Node: w.Node, Reason: w.Reason, Cure: w.Cure}
	}
	for _, n := range s.Nodes {
		out.Nodes = append(out.Nodes, n.open())
	}
	if l := s.Lease; l != nil {
		out.Lease = &LeaseStatus{Holder: l.Holder, Donor: l.Donor, Token: l.Token, Phase: l.Phase, ID: l.ID, Trigger: l.Trigger, Since: l.Since}
	}
	if s.Paused != nil {
		out.Paused = new(s.Paused.open())
	}
	for _, p := range s.Pauses {
		out.Pauses = append(out.Pauses, p.open())
	}
	return out
}

func (n NodeStatus) open() NodeStatus {
	out := NodeStatus{
		Name: n.Name, Address: n.Address, Role: n.Role, Source: n.Source, Health: n.Health, Reason: n.Reason, Detail: Text(n.Plain), Cure: n.Cure,
		LagSeconds: n.LagSeconds, GTIDExecuted: n.GTIDExecuted, Version: n.Version, DonorState: n.DonorState, RowsProven: n.RowsProven,
	}
	if r := n.Rows; r != nil {
		out.Rows = &RowsStatus{Overdue: r.Overdue, Omitted: r.Omitted}
	}
	if n.Detail != out.Detail {
		if out.Detail != "" {
			out.Detail += "; "
		}
		out.Detail += moreInStatus
	}
	if p := n.Rebuild; p != nil {
		out.Rebuild = &state.Progress{ID: p.ID, Trigger: p.Trigger, Step: p.Step, Method: p.Method, Donor: p.Donor, Bytes: p.Bytes,
			BytesTotal: p.BytesTotal, Rate: p.Rate, ETASeconds: p.ETASeconds, Waits: unless(p.Waits, moreInStatus), Cure: p.Cure}
	}
	if d := n.Drill; d != nil {
		out.Drill = &DrillStatus{ID: d.ID, Trigger: d.Trigger, Outcome: d.Outcome, Ended: d.Ended, Error: unless(d.Error, moreInHistory), Cure: d.Cure}
	}
	return out
}

// open keeps the reason: an operator has written it for the others.
func (p PauseStatus) open() PauseStatus {
	return PauseStatus{By: p.By, Reason: p.Reason, Until: p.Until, Node: p.Node, Cure: p.Cure}
}

func (b BreakerStatus) open() BreakerStatus {
	return BreakerStatus{Open: b.Open, Reason: unless(b.Reason, moreInStatus), Since: b.Since, Cure: b.Cure}
}

// OpenHistoryOf is HistoryOf for everybody.
func OpenHistoryOf(rs []watchdog.Record) any {
	out := make([]watchdog.Record, len(rs))
	for i, r := range rs {
		out[i] = openRecord(r)
	}
	return recordsOf(out)
}

func openRecord(r watchdog.Record) watchdog.Record {
	out := watchdog.Record{
		ID: r.ID, Node: r.Node, Trigger: r.Trigger, By: r.By, Donor: r.Donor, Method: r.Method, Token: r.Token,
		Cause:   state.Cause{Class: r.Cause.Class, Reason: r.Cause.Reason, GTID: r.Cause.GTID, Since: r.Cause.Since},
		Started: r.Started, Ended: r.Ended, Outcome: r.Outcome, Error: unless(r.Error, moreInHistory), Bytes: r.Bytes,
		OutageSeconds: r.OutageSeconds, Steps: r.Steps, Backup: r.Backup, DonorFault: unless(r.DonorFault, moreInHistory), Untouched: r.Untouched,
	}
	for _, g := range r.Guards {
		out.Guards = append(out.Guards, watchdog.Guard{ID: g.ID, Verdict: g.Verdict, Value: unless(g.Value, seeHistory),
			Want: g.Want, Reason: unless(g.Reason, seeHistory), Overridable: g.Overridable, Cure: g.Cure})
	}
	if a := r.Archive; a != nil {
		out.Archive = &watchdog.Archive{Path: a.Path, GTIDs: a.GTIDs, Transactions: a.Transactions, Bytes: a.Bytes, Objects: a.Objects}
	}
	if o := r.OnlyHere; o != nil {
		out.OnlyHere = &watchdog.OnlyHere{Rows: o.Rows, File: o.File, Unread: unless(o.Unread, moreInHistory)}
	}
	if c := r.Compared; c != nil {
		out.Compared = &watchdog.Compared{Mode: c.Mode, With: c.With, Tables: c.Tables, Chunks: c.Chunks, Rows: c.Rows, Position: c.Position, Omitted: c.Omitted}
	}
	if h := r.Held; h != nil {
		out.Held = &watchdog.Held{With: h.With, Objects: h.Objects, Skipped: unless(h.Skipped, moreInHistory)}
	}
	if p := r.Repaired; p != nil {
		out.Repaired = &watchdog.Repaired{From: p.From, Passed: p.Passed, Removed: p.Removed, Added: p.Added, File: p.File,
			Unlogged: p.Unlogged, Followers: p.Followers, GaveUp: unless(p.GaveUp, moreInHistory)}
	}
	return out
}
