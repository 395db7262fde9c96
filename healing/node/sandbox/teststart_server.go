package sandbox

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/stall"
)

// StartOnClone starts a temporary mysqld on the clone in datadir, which must be directly inside the staging area. The
// server gets the live server's option files and options, with overrides that let it write only to the clone and its
// work directory. The caller must stop the server; cancelling ctx afterwards does not stop it.
//
// The first attempt uses this node's plugins (opts.Extensions). If mysqld fails to start, a second attempt uses the
// plugins that the clone has inherited from its donor. If prepared, uncommitted transactions keep MariaDB from
// starting, they are rolled back first. Replication will deliver them again.
func StartOnClone(ctx context.Context, opts Options, datadir string) (*Server, error) {
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}
	if filepath.Dir(datadir) != filepath.Clean(opts.StagingArea) {
		return nil, fmt.Errorf("test-start: %s is not in the staging area %s", datadir, opts.StagingArea)
	}

	server, err := opts.startWithRecovery(ctx, datadir)
	_, serverFailed := errors.AsType[*ServerError](err)
	pluginsMayBeCause := len(opts.Extensions) > 0 && ctx.Err() == nil && serverFailed && !errors.Is(err, stall.ErrStalled)
	if !pluginsMayBeCause {
		return server, err
	}

	opts.Logger.Warn("the clone does not start with this node's plugins; retrying with the donor's", "error", err)
	opts.Extensions = nil
	server, retryErr := opts.startWithRecovery(ctx, datadir)
	if retryErr != nil {
		return nil, err // the first failure is reported
	}
	return server, nil
}

// startWithRecovery starts a temporary mysqld on the clone, after a separate run for whatever recovery is left: that of
// MySQL's CLONE, or the rollback of prepared transactions that keep MariaDB from starting.
func (o *Options) startWithRecovery(ctx context.Context, datadir string) (*Server, error) {
	engine := detectEngine(o.Paths)
	if err := o.recoverPluginClone(ctx, engine, datadir); err != nil {
		return nil, err
	}

	server, err := o.startOnCloneOnce(ctx, engine, datadir)
	var failure *ServerError
	if engine.failedOnPrepared == nil || !errors.As(err, &failure) || !engine.failedOnPrepared(failure.Tail) {
		return server, err
	}

	o.Logger.Warn("rolling back prepared transactions in the clone", "said", failure.Reason)
	if err := o.rollBackPrepared(ctx, engine, datadir); err != nil {
		return nil, err
	}
	return o.startOnCloneOnce(ctx, engine, datadir)
}

// recoverPluginClone starts and stops mysqld on a clone that MySQL's clone plugin has made, unless one has run there.
//
// That first start is a crash recovery, which rolls back the DDL that was under way on the donor. If it renames a table
// back whose name is encoded on disk, such as é or t-1, that mysqld cannot open the table (error 1812 or 1146). The
// files are sound, and the next mysqld can.
func (o *Options) recoverPluginClone(ctx context.Context, engine *engine, dir string) error {
	if awaits, err := datadir.AwaitsFirstStart(dir); !awaits {
		return err
	}
	server, err := o.startOnCloneOnce(ctx, engine, dir)
	if err != nil {
		return err
	}
	return server.Shutdown(ctx)
}

// startOnCloneOnce makes one attempt to start a temporary mysqld on the clone in datadir.
func (o *Options) startOnCloneOnce(ctx context.Context, engine *engine, datadir string) (*Server, error) {
	spec, err := o.testStartSpec(engine, datadir, o.replicaOptions(engine)...)
	if err != nil {
		return nil, err
	}
	return startAndWait(ctx, spec)
}

// testStartSpec returns how to launch the temporary mysqld that validates the clone in datadir (a test-start). It also
// prepares the directory for that server's logs, socket and temporary files.
func (o *Options) testStartSpec(engine *engine, datadir string, extraOptions ...string) (launchSpec, error) {
	role := roleTestStart
	if o.replayOptions != nil {
		role = roleReplay
	}
	work, err := openWorkDir(o.StagingArea, role, datadir, o.CommandLine)
	if err != nil {
		return launchSpec{}, fmt.Errorf("test-start: %w", err)
	}
	argv, err := o.testStartArgv(engine, work, extraOptions)
	if err != nil {
		work.close()
		return launchSpec{}, err
	}

	return launchSpec{
		role:         role,
		work:         work,
		argv:         argv,
		stallTimeout: o.BootTimeout,
		logger:       o.Logger,
		bindMounts:   o.BindMounts,
		loadsKeys:    o.Keys.File != "",
	}, nil
}

// testStartArgv returns the command line of the temporary mysqld that validates a clone (a test-start). It consists of
// the live server's options, followed by those that override them. testStartArgv also writes the SQL script for
// --init-file, if one is needed.
func (o *Options) testStartArgv(engine *engine, work *workDir, extraOptions []string) ([]string, error) {
	if err := CheckIsolation(o.Paths); err != nil {
		return nil, err
	}
	pathOverrides, err := IsolationArgs(o.Paths, work.paths)
	if err != nil {
		return nil, err
	}
	initFileOptions, err := o.writeInitFile(work)
	if err != nil {
		return nil, err
	}

	encryptionOptions, err := persistedEncryptionOptions(work.paths.Datadir)
	if err != nil {
		return nil, err
	}

	work.timeZone = o.timeZone
	settings, err := work.useSettings(o.settings)
	if err != nil {
		return nil, err
	}

	poolSize := RecoveryMemory(work.paths.Datadir, o.SpareMemory)
	return o.CommandLine.argv(
		withoutDroppedOptions(o.CommandLine.Args),
		settings,
		pathOverrides,
		initFileOptions,
		encryptionOptions,
		engine.isolationOptions(),
		engine.testStartOptions(),
		[]string{"--innodb-buffer-pool-size=" + strconv.FormatInt(poolSize, 10)},
		innodbDirectoriesOption(o.BindMounts),
		o.replayOptions,
		extraOptions,
	), nil
}

// persistedEncryptionOptions returns the options for the encryption settings that are persisted in a clone. A test-start
// loads no persisted settings, and without these it would write rows to the clone's logs in plain text.
func persistedEncryptionOptions(cloneDir string) ([]string, error) {
	clone, err := datadir.RefOf(cloneDir)
	if err != nil {
		return nil, err
	}
	settings, err := datadir.ReadPersistedVariables(clone, "innodb_redo_log_encrypt", "innodb_undo_log_encrypt")
	return formatOptions(settings), err
}

// replicaOptions returns the options that let the temporary mysqld on a clone act as a replica. It returns nil if
// o.ReplicaServerID is 0, which means that the temporary mysqld will not replicate. With these options, it reports no
// host name to its source, and limits its relay logs to 1 GiB. It does not sync commits, because the clone is used only
// after a clean shutdown.
func (o *Options) replicaOptions(engine *engine) []string {
	if o.ReplicaServerID == 0 {
		return nil
	}

	options := []string{
		"--server-id=" + strconv.FormatUint(uint64(o.ReplicaServerID), 10),
		"--report-host=",
		"--relay-log-space-limit=1073741824",
		"--innodb-flush-log-at-trx-commit=0",
		"--sync-binlog=0",
	}
	return append(options, engine.replicaOptions...)
}

// rollbackDoneText is in the log once --tc-heuristic-recover has succeeded. The exit status is not 0 even then.
const rollbackDoneText = "without --tc-heuristic-recover"

// rollBackPrepared runs MariaDB on the clone only to roll back its prepared transactions.
func (o *Options) rollBackPrepared(ctx context.Context, engine *engine, datadir string) error {
	spec, err := o.testStartSpec(engine, datadir, "--tc-heuristic-recover=ROLLBACK")
	if err != nil {
		return err
	}

	const action = "roll back prepared transactions in"
	server, err := runUntilExit(ctx, spec, action)
	if err != nil {
		return err
	}
	if !strings.Contains(server.finalLog, rollbackDoneText) {
		return server.exitError(action)
	}
	return nil
}
