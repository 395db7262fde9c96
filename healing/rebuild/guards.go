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

// first is the guard that says most.
func (e *refusedError) first() *model.Guard {
	return cmp.Or(policy.InvalidatingGuard(e.guards), &e.guards[0])
}

func (e *refusedError) Error() string {
	return fmt.Sprintf("safety check %s: %s", e.first().ID, e.first().Reason)
}

func (e *refusedError) Unwrap() []error {
	switch void := policy.InvalidatingGuard(e.guards); {
	case void == nil:
		return []error{errCancelled}
	case void.ID == "same-primary":
		return []error{errCancelled, errChanged}
	}
	return []error{errCancelled, errUseless}
}

// How much is asked for the guards: all that package survey finds, which may take seconds, or what
// a closed server can wait for.
const (
	allFacts = true
	fewFacts = false
)

// ask wants the guards of a moment to pass. What is merely unknown, or may pass by itself soon, is
// asked again for a while.
func (r *Rebuild) ask(ctx context.Context, at policy.GuardStage, all bool) error {
	defer r.waitFor("", "")
	for began := time.Now(); ; {
		gs, err := r.weigh(ctx, at, all)
		if ctx.Err() != nil { // its cause is why, not what could not be asked any more
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		failing := model.Failing(gs)
		if len(failing) == 0 || slices.ContainsFunc(failing, func(g model.Guard) bool { return time.Since(began) >= policy.RetryTimeout(g) }) {
			return r.noteGuards(at, gs)
		}
		r.waitFor(failing[0].ID+": "+failing[0].Reason, failing[0].Hint)
		if retry.Wait(ctx, askPace) != nil {
			return context.Cause(ctx)
		}
	}
}

// askPace is how often guards are asked that may pass soon.
const askPace = time.Second

// noteGuards keeps for history the guards of preflight as they were asked last, and those that have
// refused since.
func (r *Rebuild) noteGuards(at policy.GuardStage, gs []model.Guard) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(r.j.Record.Guards), func(g model.Guard) bool { return g.Verdict != model.Pass || at == policy.AtPreflight })
	for _, g := range gs {
		if i := slices.IndexFunc(kept, func(was model.Guard) bool { return was.ID == g.ID }); i >= 0 {
			kept[i] = g
		} else if at == policy.AtPreflight || g.Verdict != model.Pass {
			kept = append(kept, g)
		}
	}
	r.j.Record.Guards = kept
	if failing := model.Failing(gs); len(failing) > 0 {
		return &refusedError{failing}
	}
	return nil
}

// weigh asks the guards of a moment once.
func (r *Rebuild) weigh(ctx context.Context, at policy.GuardStage, all bool) ([]model.Guard, error) {
	var facts *policy.Facts
	if all {
		w := r.wish()
		w.From, w.RowsOnly, w.Manual = r.from, r.repairs || r.j.Flashback != nil, r.j.Manual && r.j.Rejoin
		r.facts = r.survey.GatherFacts(ctx, r.o.Cluster.View(), w)
		facts = new(r.facts)
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if all {
		d := policy.Decide(r.input(facts), time.Now())
		switch r.already = d.AlreadyHasRows; {
		case r.repairs && !d.RepairRows: // then all is asked
			r.repairs = false
			return r.weigh(ctx, at, all)
		case r.j.Rejoin && d.Remedy == state.RemedyRepoint && (at == policy.AtPreflight || r.facts.Errant.UnknownReason() == ""):
			return nil, outcomeError{errCancelled, endf(errUseless, "the node can now replicate from %s without a rebuild", r.ownRole().Primary)}
		case r.j.Flashback != nil && !d.Flashback:
			return nil, fmt.Errorf("%w: %s", errCopies, model.AbbreviateList(d.Warnings))
		}
	}
	var recheck *policy.Recheck
	if at != policy.AtPreflight {
		recheck = r.recheck(ctx, at)
	}
	if all && at&policy.BeforeOffline != 0 {
		facts.Account = r.letIn(ctx, at)
	}
	in := r.input(facts)
	in.Recheck = recheck
	return policy.EvaluateGuards(at, in, time.Now()), nil
}

// input is what the guards are asked under the lease: only the reserved donor
// counts, and the cause is the one that the lease was granted for.
func (r *Rebuild) input(facts *policy.Facts) policy.Input {
	in := policy.Input{
		View: r.o.Cluster.View(), Lease: r.o.Leases.State(), Policy: r.o.Policy().WithArchive(r.j.ArchiveErrant), Facts: facts, Wiped: r.o.Wiped(),
		RebuildRequest: r.wish(), State: r.j.Record.Cause.State(), OwnRebuildID: r.j.Record.ID, PastPreflight: !r.j.At(state.StepPreflight),
	}
	if in.State.Escalation.Remedy = state.RemedyRebuild; r.j.Rejoin {
		in.State.Escalation.Remedy = state.RemedyRepoint
	}
	if facts != nil && r.j.Rejoin && r.j.Flashback == nil { // a copy has been decided on
		facts.Rejoin.Undo = policy.CheckResultOf("a rebuild has already been chosen", nil)
	}
	if facts != nil && !r.repairs {
		facts.Repair = policy.CheckResult{} // what needs a copy is refused without room for one
	}
	if in.Lease.Lease != nil && in.Lease.Lease.ID == r.j.Record.ID {
		in.Lease.Lease = nil // the donor is BACKUPING for us
	}
	return in
}

// wish is what this rebuild was asked for, of the donor that is reserved.
func (r *Rebuild) wish() policy.RebuildRequest {
	return policy.RebuildRequest{Manual: r.j.Manual, Drill: r.j.Record.IsDrill(), Rollback: r.j.Record.IsRollback(), WipeFirst: r.j.Wiping(), Provision: r.j.Provision,
		Rejoin: r.j.Rejoin, Archive: r.j.ArchiveErrant, From: r.j.Record.Donor, Method: r.only, Override: r.j.Override}
}

// wanted says that the rebuild is not given up where replication runs: an operator has asked for it,
// unless that was for a server that was down, or the data are not the primary's all the same.
func (r *Rebuild) wanted() bool {
	cause := r.j.Record.Cause.State()
	return r.j.Manual && !cause.Is(state.Dead) || r.givesUp() || cause.Has(state.RepairUnfinished) || r.j.Rejoin
}

// letIn tries the very login that attach will use: a change of it meanwhile, or the death of a server
// that had it stored, makes no difference. While a copy waits the source is spared that.
func (r *Rebuild) letIn(ctx context.Context, at policy.GuardStage) policy.CheckResult {
	dead := r.facts.Down != nil
	switch {
	case r.j.Record.IsRollback(), at&policy.AtResume != 0 && dead: // an old server has its own password
		return policy.CheckResultOf("", nil)
	case at&policy.AtResume != 0:
		return r.facts.Account
	case !dead && !r.j.Rejoin && preflight.ReceiverLoginFailure(r.facts.Self) != "":
		return policy.CheckResultOf(preflight.ReceiverLoginFailure(r.facts.Self), nil)
	}
	if r.tookUp && (r.j.Rejoin || !r.j.SamePassword) { // the account may be another one by now; spare ones are stored nowhere
		if err := r.nextSource(ctx, r.j.OldSource); err != nil {
			return policy.CheckResultOf("", err)
		}
		if err := r.keepPassword(); err != nil {
			return policy.CheckResultOf("", err)
		}
	}
	source, err := r.source()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf(r.survey.LoginFailure(ctx, source, r.facts.Self, dead, true), nil)
}

// recheck holds the server, and then its primary, against the label.
func (r *Rebuild) recheck(ctx context.Context, at policy.GuardStage) *policy.Recheck {
	s := &policy.Recheck{UUID: r.j.UUID, Primary: r.j.Primary, Forced: r.wanted() || r.facts.Down != nil, Unnecessary: r.needless, Copy: r.usable()}
	if !r.j.NoSource {
		s.Source = r.j.OldSource.Address()
	}
	var sets gtids.Arithmetic = r.o.Server
	var held string
	var err error
	if r.facts.Down != nil {
		sets = gtids.ViaPeer(r.o.Peers, r.j.Primary)
		s.Self, held, err = r.atRest(ctx, at, sets)
	} else if s.Self = r.observe(ctx, subsetPatience); !s.Self.Reachable {
		err = fmt.Errorf("mysqld on %s is unreachable: %s", r.o.Node, s.Self.Err)
	} else if at&policy.AfterOffline != 0 {
		held, err = gtids.ExecutedAndReceived(ctx, sets, s.Self)
	}
	if s.ObserveErr = err; err == nil {
		s.Self, s.Changed = r.withoutLeft(ctx, s.Self), policy.CheckResultOf(r.changed(ctx, at))
	}
	primary, replaced := r.samePrimary(ctx)
	if s.PrimaryChanged = replaced; err != nil || replaced != policy.CheckResultOf("", nil) {
		return s
	}
	s.Incompatible = policy.CheckResultOf(r.unfit(ctx, sets, s.Self.ServerID, primary.Observation, primary.SkippableGTIDs()))
	if at&policy.AfterOffline != 0 {
		s.LostTransactions = policy.CheckResultOf(r.lost(ctx, sets, held, s.Self.ServerID, primary.Observation))
		r.trail = r.trailOf(s.Self, primary, sets)
		r.leaves = datadir.ServerState{Executed: s.Self.Executed, UUID: s.Self.ServerUUID, Source: s.Source, Version: s.Self.Version}
	}
	return s
}

// subsetPatience is how long a server that does not answer is asked again: one hiccup is no change.
const subsetPatience = 5 * time.Second

// atRest is a dead server as it was last seen; once it is held down, with what its files hold, by the
// primary's own arithmetic.
func (r *Rebuild) atRest(ctx context.Context, at policy.GuardStage, sets gtids.Arithmetic) (self state.Observation, held string, err error) {
	last, err := r.o.LastSeen()
	if self = last.Observation; err == nil && at&policy.AfterOffline != 0 {
		self.Executed, held, err = r.o.GTIDsFromLogs(ctx, &last, sets)
	}
	return self, held, err
}

// usable says why a finished copy is not what its label says, or is in the way.
func (r *Rebuild) usable() policy.CheckResult {
	if r.j.RollbackID != "" || r.j.Wiping() || r.j.Flashback != nil { // there is none
		return policy.CheckResultOf("", nil)
	}
	if lacks := r.j.MissingFields(); lacks != "" {
		return policy.CheckResultOf("the clone's metadata does not record "+lacks, nil)
	}
	if _, err := datadir.RefOf(r.j.Live.Path); err != nil { // its volume may come later
		return policy.CheckResultOf("", err)
	}
	err := cmp.Or(r.j.Live.Verify(), r.j.Staged.Verify())
	if gone(err) {
		return policy.CheckResultOf(err.Error(), nil)
	}
	if lacks := r.archiveLacks(); err == nil && lacks != "" {
		return policy.CheckResultOf(lacks, nil)
	}
	if err == nil && r.j.Record.CopyPending {
		space := r.spaceLeft(nil)
		space.keep = func(total int64) int64 { return max(r.o.MinFree(total), 1) } // it never stays on a disk that is full
		if _, err = space.spare(); errors.Is(err, errNoRoom) {
			return policy.CheckResultOf(err.Error(), nil)
		}
	}
	return policy.CheckResultOf("", err)
}

// changed says in what the server is configured otherwise than it was found: old logs must not meet
// the new data, and nothing that an operator has changed since is taken back.
func (r *Rebuild) changed(ctx context.Context, at policy.GuardStage) (string, error) {
	paths, is, err := r.configured(ctx)
	if err != nil {
		return "", fmt.Errorf("check for configuration changes: %w", err)
	}
	if what := layout.ChangedPath(r.j.Paths, paths); what != "" {
		return "mysqld was restarted with a different file layout: " + what, nil
	}
	was := r.j.OldSource
	if was.Password = is.Password; r.j.SamePassword && r.facts.Down == nil { // of a dead server it is not kept
		if was.Password, err = r.keptPassword(); err != nil {
			return "", err
		}
	}
	if changes := is.Changes(was); len(changes) > 0 && !r.j.Record.IsRollback() {
		return "replication was reconfigured: " + strings.Join(changes, ", "), nil
	}
	if at&policy.AtResume == 0 {
		return "", nil
	}
	sum, err := datadir.ChecksumPreserved(r.j.Live, r.j.PreservedFiles)
	if err != nil || sum == r.j.PreservedChecksum {
		return "", err
	}
	return "preserved files changed after they were copied into the clone: " + model.AbbreviateList(r.j.PreservedFiles), nil
}

// withoutLeft is obs without the replicas that say themselves, asked now, that they are
// connected to another source, or, being the primary, to none. Who does not answer stays.
func (r *Rebuild) withoutLeft(ctx context.Context, obs state.Observation) state.Observation {
	view := r.o.Cluster.View()
	obs.Attached = slices.DeleteFunc(slices.Clone(obs.Attached), func(uuid string) bool {
		for name, n := range view.Nodes {
			if name != r.o.Node && n.Alive && n.ServerUUID == uuid {
				state, err := preflight.FetchPeerState(ctx, r.o.Peers, name)
				there := &state.Observation
				promoted := len(there.Sources) == 0 && view.Primary.Matches(n)
				return err == nil && there.ServerUUID == uuid && (promoted || there.ConnectedToOtherThan(obs.ServerUUID))
			}
		}
		return false
	})
	return obs
}

// lost are the transactions of held, this node's, that would be gone with its data.
func (r *Rebuild) lost(ctx context.Context, sets gtids.Arithmetic, held string, id uint32, primary state.Observation) (only string, err error) {
	if held != "" { // a server that was wiped holds nothing
		only, err = sets.ErrantGTIDs(ctx, held, id, primary)
	}
	if err == nil {
		only, err = sets.GTIDSubtract(ctx, only, r.j.Executed)
	}
	if err == nil { // the numbers of the copy and the primary may hide some
		only, err = r.o.AddHiddenErrant(ctx, sets, only, primary)
	}
	for _, kept := range []string{r.j.Archived.GTIDs, r.j.Dataless.GTIDs} {
		if err == nil {
			only, err = sets.GTIDSubtract(ctx, only, kept)
		}
	}
	if r.givesUp() {
		only = ""
	}
	return only, err
}

// unfit says why the data that are to come could not follow the primary. They do not need the
// GTIDs in coverable.
func (r *Rebuild) unfit(ctx context.Context, sets gtids.Arithmetic, id uint32, primary state.Observation, coverable string) (string, error) {
	purged, err := sets.GTIDSubtract(ctx, primary.Purged, r.j.Executed)
	if err == nil && purged != "" && coverable != "" {
		purged, err = sets.GTIDSubtract(ctx, purged, coverable)
	}
	if err != nil || purged != "" {
		return "the primary has purged binary logs that " + r.j.Incoming() + " would need: " + purged, err
	}
	if r.j.RollbackID != "" {
		return "", nil // it had them before, and an operator wants it as it was
	}
	if diff, err := sets.ErrantGTIDs(ctx, r.j.Executed, id, primary); err != nil || diff != "" {
		return "the clone has transactions that the primary lacks: " + diff, err
	}
	if d := cmp.Or(r.j.DonorPosition, &journal.DonorPosition{}); d.Executed != "" {
		if diff, err := sets.ErrantGTIDs(ctx, d.Executed, d.ServerID, primary); err != nil || diff != "" {
			return "the clone may contain errant transactions from the donor: " + diff, err
		}
	}
	return "", nil
}
