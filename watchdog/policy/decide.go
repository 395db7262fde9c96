package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Input is all that a decision rests on.
type Input struct {
	State  state.State
	View   state.View
	Lease  model.LeaseState
	Policy Policy
	Facts  *Facts       // nil: not gathered yet; the guards that need them are left out
	Wiped  *model.Wiped // nil: there are data here
	// Recheck is how things stand by what a rebuild has found; nil before its preflight has ended.
	Recheck *Recheck
	RebuildRequest
	// OwnRebuildID is the id of this node's own rebuild: its lease is no obstacle
	// to it, nor is the charge that the grant made.
	OwnRebuildID string
	// PastPreflight says that this rebuild is past its preflight, in which the server
	// answered: if it has died since, the copy is still wanted.
	PastPreflight bool
	// DonorWaitExpired says that a replica was waited for as a donor for long enough: the
	// primary need not be spared any more.
	DonorWaitExpired bool
	// UpstreamFault says that the servers were asked about this very fault a moment ago, and that its
	// cause is upstream.
	UpstreamFault bool
}

// RebuildRequest is what an operator asks for; the zero RebuildRequest is an automatic rebuild.
type RebuildRequest struct {
	// Manual is a rebuild that an operator asked for: the guards that stand in
	// for the operator (mode, broken-long-enough, fixable-by-rebuild, size) pass.
	Manual   bool
	Drill    bool // a copy that is rehearsed and never goes live
	Rollback bool // no copy: the datadir that the last rebuild set aside
	// WipeFirst removes the live data before the copy is made: never automatic,
	// and judged by guard wipe-first too.
	WipeFirst bool
	// Provision makes a replica of an empty server: never automatic, and judged
	// by guard provision instead of those of role and fault.
	Provision bool
	// Rejoin is of a node that is to follow the primary on record, and does not yet. Unless an
	// operator wants a copy, or with Archive, nothing is copied where less does.
	Rejoin bool
	// Archive says that what only this node has is archived, whatever the policy is.
	Archive bool
	// RowsOnly says that nothing is to be copied: what only a copy takes is not asked.
	RowsOnly bool
	From     string // the donor
	Method   string
	Override []string // ids of overridable guards that may fail
}

// cloneMethod is the wished method, else the first that fits; empty for none.
func (in Input) cloneMethod() string {
	fit := in.Facts.Methods
	switch {
	case slices.Contains(fit, in.Method):
		return in.Method
	case in.Method != "" || len(fit) == 0:
		return ""
	}
	return fit[0]
}

// Decide says which rung of the ladder is due and whether every guard lets
// it be climbed. It is pure; with the same input it says the same.
func Decide(in Input, now time.Time) model.Decision {
	// Nobody is BACKUPING for a lease that has expired. Guard lease refuses all the
	// same: no leader is known then.
	in.Lease.Lease = in.Lease.ActiveLease()
	if in.Rollback {
		return decideRollback(in, now)
	}
	ownRole := in.LocalRole()
	d := model.Decision{Remedy: chooseRemedy(in)}
	d.Donors = rankDonors(in, ownRole, now)
	if len(d.Donors) > 0 && d.Donors[0].Eligible {
		d.Donor = d.Donors[0].Name
	}
	if in.Facts != nil {
		d.Method, d.Bytes, d.FullyEvaluated, d.Warnings = in.cloneMethod(), in.Facts.DataBytes, true, in.warnings(ownRole.Primary, now)
		d.Unlogged, d.HasErrant = in.unloggedCondition(ownRole.Primary), in.Facts.hasErrant()
		d.AlreadyHasRows = in.rowsAlreadyMatch() && len(systemicPeers(in, now)) > 0
		if d.RepairRows, d.CopyReason = in.canRepairRows(); d.CopyReason != "" {
			d.Warnings = append(d.Warnings, "a full rebuild is needed because row repair is not possible: "+d.CopyReason)
		}
		var why string
		if d.Flashback, why = in.canFlashback(); why != "" {
			d.Warnings = append(d.Warnings, "a full rebuild is needed: "+why)
		}
	}
	g := evaluator{in: in, now: now, localRole: ownRole}
	if (d.Remedy.Lightweight() || d.Remedy == state.RemedyRepoint) && ownRole.Role != state.RolePrimary {
		if g.checkLightweightRemedy(); d.Remedy == state.RemedyRepoint {
			g.checkRepoint()
		}
		d.Guards, d.Donors, d.Donor = g.results, nil, ""
		d.WouldAct = len(model.Failing(d.Guards)) == 0
		return d
	}
	if ownRole.Role == state.RolePrimary {
		g.checkRole() // which refuses: nothing else matters
		d.Guards = g.results
		return d
	}
	g.checkSettings()
	switch {
	case in.Drill:
		g.checkRole()
		g.checkDrill()
	case !in.Provision: // guard provision replaces both
		g.checkRole()
		g.checkFault()
	}
	g.checkCluster()
	g.checkLimits()
	g.checkServer()
	if in.Facts == nil || in.Facts.serverKnown() {
		g.checkDonors(d.Donors)
		g.checkFacts()
	}
	g.checkWipeFirst(d.Donors)
	g.checkProvision()
	d.Guards = applyOverrides(g.results, in.Overrides())
	switch { // no lease is without a donor
	case d.RepairRows:
		d.Guards, d.Donor = waiveCopyGuards(d.Guards, "for row repair"), cmp.Or(d.Donor, ownRole.Primary)
	case d.Flashback:
		but := []string{"service", "source-account"}
		if in.Facts.Self.Flavor == "mysql" { // which is started anew
			but = append(but, "server-id")
		}
		if in.drillRequiredReason() != "" {
			but = append(but, "versions")
		}
		d.Guards, d.Donor = waiveCopyGuards(d.Guards, "without a clone", but...), cmp.Or(d.Donor, ownRole.Primary)
	}
	d.WouldAct = d.Remedy == state.RemedyRebuild && len(model.Failing(d.Guards)) == 0 && in.Facts != nil
	return d
}

func chooseRemedy(in Input) state.Remedy {
	switch {
	case in.AvoidsCopy() && in.Wiped == nil && (in.Manual || in.State.Escalation.Remedy == state.RemedyRepoint):
		return in.rejoinRemedy()
	case in.Manual || in.Drill || in.Wiped != nil:
		return state.RemedyRebuild
	}
	return in.State.Escalation.Remedy
}

// applyOverrides lets the overridable guards of ids pass; the reason keeps what they
// found.
func applyOverrides(gs []model.Guard, ids []string) []model.Guard {
	for i := range gs {
		g := &gs[i]
		if g.Verdict != model.Pass && g.Overridable && slices.Contains(ids, g.ID) {
			g.Verdict, g.Hint = model.Pass, ""
			g.Reason = "overridden by the operator: " + g.Reason
		}
	}
	return gs
}

// systemicNeedsFacts says that the servers may know more of a fault that several replicas have.
func (in Input) systemicNeedsFacts() bool {
	return in.Facts == nil && !in.UpstreamFault && (in.State.MainCondition().Is(state.RowFault) || in.lacksUnloggedTransactions())
}

// rowsAlreadyMatch says that the primary has come to what this replica had all the time: whoever brings
// back there what was lost, or removes what was too much, stops all replicas alike, and nothing
// upstream is wrong. That holds for the repair of these rows, and for no copy.
func (in Input) rowsAlreadyMatch() bool {
	repairs, _ := in.canRepairRows()
	return repairs && in.Facts.AlreadyHasRows
}

// systemicPeers names the other replicas that diverged within the window around
// this node's own fault, or at the same transaction: one cause upstream, which
// no rebuild cures, however long ago it was. A purged replica is alone with
// its fault.
func systemicPeers(in Input, now time.Time) []string {
	own := in.State.Divergence()
	if own.ID == "" || in.systemicNeedsFacts() {
		return nil // or servers may say more
	}
	mine := own.Since.Time
	if mine.IsZero() {
		mine = now // a fault seen just now
	}
	near := func(node string, t state.Stamp) bool {
		apart := t.Sub(mine)
		if n := in.View.Nodes[node]; n.Fresh(in.Policy.MaxReportAge) && !n.Time.IsZero() {
			// Its clock is not this one's, and may have been right when it noted t.
			if ahead := n.Time.Add(n.Age).Sub(now); ahead.Abs() > model.MaxSkew {
				apart = min(apart.Abs(), (apart - ahead).Abs())
			}
		}
		return apart.Abs() <= in.Policy.SystemicWindow
	}
	found := map[string]string{}
	alike := func(node string, s state.State) {
		if c := s.Divergence(); c.ID != "" && node != in.View.Self && (c.GTID != "" && c.GTID == own.GTID || near(node, c.Since)) {
			found[node] = fmt.Sprintf("%s (%s since %s)", node, c.ID, c.Since)
		}
	}
	primary := in.LocalRole().Primary
	for name, n := range in.View.Nodes {
		if n.HasReport {
			alike(name, in.View.StateOf(name, primary, in.Policy.MaxReportAge))
		}
	}
	if in.Facts != nil { // what they answer themselves is newer than gossip
		for _, d := range in.Facts.Donors {
			if d.State != nil {
				alike(d.Node, d.State.State(d.Node, primary))
			}
		}
	}
	for _, r := range in.Lease.History {
		c := r.Cause.State().Divergence()
		if since := cmp.Or(c.Since, r.Started); r.Node != in.View.Self && c.ID != "" && near(r.Node, since) && found[r.Node] == "" {
			found[r.Node] = fmt.Sprintf("%s (%s since %s, rebuild started %s)", r.Node, c.ID, since, r.Started)
		}
	}
	out := make([]string, 0, len(found))
	for _, name := range in.View.Names() {
		if found[name] != "" {
			out = append(out, found[name])
		}
	}
	return out
}

func (in Input) LocalRole() state.RoleVerdict {
	return LocalRoleOf(in.View, in.RebuildRequest, in.Policy)
}

// LocalRoleOf is this node's role and primary. An empty node that is to be
// provisioned has no role yet, and the primary is the one that it will follow.
func LocalRoleOf(v state.View, w RebuildRequest, p Policy) state.RoleVerdict {
	s := state.RoleOf(v, v.Self, p.MaxReportAge)
	if w.Rejoin {
		return v.RoleForRejoin(s, p.MaxReportAge)
	}
	if !w.Provision {
		return s
	}
	primary, why := primaryForProvisioning(v, p)
	return state.RoleVerdict{Role: state.RoleUnknown, Primary: primary, Why: why}
}
