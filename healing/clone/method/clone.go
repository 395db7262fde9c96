package method

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"resilver/healing/clone/transfer"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/asuser"
)

const (
	progressInterval        = 500 * time.Millisecond
	scratchStatementTimeout = 10 * time.Second // of an ordinary statement there
	// initialBusyPause is how long a donor that serves another clone is left alone
	// at first; it doubles up to maxBusyPause.
	initialBusyPause = time.Second
	maxBusyPause     = 15 * time.Second
	// maxAdoptedSettings is how many settings a scratch server is taught in one go.
	maxAdoptedSettings = 6
)

// CloneOptions are what the method clone needs.
type CloneOptions struct {
	Account      string        // at the donor: identified by auth_socket, with BACKUP_ADMIN only
	StallTimeout time.Duration // without a byte for so long a copy is given up
	BootTimeout  time.Duration // of the scratch server, and of its initialisation
	Logger       *slog.Logger
}

// Clone copies with MySQL's own CLONE: a private scratch server on this machine
// fetches the donor's data through a port that leads into the tunnel. The donor reports no GTID set: it is in the copy.
type Clone struct{ opts CloneOptions }

// NewClone checks the options.
func NewClone(o CloneOptions) (*Clone, error) {
	switch {
	case o.Account == "":
		return nil, errors.New("method clone: no account")
	case o.StallTimeout <= 0 || o.BootTimeout <= 0:
		return nil, errors.New("method clone: timeouts must be positive")
	case o.Logger == nil:
		return nil, errors.New("method clone: no logger")
	}
	return &Clone{opts: o}, nil
}

// Name is the method's name in configuration, journal and history.
func (c *Clone) Name() string { return "clone" }

// Eligible wants a MySQL whose CLONE is known, and kept from the live server's files.
func (c *Clone) Eligible(_ context.Context, f Facts) (bool, string) {
	switch {
	case f.Flavor != "mysql":
		return false, fmt.Sprintf("the clone plugin requires MySQL, but the server is %s", cmp.Or(f.Flavor, "unknown"))
	case series.UnsupportedReason(f.Flavor, f.VersionNumber) != "":
		return false, series.UnsupportedReason(f.Flavor, f.VersionNumber)
	}
	if err := sandbox.CheckScratch(f.VersionNumber); err != nil {
		return false, err.Error()
	}
	if f.HasExternalTablespaces {
		// CLONE puts them at the donor's very paths.
		if err := sandbox.CheckBindMount(); err != nil {
			return false, fmt.Sprintf("the clone plugin can copy external tablespaces only if the sidecar can hide their directories from the temporary mysqld: %v", err)
		}
	}
	return true, ""
}

// Stage clones the donor into job.Staging.
func (c *Clone) Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	if job.Tunnel == nil {
		return Copy{}, errors.New("clone from the donor: no tunnel is available")
	}
	if err := job.checkStaging(); err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	relay, err := transfer.OpenRelay(ctx, transfer.RelayOptions{UID: job.CommandLine.UID, Dial: job.Tunnel, Logger: c.opts.Logger})
	if err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	defer relay.Close()
	run := &cloneRun{method: c, job: job, relay: relay, report: report, settings: map[string]string{}}
	if err := run.cloneWithRetries(ctx); err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	done, total := run.done.Load(), run.total.Load()
	report(done, max(done, total))
	return Copy{Bytes: done}, nil
}

// Prepare does nothing: a clone has applied its log itself.
func (c *Clone) Prepare(context.Context, Job) error { return nil }

// cloneRun is one Stage.
type cloneRun struct {
	method *Clone
	job    Job
	relay  *transfer.Relay
	report func(done, total int64)
	// settings are variables in which the scratch server must be like the
	// donor; the donor names them when it refuses.
	settings map[string]string

	done, total atomic.Int64
}

// cloneWithRetries clones, again where the donor was merely busy, or where it told
// what the scratch server must be like.
func (r *cloneRun) cloneWithRetries(ctx context.Context) error {
	pause := initialBusyPause
	began := time.Now()
	for {
		err := r.attempt(ctx)
		switch {
		case err == nil:
			return checkCloneComplete(r.job.Staging)
		case ctx.Err() != nil:
			return r.wrapWithCause(context.Cause(ctx), err)
		case r.adoptDonorSetting(err):
			r.method.opts.Logger.Info("adjusted the temporary mysqld's settings to match the donor", "settings", r.settings)
		case isDonorBusy(err) && time.Since(began) > r.method.opts.StallTimeout:
			return r.explainError(err)
		case isDonorBusy(err):
			r.method.opts.Logger.Info("waiting for the donor to finish another clone", "pause", pause)
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(pause):
			}
			pause = min(2*pause, maxBusyPause)
		default:
			return r.explainError(err)
		}
		// Refused clones have made the directory; the next one wants none.
		if err := r.removeStaging(); err != nil {
			return err
		}
	}
}

// wrapWithCause says why a copy was given up, once.
func (r *cloneRun) wrapWithCause(cause, err error) error {
	if errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", cause, err)
}

// removeStaging removes what a clone that ended left in the staging directory,
// which did not exist when Stage began: what is there was made here.
func (r *cloneRun) removeStaging() error {
	area, err := asuser.Open(r.job.StagingArea)
	if err != nil {
		return fmt.Errorf("discard a refused clone: %w", err)
	}
	defer area.Close()
	if err := area.Remove(filepath.Base(r.job.Staging)); err != nil {
		return fmt.Errorf("discard a refused clone: %w", err)
	}
	return nil
}

// attempt boots a scratch server and has it clone.
func (r *cloneRun) attempt(ctx context.Context) error {
	scratch, err := sandbox.StartScratch(ctx, sandbox.Options{
		CommandLine: r.job.CommandLine, Paths: r.job.Paths, StagingArea: r.job.StagingArea, BindMounts: r.job.BindMounts,
		BootTimeout: r.method.opts.BootTimeout, Logger: r.method.opts.Logger,
	}, r.settings)
	if err != nil {
		return err
	}
	err = r.runClone(ctx, scratch)
	return errors.Join(err, scratch.Kill()) // nothing in it is worth a clean end
}

func (r *cloneRun) runClone(ctx context.Context, scratch *sandbox.Server) error {
	db, err := mysql.Open(mysql.Options{Socket: scratch.Socket(), User: "root", Timeout: scratchStatementTimeout, Logger: r.method.opts.Logger})
	if err != nil {
		return err
	}
	defer func() { _ = db.Disconnect() }()
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		r.watchProgress(ctx, db, scratch, cancel)
	}()
	err = db.Clone(ctx, mysql.CloneRequest{Host: "127.0.0.1", Port: r.relay.Port(), User: r.method.opts.Account, Dir: r.job.Staging})
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = r.wrapWithCause(cause, err)
	}
	cancel(nil)
	<-watched
	if err == nil {
		r.updateProgress(context.WithoutCancel(ctx), db)
	}
	return err
}

// watchProgress reports progress, and gives the copy up when it stalls or when the
// scratch server dies.
func (r *cloneRun) watchProgress(ctx context.Context, db *mysql.Server, scratch *sandbox.Server, giveUp context.CancelCauseFunc) {
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	moved, last := time.Now(), int64(-1)
	for {
		select {
		case <-ctx.Done():
			return
		case <-scratch.Done():
			giveUp(scratch.Wait())
			return
		case <-tick.C:
		}
		r.updateProgress(ctx, db)
		// Either grows: the server counts only whole pieces, and the relay
		// nothing of what is written at the end.
		if sum := r.done.Load() + r.relay.Bytes(); sum != last || (r.job.Partitioned != nil && r.job.Partitioned()) {
			moved, last = time.Now(), sum
		} else if time.Since(moved) >= r.method.opts.StallTimeout {
			giveUp(&StallError{After: r.method.opts.StallTimeout, ConnErr: r.relay.Err()})
			return
		}
	}
}

// updateProgress reads how far the copy is; where the server does not say, the relay's
// count stands for it.
func (r *cloneRun) updateProgress(ctx context.Context, db *mysql.Server) {
	done, total, err := db.CloneProgress(ctx)
	if err != nil || total == 0 {
		if err != nil {
			r.method.opts.Logger.Debug("cannot read clone progress", "error", err)
		}
		done, total = r.relay.Bytes(), r.total.Load()
	}
	r.done.Store(max(done, r.done.Load()))
	r.total.Store(max(total, r.total.Load()))
	r.report(r.done.Load(), max(r.done.Load(), r.total.Load()))
}
