package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/secret"
	"resilver/healing/backup"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/archive"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/stall"
)

// Rebuild is one rebuild of this node, or a related operation such as a backup or rollback. It runs one or more jobs
// (sequences of steps), and has one entry in the history.
type Rebuild struct {
	opts       *Options
	checker    *preflight.Checker
	processCtx context.Context        // cancelled when the sidecar is asked to exit
	recovery   journal.RecoveryAction // remaining work of an interrupted or abandoned job; otherwise empty

	plan        watchdog.RebuildPlan // empty for a rebuild that was loaded from disk
	interrupted bool                 // see [Rebuild.Interrupted]

	lease         model.Lease     // nil until granted
	ctx           context.Context // for cancellable work: cancelled with processCtx, or by an operator
	cancel        context.CancelCauseFunc
	log           *slog.Logger
	deadline      pausableDeadline          // of the current step
	lastPartition atomic.Pointer[time.Time] // when the cluster was last unreachable; nil if never

	rejoinSemiSync func()            // nil unless the node has left managed semi-sync
	threads        *replication.Hold // control of the replication threads; nil until the rebuild changes the live server

	staging datadir.StagingArea
	jobState

	mu           sync.Mutex
	waitingFor   string       // what blocks the rebuild; empty while it progresses
	waitHint     string       // how to unblock it; empty if no action is needed
	activity     stall.Status // the long-running work of the current step, if any
	stillServing bool         // see [state.Progress.StillServing]
	committed    bool         // the rebuild can no longer be cancelled
	wipeBegun    bool         // a cancellation no longer saves the data from --wipe-first
	journal      journal.Journal
	bytesCopied  int64
	bytesTotal   int64
	rate         rateMeter
	uploaded     uploadProgress
	replayed     replayProgress
	tested       model.TestedPeriod
	omitted      omittedRows // known after the test-start of a backup
}

// jobState is the in-memory state that the steps of one job share. Whatever the next job needs must be in the
// journal instead.
type jobState struct {
	facts    policy.Facts     // from the latest full evaluation of the guards
	password secret.Secret    // of the replication account
	process  *service.Process // the live mysqld

	// Used by the copy job.
	requestedDonor  string
	requestedMethod string
	repairFirst     bool                  // try row repair before cloning
	repaired        bool                  // row repair succeeded, so no clone is needed
	alreadyHasRows  bool                  // see [model.Decision.AlreadyHasRows]
	extensions      mysql.Extensions      // this node's own entries in the mysql schema, such as plugins
	keys            keystore.Keys         // this node's encryption keys; zero unless the clone is encrypted
	methodFacts     method.Facts          // determine which clone methods are eligible
	staged          method.Copy           // the method's report on the clone
	donor           state.Observation     // the donor before cloning
	donorGTIDsAfter string                // the donor's executed GTIDs after cloning
	primarySchema   *model.SchemaSnapshot // before cloning

	// scannedCopies are the directories to rename before the live server stops; see [Rebuild.hideScannedCopies].
	scannedCopies []string

	// Used by a restore and a restore test.
	restoring      *backup.Backup
	archived       *backup.Recovery
	unpacked       backup.Manifest // from inside the archive, without Files
	endSegmentHold func()          // nil unless the segments are held; may be called repeatedly

	// Used by the swap job.
	unnecessary        bool                // see [policy.Recheck.Unnecessary]
	resumedPending     bool                // the job swaps in a clone that was pending
	writeBlock         mysqld.WriteBlock   // held while the live server is offline
	locks              swap.Locks          // on the old and the new datadir
	errantFinder       archive.Finder      // for the live server, as of the latest recheck
	finalState         datadir.ServerState // of the live server, as of the latest recheck
	replicationSummary string              // state of replication after a rollback
}

// New creates the rebuild that plan describes, without starting it.
func New(opts *Options, checker *preflight.Checker, plan watchdog.RebuildPlan) (*Rebuild, error) {
	provision := plan.Kind == state.KindProvision
	manualOnly := plan.WipeFirst || provision
	conflicting := plan.WipeFirst && plan.Kind != state.KindRebuild
	if conflicting || (manualOnly && !plan.Manual) {
		return nil, errors.New("wipe-first and provision require a manual rebuild and cannot be combined")
	}

	r := &Rebuild{opts: opts, checker: checker, plan: plan}
	r.requestedDonor = plan.From
	r.requestedMethod = plan.Method
	r.repairFirst = plan.Decision.RepairRows

	r.journal.Primary = plan.Primary
	r.journal.Record = model.Record{
		ID:      model.NewID(time.Now()),
		Node:    opts.Node,
		Trigger: plan.Trigger(),
		By:      plan.By,
		Cause:   plan.Cause,
		Donor:   plan.Decision.Donor,
		Method:  plan.Decision.Method,
		Guards:  plan.Decision.Guards,
		Store:   plan.Store,
	}
	r.journal.Request = journal.Request{
		Manual:        plan.Manual,
		Override:      plan.Override,
		WipeFirst:     plan.WipeFirst,
		Provision:     provision,
		Rejoin:        plan.Rejoin,
		ArchiveErrant: plan.Archive,
	}

	if reason := plan.Decision.CopyReason; reason != "" {
		r.journal.Record.Repaired = &model.RepairSummary{Tables: []string{}, FallbackReason: reason}
	}
	if plan.Restore != nil {
		r.journal.Restore = &journal.Restore{Ref: plan.BackupRef, Backup: *plan.Restore}
	}
	if plan.Kind == state.KindRestore {
		r.journal.Record.Backup = plan.Restore.Location
	}
	if plan.Decision.Flashback {
		r.journal.Flashback = &journal.Flashback{}
	}
	if plan.BackupTo != "" {
		dir, err := datadir.ResolveBackupDir(plan.BackupTo, []string{plan.BackupTo})
		if err != nil {
			return nil, fmt.Errorf("inspect the backup directory: %w", err)
		}
		r.journal.BackupDir = dir
	}
	return r, nil
}

// Record returns the history entry of a rebuild that has ended. While it runs, use [Rebuild.CurrentRecord].
func (r *Rebuild) Record() model.Record { return r.journal.Record }

// kind returns the kind of operation. It comes from the journal, so that it is also known after a crash.
func (r *Rebuild) kind() state.Kind {
	return state.KindOf(r.journal.Record.Trigger, r.journal.Provision)
}

// ID returns the rebuild's identifier.
func (r *Rebuild) ID() string { return r.journal.Record.ID }

// BindContext ties the rebuild to processCtx, which ends when the sidecar is asked to exit.
func (r *Rebuild) BindContext(processCtx context.Context) {
	r.processCtx = processCtx
	r.log = r.opts.Logger.With("rebuild", r.ID())
	r.ctx, r.cancel = context.WithCancelCause(processCtx)
}

// AcquireLease takes the rebuild lease. It refuses while the journal of an earlier rebuild exists.
func (r *Rebuild) AcquireLease(ctx context.Context) error {
	unfinished, err := journal.Load(r.opts.StateDir)
	if err != nil || unfinished != nil {
		return errors.Join(err, &model.Refusal{
			Guard:  "lease",
			Reason: "an earlier rebuild of " + r.opts.Node + " has not finished: see its journal in state_dir",
		})
	}
	return r.requestLease(ctx)
}

// requestLease acquires the cluster's rebuild lease for this rebuild, and stores it in r.
func (r *Rebuild) requestLease(ctx context.Context) error {
	rec := r.journal.Record
	lease, err := r.opts.Leases.Acquire(ctx, model.LeaseRequest{
		ID:           rec.ID,
		Donor:        rec.Donor,
		Method:       rec.Method,
		Trigger:      rec.Trigger,
		By:           rec.By,
		Cause:        rec.Cause,
		Budget:       r.opts.Policy().Limits(),
		Provisioning: r.journal.Provision,
		Override:     r.journal.Override,
		Flashback:    r.journal.Flashback != nil,
		Repair:       r.repairFirst,
		CopyOnly:     r.keepsDataUntilSwap(),
		Store:        rec.Store,
	})
	if err != nil {
		return fmt.Errorf("acquire the rebuild lease: %w", err)
	}

	r.setLease(lease)
	return nil
}

// setLease stores the cluster's rebuild lease in r, and its token and cluster id in the in-memory journal. It also sets
// the rebuild's start time, if that is unset. The next journal write saves these values.
func (r *Rebuild) setLease(lease model.Lease) {
	failovers := []uint64{}
	for _, change := range r.opts.Leases.State().Failovers {
		failovers = append(failovers, change.StartEpoch)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.lease = lease
	r.journal.Token = lease.Token()
	r.journal.ClusterID = lease.ClusterID()
	r.journal.Record.Token = lease.Token()
	if r.journal.Record.Started.IsZero() {
		r.journal.Record.Started = state.StampOf(time.Now())
		r.journal.EarlierFailovers = failovers
	}
}

// updateJournal calls change with r.mu held, and syncs the journal to disk before it returns.
func (r *Rebuild) updateJournal(change func(*journal.Journal)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.journal)
	return r.journal.Save(r.opts.StateDir, time.Now())
}

// Cancel cancels the rebuild for the named operator. It returns a [model.Refusal] if that is not possible now. If
// --wipe-first has already deleted the node's data, Cancel still stops the clone, but returns an error that says so.
func (r *Rebuild) Cancel(operator string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case r.journal.Record.CopyPending:
		reason := fmt.Sprintf("rebuild %s is between two phases: retry in a moment", r.journal.Record.ID)
		return &model.Refusal{Guard: "step", Reason: reason}
	case r.committed:
		reason := fmt.Sprintf("rebuild %s is in step %s and can no longer be cancelled: it will finish or roll back automatically",
			r.journal.Record.ID, r.journal.Step)
		return &model.Refusal{Guard: "step", Reason: reason}
	}

	r.cancel(fmt.Errorf("%w by %s", errCancelled, operator))
	r.journal.CancelledBy = operator
	if !r.journal.Finished() || r.journal.Record.Outcome != "" {
		return r.lateCancelError()
	}
	// Persist the cancellation, or the next process would swap the finished clone in after a crash.
	if err := r.journal.Save(r.opts.StateDir, time.Now()); err != nil {
		return err
	}
	return r.lateCancelError()
}

// commit passes the rebuild's point of no return, after which it cannot be cancelled, and saves the journal. It fails
// if [Rebuild.Cancel] got the mutex first, so a cancellation that was confirmed to an operator always takes effect. It
// always fails for a drill (test rebuild), which must not touch the live server.
func (r *Rebuild) commit() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !r.kind().ChangesServer() {
		return errDrillNeverSwaps
	}
	if err := context.Cause(r.ctx); err != nil {
		return err
	}

	r.committed = true
	r.journal.Untouched = false
	return r.journal.Save(r.opts.StateDir, time.Now())
}

// overridden reports whether an operator has overridden the safety check guardID.
func (r *Rebuild) overridden(guardID string) bool {
	if r.journal.Provision && guardID == "no-replicas-attached" {
		return false // the safety check "provision" includes this one, and cannot be overridden
	}
	if r.journal.Restore != nil && guardID == "no-replicas-attached" {
		return true // replicas may connect to restored data, but mysqld sends them nothing
	}
	return slices.Contains(r.journal.Override, guardID)
}
