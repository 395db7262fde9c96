package role

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Readiness says what would happen if the primary died now. It asks the other nodes and ranks them as a
// failover does. The result is nil unless this node is the primary under policy.failover: auto.
func (k *Reconciler) Readiness(ctx context.Context) (*state.Readiness, error) {
	r := k.record()
	if r == nil || r.Node != k.opts.Node || r.ChangeInProgress() {
		return nil, nil
	}
	if c := k.noLeaseReason.Load(); c != nil {
		return &state.Readiness{Reason: c.Object, Fix: c.CustomHint}, nil
	}
	if r.Lease == nil {
		return nil, nil
	}

	forecast := newAttempt()
	forecast.forecast = true
	q, err := k.planFailover(ctx, r, model.SwitchoverRequest{}, forecast)
	if err != nil {
		return nil, err
	}
	return q.readiness(), nil
}

func (q *failoverPlan) readiness() *state.Readiness {
	for _, check := range []func() promotion.Finding{q.forecastAppliers, q.forecastQuorum, q.forecastAutomatic, q.forecastCandidate, q.forecastNeedsOperator, q.forecastCommits} {
		if found := check(); found.Reason != "" {
			return &state.Readiness{Reason: state.OneLine(found.Reason), Fix: found.Fix}
		}
	}

	lease, next := q.record.Lease, q.ranking.ByName(q.candidate)
	ready := &state.Readiness{Ready: true, Candidates: slices.Sorted(slices.Values(q.ranking.Best().Names()))}
	ready.Lossless = q.semiSyncWasActive() && lease.SemiSyncOutlasts(0) && !lease.ExposesWaitingCommits()
	if holder := q.ranking.Reachable().First(acknowledgesOnly); holder != nil && q.semiSyncWasActive() {
		why := cmp.Or(holder.NotApplying.Reason, holder.CannotServeReason)
		ready.Reason = "the failover would have to wait if the last commits had reached only " + holder.Name + ", because " + why
		ready.Fix = holder.NotApplying.Fix
	} else if len(next.Drawbacks) > 0 {
		ready.Reason, ready.Fix = next.Drawbacks[0].Reason, next.Drawbacks[0].Fix
	}
	return ready
}

// acknowledgesOnly says that a replica acknowledges commits that it could not pass on.
func acknowledgesOnly(r *promotion.Candidate) bool {
	return r.Observation.SemiSync.Replica && (r.NotApplying.Reason != "" || r.CannotServeReason != "")
}

func (q *failoverPlan) forecastQuorum() promotion.Finding {
	voters := q.voters()
	silent := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return name == q.record.Node || q.replicas[name] != nil })
	if left := len(voters) - 1 - len(silent); left > len(voters)/2 {
		return promotion.Finding{}
	}
	names := strings.Join(silent, ", ")
	return promotion.Finding{Reason: "no quorum would be left without " + q.record.Node + ", because the sidecar on " + names + " is unreachable",
		Fix: "start resilver on " + names + ", or restore the network"}
}

func (q *failoverPlan) forecastAutomatic() promotion.Finding {
	if p, paused := q.pauseFor(q.record.Node); paused {
		return promotion.Finding{Reason: "resilver is paused by " + p.By, Fix: p.Hint()}
	}
	present := q.ranking.Reachable()
	if len(present) > 0 && present.First(func(r *promotion.Candidate) bool { return !q.replicas[r.Name].AutoFailoverDisabled }) == nil {
		return promotion.Finding{Reason: "no replica would begin it: each has policy.mode: observe or policy.failover: never",
			Fix: "run `resilver config set policy.mode=heal policy.failover=auto`"}
	}
	return promotion.Finding{}
}

// forecastAppliers refuses if every acknowledged commit is only in relay logs that nobody applies.
func (q *failoverPlan) forecastAppliers() promotion.Finding {
	acknowledging := q.ranking.Reachable().Filter(func(r *promotion.Candidate) bool { return r.Observation.SemiSync.Replica })
	stuck := acknowledging.Filter(acknowledgesOnly)
	if !q.semiSyncWasActive() || len(stuck) == 0 || len(stuck) < len(acknowledging) {
		return promotion.Finding{}
	}
	why := cmp.Or(stuck[0].NotApplying.Reason, stuck[0].CannotServeReason)
	return promotion.Finding{Reason: "no lossless failover is possible: only " + strings.Join(stuck.Names(), ", ") + " acknowledges commits, and " + why,
		Fix: cmp.Or(stuck[0].NotApplying.Fix, "bring another replica back")}
}

func (q *failoverPlan) forecastCandidate() promotion.Finding {
	if _, why, _ := q.checkCandidate(); why != "" {
		return promotion.Finding{Reason: why, Fix: cmp.Or(q.ranking[0].FirstRefusal().Fix, "fix a replica; `resilver status` says how")}
	}
	if _, why, fix := q.checkSplitBrain(); why != "" {
		return promotion.Finding{Reason: why, Fix: fix}
	}
	if _, why, _ := q.checkUpToDate(); why != "" {
		return promotion.Finding{Reason: "it would need --lose: " + why, Fix: "get a replica up to date; `resilver status` says how"}
	}
	return promotion.Finding{}
}

func (q *failoverPlan) forecastNeedsOperator() promotion.Finding {
	if missing := q.replicasWithUnknownAcks(); q.semiSyncWasActive() && len(missing) >= q.record.Lease.RequiredAcks() {
		names := strings.Join(missing, ", ")
		return promotion.Finding{Reason: "it would need --lose: " + names + " is down or was just restarted, and may have acknowledged commits that no other replica has",
			Fix: "start " + names + " if it is down"}
	}
	if at := q.record.Lease.DegradedSince; !at.IsZero() && time.Since(at.Time) < failoverCooldown {
		return promotion.Finding{Reason: "a second failover is not automatic before " + state.StampOf(at.Add(failoverCooldown)).String() + ", because not every node has replicated since the last one",
			Fix: "get every replica and the former primary replicating again"}
	}
	return promotion.Finding{}
}

// forecastCommits does not count on a receiver that fails now: another source rarely fixes it.
func (q *failoverPlan) forecastCommits() promotion.Finding {
	fails := func(name string) bool {
		src := q.replicas[name].Observation.Source()
		return src != nil && src.Receiver.Running != state.ThreadRunning && src.Receiver.Errno != 0
	}
	if fails(q.candidate) {
		return promotion.Finding{Reason: q.candidate + " would have to catch up first, and its I/O thread fails", Fix: "fix " + q.candidate + "; `resilver status` says how"}
	}

	acknowledgers := slices.DeleteFunc(slices.Clone(q.ranking.ByName(q.candidate).SemiSyncReplicas), fails)
	if lease := q.record.Lease; lease.SemiSync == nil || len(acknowledgers) >= lease.RequiredAcks() {
		return promotion.Finding{}
	}
	return promotion.Finding{Reason: q.candidate + " would be promoted, but too few replicas would acknowledge its commits",
		Fix: "get another replica replicating with semi-sync enabled; `resilver status` lists each replica's problem"}
}
