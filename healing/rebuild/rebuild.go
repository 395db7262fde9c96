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
	o      *Options
	survey *preflight.Checker
	life   context.Context        // ends with the process's will to go on
	left   journal.RecoveryAction // what an earlier process has left to do; empty: this one began it

	lease  model.Lease     // nil until it is granted
	ctx    context.Context // of what can be given up: ends with an operator's cancel, or the process
	cancel context.CancelCauseFunc
	log    *slog.Logger
	clock  pausableDeadline          // of the step's deadline
	cut    atomic.Pointer[time.Time] // when the cluster was last out of reach; nil: never

	place datadir.StagingArea
	// What a job has in hand. What the next one needs is in the journal.
	jobState

	mu    sync.Mutex
	waits string // what for; empty: it gets on
	cure  string // what ends that; empty: it passes by itself
	past  bool   // past the point where it can be cancelled
	j     journal.Journal
	bytes int64
	total int64
	rate  rateMeter
}

// jobState is what the steps of one job hand on in memory.
type jobState struct {
	facts    policy.Facts  // that the guards went by last
	password secret.Secret // for the source
	process  *service.Process

	// While a copy is made.
	from, only string // the donor and the method that were asked for
	// repairs says that single rows are repaired first, and repaired that this was enough.
	repairs, repaired bool
	already           bool                  // see watchdog.Decision
	extensions        mysql.Extensions      // what schema mysql says of this node alone
	fitness           method.Facts          // of this server, for the methods
	staged            method.Copy           // with what was reported of it
	donor             state.Observation     // before the copy,
	after             string                // and what it had executed after it
	first             *model.SchemaSnapshot // what the primary held before the copy; nil: it was not told

	// While data are put in place.
	needless bool                // see watchdog.Recheck
	tookUp   bool                // the copy has waited
	closed   mysqld.WriteBlock   // the live server
	locks    swap.Locks          // on the old and the new data
	trail    archive.Finder      // of the live server, as it was last looked at
	leaves   datadir.ServerState // what it was then
	replica  string              // after a rollback: what its replication does
}

// New is what an order asks for.
func New(o *Options, s *preflight.Checker, order watchdog.RebuildPlan) (*Rebuild, error) {
	if (order.WipeFirst || order.Provision) && order.Trigger != state.TriggerManual || order.WipeFirst && order.Provision {
		return nil, errors.New("wipe-first and provision require a manual rebuild and cannot be combined")
	}
	r := &Rebuild{o: o, survey: s, jobState: jobState{from: order.From, only: order.Method, repairs: order.Decision.RepairRows}}
	r.j.Record = model.Record{
		ID: model.NewID(time.Now()), Node: o.Node, Trigger: order.Trigger, By: order.By, Cause: order.Cause,
		Donor: order.Decision.Donor, Method: order.Decision.Method, Guards: order.Decision.Guards,
	}
	if why := order.Decision.CopyReason; why != "" {
		r.j.Record.Repaired = &model.RepairSummary{Tables: []string{}, FallbackReason: why}
	}
	r.j.Request = journal.Request{Manual: order.Manual, Override: order.Override, WipeFirst: order.WipeFirst, Provision: order.Provision, Rejoin: order.Rejoin, ArchiveErrant: order.Archive}
	if order.Decision.Flashback {
		r.j.Flashback = &journal.Flashback{}
	}
	r.j.Primary = order.Primary
	if order.BackupDir != "" {
		into, err := datadir.RefOf(order.BackupDir)
		if err != nil {
			return nil, fmt.Errorf("inspect the backup directory: %w", err)
		}
		r.j.BackupDir = into
	}
	return r, nil
}

// Record is the rebuild as history has it, once it has ended.
func (r *Rebuild) Record() model.Record { return r.j.Record }

// ID is the name of the rebuild.
func (r *Rebuild) ID() string { return r.j.Record.ID }

// BindContext ties the rebuild to the process's will to go on.
func (r *Rebuild) BindContext(life context.Context) {
	r.life = life
	r.log = r.o.Logger.With("rebuild", r.ID())
	r.ctx, r.cancel = context.WithCancelCause(life)
}

// AcquireLease takes the lease.
func (r *Rebuild) AcquireLease(ctx context.Context) error {
	if left, err := journal.Load(r.o.StateDir); err != nil || left != nil {
		return errors.Join(err, &model.Refusal{Guard: "lease", Reason: "an earlier rebuild of " + r.o.Node + " has not finished: see its journal in state_dir"})
	}
	return r.acquire(ctx)
}

func (r *Rebuild) acquire(ctx context.Context) error {
	rec := r.j.Record
	lease, err := r.o.Leases.Acquire(ctx, model.LeaseRequest{
		ID: rec.ID, Donor: rec.Donor, Method: rec.Method, Trigger: rec.Trigger, By: rec.By, Cause: rec.Cause,
		Budget: r.o.Policy().Limits(), Provisioning: r.j.Provision, Override: r.j.Override,
	})
	if err != nil {
		return fmt.Errorf("acquire the rebuild lease: %w", err)
	}
	r.hold(lease)
	return nil
}

// note changes the journal and syncs it before anything else happens.
func (r *Rebuild) note(change func(*journal.Journal)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.j)
	return r.j.Save(r.o.StateDir, time.Now())
}

// hold takes up the lease.
func (r *Rebuild) hold(lease model.Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lease = lease
	r.j.Token, r.j.ClusterID = lease.Token(), lease.ClusterID()
	r.j.Record.Token = lease.Token()
	if r.j.Record.Started.IsZero() {
		r.j.Record.Started = state.StampOf(time.Now())
	}
}

// Cancel gives the copy up at an operator's word.
func (r *Rebuild) Cancel(by string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.j.Record.CopyPending:
		return &model.Refusal{Guard: "step", Reason: fmt.Sprintf("rebuild %s is between two phases: retry in a moment", r.j.Record.ID)}
	case r.past:
		return &model.Refusal{Guard: "step", Reason: fmt.Sprintf("rebuild %s is in step %s and can no longer be cancelled: it will finish or roll back automatically", r.j.Record.ID, r.j.Step)}
	}
	r.cancel(fmt.Errorf("%w by %s", errCancelled, by))
	if r.j.CancelledBy = by; !r.j.Finished() || r.j.Record.Outcome != "" {
		return nil
	}
	return r.j.Save(r.o.StateDir, time.Now()) // else the next process would go on with it
}

// commit passes the point after which the rebuild cannot be cancelled any more;
// an operator who was told that it is cancelled is believed.
func (r *Rebuild) commit() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.j.Record.IsDrill() {
		return errNeverLive
	}
	if err := context.Cause(r.ctx); err != nil {
		return err
	}
	r.past, r.j.Untouched = true, false
	return r.j.Save(r.o.StateDir, time.Now())
}

// overridden says that an operator lets this guard fail.
func (r *Rebuild) overridden(guard string) bool {
	if r.j.Provision && guard == "no-replicas-attached" {
		return false // guard provision, which cannot be overridden, stands for it
	}
	return slices.Contains(r.j.Override, guard)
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
	// errTaken is a new server that is in use already: it is never
	// ended again, whatever it lacks.
	errTaken = errors.New("the new server is already in use")
	// errUnprepared is a copy that its method could not make bootable: another
	// method may.
	errUnprepared = errors.New("prepare failed")
	// ErrStopping is the end of the process: what is past stop waits in the
	// journal for the next one.
	ErrStopping = errors.New("the sidecar is stopping")
	// ErrShutdownRequested is ErrStopping of a process that was told to end, as for a package or with
	// the machine: what it gives up for that is no attempt.
	ErrShutdownRequested = fmt.Errorf("%w on request", ErrStopping)
	// errDied is the end of a copy whose sidecar went away under it.
	errDied = errors.New("the sidecar exited during the operation")
	// errForward is an old server that would not come up, and the one before it
	// that is back: the rollback has failed.
	errForward = errors.New("mysqld is back on the datadir that it used before the rollback")
	// errBare is a node without data that a rebuild has not brought back.
	errBare = errors.New("the node still has no data")
	// errNeverLive keeps a drill from going on where a rebuild would.
	errNeverLive = errors.New("a drill's clone is never swapped in")
	// errUseless is a finished copy that can never be put in place.
	errUseless = errors.New("the clone is no longer usable")
	// errChanged is a cluster that is not what preflight saw.
	errChanged = errors.New("the cluster has changed")
)

// outcomeError is why a rebuild has come to an outcome, which its record says beside that.
type outcomeError struct{ outcome, why error }

func endf(outcome error, format string, args ...any) error {
	return outcomeError{outcome, fmt.Errorf(format, args...)}
}

func (e outcomeError) Error() string   { return e.why.Error() }
func (e outcomeError) Unwrap() []error { return []error{e.outcome, e.why} }
