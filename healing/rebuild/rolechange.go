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
// needs the primary afterwards first calls adoptNewPrimary, and the guards then evaluate the clone and the live server
// against the new primary. A clone that is not part of that primary's history is discarded, and the attempt does
// not count against the budget.

// keepsDataUntilSwap reports whether the live server keeps its data until a clone is swapped in. It is false for a
// rollback, a --wipe-first rebuild and a node whose data has already been wiped. It stays true if the rebuild first
// tries to fix the data in place (a row repair or flashback).
func (r *Rebuild) keepsDataUntilSwap() bool {
	j := &r.journal
	return !j.Record.IsRollback() && !j.WipeFirst && !j.Wiped && r.opts.Wiped() == nil
}

// survivesRoleChange reports whether the operation can continue after a switchover or failover to another node. It can
// if it makes a clone and leaves the live server's data alone until the swap. A rollback, a --wipe-first rebuild, a row
// repair and a flashback (undoing errant transactions in place) cannot.
func (r *Rebuild) survivesRoleChange() bool {
	return r.keepsDataUntilSwap() && r.journal.Flashback == nil && !r.repairFirst
}

// cancelOnFatalRoleChange returns a child of ctx that is cancelled by a change of primary that the operation cannot
// survive. A rollback, wipe, flashback or row repair is cancelled by any change of primary. Other rebuilds are
// cancelled only if this node is promoted.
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

// primarySince returns when the cluster's current primary got that role, or zero if the cluster has no primary on
// record. Comparing two results reveals a role change, even if the same node has become the primary again.
func (r *Rebuild) primarySince() state.Stamp {
	if record := r.opts.Cluster.View().Primary; record != nil {
		return record.Since
	}
	return state.Stamp{}
}

// roleChanged reports whether a switchover or failover has happened since the rebuild's preflight step. That includes
// the case that the original node is the primary again. It is always false for an operation that cannot continue after
// a change of primary.
func (r *Rebuild) roleChanged() bool {
	began := r.journal.PrimarySince
	movedBack := !began.IsZero() && !began.Equal(r.primarySince().Time)
	return r.survivesRoleChange() && (r.journal.NewPrimaryAddress != "" || movedBack)
}

// adoptNewPrimary updates the journal after a switchover or failover, so that the clone is compared with the new
// primary and will replicate from it. It fails while that node is unreachable or read-only. It does nothing if the
// primary is unchanged or is this node, or if the operation cannot survive a change of primary. The journal changes
// only in memory, because the files of a clone that is waiting to be swapped in must stay unchanged.
func (r *Rebuild) adoptNewPrimary(ctx context.Context) error {
	successor := r.newPrimary()
	if successor == "" && r.roleChanged() && r.journal.NewPrimaryAddress == "" {
		successor = r.journal.Primary // the role has moved back, but the live server may still use another source
	}
	if successor == "" || successor == r.opts.Node || !r.survivesRoleChange() || r.journal.Restore != nil {
		return nil
	}

	primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, successor)
	if err != nil {
		return err
	}
	if !r.opts.Cluster.View().Primary.AcceptsReplicas(&primary.Observation) {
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
	r.journal.Dataless = journal.DatalessGTIDs{} // "changes no data" was judged by the former primary's schema
	return nil
}

// adoptNewPrimaryForGuards makes the rebuild use the new primary after a switchover or failover. It runs before the
// guards (safety checks) are evaluated. Past the rebuild's point of no return it is too late for that, so it returns an
// error that ends this attempt to swap. The live server then returns to service, and the finished clone is kept for a
// later attempt.
func (r *Rebuild) adoptNewPrimaryForGuards(ctx context.Context) error {
	if successor := r.newPrimary(); r.committed && successor != "" && r.canContinueWith(successor) {
		return outcomef(errCancelled, "%s became the primary just before the swap", successor)
	}
	_ = r.adoptNewPrimary(ctx) // the same-primary guard is inconclusive until this succeeds
	return nil
}

// canContinueWith reports whether the rebuild can continue with successor as the new primary. It cannot if successor is
// the node that is being rebuilt.
func (r *Rebuild) canContinueWith(successor string) bool {
	return successor != r.opts.Node && r.survivesRoleChange()
}

// awaitAndAdoptPrimary waits until no switchover or failover is in progress. If the primary has changed, it then makes
// the rebuild use the new one. If that takes longer than peerRetryTimeout, it returns an error that cancels the
// rebuild.
func (r *Rebuild) awaitAndAdoptPrimary(ctx context.Context) error {
	err := retry.Until(ctx, r.peerRetryTimeout(), clusterPollInterval/4, func() (bool, error) {
		err := r.roleChangeInProgress()
		if err == nil {
			err = r.adoptNewPrimary(ctx)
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
	if record := r.opts.Cluster.View().Primary; record.BlocksRebuilds() {
		return errors.New(record.RoleChange.Condition().Message())
	}
	return nil
}

// blameRoleChange turns a step's error into errInterrupted if the primary has changed during the step or is changing
// now, because such a change may disconnect the donor's sessions. Otherwise it returns err unchanged. sinceAtStart is
// what r.primarySince returned when the step began.
func (r *Rebuild) blameRoleChange(ctx context.Context, sinceAtStart state.Stamp, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, errClusterChanged) {
		return err
	}
	samePrimary := sinceAtStart.IsZero() || sinceAtStart.Equal(r.primarySince().Time)
	if samePrimary && r.roleChangeInProgress() == nil {
		return err
	}
	// err is not wrapped, because it may blame the donor.
	return outcomef(errInterrupted, "%w: the primary changed during this step: %s", errClusterChanged, err.Error())
}

// withNewPrimaryAddress returns source with the new primary's address, if the primary has changed during the rebuild.
// Otherwise it returns source unchanged.
func (r *Rebuild) withNewPrimaryAddress(source mysql.SourceConfig) (mysql.SourceConfig, error) {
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

// mayHaveBeenRepointed reports whether a switchover or failover during the rebuild may have repointed the live server
// to another source. That can happen before the new primary is writable, and so before the journal records that
// primary.
func (r *Rebuild) mayHaveBeenRepointed() bool {
	successor := r.newPrimary()
	return r.roleChanged() || successor != "" && r.canContinueWith(successor)
}

// wasRepointed reports whether a switchover or failover during the rebuild explains the live server's current
// replication source. That is assumed if the primary has changed and the source is a node of the cluster. self is an
// observation of the live server.
func (r *Rebuild) wasRepointed(self state.Observation) bool {
	source := self.Source()
	return source != nil && !r.journal.NoSource && r.mayHaveBeenRepointed() && r.opts.Cluster.View().IsClusterNode(source)
}

// checkNotRepointing returns an error if a switchover or failover may be changing the live server's replication source
// right now. During such a change the server briefly has no source. self is an observation of the live server.
func (r *Rebuild) checkNotRepointing(self state.Observation) error {
	if r.mayHaveBeenRepointed() && !r.journal.NoSource && len(self.Sources) == 0 && !self.Writable() {
		return fmt.Errorf("%s has no replication source and may be being repointed; if that lasts, run `resilver cancel` on %[1]s",
			r.opts.Node)
	}
	return nil
}

// adoptSource records liveSource as the replication settings for the rebuilt server. liveSource is what a switchover or
// failover configured on the live server, and may name another replication account. Nothing is written to disk at stage
// [policy.AtResume], which is the periodic check of a clone that is waiting to be swapped in.
func (r *Rebuild) adoptSource(liveSource mysql.SourceConfig, stage policy.GuardStage) error {
	recorded := r.journal.OldSource
	recorded.Password = liveSource.Password
	if len(liveSource.ChangesSince(recorded)) == 0 {
		return nil
	}

	next, err := r.withNewPrimaryAddress(r.opts.WithCredentials(liveSource))
	if err != nil {
		return err
	}

	r.password = next.Password
	r.mu.Lock()
	r.journal.OldSource = liveSource
	r.journal.Source = next
	r.journal.SamePassword = !liveSource.Password.IsZero()
	r.mu.Unlock()

	if stage&policy.AtResume != 0 {
		return nil
	}
	if err := r.savePassword(); err != nil {
		return err
	}
	return r.updateJournal(func(*journal.Journal) {})
}

// checkCloneCanReplicate checks, after a switchover or failover, that the clone can replicate from the new primary. The
// primary must have all of the clone's transactions, and the binary logs that follow them. readLogs allows the slower
// search of the primary's binary logs.
func (r *Rebuild) checkCloneCanReplicate(
	ctx context.Context, serverID uint32, primary model.PeerState, readLogs bool,
) policy.CheckResult {
	problem, err := r.whyCannotReplicate(serverID, primary.Observation, primary.SkippableGTIDs())
	if problem == "" && err == nil {
		problem, err = r.gtidReuseProblem(primary.Observation)
	}
	if problem == "" && err == nil && readLogs {
		problem, err = r.missingFromPrimaryBinlogs(ctx, r.journal.Executed, primary.Observation)
	}
	if err != nil || problem == "" {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf("the primary is now "+r.journal.Primary+", and "+problem, nil)
}

// gtidReuseProblem describes why MariaDB GTIDs can no longer be compared, or returns "" if they can. The problem arises
// if a primary was replaced by a failover during this rebuild, and the former primary has written again since. Its new
// transactions may have the same GTIDs as transactions that the failover lost. Neither the clone nor the live server
// can then be compared with the current primary.
func (r *Rebuild) gtidReuseProblem(primary state.Observation) (string, error) {
	if primary.Flavor != "mariadb" {
		return "", nil
	}
	for _, change := range r.opts.Leases.State().Failovers {
		failover := change.Failover
		if failover == nil || failover.PromotedGTIDs == "" || r.journal.StartedAfter(change) {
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

// missingFromPrimaryBinlogs checks that the binary logs of a MariaDB primary contain the clone's last transactions
// (cloneGTIDs). It describes the first one that is missing, or returns "". Comparing GTID sets is not enough: a
// failover may lose transactions, and the server that wrote them may later write again. Its higher sequence numbers
// then appear to include the lost transactions.
func (r *Rebuild) missingFromPrimaryBinlogs(ctx context.Context, cloneGTIDs string, primary state.Observation) (string, error) {
	var clone, logged, purged gtidset.Set
	err := gtidset.ParseAll(gtidset.Texts{&clone: cloneGTIDs, &logged: primary.Logged(), &purged: primary.Purged})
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

// checksumWithCurrentPrimary compares the clone's rows with the primary's. db is the temporary mysqld that runs on the
// clone. If another node becomes the primary meanwhile, the comparison starts again with that node, provided that the
// rebuild can continue after such a change.
func (r *Rebuild) checksumWithCurrentPrimary(ctx context.Context, db *mysql.Server) error {
	if !r.survivesRoleChange() {
		return r.checksumClone(ctx, db)
	}

	for {
		if err := r.awaitAndAdoptPrimary(ctx); err != nil {
			return err
		}
		if err := r.requireCloneCanReplicate(ctx, db); err != nil {
			return err
		}

		sinceAtStart := r.primarySince()
		watchedCtx, stop := r.cancelOnPrimaryChange(ctx)
		err := r.checksumClone(watchedCtx, db)
		stop()

		interrupted := r.newPrimary() != "" || errors.Is(r.blameRoleChange(ctx, sinceAtStart, err), errClusterChanged)
		if err == nil || ctx.Err() != nil || !interrupted || r.newPrimary() == r.opts.Node {
			return err
		}
		r.log.Info("the primary has changed; repeating the checksum comparison", "error", err)
	}
}

// requireCloneCanReplicate returns an error that cancels the rebuild if the primary has changed and the clone cannot
// replicate from the new one. db is the temporary mysqld that runs on the clone. Without this check, the checksum
// comparison would find different rows, and blame the donor.
func (r *Rebuild) requireCloneCanReplicate(ctx context.Context, db *mysql.Server) error {
	if !r.roleChanged() {
		return nil
	}

	executed, err := db.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	r.mu.Lock()
	r.journal.Executed = executed // testStart later replaces it with the final GTID set
	r.mu.Unlock()

	err = retry.Until(ctx, r.peerRetryTimeout(), clusterPollInterval, func() (bool, error) {
		primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, r.journal.Primary)
		if err != nil {
			return false, err
		}
		result := r.checkCloneCanReplicate(ctx, r.facts.Self.ServerID, primary, true)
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
