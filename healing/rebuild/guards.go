package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// refusedError is a job that guards have ended.
type refusedError struct{ guards []model.Guard }

// mainGuard is the guard that says most.
func (e *refusedError) mainGuard() *model.Guard {
	return cmp.Or(policy.InvalidatingGuard(e.guards), &e.guards[0])
}

func (e *refusedError) Error() string {
	return fmt.Sprintf("safety check %s: %s", e.mainGuard().ID, e.mainGuard().Reason)
}

func (e *refusedError) Unwrap() []error {
	switch void := policy.InvalidatingGuard(e.guards); {
	case void == nil:
		return []error{errCancelled}
	case void.ID == "same-primary":
		return []error{errCancelled, errClusterChanged}
	}
	return []error{errCancelled, errCopyUnusable}
}

// How much is asked for the guards: all that package survey finds, which may take seconds, or what
// a closed server can wait for.
const (
	allFacts   = true
	quickFacts = false
)

// requireGuards wants the guards of a moment to pass. What is merely unknown, or may pass by itself soon, is
// asked again for a while.
func (r *Rebuild) requireGuards(ctx context.Context, at policy.GuardStage, all bool) error {
	defer r.setWaiting("", "")
	for began := time.Now(); ; {
		gs, err := r.evaluateGuards(ctx, at, all)
		if ctx.Err() != nil { // its cause is why, not what could not be asked any more
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		failing := model.Failing(gs)
		if len(failing) == 0 || slices.ContainsFunc(failing, func(g model.Guard) bool { return time.Since(began) >= policy.RetryTimeout(g) }) {
			return r.recordGuards(at, gs)
		}
		r.setWaiting(failing[0].ID+": "+failing[0].Reason, failing[0].Hint)
		if retry.Wait(ctx, guardRetryInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// guardRetryInterval is how often guards are asked that may pass soon.
const guardRetryInterval = time.Second

// recordGuards keeps for history the guards of preflight as they were asked last, and those that have
// refused since.
func (r *Rebuild) recordGuards(at policy.GuardStage, gs []model.Guard) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(r.journal.Record.Guards), func(g model.Guard) bool { return g.Verdict != model.Pass || at == policy.AtPreflight })
	for _, g := range gs {
		if i := slices.IndexFunc(kept, func(was model.Guard) bool { return was.ID == g.ID }); i >= 0 {
			kept[i] = g
		} else if at == policy.AtPreflight || g.Verdict != model.Pass {
			kept = append(kept, g)
		}
	}
	r.journal.Record.Guards = kept
	if failing := model.Failing(gs); len(failing) > 0 {
		return &refusedError{failing}
	}
	return nil
}

// evaluateGuards asks the guards of a moment once.
func (r *Rebuild) evaluateGuards(ctx context.Context, at policy.GuardStage, all bool) ([]model.Guard, error) {
	var facts *policy.Facts
	if all {
		w := r.request()
		w.From, w.RowsOnly, w.Manual = r.requestedDonor, r.repairFirst || r.journal.Flashback != nil, r.journal.Manual && r.journal.Rejoin
		r.facts = r.checker.GatherFacts(ctx, r.opts.Cluster.View(), w)
		facts = new(r.facts)
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if all {
		d := policy.Decide(r.policyInput(facts), time.Now())
		switch r.alreadyHasRows = d.AlreadyHasRows; {
		case r.repairFirst && !d.RepairRows: // then all is asked
			r.repairFirst = false
			return r.evaluateGuards(ctx, at, all)
		case r.journal.Rejoin && d.Remedy == state.RemedyRepoint && (at == policy.AtPreflight || r.facts.Errant.UnknownReason() == ""):
			return nil, outcomeError{errCancelled, outcomef(errCopyUnusable, "the node can now replicate from %s without a rebuild", r.localRole().Primary)}
		case r.journal.Flashback != nil && !d.Flashback:
			return nil, fmt.Errorf("%w: %s", errNeedsCopy, model.AbbreviateList(d.Warnings))
		}
	}
	var recheck *policy.Recheck
	if at != policy.AtPreflight {
		recheck = r.recheck(ctx, at)
	}
	if all && at&policy.BeforeOffline != 0 {
		facts.Account = r.checkSourceLogin(ctx, at)
	}
	in := r.policyInput(facts)
	in.Recheck = recheck
	return policy.EvaluateGuards(at, in, time.Now()), nil
}

// policyInput is what the guards are asked under the lease: only the reserved donor
// counts, and the cause is the one that the lease was granted for.
func (r *Rebuild) policyInput(facts *policy.Facts) policy.Input {
	in := policy.Input{
		View: r.opts.Cluster.View(), Lease: r.opts.Leases.State(), Policy: r.opts.Policy().WithArchive(r.journal.ArchiveErrant), Facts: facts, Wiped: r.opts.Wiped(),
		RebuildRequest: r.request(), State: r.journal.Record.Cause.State(), OwnRebuildID: r.journal.Record.ID, PastPreflight: !r.journal.At(state.StepPreflight),
	}
	if in.State.Escalation.Remedy = state.RemedyRebuild; r.journal.Rejoin {
		in.State.Escalation.Remedy = state.RemedyRepoint
	}
	if facts != nil && r.journal.Rejoin && r.journal.Flashback == nil { // a copy has been decided on
		facts.Rejoin.Undo = policy.CheckResultOf("a rebuild has already been chosen", nil)
	}
	if facts != nil && !r.repairFirst {
		facts.Repair = policy.CheckResult{} // what needs a copy is refused without room for one
	}
	if in.Lease.Lease != nil && in.Lease.Lease.ID == r.journal.Record.ID {
		in.Lease.Lease = nil // the donor is BACKUPING for us
	}
	return in
}

// request is what this rebuild was asked for, of the donor that is reserved.
func (r *Rebuild) request() policy.RebuildRequest {
	return policy.RebuildRequest{Manual: r.journal.Manual, Drill: r.journal.Record.IsDrill(), Rollback: r.journal.Record.IsRollback(), WipeFirst: r.journal.Wiping(), Provision: r.journal.Provision,
		Rejoin: r.journal.Rejoin, Archive: r.journal.ArchiveErrant, From: r.journal.Record.Donor, Method: r.requestedMethod, Override: r.journal.Override}
}

// forced says that the rebuild is not given up where replication runs: an operator has asked for it,
// unless that was for a server that was down, or the data are not the primary's all the same.
func (r *Rebuild) forced() bool {
	cause := r.journal.Record.Cause.State()
	return r.journal.Manual && !cause.Is(state.Dead) || r.discardsErrant() || cause.Has(state.RepairUnfinished) || r.journal.Rejoin
}

// checkSourceLogin tries the very login that attach will use: a change of it meanwhile, or the death of a server
// that had it stored, makes no difference. While a copy waits the source is spared that.
func (r *Rebuild) checkSourceLogin(ctx context.Context, at policy.GuardStage) policy.CheckResult {
	dead := r.facts.Down != nil
	switch {
	case r.journal.Record.IsRollback(), at&policy.AtResume != 0 && dead: // an old server has its own password
		return policy.CheckResultOf("", nil)
	case at&policy.AtResume != 0:
		return r.facts.Account
	case !dead && !r.journal.Rejoin && preflight.ReceiverLoginFailure(r.facts.Self) != "":
		return policy.CheckResultOf(preflight.ReceiverLoginFailure(r.facts.Self), nil)
	}
	if r.resumedPending && (r.journal.Rejoin || !r.journal.SamePassword) { // the account may be another one by now; spare ones are stored nowhere
		if err := r.recordNextSource(ctx, r.journal.OldSource); err != nil {
			return policy.CheckResultOf("", err)
		}
		if err := r.savePassword(); err != nil {
			return policy.CheckResultOf("", err)
		}
	}
	source, err := r.sourceWithPassword()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf(r.checker.LoginFailure(ctx, source, r.facts.Self, dead, true), nil)
}

// recheck holds the server, and then its primary, against the label.
func (r *Rebuild) recheck(ctx context.Context, at policy.GuardStage) *policy.Recheck {
	s := &policy.Recheck{UUID: r.journal.UUID, Primary: r.journal.Primary, Forced: r.forced() || r.facts.Down != nil, Unnecessary: r.unnecessary, Copy: r.checkCopyUsable()}
	if !r.journal.NoSource {
		s.Source = r.journal.OldSource.Address()
	}
	var sets gtids.Arithmetic = r.opts.Server
	var held string
	var err error
	if r.facts.Down != nil {
		sets = gtids.ViaPeer(r.opts.Peers, r.journal.Primary)
		s.Self, held, err = r.deadServerState(ctx, at, sets)
	} else if s.Self = r.observe(ctx, observeTimeout); !s.Self.Reachable {
		err = fmt.Errorf("mysqld on %s is unreachable: %s", r.opts.Node, s.Self.Err)
	} else if at&policy.AfterOffline != 0 {
		held, err = gtids.ExecutedAndReceived(ctx, sets, s.Self)
	}
	if s.ObserveErr = err; err == nil {
		s.Self, s.Changed = r.withoutDepartedReplicas(ctx, s.Self), policy.CheckResultOf(r.configChange(ctx, at))
	}
	primary, replaced := r.checkSamePrimary(ctx)
	if s.PrimaryChanged = replaced; err != nil || replaced != policy.CheckResultOf("", nil) {
		return s
	}
	s.Incompatible = policy.CheckResultOf(r.incompatibility(ctx, sets, s.Self.ServerID, primary.Observation, primary.SkippableGTIDs()))
	if at&policy.AfterOffline != 0 {
		s.LostTransactions = policy.CheckResultOf(r.lostGTIDs(ctx, sets, held, s.Self.ServerID, primary.Observation))
		r.errantFinder = r.newErrantFinder(s.Self, primary, sets)
		r.finalState = datadir.ServerState{Executed: s.Self.Executed, UUID: s.Self.ServerUUID, Source: s.Source, Version: s.Self.Version}
	}
	return s
}

// observeTimeout is how long a server that does not answer is asked again: one hiccup is no change.
const observeTimeout = 5 * time.Second

// deadServerState is a dead server as it was last seen; once it is held down, with what its files hold, by the
// primary's own arithmetic.
func (r *Rebuild) deadServerState(ctx context.Context, at policy.GuardStage, sets gtids.Arithmetic) (self state.Observation, held string, err error) {
	last, err := r.opts.LastSeen()
	if self = last.Observation; err == nil && at&policy.AfterOffline != 0 {
		self.Executed, held, err = r.opts.GTIDsFromLogs(ctx, &last, sets)
	}
	return self, held, err
}

// checkCopyUsable says why a finished copy is not what its label says, or is in the way.
func (r *Rebuild) checkCopyUsable() policy.CheckResult {
	if r.journal.RollbackID != "" || r.journal.Wiping() || r.journal.Flashback != nil { // there is none
		return policy.CheckResultOf("", nil)
	}
	if lacks := r.journal.MissingFields(); lacks != "" {
		return policy.CheckResultOf("the clone's metadata does not record "+lacks, nil)
	}
	if _, err := datadir.RefOf(r.journal.Live.Path); err != nil { // its volume may come later
		return policy.CheckResultOf("", err)
	}
	err := cmp.Or(r.journal.Live.Verify(), r.journal.Staged.Verify())
	if isGone(err) {
		return policy.CheckResultOf(err.Error(), nil)
	}
	if lacks := r.archiveProblem(); err == nil && lacks != "" {
		return policy.CheckResultOf(lacks, nil)
	}
	if err == nil && r.journal.Record.CopyPending {
		space := r.newSpaceMonitor(nil)
		space.minFree = func(total int64) int64 { return max(r.opts.MinFree(total), 1) } // it never stays on a disk that is full
		if _, err = space.headroom(); errors.Is(err, errNoSpace) {
			return policy.CheckResultOf(err.Error(), nil)
		}
	}
	return policy.CheckResultOf("", err)
}

// configChange says in what the server is configured otherwise than it was found: old logs must not meet
// the new data, and nothing that an operator has changed since is taken back.
func (r *Rebuild) configChange(ctx context.Context, at policy.GuardStage) (string, error) {
	paths, is, err := r.readServerConfig(ctx)
	if err != nil {
		return "", fmt.Errorf("check for configuration changes: %w", err)
	}
	if what := layout.ChangedPath(r.journal.Paths, paths); what != "" {
		return "mysqld was restarted with a different file layout: " + what, nil
	}
	was := r.journal.OldSource
	if was.Password = is.Password; r.journal.SamePassword && r.facts.Down == nil { // of a dead server it is not kept
		if was.Password, err = r.loadPassword(); err != nil {
			return "", err
		}
	}
	if changes := is.Changes(was); len(changes) > 0 && !r.journal.Record.IsRollback() {
		return "replication was reconfigured: " + strings.Join(changes, ", "), nil
	}
	if at&policy.AtResume == 0 {
		return "", nil
	}
	sum, err := datadir.ChecksumPreserved(r.journal.Live, r.journal.PreservedFiles)
	if err != nil || sum == r.journal.PreservedChecksum {
		return "", err
	}
	return "preserved files changed after they were copied into the clone: " + model.AbbreviateList(r.journal.PreservedFiles), nil
}

// withoutDepartedReplicas is obs without the replicas that say themselves, asked now, that they are
// connected to another source, or, being the primary, to none. Who does not answer stays.
func (r *Rebuild) withoutDepartedReplicas(ctx context.Context, obs state.Observation) state.Observation {
	view := r.opts.Cluster.View()
	obs.Attached = slices.DeleteFunc(slices.Clone(obs.Attached), func(uuid string) bool {
		for name, n := range view.Nodes {
			if name != r.opts.Node && n.Alive && n.ServerUUID == uuid {
				state, err := preflight.FetchPeerState(ctx, r.opts.Peers, name)
				there := &state.Observation
				promoted := len(there.Sources) == 0 && view.Primary.Matches(n)
				return err == nil && there.ServerUUID == uuid && (promoted || there.ConnectedToOtherThan(obs.ServerUUID))
			}
		}
		return false
	})
	return obs
}

// lostGTIDs are the transactions of held, this node's, that would be gone with its data.
func (r *Rebuild) lostGTIDs(ctx context.Context, sets gtids.Arithmetic, held string, id uint32, primary state.Observation) (only string, err error) {
	if held != "" { // a server that was wiped holds nothing
		only, err = sets.ErrantGTIDs(ctx, held, id, primary)
	}
	if err == nil {
		only, err = sets.GTIDSubtract(ctx, only, r.journal.Executed)
	}
	if err == nil { // the numbers of the copy and the primary may hide some
		only, err = r.opts.AddHiddenErrant(ctx, sets, only, primary)
	}
	for _, kept := range []string{r.journal.Archived.GTIDs, r.journal.Dataless.GTIDs} {
		if err == nil {
			only, err = sets.GTIDSubtract(ctx, only, kept)
		}
	}
	if r.discardsErrant() {
		only = ""
	}
	return only, err
}

// incompatibility says why the data that are to come could not follow the primary. They do not need the
// GTIDs in coverable.
func (r *Rebuild) incompatibility(ctx context.Context, sets gtids.Arithmetic, id uint32, primary state.Observation, coverable string) (string, error) {
	purged, err := sets.GTIDSubtract(ctx, primary.Purged, r.journal.Executed)
	if err == nil && purged != "" && coverable != "" {
		purged, err = sets.GTIDSubtract(ctx, purged, coverable)
	}
	if err != nil || purged != "" {
		return "the primary has purged binary logs that " + r.journal.Incoming() + " would need: " + purged, err
	}
	if r.journal.RollbackID != "" {
		return "", nil // it had them before, and an operator wants it as it was
	}
	if diff, err := sets.ErrantGTIDs(ctx, r.journal.Executed, id, primary); err != nil || diff != "" {
		return "the clone has transactions that the primary lacks: " + diff, err
	}
	if d := cmp.Or(r.journal.DonorPosition, &journal.DonorPosition{}); d.Executed != "" {
		if diff, err := sets.ErrantGTIDs(ctx, d.Executed, d.ServerID, primary); err != nil || diff != "" {
			return "the clone may contain errant transactions from the donor: " + diff, err
		}
	}
	return "", nil
}
