package watchdog

import (
	"context"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	// upstreamRecheckInterval is how long servers are not queried again about a fault whose cause was
	// found to be upstream.
	upstreamRecheckInterval = 10 * time.Minute
	// maxDonorWait is how long a rebuild waits for a replica to become an eligible donor, before it
	// clones the primary if the policy allows that.
	maxDonorWait = 10 * time.Minute
)

// RebuildPlan is a decision together with everything else that [Healer.Begin] needs.
type RebuildPlan struct {
	By        string // who asked for it
	Cause     state.Cause
	Decision  model.Decision
	Primary   string
	Store     *model.StoreBackup // set for a backup into backup.store
	BackupRef string             // the ID or path by which an operator has named the backup to restore
	Identity  secret.Secret      // the age identity that an operator has supplied, if any; it is never stored
	policy.RebuildRequest
}

// decideWithoutQueries chooses a remedy from gossip and Raft state alone, without querying any server. For the
// lightweight remedies (restarting replication, refetching the relay log), the decision is final. A rebuild or a
// repoint also needs [Loop.Evaluate], which is run only if this decision passes. The function stores the decision in
// l.decision for display, but keeps a more detailed one that Evaluate has stored. It also resets the wait for a donor
// once no rebuild or repoint is due.
func (l *Loop) decideWithoutQueries(snapshot *pass.Snapshot) model.Decision {
	input := l.policyInput(snapshot.View, snapshot.Cluster, snapshot.Policy)
	decision := policy.Decide(input, snapshot.Now)

	// A finished clone that waits to be swapped in has its own safety checks, which Evaluate runs. Only a restart of
	// replication or a refetch of the relay log takes precedence over it.
	lightweightDue := decision.Remedy.Lightweight() && decision.WouldAct
	if id := l.opts.Healer.PendingCopyID(); id != "" && !lightweightDue {
		return model.Decision{Remedy: state.RemedyRebuild, PendingCopyID: id}
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.decision.PendingCopyID != "" {
		l.decision = decision
	}
	if !decision.Remedy.NeedsPreflight() {
		l.donorWaitSince = time.Time{}
	}

	// A stored result of Evaluate tells operators more than this decision. Keep it if Evaluate is running, or is
	// going to run again.
	leadsToEvaluation := decision.Remedy.NeedsPreflight() && len(failingCheapGuards(decision.Guards)) == 0
	if l.attempting || leadsToEvaluation && l.decision.FullyEvaluated {
		return decision
	}

	if input.UpstreamFault {
		decision.Unlogged = l.decision.Unlogged // only Evaluate can find transactions that no binary log has
	}
	l.decision = decision
	return decision
}

// Evaluate queries servers and disks, runs all guards (safety checks), and decides whether and how this node can be
// repointed, repaired or rebuilt. If an earlier rebuild's clone is waiting to be swapped in, it decides only about that
// swap. The plan can be carried out if the decision's WouldAct is set.
func (l *Loop) Evaluate(ctx context.Context, req policy.RebuildRequest) (model.Decision, RebuildPlan) {
	if id := l.opts.Healer.PendingCopyID(); id != "" && req.Restore == nil {
		decision := l.opts.Healer.EvaluatePendingCopy(ctx, id, req, l.State())
		return decision, RebuildPlan{Decision: decision, RebuildRequest: req}
	}

	needsRepoint := l.State().Escalation.RepointTo != ""
	if needsRepoint && req.Kind.NeedsDonor() && req.Kind != state.KindProvision && !req.WipeFirst {
		req.Rejoin = true
	}

	// A rejoin makes this node a replica of the current primary. Most rejoins need no clone, so try first without the
	// queries that only a clone needs. RowsOnly skips them.
	if req.AvoidsClone() && !req.RowsOnly {
		withoutClone := req
		withoutClone.RowsOnly = true
		decision, plan := l.Evaluate(ctx, withoutClone)
		if decision.Remedy == state.RemedyRepoint || decision.Flashback {
			return decision, plan
		}
	}

	// Deciding on a clone needs current lists of all tables, which can be slow to get. A repair of single rows must not
	// wait for them. So try first with ListingsRecorded, which uses only the lists that the sidecar already has.
	mayRepairRows := !req.Manual && !req.Rejoin && l.State().MainCondition().Is(state.RowFault)
	if mayRepairRows && req.Listings == policy.ListingsCurrent {
		withoutNewListings := req
		withoutNewListings.Listings = policy.ListingsRecorded
		if decision, plan := l.Evaluate(ctx, withoutNewListings); decision.RepairRows {
			return decision, plan
		}
	}

	facts := l.opts.Gatherer.GatherFacts(ctx, l.opts.Cluster.View(), req)
	if req.Manual && l.opts.AwaitElection != nil {
		// A Raft election may have begun during GatherFacts. Unlike an automatic request, a manual one is not retried.
		l.opts.AwaitElection(ctx)
	}
	input := l.policyInput(l.opts.Cluster.View(), l.opts.Leases.State(), l.opts.Policy())
	switch {
	case facts.Self.Reachable && needsFreshCause(input.State, req):
		probeCtx, cancel := context.WithTimeout(ctx, l.opts.Timeout)
		_, input.State = l.Reassess(probeCtx)
		cancel()
	case facts.ConfirmedDead() && !input.State.Is(state.Dead):
		// The last probe is older, or has timed out while systemd kept starting a server that cannot start.
		input.State = l.stateAfter(state.Observation{At: time.Now(), Failure: facts.Self.Failure, Err: facts.Self.Err})
	}

	input.Facts = &facts
	input.RebuildRequest = req
	input.Policy = input.Policy.WithArchive(req.Archive)
	input.Override = input.Overrides() // the Raft leader checks some guards again when it grants the lease

	decision := policy.Decide(input, time.Now())
	return decision, RebuildPlan{
		Decision:       decision,
		RebuildRequest: input.RebuildRequest,
		Primary:        input.LocalRole().Primary,
		Cause:          input.State.Cause(),
	}
}

// needsFreshCause reports whether mysqld must be probed again before the rebuild lease is requested. The request
// names the fault that the last probe found, and that does harm in two cases if the fault has been fixed since:
//   - If an operator requests a rebuild and the named fault is a dead mysqld, the rebuild is cancelled as soon as
//     replication runs.
//   - If a row repair has just fixed a failed transaction, naming that transaction makes the fault seem to have
//     returned. That opens the circuit breaker that stops repeated rebuilds.
//
// The caller must read the lease before the new probe, so that the probe cannot predate the end of the row repair.
func needsFreshCause(last state.State, req policy.RebuildRequest) bool {
	return req.Manual && last.Is(state.Dead) || last.Cause().GTID != ""
}

// policyInput returns the input from which [policy.Decide] chooses an automatic remedy for this node. The field Facts
// stays nil, because filling it requires querying the servers.
func (l *Loop) policyInput(view state.View, cluster model.ConsensusState, p policy.Policy) policy.Input {
	l.mu.Lock()
	current := l.state
	donorWaitExpired := !l.donorWaitSince.IsZero() && time.Since(l.donorWaitSince) > maxDonorWait
	upstream := current.Fault().Same(l.upstreamFault) && time.Since(l.upstreamCheckedAt) < upstreamRecheckInterval
	l.mu.Unlock()

	return policy.Input{
		State:            current,
		RebuildRequest:   policy.RebuildRequest{Rejoin: current.Escalation.RepointTo != ""},
		UpstreamFault:    upstream,
		DonorWaitExpired: donorWaitExpired,
		Wiped:            l.opts.Healer.Wiped(),
		View:             view,
		Lease:            cluster,
		Policy:           p,
	}
}

// failingCheapGuards returns those failing guards (safety checks) that are cheap, which means that they need no query
// to a server.
func failingCheapGuards(guards []model.Guard) []model.Guard {
	return slices.DeleteFunc(model.Failing(guards), func(g model.Guard) bool {
		return !policy.SpecOf(g.ID).Cheap
	})
}

// refusedAsPrimary reports whether the safety check "not-primary" has failed, which means that this node is the
// primary.
func refusedAsPrimary(guards []model.Guard) bool {
	return slices.ContainsFunc(guards, func(g model.Guard) bool {
		return g.ID == "not-primary" && g.Verdict == model.Fail
	})
}
