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
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/asuser"
)

const (
	progressInterval = 500 * time.Millisecond
	// scratchStatementTimeout limits the scratch server's statements other than CLONE.
	scratchStatementTimeout = 10 * time.Second
	// initialBusyPause is the first wait for a donor that is serving another clone. It doubles up to maxBusyPause.
	initialBusyPause = time.Second
	maxBusyPause     = 15 * time.Second
	// maxAdoptedSettings limits how many of the donor's settings one Stage adopts for its scratch server.
	maxAdoptedSettings = 6
)

// CloneOptions configures a [Clone].
type CloneOptions struct {
	Account      string        // the account on the donor, which uses auth_socket and has only BACKUP_ADMIN
	StallTimeout time.Duration // a clone that receives no data for this long is aborted
	BootTimeout  time.Duration // limits the initialisation and the start of the scratch server
	Logger       *slog.Logger
}

// Clone is the method that uses MySQL's clone plugin. A scratch server, which is an empty temporary mysqld on this
// machine, fetches the donor's data through a local relay to the tunnel. It reports no GTID set, because the cloned
// data contains it.
type Clone struct{ opts CloneOptions }

// NewClone validates the options, and returns the rebuild method that uses MySQL's clone plugin.
func NewClone(opts CloneOptions) (*Clone, error) {
	switch {
	case opts.Account == "":
		return nil, errors.New("method clone: no account")
	case opts.StallTimeout <= 0 || opts.BootTimeout <= 0:
		return nil, errors.New("method clone: timeouts must be positive")
	case opts.Logger == nil:
		return nil, errors.New("method clone: no logger")
	}
	return &Clone{opts: opts}, nil
}

// Name returns "clone", the method's name in the configuration.
func (c *Clone) Name() string { return "clone" }

// Eligible reports whether the clone plugin can be used on this node, and if not, why. The server must be a supported
// version of MySQL. CLONE runs on a temporary mysqld, so the sidecar must also be able to keep that mysqld away from
// the live server's files.
func (c *Clone) Eligible(_ context.Context, facts Facts) (bool, string) {
	if facts.Flavor != "mysql" {
		return false, fmt.Sprintf("the clone plugin requires MySQL, but the server is %s", cmp.Or(facts.Flavor, "unknown"))
	}
	if reason := series.UnsupportedReason(facts.Flavor, facts.VersionNumber); reason != "" {
		return false, reason
	}
	if err := sandbox.CheckScratchIsolation(facts.VersionNumber); err != nil {
		return false, err.Error()
	}

	if facts.HasExternalTablespaces {
		// CLONE writes them to the same absolute paths as on the donor.
		if err := sandbox.CheckBindMount(); err != nil {
			return false, fmt.Sprintf("the clone plugin can copy external tablespaces only if the sidecar can hide their directories from the temporary mysqld: %v", err)
		}
	}
	return true, ""
}

// Stage copies the donor's data into job.CloneDir with MySQL's CLONE statement. It passes the progress, in bytes, to
// report.
func (c *Clone) Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	if job.Tunnel == nil {
		return Copy{}, errors.New("clone from the donor: no tunnel is available")
	}
	if err := job.checkCloneDir(); err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}

	exits := &exitFilter{}
	relay, err := transfer.OpenRelay(ctx, transfer.RelayOptions{UID: job.CommandLine.UID, Dial: exits.wrap(job.Tunnel), Logger: c.opts.Logger})
	if err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	defer relay.Close()

	run := &cloneRun{
		method:   c,
		job:      job,
		relay:    relay,
		exits:    exits,
		report:   report,
		settings: map[string]string{},
	}
	if err := run.cloneWithRetries(ctx); err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}

	done, total := run.done.Load(), run.total.Load()
	report(done, max(done, total))
	return Copy{Bytes: done, SelfContained: true}, nil
}

// Prepare removes the directories of schemas that were dropped during CLONE. The first mysqld on the clone applies the
// redo log.
func (c *Clone) Prepare(_ context.Context, job Job) error {
	clone, err := datadir.RefOf(job.CloneDir)
	if err != nil {
		return err
	}
	return datadir.RemoveEmptySchemaDirs(clone)
}

// cloneRun is the state of one call of [Clone.Stage].
type cloneRun struct {
	method *Clone
	job    Job
	relay  *transfer.Relay
	exits  *exitFilter
	report func(done, total int64)
	// settings holds the variables that must have the donor's value on the scratch server. The donor names them when
	// it refuses a clone.
	settings map[string]string

	done  atomic.Int64 // bytes copied
	total atomic.Int64 // bytes expected
}

// cloneWithRetries runs CLONE on a temporary mysqld, and retries in two cases. If the donor is busy with another clone,
// it waits first. If CLONE fails because a setting differs from the donor's, the next temporary mysqld gets the donor's
// value.
func (r *cloneRun) cloneWithRetries(ctx context.Context) error {
	pause := initialBusyPause
	began := time.Now()

	for {
		err := r.attempt(ctx)
		switch {
		case err == nil:
			return checkCloneComplete(r.job.CloneDir)
		case ctx.Err() != nil:
			return r.wrapWithCause(context.Cause(ctx), err)
		case r.adoptDonorSetting(err):
			r.method.opts.Logger.Info("adjusted the temporary mysqld's settings to match the donor", "settings", r.settings)
		case !isDonorBusy(err) || time.Since(began) > r.method.opts.StallTimeout:
			return r.explainError(err)
		default:
			r.method.opts.Logger.Info("waiting for the donor to finish another clone", "pause", pause)
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(pause):
			}
			pause = min(2*pause, maxBusyPause)
		}

		// Even a refused CLONE creates the directory, and the next attempt requires that it does not exist.
		if err := r.removeCloneDir(); err != nil {
			return err
		}
	}
}

// wrapWithCause prefixes err with the cause of a cancellation, unless err already wraps it.
func (r *cloneRun) wrapWithCause(cause, err error) error {
	if errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", cause, err)
}

// removeCloneDir removes the clone's directory after a failed attempt. That is safe because the directory did not exist
// before the first attempt.
func (r *cloneRun) removeCloneDir() error {
	area, err := asuser.Open(r.job.StagingArea)
	if err != nil {
		return fmt.Errorf("discard a refused clone: %w", err)
	}
	defer area.Close()
	if err := area.Remove(filepath.Base(r.job.CloneDir)); err != nil {
		return fmt.Errorf("discard a refused clone: %w", err)
	}
	return nil
}

// attempt makes one attempt to clone: it starts a scratch server (an empty temporary mysqld), runs CLONE on that
// server, and then kills the server.
func (r *cloneRun) attempt(ctx context.Context) error {
	scratch, err := sandbox.StartScratch(ctx, sandbox.Options{
		CommandLine: r.job.CommandLine,
		Paths:       r.job.Paths,
		StagingArea: r.job.StagingArea,
		BindMounts:  r.job.BindMounts,
		Keys:        r.job.Keys,
		BootTimeout: r.method.opts.BootTimeout,
		Logger:      r.method.opts.Logger,
	}, r.settings)
	if err != nil {
		return err
	}

	r.exits.failed.Store(false)
	err = r.runClone(ctx, scratch)
	return errors.Join(err, scratch.Kill()) // its own data is disposable, so it needs no clean shutdown
}

// runClone executes the CLONE statement on scratch, an empty temporary mysqld. Meanwhile it reports the progress, and
// aborts the statement if the clone stalls or that mysqld dies.
func (r *cloneRun) runClone(ctx context.Context, scratch *sandbox.Server) error {
	db, err := mysql.Open(mysql.Options{
		Socket:  scratch.Socket(),
		User:    "root",
		Timeout: scratchStatementTimeout,
		Logger:  r.method.opts.Logger,
	})
	if err != nil {
		return err
	}
	defer func() { _ = db.Disconnect() }()

	ctx, cancel := context.WithCancelCause(ctx)
	watcherDone := make(chan struct{})
	go func() {
		defer close(watcherDone)
		r.watchProgress(ctx, db, scratch, cancel)
	}()

	err = db.Clone(ctx, mysql.CloneRequest{
		Host: "127.0.0.1",
		Port: r.relay.Port(),
		User: r.method.opts.Account,
		Dir:  r.job.CloneDir,
		TLS:  !r.job.Keys.MasterKey.IsZero(),
	})
	cause := context.Cause(ctx)
	if err != nil && cause != nil {
		err = r.wrapWithCause(cause, err)
	}
	cancel(nil)
	<-watcherDone
	if err != nil {
		return err
	}

	r.updateProgress(context.WithoutCancel(ctx), db)
	return nil
}

// watchProgress reports the clone's progress until ctx is cancelled. scratch is the temporary mysqld that runs CLONE,
// and db is a connection to it. watchProgress calls abort if that mysqld dies, or if the clone stalls. Time during a
// network partition does not count as a stall.
func (r *cloneRun) watchProgress(ctx context.Context, db *mysql.Server, scratch *sandbox.Server, abort context.CancelCauseFunc) {
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()

	lastProgress := int64(-1)
	lastProgressAt := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-scratch.Done():
			abort(scratch.Wait())
			return
		case <-ticker.C:
		}
		r.updateProgress(ctx, db)

		// Two byte counts are added, because neither shows all progress. mysqld's count (r.done) grows only by whole
		// chunks. The count of bytes received from the donor (r.relay) misses what mysqld writes at the end.
		progress := r.done.Load() + r.relay.Bytes()
		if progress != lastProgress || (r.job.Partitioned != nil && r.job.Partitioned()) {
			lastProgress, lastProgressAt = progress, time.Now()
		} else if time.Since(lastProgressAt) >= r.method.opts.StallTimeout {
			abort(&StallError{After: r.method.opts.StallTimeout, ConnErr: r.relay.Err()})
			return
		}
	}
}

// updateProgress reads the clone's progress from db, the mysqld that runs CLONE, and reports it. If that mysqld has no
// figures, the number of bytes received from the donor is used. The reported progress never decreases.
func (r *cloneRun) updateProgress(ctx context.Context, db *mysql.Server) {
	done, total, err := db.CloneProgress(ctx)
	if err != nil {
		r.method.opts.Logger.Debug("cannot read clone progress", "error", err)
	}
	if err != nil || total == 0 {
		done, total = r.relay.Bytes(), r.total.Load()
	}

	r.done.Store(max(done, r.done.Load()))
	r.total.Store(max(total, r.total.Load()))
	r.report(r.done.Load(), max(r.done.Load(), r.total.Load()))
}
