package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/secret"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/archive"
	"resilver/healing/rows/scan"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Rebuild is one entry in history, for as long as its jobs follow each other.
type Rebuild struct {
	opts       *Options
	checker    *preflight.Checker
	processCtx context.Context        // ends with the process's will to go on
	recovery   journal.RecoveryAction // what an earlier process has left to do; empty: this one began it

	lease         model.Lease     // nil until it is granted
	ctx           context.Context // of what can be given up: ends with an operator's cancel, or the process
	cancel        context.CancelCauseFunc
	log           *slog.Logger
	deadline      pausableDeadline          // of the step's deadline
	lastPartition atomic.Pointer[time.Time] // when the cluster was last out of reach; nil: never

	staging datadir.StagingArea
	// What a job has in hand. What the next one needs is in the journal.
	jobState

	mu          sync.Mutex
	waitingFor  string // what for; empty: it gets on
	waitHint    string // what ends that; empty: it passes by itself
	committed   bool   // past the point where it can be cancelled
	journal     journal.Journal
	bytesCopied int64
	bytesTotal  int64
	rate        rateMeter
}

// jobState is what the steps of one job hand on in memory.
type jobState struct {
	facts    policy.Facts  // that the guards went by last
	password secret.Secret // for the source
	process  *service.Process

	// While a copy is made.
	requestedDonor, requestedMethod string // the donor and the method that were asked for
	// repairFirst says that single rows are repaired first, and repaired that this was enough.
	repairFirst, repaired bool
	alreadyHasRows        bool                  // see watchdog.Decision
	extensions            mysql.Extensions      // what schema mysql says of this node alone
	methodFacts           method.Facts          // of this server, for the methods
	staged                method.Copy           // with what was reported of it
	donor                 state.Observation     // before the copy,
	donorGTIDsAfter       string                // and what it had executed after it
	primarySchema         *model.SchemaSnapshot // what the primary held before the copy; nil: it was not told

	// While data are put in place.
	unnecessary        bool                // see watchdog.Recheck
	resumedPending     bool                // the copy has waited
	writeBlock         mysqld.WriteBlock   // the live server
	locks              swap.Locks          // on the old and the new data
	errantFinder       archive.Finder      // of the live server, as it was last looked at
	finalState         datadir.ServerState // what it was then
	replicationSummary string              // after a rollback: what its replication does
}

// New is what an order asks for.
func New(o *Options, s *preflight.Checker, order watchdog.RebuildPlan) (*Rebuild, error) {
	if (order.WipeFirst || order.Provision) && order.Trigger != state.TriggerManual || order.WipeFirst && order.Provision {
		return nil, errors.New("wipe-first and provision require a manual rebuild and cannot be combined")
	}
	r := &Rebuild{opts: o, checker: s, jobState: jobState{requestedDonor: order.From, requestedMethod: order.Method, repairFirst: order.Decision.RepairRows}}
	r.journal.Record = model.Record{
		ID: model.NewID(time.Now()), Node: o.Node, Trigger: order.Trigger, By: order.By, Cause: order.Cause,
		Donor: order.Decision.Donor, Method: order.Decision.Method, Guards: order.Decision.Guards,
	}
	if why := order.Decision.CopyReason; why != "" {
		r.journal.Record.Repaired = &model.RepairSummary{Tables: []string{}, FallbackReason: why}
	}
	r.journal.Request = journal.Request{Manual: order.Manual, Override: order.Override, WipeFirst: order.WipeFirst, Provision: order.Provision, Rejoin: order.Rejoin, ArchiveErrant: order.Archive}
	if order.Decision.Flashback {
		r.journal.Flashback = &journal.Flashback{}
	}
	r.journal.Primary = order.Primary
	if order.BackupDir != "" {
		into, err := datadir.RefOf(order.BackupDir)
		if err != nil {
			return nil, fmt.Errorf("inspect the backup directory: %w", err)
		}
		r.journal.BackupDir = into
	}
	return r, nil
}

// Record is the rebuild as history has it, once it has ended.
func (r *Rebuild) Record() model.Record { return r.journal.Record }

// ID is the name of the rebuild.
func (r *Rebuild) ID() string { return r.journal.Record.ID }

// BindContext ties the rebuild to the process's will to go on.
func (r *Rebuild) BindContext(life context.Context) {
	r.processCtx = life
	r.log = r.opts.Logger.With("rebuild", r.ID())
	r.ctx, r.cancel = context.WithCancelCause(life)
}

// AcquireLease takes the lease.
func (r *Rebuild) AcquireLease(ctx context.Context) error {
	if left, err := journal.Load(r.opts.StateDir); err != nil || left != nil {
		return errors.Join(err, &model.Refusal{Guard: "lease", Reason: "an earlier rebuild of " + r.opts.Node + " has not finished: see its journal in state_dir"})
	}
	return r.acquire(ctx)
}

func (r *Rebuild) acquire(ctx context.Context) error {
	rec := r.journal.Record
	lease, err := r.opts.Leases.Acquire(ctx, model.LeaseRequest{
		ID: rec.ID, Donor: rec.Donor, Method: rec.Method, Trigger: rec.Trigger, By: rec.By, Cause: rec.Cause,
		Budget: r.opts.Policy().Limits(), Provisioning: r.journal.Provision, Override: r.journal.Override,
	})
	if err != nil {
		return fmt.Errorf("acquire the rebuild lease: %w", err)
	}
	r.setLease(lease)
	return nil
}

// updateJournal changes the journal and syncs it before anything else happens.
func (r *Rebuild) updateJournal(change func(*journal.Journal)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.journal)
	return r.journal.Save(r.opts.StateDir, time.Now())
}

// setLease takes up the lease.
func (r *Rebuild) setLease(lease model.Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lease = lease
	r.journal.Token, r.journal.ClusterID = lease.Token(), lease.ClusterID()
	r.journal.Record.Token = lease.Token()
	if r.journal.Record.Started.IsZero() {
		r.journal.Record.Started = state.StampOf(time.Now())
	}
}

// Cancel gives the copy up at an operator's word.
func (r *Rebuild) Cancel(by string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.journal.Record.CopyPending:
		return &model.Refusal{Guard: "step", Reason: fmt.Sprintf("rebuild %s is between two phases: retry in a moment", r.journal.Record.ID)}
	case r.committed:
		return &model.Refusal{Guard: "step", Reason: fmt.Sprintf("rebuild %s is in step %s and can no longer be cancelled: it will finish or roll back automatically", r.journal.Record.ID, r.journal.Step)}
	}
	r.cancel(fmt.Errorf("%w by %s", errCancelled, by))
	if r.journal.CancelledBy = by; !r.journal.Finished() || r.journal.Record.Outcome != "" {
		return nil
	}
	return r.journal.Save(r.opts.StateDir, time.Now()) // else the next process would go on with it
}

// commit passes the point after which the rebuild cannot be cancelled any more;
// an operator who was told that it is cancelled is believed.
func (r *Rebuild) commit() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.journal.Record.IsDrill() {
		return errDrillNeverSwaps
	}
	if err := context.Cause(r.ctx); err != nil {
		return err
	}
	r.committed, r.journal.Untouched = true, false
	return r.journal.Save(r.opts.StateDir, time.Now())
}

// overridden says that an operator lets this guard fail.
func (r *Rebuild) overridden(guard string) bool {
	if r.journal.Provision && guard == "no-replicas-attached" {
		return false // guard provision, which cannot be overridden, stands for it
	}
	return slices.Contains(r.journal.Override, guard)
}

// Options is what a healer needs.
type Options struct {
	preflight.Options
	ClusterName string
	Leases      model.Leases
	Cluster     model.Cluster
	// Connect opens this node's own account at a private server.
	Connect func(socket string) (*mysql.Server, error)
	// Tunnel opens one connection to the donor's mysqld, under the token.
	Tunnel func(ctx context.Context, donor, clusterID string, token uint64) (net.Conn, error)
	// Backup opens the stream of a backup that the donor makes, under the token.
	Backup func(ctx context.Context, donor, clusterID string, token uint64, tool string, parallel int) (net.Conn, error)
	// CompareCopy is that of the scanner; needed unless Checksum is off.
	CompareCopy func(ctx context.Context, of scan.Copy) (model.ChecksumSummary, error)
	// Checksums asks a node for checksums of its tables, or for rows.
	Checksums func(ctx context.Context, node string, order model.ChecksumRequest) (model.Checksums, error)

	Shutdown     bool                         // end the old server cleanly rather than kill it
	NewUUID      bool                         // the rebuilt server gets another server_uuid
	Deadlines    map[state.Step]time.Duration // over the built-in ones
	StallTimeout time.Duration                // a copy without a byte for so long is given up
	VerifyStall  time.Duration                // a replica without progress for so long is not verified
	PrimaryOnly  []string                     // schemas and tables that no copy need have
	Checksum     string                       // how much of a copy is compared with the primary: ChecksumOff, ChecksumSample or ChecksumFull
	Exclude      []string                     // tables that are not: watchdog.TableName.ExcludedBy
	Sample       time.Duration                // how long ChecksumSample looks into other tables than that of the fault
	MaxLag       time.Duration                // a comparison waits while a replica is further behind
	MaxRows      int                          // that may be repaired in place of a copy; 0: none
	// SaveExtraRows writes down the rows that comparisons have found here alone, nil for none;
	// answers says whether the server does, and room whether there is some for so many bytes. It
	// may be nil.
	SaveExtraRows func(ctx context.Context, rebuild, primary string, answers bool, room func(int64) error) (*model.ExtraRows, error)
	// Refresh brings a copy of these up to date with the configuration, for each rebuild
	// that begins; nil: they stay.
	Refresh func(*Options)
	// For package healing, after a rebuild.
	Retention time.Duration           // old datadirs are kept so long,
	KeepFree  func(total int64) int64 // and only with so many bytes free on a file system of that size
	Healthy   func() bool             // this node is healthy now; nil: the newest old datadir always stays

	Failpoint     func(point string)              // for crash tests; nil: none
	OnStep        func(state.Step, time.Duration) // for metrics
	OnBytesCopied func(n int64)                   // for metrics: n bytes more of a copy
	OnFinished    func(model.Record)              // for metrics
}

// Ends of a rebuild to branch on.
var (
	// errCancelled is a rebuild given up before the live server was ended,
	// by a guard or an operator: nothing is wrong here.
	errCancelled = errors.New("cancelled")
	// errRolledBack is a new server that would not come up, and the old one
	// that is back.
	errRolledBack = errors.New("rolled back")
	// errInUse is a new server that is in use already: it is never
	// ended again, whatever it lacks.
	errInUse = errors.New("the new server is already in use")
	// errPrepareFailed is a copy that its method could not make bootable: another
	// method may.
	errPrepareFailed = errors.New("prepare failed")
	// ErrStopping is the end of the process: what is past stop waits in the
	// journal for the next one.
	ErrStopping = errors.New("the sidecar is stopping")
	// ErrShutdownRequested is ErrStopping of a process that was told to end, as for a package or with
	// the machine: what it gives up for that is no attempt.
	ErrShutdownRequested = fmt.Errorf("%w on request", ErrStopping)
	// errSidecarDied is the end of a copy whose sidecar went away under it.
	errSidecarDied = errors.New("the sidecar exited during the operation")
	// errRollbackReverted is an old server that would not come up, and the one before it
	// that is back: the rollback has failed.
	errRollbackReverted = errors.New("mysqld is back on the datadir that it used before the rollback")
	// errNoData is a node without data that a rebuild has not brought back.
	errNoData = errors.New("the node still has no data")
	// errDrillNeverSwaps keeps a drill from going on where a rebuild would.
	errDrillNeverSwaps = errors.New("a drill's clone is never swapped in")
	// errCopyUnusable is a finished copy that can never be put in place.
	errCopyUnusable = errors.New("the clone is no longer usable")
	// errClusterChanged is a cluster that is not what preflight saw.
	errClusterChanged = errors.New("the cluster has changed")
)

// outcomeError is why a rebuild has come to an outcome, which its record says beside that.
type outcomeError struct{ outcome, cause error }

func outcomef(outcome error, format string, args ...any) error {
	return outcomeError{outcome, fmt.Errorf(format, args...)}
}

func (e outcomeError) Error() string   { return e.cause.Error() }
func (e outcomeError) Unwrap() []error { return []error{e.outcome, e.cause} }
