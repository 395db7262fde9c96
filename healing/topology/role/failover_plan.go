package role

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// failoverPlan is what all nodes say of a silent primary and of themselves, and who is to take over by that.
type failoverPlan struct {
	record             *state.PrimaryRecord
	request            model.SwitchoverRequest
	consensus          model.LeaseState
	view               state.View
	maxLag             time.Duration
	autoEnabled        bool
	autoDisabledReason state.Condition
	attempt            *failoverAttempt
	members            []string
	replicas           map[string]*model.FailoverStatus // by the others that have answered
	oldPrimary         *model.FailoverStatus            // by its own sidecar; nil: that is silent, too

	ranking         promotion.Ranking
	awaitedAppliers promotion.Ranking // the replicas of which one has to apply its relay log first
	candidate       string            // empty: nobody fits
	catchUpSource   string            // from whom it has to catch up now; empty: from nobody, or not yet
	caughtUp        bool              // it has executed all that it is going to get
	missingGTIDs    string            // what it is known not to get,
	missingReason   promotion.Finding // and where that is
	missingCount    int64             // the number of transactions in lacks
	staleGTIDs      string            // the part of that which the primary had well before it failed
}

// The guards that others ask for by name.
const (
	guardDead   = "dead"
	guardFenced = "fenced"
)

const noQuorumHint = "start the unreachable sidecars or restore the network; if most nodes are lost for good, run `resilver node remove NODE... --majority-lost`, then `resilver switch`, on a surviving node"

// result has the guards in the order in which they are told.
func (q *failoverPlan) result() model.SwitchoverResult {
	out := model.SwitchoverResult{From: q.record.Node, To: q.candidate, Failover: q.summary()}
	for _, c := range []struct {
		id, want string
		judge    func() (seen, why, cure string)
	}{
		{guardDead, "no response for " + state.FormatDuration(q.record.Lease.TTL()), q.checkDead},
		{"majority", "a quorum of sidecars", q.checkQuorum},
		{"brakes", "not paused or flapping, or requested by an operator", q.checkAutomaticAllowed},
		{guardFenced, "the old primary is down or fenced", q.checkFenceable},
		{"rival", "no other server was promoted", q.checkSplitBrain},
		{"candidate", "an eligible replica", q.checkCandidate},
		{"acknowledged", "every acknowledged write is available, or semi-sync was off", q.checkAcknowledged},
		{"current", "the candidate was up to date shortly before the failure", q.checkUpToDate},
	} {
		g := model.Guard{ID: c.id, Want: c.want, Overridable: c.id == guardFenced, Verdict: model.Pass}
		switch g.Value, g.Reason, g.Hint = c.judge(); {
		case g.Reason == "":
		case g.Overridable && slices.Contains(q.request.Override, c.id), (c.id == "acknowledged" || c.id == "current") && q.request.AllowDataLoss:
			g.Reason, g.Hint = "overridden: "+g.Reason, ""
		default:
			g.Verdict = model.Fail
		}
		out.Guards = append(out.Guards, g)
	}
	if q.request.To == "" && q.candidate != "" {
		out.Ineligible = q.ranking.Refused()
	}
	if next := q.ranking.ByName(q.candidate); next != nil {
		out.Warnings = reasonsOf(next.Drawbacks)
	}
	out.Steps = []string{"revoke the primary lease of " + out.From + ", and stop the replicas' I/O threads", "wait until " + q.candidate + " has applied every available transaction; expected result: " + out.Failover.DataLossMessage(out.From),
		"record it as the primary, repoint the other nodes to it, and make it writable"}
	return out
}

// minAge is the least of an age that the others tell.
func (q *failoverPlan) minAge(age func(model.Liveness) *time.Duration) (least time.Duration, told bool) {
	for _, t := range q.replicas {
		if d := age(t.Liveness); d != nil && t.Epoch != 0 && (!told || *d < least) {
			least, told = *d, true
		}
	}
	return least, told
}

func (q *failoverPlan) unresponsiveFor() time.Duration {
	d, _ := q.minAge(func(s model.Liveness) *time.Duration { return &s.UnresponsiveFor })
	return d
}

// lastSeen is the newest that anybody has heard of what the primary had; nil: nothing. One that a switch has
// recorded, and that has never renewed its lease, has what it took over.
func (q *failoverPlan) lastSeen() (last *model.LastSeen) {
	for _, t := range q.replicas {
		if l := t.Liveness.Last; l != nil && (last == nil || l.Ago < last.Ago) {
			last = l
		}
	}
	if s := q.record.RoleChange; last == nil && s != nil && s.Position != "" {
		return &model.LastSeen{Ago: q.unresponsiveFor(), Executed: s.Position, SemiSyncActive: true}
	}
	return last
}

func (q *failoverPlan) checkDead() (seen, why, cure string) {
	name, silent := q.record.Node, q.unresponsiveFor()
	if back := q.oldPrimary != nil && q.oldPrimary.Observation.Reachable && q.oldPrimary.Observation.ServerUUID == q.record.Server; back || silent < q.record.Lease.TTL() {
		return "alive", name + " has responded recently", "try again: if the primary is up, resilver performs a switchover instead"
	}
	return "no response for " + state.FormatDuration(silent), "", ""
}

// voters are those of whom it takes a majority. Nodes that were removed as lost while the primary was dead
// are still in its lease, and count unless an operator makes the failover.
func (q *failoverPlan) voters() []string {
	return slices.DeleteFunc(slices.Clone(q.record.Lease.Members), func(name string) bool {
		return q.request.By != "" && len(q.consensus.Members) > 0 && !slices.Contains(q.consensus.Members, name)
	})
}

// countVoters is how many of these have answered so.
func (q *failoverPlan) countVoters(is func(*model.FailoverStatus) bool) (n int) {
	for _, name := range q.voters() {
		if t := q.replicas[name]; t != nil && is(t) {
			n++
		}
	}
	return n
}

func (q *failoverPlan) checkQuorum() (seen, why, cure string) {
	n := q.countVoters(func(*model.FailoverStatus) bool { return true })
	if q.oldPrimary != nil {
		n++
	}
	if seen = fmt.Sprintf("%d of %d", n, len(q.voters())); n <= len(q.voters())/2 {
		return seen, "there is no quorum of sidecars, so the primary may still be running behind a network partition", noQuorumHint
	}
	return seen, "", ""
}

// oldPrimaryFenced says that the old primary takes no writes: by its sidecar's word, or as a majority that
// renews its lease no more has waited for the end of that.
func (q *failoverPlan) oldPrimaryFenced() bool {
	if q.oldPrimary != nil && q.oldPrimary.Fenced && q.oldPrimary.Epoch == q.record.Epoch {
		return true
	}
	over := func(t *model.FailoverStatus) bool { return t.Epoch == q.record.Epoch && t.Liveness.LeaseRemaining == 0 }
	return q.countVoters(over) > len(q.voters())/2
}

// nodesToPrompt are the nodes that have yet to do their part in ending the lease.
func (q *failoverPlan) nodesToPrompt() (names []string) {
	if q.oldPrimary != nil && (q.oldPrimary.Epoch != q.record.Epoch || !q.oldPrimary.Fenced) {
		names = append(names, q.record.Node)
	}
	for name, t := range q.replicas {
		if r := q.ranking.ByName(name); t.Epoch != q.record.Epoch || r != nil && q.mustStopReceiver(r) {
			names = append(names, name)
		}
	}
	return names
}

// mustStopReceiver says that a replica has yet to stop receiving from the old primary.
func (q *failoverPlan) mustStopReceiver(r *promotion.Candidate) bool {
	return r.UnreachableReason == "" && receivesFrom(q.record.Server, &r.Observation) && !mustKeepReceiving(&r.Observation)
}

// receiversToStop says that what the replicas have may still grow.
func (q *failoverPlan) receiversToStop() bool { return q.ranking.First(q.mustStopReceiver) != nil }

// receiverLeftRunning says that a replica's receiver is left running; see mustKeepReceiving.
func (q *failoverPlan) receiverLeftRunning() bool {
	return q.ranking.Reachable().First(func(r *promotion.Candidate) bool { return receivesFrom(q.record.Server, &r.Observation) }) != nil
}

func (q *failoverPlan) checkAutomaticAllowed() (seen, why, cure string) {
	const byWord = "run `resilver switch` on any replica to fail over manually"
	if q.request.By != "" {
		return "by " + q.request.By, "", ""
	}
	if q.record.Stage() == state.StageLeaseExpiring {
		return "already in progress", "", ""
	}
	if !q.autoEnabled {
		return "policy", cmp.Or(q.autoDisabledReason.Object, "policy.failover is never"), byWord
	}
	if p, paused := q.pauseFor(q.record.Node); paused {
		return "paused", "resilver is paused by " + p.By, byWord + "; or " + p.Hint()
	}
	if at := q.record.Lease.DegradedSince; !at.IsZero() && time.Since(at.Time) < failoverCooldown {
		return "second failover", "there was already a failover at " + at.String() + ", and not every node has rejoined since", byWord
	}
	return "none", "", ""
}

// pauseFor is one that holds for a node.
func (q *failoverPlan) pauseFor(node string) (model.Pause, bool) {
	i := slices.IndexFunc(q.consensus.Pauses, func(p model.Pause) bool { return p.Node == "" || p.Node == node })
	if i < 0 {
		return model.Pause{}, false
	}
	return q.consensus.Pauses[i], true
}

// checkFenceable refuses where nobody may have been there to close the server: it has answered when both that hold
// its lease were silent, or no sidecar that runs now has ever heard that it was open under one.
func (q *failoverPlan) checkFenceable() (seen, why, cure string) {
	cure = "start " + q.record.Node + "; or make sure that its mysqld is down or read-only, then run `resilver switch --override fenced` on any replica"
	greeted, answered := q.minAge(func(s model.Liveness) *time.Duration { return s.SinceProbeReply })
	renewed, _ := q.minAge(func(s model.Liveness) *time.Duration { return &s.SinceRenewal })
	switch {
	case q.lastSeen() == nil:
		return "unknown", "no sidecar has reached the primary since starting, so it may still be starting too", cure
	case answered && greeted+q.record.Lease.TTL()/4 < renewed && q.oldPrimary == nil:
		return "unknown", "its mysqld kept running after its sidecar and fence stopped, so it may still be writable behind a network partition", cure
	}
	return "its lease has expired", "", ""
}

func (q *failoverPlan) checkSplitBrain() (seen, why, cure string) {
	for _, name := range slices.Sorted(maps.Keys(q.replicas)) {
		obs := &q.replicas[name].Observation
		if src := obs.Source(); obs.Writable() && (src == nil || src.Applier.Running == state.ThreadStopped) {
			c := state.Condition{ID: state.KeptReadOnly, Node: name}
			return name, name + " is writable and has no source", c.Hint()
		}
	}
	return "none", "", ""
}

func (q *failoverPlan) checkCandidate() (seen, why, cure string) {
	if q.candidate != "" {
		return q.candidate, "", ""
	}
	var reasons []string
	fixes := []string{"start " + q.record.Node}
	for _, r := range q.ranking {
		if q.request.To != "" && r.Name != q.request.To {
			continue
		}
		obstacle := r.FirstRefusal()
		if obstacle.Reason == "" {
			obstacle = promotion.Finding{Reason: r.Name + " lacks transactions of another replica, and none has them all",
				Fix: "accept the loss with `resilver switch " + quote.Shell(r.Name) + " --lose`"}
		}
		reasons = append(reasons, obstacle.Reason)
		if obstacle.Fix != "" {
			fixes = append(fixes, obstacle.Fix)
		}
	}
	fixes = append(fixes, "promote a replica manually (docs/failover.md), and run `resilver accept --role-only NODE` on it")
	return "none", "no replica is eligible (" + strings.Join(reasons, "; ") + ")", strings.Join(fixes, "; or ")
}

// chooseCandidate finds who takes over, and with what.
func (q *failoverPlan) chooseCandidate(ctx context.Context, by gtidArithmetic) error {
	c := &gtidCalculator{gtidArithmetic: by, ctx: ctx}
	q.ranking = promotion.Rank(q.cluster(), c)
	complete := q.ranking.Filter(func(r *promotion.Candidate) bool { return r.Complete })
	next := q.ranking.First(func(r *promotion.Candidate) bool {
		return r.Eligible() && (q.request.To == "" || r.Name == q.request.To)
	})
	switch {
	case next == nil:
		return c.err
	case len(complete) == 0 && (q.request.To == "" || !q.request.AllowDataLoss):
		return c.err
	case len(complete) == 0: // the operator gives up what the others have
		complete = promotion.Ranking{next}
	}

	q.candidate = next.Name
	hasAll := func(r *promotion.Candidate) bool { return r.Missing(c, complete[0].Expected, r.Executed) == "" }
	q.caughtUp = hasAll(next)
	source := complete.First(hasAll)
	switch {
	case q.caughtUp:
	case source == nil:
		q.awaitedAppliers = complete
	case !slices.Contains(complete, next):
		if src := next.Observation.Source(); src == nil || src.Receiver.Running != state.ThreadRunning || src.UUID != source.Observation.ServerUUID {
			q.catchUpSource = source.Name
		}
	}

	q.findLoss(c, complete[0])
	q.findStale(c, complete[0])
	return c.err
}

// findLoss names the transactions that are known to exist, and that the next primary will not get.
func (q *failoverPlan) findLoss(c *gtidCalculator, complete *promotion.Candidate) {
	if last := q.lastSeen(); last != nil {
		q.missingGTIDs = complete.Missing(c, q.withoutCovered(c, last.Executed), complete.Expected)
		q.missingReason = promotion.Finding{Reason: "no reachable replica has received them"}
	}
	for _, r := range q.ranking.Reachable() {
		if more := complete.Missing(c, r.Received, complete.Expected); more != "" {
			q.missingGTIDs, q.missingReason = c.Union(q.missingGTIDs, more), unavailableReason(r)
		}
	}
	if q.missingGTIDs != "" {
		q.missingCount = state.CountBeyond(c.Union(q.missingGTIDs, complete.Expected), complete.Expected)
	}
}

// withoutCovered removes from the primary's GTIDs the empty transactions with which it has covered the
// replicas' errant GTIDs. The planner leaves those out of every replica's sets.
func (q *failoverPlan) withoutCovered(c *gtidCalculator, set string) string {
	for _, t := range q.replicas {
		set = c.Missing(set, 0, state.Observation{Executed: t.Dataless.GTIDs})
	}
	return set
}

// unavailableReason says why a replica does not pass on transactions that no other one has.
func unavailableReason(r *promotion.Candidate) promotion.Finding {
	why := r.NotApplying
	if why.Reason == "" {
		why.Reason = r.CannotServeReason
		if r.Errant != "" {
			why.Fix = promotion.OverrideCommand(r.Name, promotion.GuardErrant) + " promotes it with its errant transactions"
		}
	}
	why.Reason = r.Name + " has received them, but " + why.Reason
	return why
}

// condition is what `status` shows while the failover is under way.
func (q *failoverPlan) condition() state.Condition {
	if len(q.awaitedAppliers) == 0 || q.awaitedAppliers.First(func(r *promotion.Candidate) bool { return !r.Stalled }) != nil {
		return state.Condition{ID: state.FailingOver, Source: q.record.Node, Node: q.candidate}
	}
	name := q.awaitedAppliers[0].Name
	c := state.Condition{ID: state.FailoverBlocked, Source: q.record.Node,
		Object:     name + " has received transactions that no replica has applied, and its SQL thread is stalled",
		CustomHint: "the failover continues when a long transaction ends or a lock is released (see `SHOW PROCESSLIST` on " + name + ")"}
	if q.hasUnstalledCandidate() {
		c.CustomHint += "; or accept the loss with `resilver switch --lose` on any replica"
	}
	return c
}

// roleChange is the record of the failover at a stage.
func (q *failoverPlan) roleChange(stage state.Stage) state.RoleChange {
	r, before := q.record, cmp.Or(q.record.RoleChange, &state.RoleChange{})
	s := state.RoleChange{StartEpoch: r.Epoch, Stage: stage, From: r.Node, FromServer: r.Server, By: q.request.By, FromWasPromoted: r.PromotedByResilver(),
		Events: r.Lease.Events, SemiSync: r.Lease.SemiSync, Position: before.Position, Failover: q.summary()}
	if stage == state.StagePromoting {
		s.StartEpoch, s.FromWasPromoted, s.To, s.Position = before.StartEpoch, before.FromWasPromoted, q.candidate, q.replicas[q.candidate].Observation.Executed
	}
	for _, name := range q.members { // whose receivers may not say so any more
		t := q.replicas[name]
		if s.SemiSync != nil && (name == r.Node || slices.Contains(before.SemiSyncReplicas, name) || t != nil && t.PrimarySettings.SemiSyncReplicaEnabled) {
			s.SemiSyncReplicas = append(s.SemiSyncReplicas, name)
		}
	}
	return s
}
