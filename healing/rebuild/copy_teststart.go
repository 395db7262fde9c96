package rebuild

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// shortTestStart is how long the live server stays out of service for a test-start that has not ended.
	shortTestStart = 15 * time.Second
	// drainTime is how long load balancers get to notice that the live server leaves service again.
	drainTime = 3 * time.Second
)

// testStart starts the clone in an isolated temporary mysqld and validates it. It then moves the files that belong
// outside the datadir to their staging directories, and journals that the clone is finished. The clone of a drill (test
// rebuild) or backup is never marked as finished.
func (r *Rebuild) testStart(ctx context.Context) error {
	drain := r.serveIfSlow()
	defer drain(ctx)

	links, err := swap.HideLinks(r.journal.Staged)
	if err != nil {
		return err
	}
	if err := r.recordKeyFiles(); err != nil {
		return err
	}
	opts := r.testStartOptions(ctx)
	if r.journal.Restore != nil {
		if err := r.adaptToRestore(ctx, &opts); err != nil {
			return err
		}
	}
	if r.kind() == state.KindBackup {
		opts.AllowNonInnoDB, opts.Inspect = true, r.findOmittedRows
	}
	var loginErr error
	opts.Maintenance, loginErr = r.maintenanceLogin()
	finishBufferPoolDump := r.fetchBufferPoolDump(ctx)
	result, err := r.testStartAndCompare(ctx, opts)
	finishBufferPoolDump()
	if err != nil {
		return r.explainTestStartError(ctx, err)
	}

	if err := r.stageTablespaces(result.ExternalTablespaces, links); err != nil {
		return err
	}
	if r.kind() != state.KindBackup { // a backup stays in one directory
		if err := r.stageExternalFiles(); err != nil {
			return err
		}
	}
	// The temporary mysqld wrote files. They need a sync, but already have the right owner.
	if err := datadir.SyncFileSystem(r.journal.Staged.Path); err != nil {
		return err
	}

	r.log.Info("clone passed the test-start", "gtids_restored", result.GTIDsRestored, "events_disabled", result.DisabledEvents)
	extensions := r.reportMaintenanceLogin(r.extensionsSummary(result), opts.Maintenance, errors.Join(loginErr, result.MaintenanceErr))
	err = r.updateJournal(func(j *journal.Journal) {
		j.Executed = result.Executed
		j.Persisted = result.Persisted
		j.Record.Extensions = extensions
	})
	if err != nil {
		return err
	}

	if err := r.checkGTIDReuse(r.journal.Archived.GTIDs); err != nil {
		return err
	}
	if err := r.checkGTIDReuse(r.journal.Dataless.GTIDs); err != nil {
		return err
	}
	if !r.kind().ChangesServer() {
		return nil // a drill or backup; without FinishedAt, its clone cannot be swapped in
	}

	if err := r.savePassword(); err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) { j.FinishedAt = state.StampOf(time.Now()) })
}

// serveIfSlow starts a timer that sets r.stillServing after shortTestStart, which lets load balancers use the live
// server again. They stop using it when a temporary mysqld begins to validate the clone, but validating a large clone
// takes hours. Call the returned function when the validation ends. If the timer has fired, that function clears
// r.stillServing. If the clone is finished, it then waits drainTime for the load balancers to notice.
func (r *Rebuild) serveIfSlow() (drain func(context.Context)) {
	setServing := func(serving bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.stillServing = serving
	}
	returned := make(chan struct{})
	timer := time.AfterFunc(shortTestStart, func() {
		setServing(true)
		close(returned)
	})

	return func(ctx context.Context) {
		if timer.Stop() {
			return
		}
		<-returned
		setServing(false)
		if r.journal.Finished() {
			_ = r.sleep(ctx, drainTime) // the next step notices a cancellation
		}
	}
}

// sandboxOptions returns the options of a temporary mysqld that runs on the clone.
func (r *Rebuild) sandboxOptions() sandbox.Options {
	return sandbox.Options{
		CommandLine: r.sandboxCommandLine(),
		Paths:       r.journal.Paths,
		StagingArea: r.staging.Root,
		BindMounts:  r.tablespaceMounts(),
		Extensions:  r.extensions,
		Keys:        r.keys,
		BootTimeout: r.opts.StallTimeout,
		SpareMemory: r.spareMemory,
		Logger:      r.log,
	}
}

// testStartOptions returns the options for starting the clone in a temporary mysqld to validate it.
func (r *Rebuild) testStartOptions(ctx context.Context) sandbox.TestStartOptions {
	return sandbox.TestStartOptions{
		Options:           r.sandboxOptions(),
		Datadir:           r.journal.Staged.Path,
		Connect:           r.opts.Connect,
		DonorExecuted:     r.donorGTIDsAfter,
		ReportedGTIDs:     r.staged.ReportedGTIDs,
		DonorIsReplica:    r.staged.Replicated,
		Encrypted:         r.methodFacts.Encrypted,
		AllowNonInnoDB:    r.overridden("engines"),
		CheckSchema:       r.checkCloneComplete,
		ReadOnlyByManager: r.managerStartsReadOnly(ctx),
	}
}

// managerStartsReadOnly reports whether the service manager can start mysqld read-only regardless of its option
// files. It returns false if the manager does not respond.
func (r *Rebuild) managerStartsReadOnly(ctx context.Context) bool {
	status, err := r.opts.Service.Status(ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// testStartAndCompare validates the clone in a temporary mysqld. If checksums are enabled, it also compares the clone's
// rows with the primary's. The step's deadline is paused during the comparison, which times out only if it stalls.
func (r *Rebuild) testStartAndCompare(ctx context.Context, opts sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	if !r.checksumEnabled() || opts.Restore != nil {
		return r.opts.Machine.TestStart(ctx, opts)
	}

	serverID, restoreIdentity, err := r.assignTemporaryIdentity()
	if err != nil {
		return sandbox.TestStartResult{}, err
	}

	opts.ReplicaServerID = serverID
	opts.Compare = func(ctx context.Context, db *mysql.Server) error {
		if r.omitted != (omittedRows{}) {
			r.log.Warn("checksum comparison skipped: a backup that lacks the rows of non-InnoDB tables cannot replicate")
			return nil
		}

		r.deadline.pause()
		defer r.deadline.resume()
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		stopSpaceWatch := r.watchFreeSpace(ctx, cancel) // the clone replicates, so its relay logs grow
		defer stopSpaceWatch()

		return r.checksumWithCurrentPrimary(ctx, db)
	}

	result, err := r.opts.Machine.TestStart(ctx, opts)
	if err != nil {
		return result, err
	}
	return result, restoreIdentity()
}

// extensionsSummary returns the history's note on the node-specific rows of the mysql schema, such as installed
// plugins. The note lists which of this node's rows were applied to the clone. It also names the tables in which the
// clone keeps the donor's rows instead. Those tables are logged too.
func (r *Rebuild) extensionsSummary(result sandbox.TestStartResult) *model.Extensions {
	if len(result.KeptExtensions) == 0 && len(result.DifferingTables) == 0 {
		return r.journal.Record.Extensions
	}
	summary := &model.Extensions{Kept: result.KeptExtensions}
	if len(result.DifferingTables) > 0 {
		summary.Replaced = strings.Join(result.DifferingTables, ", ") + ": could not apply the entries of " + r.opts.Node + " to the clone"
		r.log.Warn("the clone keeps the donor's entries in some tables of the mysql schema", "tables", result.DifferingTables)
	}
	return summary
}

// stageExternalFiles moves the files that belong outside the datadir, such as binary logs, out of the clone's
// directory. Each file goes to a staging directory inside its destination directory, where it waits for the swap. If
// the binary logs are among them, it first rewrites the paths in their index file.
func (r *Rebuild) stageExternalFiles() error {
	if dir, index := layout.ExternalBinlogDir(r.staging, r.journal.Paths); dir != "" {
		if err := rewriteBinlogIndex(r.journal.Staged, index, dir); err != nil {
			return err
		}
	}

	for i := range r.journal.ManagedDirs {
		if err := r.journal.ManagedDirs[i].StageFrom(r.journal.Staged, r.opts.MinFree); err != nil {
			return err
		}
	}
	return nil
}

// rewriteBinlogIndex rewrites each path in the clone's binary log index file, so that it points into logDir. The file
// names stay the same. This is needed because the temporary mysqld that validates a MariaDB clone writes its logs into
// the clone's directory.
func rewriteBinlogIndex(clone datadir.Ref, indexFile, logDir string) error {
	return datadir.EditFile(clone, indexFile, func(data []byte) []byte {
		var out bytes.Buffer
		for line := range bytes.Lines(data) {
			if name := strings.TrimSpace(string(line)); name != "" {
				out.WriteString(filepath.Join(logDir, filepath.Base(name)) + "\n")
			}
		}
		return out.Bytes()
	})
}
