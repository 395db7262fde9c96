package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// This file runs on a primary that cannot take part in a switchover. It fences its own server, and then records the
// first stage of a failover. A replica's sidecar plans and completes that failover.

const (
	// receiveTimeout is how long the replicas get to receive the primary's last commits.
	receiveTimeout = 3 * time.Second
	// temporaryFailoverAfter is the FailoverAfter of the lease that a primary without one builds in order to step down.
	temporaryFailoverAfter = 10 * time.Second
)

var errMixedReleases = errors.New("not all sidecars run the same release: upgrade them, or promote a replica manually (docs/failover.md)")

// stepDown is one attempt of this primary to give up its role. Its methods need actionLock.
type stepDown struct {
	*Reconciler
	from       *state.PrimaryRecord // the current record
	request    model.SwitchoverRequest
	lease      *state.PrimaryLease // the settings that the successor inherits
	process    proc.Identity
	failure    state.Failover // its cause, and when writes stopped
	impairedAt time.Time      // when the cause was first seen, or the last commit if that is later
	facts      state.StepDown

	fenced bool // an attempt to fence the server was made
	killed bool
}

// prepareStepDown reads what a failover needs to know about this primary. It changes nothing.
func (r *Reconciler) prepareStepDown(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest, cause state.Condition,
) (*stepDown, error) {
	if !r.allOfThisRelease() {
		return nil, errMixedReleases
	}

	s := &stepDown{Reconciler: r, from: record, request: req, lease: record.Lease}
	s.facts = state.StepDown{At: state.StampOf(time.Now()), Forced: req.Force}
	s.failure.Cause = cause.ID
	s.impairedAt, s.failure.LastAliveAt = estimateImpairmentTimes(cause, r.history.changedAt(record.ServerUUID))

	obs := r.opts.Server.Observe(ctx)
	if obs.Reachable && obs.ServerUUID != record.ServerUUID {
		return nil, errors.New("this is not the server that was recorded as the primary")
	}
	if active := r.opts.LeaseHolder.ActiveLease(); active != nil && record.Lease != nil {
		s.process = active.Process
	} else if err := s.prepareWithoutLease(ctx, &obs); err != nil {
		return nil, err
	}

	if cause.ID == state.SQLPortUnreachable {
		s.facts.Excluded = r.unreachableReplicas(ctx)
	}
	s.facts.Server = s.readPositions(ctx)
	return s, nil
}

// prepareWithoutLease prepares a failover away from this primary, which has no primary lease. A failover reads its
// voting members and the primary's settings from a lease, so this function builds one in s.lease. It also stores the
// mysqld process in s.process. It fails if mysqld would restart writable. The new primary inherits the lease, and
// releases it if automatic failover is turned off.
func (s *stepDown) prepareWithoutLease(ctx context.Context, obs *state.Observation) error {
	const byHand = "kill mysqld on the primary and promote a replica manually (docs/failover.md)"
	settings, err := s.opts.Server.InheritedSettings(ctx)
	if err != nil {
		return fmt.Errorf("read the primary's semi-sync settings and scheduled events: %w; %s", err, byHand)
	}
	if s.process, err = s.opts.ServiceManager.Process(ctx, *obs); err != nil {
		return fmt.Errorf("find the mysqld process: %w; %s", err, byHand)
	}
	readOnly, err := s.opts.ServiceManager.CanStartReadOnly(ctx, *obs)
	if err != nil {
		return fmt.Errorf("check whether mysqld restarts read-only: %w; %s", err, byHand)
	}
	if !readOnly {
		return errors.New("mysqld would restart writable, which risks split brain: " + startReadOnlyHint)
	}

	members := s.opts.Consensus.State().Members
	if len(members) == 0 { // Raft does not run on a failed disk
		members = slices.Collect(maps.Keys(s.opts.View().Members()))
	}
	s.lease = &state.PrimaryLease{
		FailoverAfter: temporaryFailoverAfter,
		Exceptions:    s.lastExceptions(),
		Members:       slices.Sorted(slices.Values(members)),
		Events:        settings.Events,
		SemiSync:      settings.SemiSync,
		Scheduler:     settings.Scheduler && len(settings.Events) > 0,
	}
	return nil
}

// unreachableReplicas returns the replicas to whose SQL port neither this node nor any other can connect, each with a
// message that says so.
func (r *Reconciler) unreachableReplicas(ctx context.Context) map[string]string {
	view := r.opts.View()
	replicas := view.NamesWhere(func(name string, n state.NodeView) bool { return name != r.opts.Node && n.Alive })
	answers := askAll(replicas, func(candidate string) (reached bool, _ error) {
		if r.opts.ProbeSQLPort(ctx, candidate) {
			return true, nil
		}
		// This host's own connections may be blocked as well.
		return slices.ContainsFunc(replicas, func(other string) bool {
			if other == candidate {
				return false
			}
			ctx, cancel := context.WithTimeout(ctx, switchoverStatusTimeout)
			defer cancel()
			status, err := r.peer(other).SwitchoverStatus(ctx, candidate)
			return err == nil && status.WillRepoint && status.RepointBlocker == ""
		}), nil
	})

	excluded := map[string]string{}
	for name, answer := range answers {
		if !answer.value {
			excluded[name] = "no other node can connect to the SQL port of " + name
		}
	}
	return excluded
}

// detectionDelay is the longest that package liveness takes to see the first sign of an impairment.
const detectionDelay = 15 * time.Second

// estimateImpairmentTimes estimates two times for a fault that keeps clients from committing. impairedAt is when the
// fault was first seen, or the last commit if that is later. stoppedAt is when the write downtime began, which is
// normally the last commit. If that commit was at least detectionDelay before impairedAt, the server must have been
// idle. stoppedAt then equals impairedAt.
func estimateImpairmentTimes(cause state.Condition, lastCommit time.Time) (impairedAt time.Time, stoppedAt state.Stamp) {
	impairedAt = cmp.Or(cause.Since.Time, time.Now())
	if lastCommit.After(impairedAt) {
		impairedAt = lastCommit
	}

	if impairedAt.Sub(lastCommit) < detectionDelay {
		return impairedAt, state.StampOf(lastCommit)
	}
	return impairedAt, state.StampOf(impairedAt)
}

// readPositions returns the primary's GTID positions and semi-sync state, for the failover. It returns nil if the
// server does not answer or is not writable. The field Final is provisional: it holds the current committed position,
// and the method fence replaces it later.
func (s *stepDown) readPositions(ctx context.Context) *state.StepDownServer {
	began := time.Now()
	readAt := s.opts.LeaseHolder.VoterTimes()

	// The observation comes second, so that it shows whether semi-sync has protected all of these commits.
	committed, err := s.opts.Server.CommittedPosition(ctx)
	obs := s.opts.Server.Observe(ctx)
	if err != nil {
		s.opts.Logger.Warn("cannot read the committed position of this primary", "error", err)
		return nil
	}
	if !obs.Writable() {
		return nil
	}

	// earlier is the GTID set that the server had some time (staleAfter) before its fault began. If s.history does not
	// reach back that far, use its oldest set. The server already had those GTIDs when this sidecar started, so they
	// may be of any age.
	uuid := s.from.ServerUUID
	earlier := cmp.Or(s.history.oldGTIDsAt(uuid, s.impairedAt), s.history.oldestGTIDs(uuid), executedAt{until: obs.At, gtids: committed})

	server := &state.StepDownServer{
		ServerID:       obs.ServerID,
		Executed:       obs.Executed,
		Replicated:     obs.Replicated,
		SemiSyncActive: obs.SemiSync.On && !obs.SemiSync.FellBackToAsync,
		AckWait:        time.Since(s.impairedAt),
		Earlier:        earlier.gtids,
		Committed:      committed,
		EarlierRuns:    s.opts.View().RunsBefore(began),
		ReadAt:         readAt,
		Final:          &committed,
	}
	if server.SemiSyncActive && obs.SemiSync.Waiting > 0 && s.lease.ExposesWaitingCommits() {
		server.Committed = server.Earlier // the position includes commits that still wait
		server.CommittedOlderBy = time.Since(earlier.until)
		server.EarlierRuns = s.opts.View().RunsBefore(earlier.until)
		server.ReadAt = readAt.Add(-server.CommittedOlderBy)
	}
	return server
}

// run gives up the primary role. It has a replica evaluate the failover's safety checks, and stops there in a dry run
// or if one fails. A failed check is reported in the result, not as an error. Otherwise it fences the server, and has a
// replica complete the failover.
func (s *stepDown) run(ctx context.Context) (model.SwitchoverResult, error) {
	result, err := s.dryRunUntil(ctx, func(result model.SwitchoverResult) bool { return len(model.Failing(result.Guards)) == 0 })
	if err != nil || s.request.DryRun || len(model.Failing(result.Guards)) > 0 {
		return result, err
	}

	// From here on it continues even if the caller disconnects.
	ctx = context.WithoutCancel(ctx)
	s.opts.Logger.Warn("stepping down as the primary", "cause", s.failure.Cause, "by", cmp.Or(s.request.By, "auto"))
	if err := s.fence(ctx); err != nil {
		return result, err
	}
	return s.failOver(ctx)
}

// dryRunUntil has a replica evaluate the failover as a dry run, and returns the result. It repeats that until done
// returns true for the result, no replica can be promoted, an error occurs, or receiveTimeout has passed.
func (s *stepDown) dryRunUntil(
	ctx context.Context, done func(model.SwitchoverResult) bool,
) (result model.SwitchoverResult, err error) {
	err = retry.Until(ctx, receiveTimeout, roundInterval, func() (final bool, err error) {
		result, err = s.askReplica(ctx, true)
		hopeless := err == nil && result.To == ""
		return err != nil || hopeless || done(result), err
	})
	return result, err
}

// askReplica asks a replica's sidecar to run the failover away from this primary or, with dryRun, only to evaluate it.
// It tries the working replicas in turn until one answers. In a dry run it also moves on after an answer that is an
// error.
func (s *stepDown) askReplica(ctx context.Context, dryRun bool) (result model.SwitchoverResult, err error) {
	req := s.request
	req.DryRun = dryRun
	req.Proposal = s.proposal()

	timeout := roleChangeTimeout + finalApplyTimeout + replicaConnectTimeout
	switch {
	case s.facts.Crashed:
		timeout = crashStepDownTimeout
	case dryRun:
		timeout = switchoverStatusTimeout
	}

	err = errors.New("every replica is down, or its disk completes no writes")
	for _, name := range s.opts.View().NamesWhere(func(name string, n state.NodeView) bool {
		return name != s.opts.Node && n.Alive && n.Reachable && !n.ReportedState().Has(state.DiskHung)
	}) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		result, err = s.opts.Peers.Peer(name).Switchover(ctx, req)
		cancel()
		if _, answered := errors.AsType[peerAnswerError](err); err == nil || !dryRun && (answered || s.facts.Crashed) {
			break
		}
	}
	return result, err
}

// proposal returns the primary record that starts the failover away from this primary. The record still names this
// node, and is at StageLeaseExpiring.
func (s *stepDown) proposal() *state.PrimaryRecord {
	next := *s.from
	next.Lease = s.lease
	plan := failoverPlan{record: &next, request: s.request, dataNodes: s.withoutArbiters(s.lease.Members)}

	change := plan.roleChange(state.StageLeaseExpiring)
	change.To = s.request.To
	change.Failover = &s.failure
	change.StepDown = &s.facts
	next.RoleChange = &change
	return new(withManagedSettings(next))
}

// fence stops all commits on this primary: it sets mysqld read-only, or kills it if that fails. It stores the server's
// GTID positions in s.facts.Server, including the final one if that can be determined.
func (s *stepDown) fence(ctx context.Context) error {
	if s.from.Lease == nil {
		if err := s.requireReadOnlyStart(ctx); err != nil {
			return err
		}
		s.saveUnrecordedLease(s.lease) // in case no replica is promoted
	}

	var binlogEnd string
	if slices.Contains([]state.ID{state.DiskHung, state.DiskFull, state.CommitsStalled}, s.failure.Cause) {
		binlogEnd, _ = s.opts.ServiceManager.BinlogEnd() // without it, the final position may stay unknown
	}
	// Fencing may turn semi-sync off, so read the semi-sync state and the GTID positions first.
	s.facts.At = state.StampOf(time.Now())
	server := s.readPositions(ctx)
	s.facts.Server = server

	var final *string
	var writeFailed bool
	var err error
	s.fenced = true
	s.killed, err = s.opts.LeaseHolder.StepDown(ctx, s.process, func() error {
		// Ending a session that waits for disk space makes its write fail. A full disk may not be reported yet.
		writeFailed = binlogEnd != "" && s.failure.Cause != state.DiskHung && s.opts.Server.BinlogWriteFailed(ctx)
		if writeFailed {
			return errBinlogWriteFailed
		}
		final = s.finalPosition(ctx)
		return nil
	})
	if err != nil {
		return err
	}
	s.opts.VirtualIP.Release()
	if server == nil {
		return nil
	}
	server.AckWait = time.Since(s.impairedAt)

	// mysqld could not report its final position. The position from readPositions is still final if the disk has refused
	// or held up every write, and the binary log has not grown. No commit can have completed since.
	if final == nil && binlogEnd != "" && (writeFailed || s.opts.DiskHangs()) {
		if end, _ := s.opts.ServiceManager.BinlogEnd(); end == binlogEnd {
			final = server.Final
		}
	}
	server.Final = final
	return nil
}

// errBinlogWriteFailed requires a kill. MariaDB keeps the GTIDs of the failed commits until its crash recovery.
var errBinlogWriteFailed = errors.New("a write to the binary log has failed")

// finalPosition asks the fenced server for its final GTID set, which includes every commit for which a client can have
// received an OK. It returns nil if that is unknown.
func (s *stepDown) finalPosition(ctx context.Context) *string {
	final, err := s.opts.Server.FinalPosition(ctx)
	if err != nil {
		s.opts.Logger.Warn("mysqld cannot report its final position", "error", err)
		return nil
	}
	return &final
}

// requireReadOnlyStart makes sure that mysqld would be read-only after a restart, and returns an error otherwise. It
// calls HoldForRole, which adds a temporary option that makes mysqld start read-only. That can fail on a full disk. The
// failure is ignored if the option files already make mysqld start read-only.
func (r *Reconciler) requireReadOnlyStart(ctx context.Context) error {
	manager := r.opts.ServiceManager
	err := manager.HoldForRole()
	if err == nil {
		return nil
	}
	if origins, _ := manager.ReadOnlyAtStart(ctx, r.opts.Server.Observe(ctx)); len(origins) > 0 {
		return nil
	}
	return fmt.Errorf("mysqld would restart writable: %w; make state_dir writable, or %s", err, startReadOnlyHint)
}

// failOver starts a failover away from this primary, which the caller has already fenced. It writes the failover to the
// primary record, and then asks a replica's sidecar to complete it. If no replica is promoted and mysqld still runs,
// the next reconcile makes this server writable again.
func (s *stepDown) failOver(ctx context.Context) (model.SwitchoverResult, error) {
	defer s.opts.TriggerProbe()
	if !s.killed {
		defer s.blockPrivilegedWrites(ctx)()

		// The failover stops the receivers, so let them fetch the last commits first.
		result, err := s.dryRunUntil(ctx, func(result model.SwitchoverResult) bool { return result.Failover.Lossless })
		if err != nil || len(model.Failing(result.Guards)) > 0 {
			return result, err
		}
	}

	saved := s.saved
	saved.HandoverEpoch = s.from.Epoch
	s.save(saved)
	if err := s.propose(ctx, s.from, *s.proposal()); err != nil {
		return model.SwitchoverResult{From: s.from.Node}, fmt.Errorf("%s is fenced, but the failover could not be recorded, see `resilver status`: %w", s.from.Node, err)
	}
	return s.askReplica(ctx, false)
}

// blockPrivilegedWrites locks the fenced server against all writes and disconnects its clients, and then reads its
// final GTID position again. That position stays valid until release is called. The lock is needed because on MariaDB,
// scheduled events and some accounts can write despite read_only. Nothing is done if the final position is unknown, and
// a failure to lock is only logged.
func (s *stepDown) blockPrivilegedWrites(ctx context.Context) (release func()) {
	release = func() {}
	server := s.facts.Server
	if server == nil || server.Final == nil {
		return release
	}

	// A hung disk can prevent the lock. It then prevents commits too.
	if demoted, err := s.opts.Server.Demote(ctx); err != nil {
		s.opts.Logger.Warn("cannot lock the fenced primary", "error", err)
	} else {
		s.disconnectClients(ctx, demoted)
		release = func() {
			s.disconnectClients(ctx, demoted)
			demoted.Release(ctx)
		}
	}
	server.Final = s.finalPosition(ctx)
	return release
}

// coordinateStepDown runs a failover at the request of a primary that gives up its role. It runs on the replica that
// the primary has asked. req.Proposal describes the failover. A dry run only evaluates the safety checks.
func (r *Reconciler) coordinateStepDown(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	proposal := req.Proposal
	if proposal.StepDown() == nil || proposal.Lease == nil || proposal.LastFailover() == nil {
		return model.SwitchoverResult{}, errors.New("the request describes no failover")
	}
	if req.DryRun {
		plan, err := r.planFailover(ctx, proposal, req, newFailoverAttempt())
		if err != nil {
			return model.SwitchoverResult{}, err
		}
		return plan.result(), nil
	}

	if err := r.confirmRecord(ctx); err != nil {
		return model.SwitchoverResult{}, err
	}
	if record := r.record(); record.StepDown() == nil || record.Node != proposal.Node {
		return r.finishFailover(ctx, proposal, model.SwitchoverResult{})
	}
	req.Proposal = nil
	return r.FailOver(ctx, req)
}
