package rebuild

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// A clone survives a switchover or failover to another node. Cloning needs only the donor, so it continues. Whatever
// needs the primary afterwards first calls followPrimary, and the guards then evaluate the clone and the live server
// against the new primary. A clone that is not part of that primary's history is discarded, and not charged.

// leavesServerAlone reports whether the operation changes the live server only in the lease's critical phase, apart
// from a row repair or flashback that it may try first.
func (r *Rebuild) leavesServerAlone() bool {
	j := &r.journal
	return !j.Record.IsRollback() && !j.WipeFirst && !j.Wiped && r.opts.Wiped() == nil
}

// survivesRoleChange reports whether the operation can continue with another primary.
func (r *Rebuild) survivesRoleChange() bool {
	return r.leavesServerAlone() && r.journal.Flashback == nil && !r.repairFirst
}

// cancelOnFatalRoleChange returns a child of ctx that is cancelled by a role change that the operation cannot
// survive. For a clone, that is only the promotion of this node.
func (r *Rebuild) cancelOnFatalRoleChange(ctx context.Context) (_ context.Context, stop func()) {
	if !r.survivesRoleChange() {
		return r.cancelOnPrimaryChange(ctx)
	}

	former := r.journal.Primary
	return cancelOnError(ctx, func() error {
		if r.successorOf(former) == r.opts.Node {
			return primaryChangedError(r.opts.Node, former)
		}
		return nil
	})
}

// primaryTerm identifies the recorded primary's time in that role. It differs if a node becomes the primary again.
func (r *Rebuild) primaryTerm() state.Stamp {
	if record := r.opts.Cluster.View().Primary; record != nil {
		return record.Since
	}
	return state.Stamp{}
}

// roleChanged reports whether the primary role has moved since preflight, even if it has moved back.
func (r *Rebuild) roleChanged() bool {
	began := r.journal.PrimarySince
	movedBack := !began.IsZero() && !began.Equal(r.primaryTerm().Time)
	return r.survivesRoleChange() && (r.journal.NewPrimaryAddress != "" || movedBack)
}

// followPrimary makes a new primary the one that the rebuild compares with and attaches to, once that is writable. It
// changes the journal only in memory, because a pending clone's files must stay unchanged.
func (r *Rebuild) followPrimary(ctx context.Context) error {
	successor := r.newPrimary()
	if successor == "" && r.roleChanged() && r.journal.NewPrimaryAddress == "" {
		successor = r.journal.Primary // the role has moved back, but the live server may not have followed it
	}
	if successor == "" || successor == r.opts.Node || !r.survivesRoleChange() {
		return nil
	}

	primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, successor)
	if err != nil {
		return err
	}
	if !primary.Observation.Writable() {
		return fmt.Errorf("the new primary %s is not writable yet", successor)
	}
	source, err := withAddress(r.journal.Source, primary.Observation.Address)
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.journal.Primary = successor
	r.journal.NewPrimaryAddress = primary.Observation.Address
	r.journal.Source = source
	r.journal.Dataless = journal.DatalessGTIDs{} // that verdict depended on the former primary's objects
	return nil
}

// followPrimaryForGuards calls followPrimary before the guards are evaluated. Once the rebuild is committed, it ends
// the job instead: the live server returns to service, and the clone waits for a complete evaluation.
func (r *Rebuild) followPrimaryForGuards(ctx context.Context) error {
	if successor := r.newPrimary(); r.committed && successor != "" && r.mayFollow(successor) {
		return outcomef(errCancelled, "%s became the primary just before the swap", successor)
	}
	_ = r.followPrimary(ctx) // the same-primary guard is inconclusive until this succeeds
	return nil
}

// mayFollow reports whether the rebuild can continue with this node as the new primary.
func (r *Rebuild) mayFollow(successor string) bool {
	return successor != r.opts.Node && r.survivesRoleChange()
}

// awaitRoleChange waits until no switchover or failover is in progress, and then calls followPrimary.
func (r *Rebuild) awaitRoleChange(ctx context.Context) error {
	err := retry.Until(ctx, r.peerRetryTimeout(), clusterPollInterval/4, func() (bool, error) {
		err := r.roleChangeInProgress()
		if err == nil {
			err = r.followPrimary(ctx)
		}
		return err == nil, err
	})
	if err != nil {
		return outcomef(errCancelled, "%w: %w", errClusterChanged, err)
	}
	return nil
}

// roleChangeInProgress returns an error that describes a running switchover or failover, or nil if there is none.
func (r *Rebuild) roleChangeInProgress() error {
	if record := r.opts.Cluster.View().Primary; record.ChangeInProgress() {
		return errors.New(record.RoleChange.Condition().Message())
	}
	return nil
}

// blameRoleChange turns the failure of a step into an interruption if the primary has changed, or is
// changing, since the step began in the given term. A role change may disconnect the donor's sessions.
func (r *Rebuild) blameRoleChange(ctx context.Context, term state.Stamp, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, errClusterChanged) {
		return err
	}
	sameTerm := term.IsZero() || term.Equal(r.primaryTerm().Time)
	if sameTerm && r.roleChangeInProgress() == nil {
		return err
	}
	// err is not wrapped, because it may blame the donor.
	return outcomef(errInterrupted, "%w: the primary changed during this step: %s", errClusterChanged, err.Error())
}

// atNewPrimary returns source with the address of the primary that the rebuild has followed, if there is one.
func (r *Rebuild) atNewPrimary(source mysql.SourceConfig) (mysql.SourceConfig, error) {
	if r.journal.NewPrimaryAddress == "" {
		return source, nil
	}
	return withAddress(source, r.journal.NewPrimaryAddress)
}

// withAddress returns source with the host and port of address.
func withAddress(source mysql.SourceConfig, address string) (mysql.SourceConfig, error) {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		source.Host = host
		source.Port, err = strconv.Atoi(port)
	}
	if err != nil {
		return source, fmt.Errorf("get the current primary's address: %w", err)
	}
	return source, nil
}

// roleChangeExplains reports whether a role change may have repointed the live server. That can happen before the new
// primary is writable, and so before followPrimary succeeds.
func (r *Rebuild) roleChangeExplains() bool {
	successor := r.newPrimary()
	return r.roleChanged() || successor != "" && r.mayFollow(successor)
}

// wasRepointed reports whether a role change explains why the live server has its current source.
func (r *Rebuild) wasRepointed(self state.Observation) bool {
	source := self.Source()
	return source != nil && !r.journal.NoSource && r.roleChangeExplains() && r.opts.Cluster.View().IsClusterNode(source)
}

// checkNotRepointing returns an error if the live server may be in the middle of a repoint, which removes its source
// for a moment.
func (r *Rebuild) checkNotRepointing(self state.Observation) error {
	if r.roleChangeExplains() && !r.journal.NoSource && len(self.Sources) == 0 && !self.Writable() {
		return fmt.Errorf("%s has no replication source and may be being repointed; if that lasts, run `resilver cancel` on %[1]s",
			r.opts.Node)
	}
	return nil
}

// adoptSource takes over the replication settings of a live server that was repointed. A repoint may have chosen
// another account. The files of a pending clone stay unchanged.
func (r *Rebuild) adoptSource(current mysql.SourceConfig, stage policy.GuardStage) error {
	recorded := r.journal.OldSource
	recorded.Password = current.Password
	if len(current.ChangesSince(recorded)) == 0 {
		return nil
	}

	next, err := r.atNewPrimary(r.opts.WithPassword(current))
	if err != nil {
		return err
	}

	r.password = next.Password
	r.mu.Lock()
	r.journal.OldSource = current
	r.journal.Source = next
	r.journal.SamePassword = !current.Password.IsZero()
	r.mu.Unlock()

	if stage&policy.AtResume != 0 {
		return nil
	}
	if err := r.savePassword(); err != nil {
		return err
	}
	return r.updateJournal(func(*journal.Journal) {})
}

// checkHistory is the same-primary guard's verdict on the clone after a role change. readLogs allows reading the
// primary's binary logs.
func (r *Rebuild) checkHistory(
	ctx context.Context, serverID uint32, primary model.PeerState, readLogs bool,
) policy.CheckResult {
	problem, err := r.incompatibility(serverID, primary.Observation, primary.SkippableGTIDs())
	if problem == "" && err == nil {
		problem, err = r.reusedSinceFailover(primary.Observation)
	}
	if problem == "" && err == nil && readLogs {
		problem, err = r.hiddenByLaterGTIDs(ctx, r.journal.Executed, primary.Observation)
	}
	if err != nil || problem == "" {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf("the primary is now "+r.journal.Primary+", and "+problem, nil)
}

// reusedSinceFailover describes a MariaDB primary that failed during this rebuild and has written again since. It may
// have given other transactions the GTIDs of lost ones, so neither the clone nor the live server can be compared.
func (r *Rebuild) reusedSinceFailover(primary state.Observation) (string, error) {
	if primary.Flavor != "mariadb" {
		return "", nil
	}
	for _, change := range r.opts.Leases.State().Failovers {
		failover := change.Failover
		if failover == nil || failover.PromotedGTIDs == "" || failover.WritableAt.Before(r.journal.Record.Started.Time) {
			continue
		}

		later, err := gtidset.Subtract(state.WrittenOn(primary.Logged(), change.FromServer), failover.PromotedGTIDs)
		if err != nil {
			return "", err
		}
		if later != "" {
			return change.From + " has written again since its failover, and may have reused the GTIDs of lost transactions", nil
		}
	}
	return "", nil
}

// hiddenByLaterGTIDs looks for the clone's last transactions in the binary logs of a MariaDB primary, and describes
// the first that is missing. A GTID set cannot show that: if a failover loses transactions and their server later
// writes again, its higher sequence numbers appear to include them.
func (r *Rebuild) hiddenByLaterGTIDs(ctx context.Context, executed string, primary state.Observation) (string, error) {
	var clone, logged, purged gtidset.Set
	err := gtidset.ParseAll(gtidset.Texts{&clone: executed, &logged: primary.Logged(), &purged: primary.Purged})
	if err != nil {
		return "", err
	}

	for _, gtid := range clone.MariaDB() {
		lastLogged, _ := logged.LastOf(gtid.Domain, gtid.ServerID)
		lastPurged, _ := purged.LastOf(gtid.Domain, gtid.ServerID)
		if lastLogged <= gtid.Sequence || lastPurged >= gtid.Sequence {
			continue // the sets decide these cases
		}

		found, err := r.opts.FetchOrigin(ctx, r.journal.Primary, gtid.String())
		if err != nil {
			return "", fmt.Errorf("look for %s in the binary logs of %s: %w", gtid, r.journal.Primary, err)
		}
		if found.GTID != gtid.String() {
			return "the clone has transactions that the primary lacks: " + gtid.String(), nil
		}
	}
	return "", nil
}

// checksumWithCurrentPrimary runs checksumClone, and starts it again if a role change interrupts it.
func (r *Rebuild) checksumWithCurrentPrimary(ctx context.Context, db *mysql.Server) error {
	if !r.survivesRoleChange() {
		return r.checksumClone(ctx, db)
	}

	for {
		if err := r.awaitRoleChange(ctx); err != nil {
			return err
		}
		if err := r.requireCloneInHistory(ctx, db); err != nil {
			return err
		}

		term := r.primaryTerm()
		watchedCtx, stop := r.cancelOnPrimaryChange(ctx)
		err := r.checksumClone(watchedCtx, db)
		stop()

		interrupted := r.newPrimary() != "" || errors.Is(r.blameRoleChange(ctx, term, err), errClusterChanged)
		if err == nil || ctx.Err() != nil || !interrupted || r.newPrimary() == r.opts.Node {
			return err
		}
		r.log.Info("the primary has changed; repeating the checksum comparison", "error", err)
	}
}

// requireCloneInHistory cancels the rebuild if the test-started clone cannot replicate from a new primary. Otherwise
// the comparison would find different rows, and blame the donor.
func (r *Rebuild) requireCloneInHistory(ctx context.Context, db *mysql.Server) error {
	if !r.roleChanged() {
		return nil
	}

	executed, err := db.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	r.mu.Lock()
	r.journal.Executed = executed // the test-start replaces it with the final set
	r.mu.Unlock()

	err = retry.Until(ctx, r.peerRetryTimeout(), clusterPollInterval, func() (bool, error) {
		primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, r.journal.Primary)
		if err != nil {
			return false, err
		}
		result := r.checkHistory(ctx, r.facts.Self.ServerID, primary, true)
		if reason := result.Problem + result.UnknownReason(); reason != "" {
			return result.Problem != "", errors.New(reason)
		}
		return true, nil
	})
	if err != nil {
		return outcomef(errCancelled, "%w: %w", errClusterChanged, err)
	}
	return nil
}
