package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// recheck finds out what has changed since the preflight step, as input for the later safety checks. It compares the
// live server and the primary with what the journal recorded, and checks that the clone is still usable. At stage
// [policy.AfterOffline] it also finds the transactions that the swap would lose, and updates r.errantFinder and
// r.finalState. gatherAll allows a slow search of a new primary's binary logs.
func (r *Rebuild) recheck(ctx context.Context, stage policy.GuardStage, gatherAll bool) *policy.Recheck {
	result := &policy.Recheck{
		UUID:        r.journal.UUID,
		Primary:     r.journal.Primary,
		Forced:      r.continuesIfReplicating() || r.facts.Down != nil,
		Unnecessary: r.unnecessary,
		Copy:        r.checkCloneUsable(),
	}
	if r.journal.Restore != nil {
		return r.recheckRestore(ctx, result)
	}
	if !r.journal.NoSource {
		result.Source = r.journal.OldSource.Address()
	}

	var localGTIDs string
	if r.facts.Down != nil {
		result.Self, localGTIDs, result.ObserveErr = r.deadServerState(ctx, stage)
	} else {
		result.Self, localGTIDs, result.ObserveErr = r.liveServerState(ctx, stage)
	}
	if result.ObserveErr == nil {
		result.ObserveErr = r.checkNotRepointing(result.Self)
	}
	if result.ObserveErr == nil {
		repointed := r.wasRepointed(result.Self)
		if repointed {
			result.Source = result.Self.Source().Address()
		}
		result.Self = r.withoutDepartedReplicas(ctx, result.Self)
		result.Changed = policy.CheckResultOf(r.configChange(ctx, stage, repointed))
	}

	primary, primaryCheck := r.checkSamePrimary(ctx)
	result.PrimaryChanged = primaryCheck
	if result.ObserveErr != nil || primaryCheck != policy.CheckResultOf("", nil) {
		return result
	}

	self := result.Self
	if r.roleChanged() {
		readLogs := gatherAll && stage == policy.BeforeOffline // too slow while a clone waits, or mysqld is offline
		result.PrimaryChanged = r.checkCloneCanReplicate(ctx, self.ServerID, primary, readLogs)
	}
	result.Incompatible = policy.CheckResultOf(
		r.whyCannotReplicate(self.ServerID, primary.Observation, primary.SkippableGTIDs()))
	if stage&policy.AfterOffline != 0 {
		result.LostTransactions = policy.CheckResultOf(
			r.lostGTIDs(localGTIDs, self.ServerID, primary.Observation))
		r.errantFinder = r.newErrantFinder(self, primary)
		r.finalState = serverStateOf(&self, result.Source)
	}
	return result
}

// recheckRestore completes result for a restore, to which neither the server's source nor its transactions matter.
func (r *Rebuild) recheckRestore(ctx context.Context, result *policy.Recheck) *policy.Recheck {
	result.Self, _, result.ObserveErr = r.liveServerState(ctx, policy.BeforeOffline)
	if result.ObserveErr != nil {
		return result
	}
	r.finalState = serverStateOf(&result.Self, "")

	paths, err := r.opts.Server.PathVariables(ctx)
	if err != nil {
		result.Changed = policy.CheckResultOf("", err)
		return result
	}
	result.Changed = policy.CheckResultOf(r.filesChange(paths), nil)
	return result
}

func serverStateOf(self *state.Observation, source string) datadir.ServerState {
	return datadir.ServerState{Executed: self.Executed, UUID: self.ServerUUID, Source: source, Version: self.Version}
}

// filesChange describes how the server's paths or key files have changed since the preflight step, or returns "".
func (r *Rebuild) filesChange(paths map[string]string) string {
	if change := layout.ChangedPath(r.journal.Paths, paths); change != "" {
		return "mysqld was restarted with a different file layout: " + change
	}
	return r.keyFilesChange()
}

// liveServerState observes the live server, and fails if it is unreachable. At stage [policy.AfterOffline], localGTIDs
// is everything that the server has executed or received. Otherwise it is empty.
func (r *Rebuild) liveServerState(
	ctx context.Context, stage policy.GuardStage,
) (self state.Observation, localGTIDs string, err error) {
	self = r.observeUntilReachable(ctx, observeTimeout)
	if !self.Reachable {
		return self, "", fmt.Errorf("mysqld on %s is unreachable: %s", r.opts.Node, self.Err)
	}
	if stage&policy.AfterOffline != 0 {
		localGTIDs, err = self.ExecutedAndReceived()
	}
	return self, localGTIDs, err
}

// deadServerState returns, as self, the last saved observation of a server whose mysqld is down. At stage
// [policy.AfterOffline], mysqld is prevented from starting. At that stage it also reads self.Executed and localGTIDs
// from the log files. localGTIDs is everything that the server has executed or received, and is empty at other stages.
func (r *Rebuild) deadServerState(
	ctx context.Context, stage policy.GuardStage,
) (self state.Observation, localGTIDs string, err error) {
	last, err := r.opts.LastSeen()
	self = last.Observation
	if err == nil && stage&policy.AfterOffline != 0 {
		self.Executed, localGTIDs, err = r.opts.GTIDsFromLogs(ctx, &last)
	}
	return self, localGTIDs, err
}

// checkCloneUsable checks that the finished clone can still be swapped in. The journal must have every field that the
// swap needs. Neither the clone's directory nor the live datadir may have been removed or replaced. The archive of
// errant transactions must still be valid. If the swap was postponed (CopyPending), the disk must also have enough free
// space to keep the clone. An operation that has no clone passes.
func (r *Rebuild) checkCloneUsable() policy.CheckResult {
	noClone := r.journal.RollbackID != "" || r.journal.Wiping() || r.journal.Flashback != nil
	if noClone {
		return policy.CheckResultOf("", nil)
	}
	if missing := r.journal.MissingFields(); missing != "" {
		return policy.CheckResultOf("the clone's metadata does not record "+missing, nil)
	}
	if _, err := datadir.RefOf(r.journal.Live.Path); err != nil {
		return policy.CheckResultOf("", err) // unknown, not failed: the volume may be mounted later
	}

	err := cmp.Or(r.journal.Live.Verify(), r.journal.Staged.Verify())
	if isGone(err) {
		return policy.CheckResultOf(err.Error(), nil)
	}
	problem := r.archiveProblem()
	if err == nil && problem != "" {
		return policy.CheckResultOf(problem, nil)
	}

	if err == nil && r.journal.Record.CopyPending {
		// Require at least one free byte even if the configuration key rebuild.min_free is 0, so that a waiting
		// clone is discarded when the disk is full.
		space := r.newSpaceMonitor(nil)
		space.MinFree = func(total int64) int64 { return max(r.opts.MinFree(total), 1) }
		_, err = space.Headroom()
		if errors.Is(err, datadir.ErrNoSpace) {
			return policy.CheckResultOf(err.Error(), nil)
		}
	}
	return policy.CheckResultOf("", err)
}

// configChange describes how the server's configuration has changed since the preflight step, or returns "" if it has
// not. A change forbids the swap, which could combine old log files with the new data or undo an operator's work. The
// parameter repointed says that a switchover or failover gave the server its current replication source. That source is
// then recorded, and does not count as a change.
func (r *Rebuild) configChange(ctx context.Context, stage policy.GuardStage, repointed bool) (string, error) {
	paths, current, err := r.readServerConfig(ctx)
	if err != nil {
		return "", fmt.Errorf("check for configuration changes: %w", err)
	}
	if change := r.filesChange(paths); change != "" {
		return change, nil
	}

	if repointed {
		if err := r.adoptSource(current, stage); err != nil {
			return "", err
		}
	}

	// Compare the passwords only if both are known. A dead server's password is unknown.
	recorded := r.journal.OldSource
	recorded.Password = current.Password
	if r.journal.SamePassword && r.facts.Down == nil {
		recorded.Password, err = r.loadPassword()
		if err != nil {
			return "", err
		}
	}
	if changes := current.ChangesSince(recorded); len(changes) > 0 && !r.journal.Record.IsRollback() {
		return "replication was reconfigured: " + strings.Join(changes, ", "), nil
	}

	if stage&policy.AtResume == 0 {
		return "", nil
	}
	sum, err := datadir.ChecksumPreserved(r.journal.Live, r.journal.PreservedFiles)
	if err != nil || sum == r.journal.PreservedChecksum {
		return "", err
	}
	return "preserved files changed after they were copied into the clone: " + model.AbbreviateList(r.journal.PreservedFiles), nil
}

// withoutDepartedReplicas returns obs without those attached replicas that now use another source or have become the
// primary. It asks each replica's sidecar. A replica whose sidecar does not respond stays in the list.
func (r *Rebuild) withoutDepartedReplicas(ctx context.Context, obs state.Observation) state.Observation {
	view := r.opts.Cluster.View()
	departed := func(uuid string) bool {
		for name, node := range view.Nodes {
			if name == r.opts.Node || !node.Alive || node.ServerUUID != uuid {
				continue
			}

			peer, err := preflight.FetchPeerState(ctx, r.opts.Peers, name)
			replica := &peer.Observation
			if err != nil || replica.ServerUUID != uuid {
				return false
			}
			promoted := len(replica.Sources) == 0 && view.Primary.Matches(node)
			return promoted || replica.ConnectedToOtherThan(obs.ServerUUID)
		}
		return false
	}

	obs.Attached = slices.DeleteFunc(slices.Clone(obs.Attached), departed)
	return obs
}

// lostGTIDs returns the transactions of localGTIDs that replacing this node's data would lose: those that are not on
// the primary, in the clone or in the archive. It omits transactions that change no data, and those that an operator
// chose to discard.
func (r *Rebuild) lostGTIDs(
	localGTIDs string, serverID uint32, primary state.Observation,
) (lost string, err error) {
	if r.facts.PredatesRestore {
		return "", nil
	}
	if localGTIDs != "" { // empty for a wiped server
		lost, err = state.ErrantGTIDs(localGTIDs, serverID, primary)
	}
	if err == nil {
		lost, err = gtidset.Subtract(lost, r.journal.Executed)
	}
	if err == nil { // on MariaDB, a higher sequence number on the clone or the primary hides an errant GTID
		lost, err = r.opts.AddHiddenErrant(lost, primary)
	}

	for _, handled := range []string{r.journal.Archived.GTIDs, r.journal.Dataless.GTIDs} {
		if err == nil {
			lost, err = gtidset.Subtract(lost, handled)
		}
	}

	if err == nil && r.discardsErrant() {
		return r.withoutDiscarded(lost)
	}
	return lost, err
}

// whyCannotReplicate describes why the data that is to be swapped in could not replicate from the primary, or returns
// "" if it could. Either the primary has purged binary logs that the data needs, or the clone has errant transactions.
// Purged GTIDs are no obstacle if they are in skippable, because the replica never fetches those.
func (r *Rebuild) whyCannotReplicate(
	serverID uint32, primary state.Observation, skippable string,
) (string, error) {
	purged, err := primary.PurgedBeyond(r.journal.Executed)
	if err == nil && purged != "" && skippable != "" {
		purged, err = gtidset.Subtract(purged, skippable)
	}
	if err != nil || purged != "" {
		return "the primary has purged binary logs that " + r.journal.Incoming() + " would need: " + purged, err
	}

	if r.journal.RollbackID != "" {
		return "", nil // the operator wants the old datadir as it was, including any errant transactions
	}
	errant, err := state.ErrantGTIDs(r.journal.Executed, serverID, primary)
	if err != nil || errant != "" {
		return "the clone has transactions that the primary lacks: " + errant, err
	}

	if donor := r.journal.DonorPosition; donor != nil && donor.Executed != "" {
		errant, err := state.ErrantGTIDs(donor.Executed, donor.ServerID, primary)
		if err != nil || errant != "" {
			return "the clone may contain errant transactions from the donor: " + errant, err
		}
	}
	return "", nil
}
