package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"resilver/config"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

const (
	pollInterval = 200 * time.Millisecond
	// requestTimeout bounds a request to the Raft leader or another sidecar.
	requestTimeout = 10 * time.Second
)

// Role is what a restart needs from the reconciler of package role.
type Role interface {
	LeaveSemiSync(ctx context.Context) (rejoin func(), err error)
	Exclusively(ctx context.Context, do func(context.Context) error) error
}

// Options of a [Manager]. Only Failpoint may be nil.
type Options struct {
	Node         string
	Server       *mysql.Server
	Instance     *mysqld.Instance
	Files        *statedir.Dir
	Leases       model.Leases
	Role         Role
	Replication  *replication.Reconciler
	Config       func() *config.Config
	View         func() state.View
	MaxReportAge time.Duration
	// PeerState and PeerPosition query another node's server.
	PeerState    func(ctx context.Context, node string) (model.PeerState, error)
	PeerPosition func(ctx context.Context, node string) (string, error)
	// TriggerProbe makes the node's health checks and gossip report show a change of [Manager.Conditions].
	TriggerProbe func()
	Failpoint    func(point string)
	Logger       *slog.Logger
}

// job is a restart as it is saved in restart.json.
type job struct {
	model.RestartStatus
	Token uint64 `json:"token"` // of the rebuild lease
	// MayBlockCommits means that the operator has overridden the semi-sync check.
	MayBlockCommits bool `json:"may_block_commits"`

	// The server before the restart.
	Process      proc.Identity `json:"process"`
	Datadir      string        `json:"datadir"`
	DataHome     string        `json:"data_home,omitempty"` // the directory of the system tablespace
	ErrorLog     string        `json:"error_log"`           // the value of log_error
	Replicating  bool          `json:"replicating"`         // both threads ran
	Receiving    bool          `json:"receiving"`           // the I/O thread ran, or had stopped with an error
	Applying     bool          `json:"applying"`            // the same for the SQL thread
	Acknowledges bool          `json:"acknowledges"`        // it acknowledged the primary's commits

	// NeedsStart means that the service manager gets a stop request, after which only the sidecar starts mysqld.
	NeedsStart bool `json:"needs_start"`
	// LeftDown means that the restart failed, and mysqld has not answered since.
	LeftDown bool `json:"left_down"`
}

// Manager restarts this node's mysqld. It implements [model.Restarter].
type Manager struct {
	opts     Options
	accepted chan model.Lease  // hands a restart that has begun to Run
	checking chan struct{}     // held during the safety checks, which run the mysqld binary
	hold     *replication.Hold // of the running or last restart; only Run uses it
	job      *statedir.File[job]

	mu          sync.Mutex
	cancelledBy string // who has cancelled the current job
}

// New returns a Manager, and loads the saved state of the last restart. If that restart was interrupted, [Manager.Run]
// completes it.
func New(opts Options) *Manager {
	if opts.Failpoint == nil {
		opts.Failpoint = func(string) {}
	}

	m := &Manager{opts: opts, accepted: make(chan model.Lease, 1), checking: make(chan struct{}, 1)}
	m.job = statedir.Open[job](opts.Files, statedir.RestartFile)
	if j := m.current(); j.Running() {
		if j.Phase != model.RestartDraining {
			// mysqld may be about to stop. Take control of the threads, so that nothing starts the I/O thread yet.
			m.hold = opts.Replication.Adopt(replication.Restart, j.threads())
		}
		m.accepted <- nil
	}
	return m
}

// current returns a copy of the state of the running restart, or of the last one.
func (m *Manager) current() job { return m.job.Get() }

// update changes the state of the current restart, and saves it in restart.json. The change takes effect in this process
// even if it cannot be saved.
func (m *Manager) update(change func(*job)) error {
	err := m.job.Commit(statedir.NoTimeout, func(j *job) {
		change(j)
		m.opts.TriggerProbe() // before the write, which may hang
	})
	if err != nil {
		return fmt.Errorf("save the state of the restart: %w", err)
	}
	return nil
}

// updateOrWarn changes and saves the state of the current restart, and only logs a failure to save it. It is for
// changes that the next sidecar process does not need in order to resume the restart.
func (m *Manager) updateOrWarn(change func(*job)) { _ = m.update(change) }

// Conditions returns the node's status condition while a restart is running, or after one has left mysqld down, and
// otherwise nil. The condition keeps load balancers and automatic healing away from the node. A server that did not
// start again must not be rebuilt automatically, because a clone does not fix its options.
func (m *Manager) Conditions(*pass.Snapshot) []state.Condition {
	switch j := m.current(); {
	case j.Running():
		return []state.Condition{{ID: state.Restarting}}
	case j.LeftDown:
		return []state.Condition{{ID: state.RestartFailed}}
	}
	return nil
}

// RestartStatus describes the running or last restart, including whether the restarted server is still warming up
// (loading its buffer pool). The result is zero if there has been no restart.
func (m *Manager) RestartStatus(ctx context.Context) (model.RestartStatus, error) {
	status := m.current().RestartStatus

	// Warming up is not a phase of the restart. A running restart keeps the node out of service, and holds the
	// cluster-wide rebuild lease.
	if status.Phase == model.RestartDone {
		obs := m.opts.Server.Observe(ctx)
		status.WarmingUp = obs.IsWarmingUp(m.opts.Config().Policy.WarmUpTimeout)
	}
	return status, nil
}

// Cancel ends the running restart the next time that it waits for something, and returns its id. It returns "" if no
// restart is running. If the service manager has already been asked to stop or start mysqld, that still happens. The
// parameter by names who cancels.
func (m *Manager) Cancel(by string) (id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	j := m.current()
	if !j.Running() {
		return ""
	}
	m.cancelledBy = by
	return j.ID
}

var errCancelled = errors.New("the restart was cancelled")

func (m *Manager) checkNotCancelled() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cancelledBy != "" {
		return fmt.Errorf("%w by %s", errCancelled, m.cancelledBy)
	}
	return nil
}

// checkMayWait returns an error if the restart must stop waiting, because it was cancelled, a switchover or failover
// has begun, or this node has become the primary.
func (m *Manager) checkMayWait() error { return cmp.Or(m.checkNotCancelled(), m.checkRoleUnchanged()) }

// Position returns the GTID position of everything that this node's server has committed.
func (m *Manager) Position(ctx context.Context) (string, error) { return m.opts.Server.Position(ctx) }

// positionOf returns the [Manager.Position] of any node.
func (m *Manager) positionOf(ctx context.Context, node string) (string, error) {
	if node == m.opts.Node {
		return m.Position(ctx)
	}
	return m.opts.PeerPosition(ctx, node)
}

// CheckRestart runs the safety checks for a restart of this node's mysqld, and changes nothing.
func (m *Manager) CheckRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	unlock, err := m.lockChecks(ctx)
	if err != nil {
		return model.RestartCheck{}, err
	}
	defer unlock()

	return m.gather(ctx).evaluate(req), nil
}

// lockChecks waits until no other request is running the safety checks of a restart, and keeps others out until unlock
// is called. It fails if ctx ends first.
func (m *Manager) lockChecks(ctx context.Context) (unlock func(), err error) {
	select {
	case m.checking <- struct{}{}:
		return func() { <-m.checking }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another restart's safety checks: %w", ctx.Err())
	}
}

// BeginRestart runs the safety checks for a restart of this node's mysqld. If they pass, it acquires the rebuild lease,
// the cluster-wide lock that allows one rebuild or restart at a time. It then hands the restart to [Manager.Run],
// without waiting for it. A failed check or a refused lease is reported in the result, not as an error.
func (m *Manager) BeginRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	unlock, err := m.lockChecks(ctx)
	if err != nil {
		return model.RestartCheck{}, err
	}
	defer unlock()

	req.AfterSwitchover = false
	facts := m.gather(ctx)
	check := facts.evaluate(req)
	if len(model.Failing(check.Guards)) > 0 {
		return check, nil
	}

	now := time.Now()
	status := model.RestartStatus{ID: model.NewID(now), Node: m.opts.Node, By: req.By, Phase: model.RestartDraining, Started: state.StampOf(now)}
	lease, err := m.opts.Leases.Acquire(ctx, model.LeaseRequest{ID: status.ID, Trigger: state.TriggerRestart, By: req.By})
	if refusal, refused := errors.AsType[*model.Refusal](err); refused {
		check.Guards = []model.Guard{leaseRefused(refusal)}
		return check, nil
	}
	if err != nil {
		return check, err
	}

	m.mu.Lock()
	m.cancelledBy = ""
	m.mu.Unlock()

	m.updateOrWarn(func(j *job) {
		*j = job{RestartStatus: status, Token: lease.Token(), Datadir: facts.self.Datadir}
		j.MayBlockCommits = slices.Contains(req.Override, guardSemiSync)
		j.rememberReplication(facts)
	})
	m.opts.Logger.Info("restart started", "restart", status.ID, "by", req.By)
	m.accepted <- lease
	check.Started = &status
	return check, nil
}

// threads returns the replication threads that must run after the restart.
func (j job) threads() replication.Set {
	return replication.Set{Receiver: j.Receiving, Applier: j.Applying}
}

// rememberReplication records whether the replica is replicating and acknowledging semi-sync commits, so that the
// restart can wait for the same afterwards.
func (j *job) rememberReplication(f *facts) {
	j.Replicating = f.self.BothThreadsRunning()
	j.Acknowledges = f.acknowledges()
}

// Run carries out restarts until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	for {
		var probeAgain <-chan time.Time
		if j := m.current(); j.LeftDown {
			probeAgain = time.After(time.Second)
		} else if !j.Running() {
			m.releaseReadOnlyStart()
		}

		select {
		case <-ctx.Done():
			return nil
		case lease := <-m.accepted:
			m.carryOut(ctx, lease)
		case <-probeAgain:
			if m.opts.Server.Observe(ctx).Reachable {
				m.updateOrWarn(func(j *job) { j.LeftDown = false })
			}
		}
	}
}

// releaseReadOnlyStart withdraws the restart's request that the service manager start mysqld read-only.
func (m *Manager) releaseReadOnlyStart() {
	if err := m.opts.Instance.ReleaseReadOnlyStart(mysqld.ForRestart); err != nil {
		m.opts.Logger.Warn("cannot remove the temporary read-only start option of mysqld", "error", err)
	}
}

// carryOut performs the current restart of mysqld, and saves the outcome. Afterwards it releases the lease, the
// cluster-wide lock that allows one rebuild or restart at a time. A nil lease means that an earlier sidecar process
// began the restart, and carryOut resumes it. If ctx ends first, the restart is left for the next sidecar process.
func (m *Manager) carryOut(ctx context.Context, lease model.Lease) {
	var err error
	if lease != nil {
		err = m.restart(ctx, lease)
	} else {
		err = m.resume(ctx)
	}
	if err != nil && ctx.Err() != nil {
		return // the next process resumes the job
	}

	if m.hold != nil {
		m.hold.Close(ctx)
	}

	leftDown := err != nil && m.current().Phase == model.RestartRestarting && !m.opts.Server.Observe(ctx).Reachable
	if leftDown {
		m.opts.Replication.ForgetIntent() // the operator decides how mysqld starts
	}
	m.releaseLease(ctx, lease)
	m.updateOrWarn(func(j *job) {
		j.Phase, j.Ended, j.LeftDown = model.RestartDone, state.StampOf(time.Now()), leftDown
		if err != nil {
			j.Phase, j.Error, j.Hint = model.RestartFailed, state.OneLine(err.Error()), m.hintFor(err)
			j.NotStopped = errors.Is(err, errNotStopped)
		}
	})

	if err != nil {
		m.opts.Logger.Error("restart failed", "restart", m.current().ID, "error", err)
		return
	}
	m.opts.Logger.Info("restart finished", "restart", m.current().ID)
}

// releaseLease releases the rebuild lease, the cluster-wide lock that allows one rebuild or restart at a time. If lease
// is nil, it uses the token that was saved with the restart. It only logs a failure, because the lease expires anyway.
func (m *Manager) releaseLease(ctx context.Context, lease model.Lease) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// A Raft leader of an older release mistakes this lease for that of a rebuild. With this outcome, it does not count
	// the restart as a rebuild attempt.
	record := model.Record{Trigger: state.TriggerRestart, Outcome: model.Cancelled, NotAttempted: true}
	var err error
	if lease != nil {
		err = lease.Release(ctx, record)
	} else {
		err = m.opts.Leases.ReleaseByToken(ctx, m.current().Token, record)
	}
	if err != nil {
		m.opts.Logger.Warn("cannot release the rebuild lease; it will expire", "error", err)
	}
}

// hintedError is a failure with advice for the operator.
type hintedError struct {
	error
	hint string
}

func (e hintedError) Unwrap() error { return e.error }

func (m *Manager) hintFor(err error) string {
	if hinted, ok := errors.AsType[hintedError](err); ok {
		return hinted.hint
	}
	return "run `resilver status` to see the state of " + m.opts.Node
}
