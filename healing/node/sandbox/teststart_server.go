package sandbox

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"resilver/watchdog/sys/stall"
)

// StartOnCopy boots the staged copy sealed: with the live server's own option
// files and options, and overrides derived from its variables that let it
// write nowhere but in the copy and its work directory. datadir must be
// directly in the staging area. The server is ended by the caller, not by ctx.
//
// A copy of MariaDB that does not boot for prepared transactions is first
// started once to roll them back: they come again by replication.
func StartOnCopy(ctx context.Context, o Options, datadir string) (*Server, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}
	if filepath.Dir(datadir) != filepath.Clean(o.StagingArea) {
		return nil, fmt.Errorf("test-start: %s is not in the staging area %s", datadir, o.StagingArea)
	}
	s, err := o.startWithRecovery(ctx, datadir)
	var fault *ServerError
	if len(o.Extensions) == 0 || ctx.Err() != nil || !errors.As(err, &fault) || errors.Is(err, stall.ErrStalled) {
		return s, err
	}
	o.Logger.Warn("the clone does not start with this node's plugins; retrying with the donor's", "error", err)
	o.Extensions = nil
	if s, again := o.startWithRecovery(ctx, datadir); again == nil {
		return s, nil
	}
	return nil, err
}

// startWithRecovery boots the copy, once more where it has prepared transactions.
func (o *Options) startWithRecovery(ctx context.Context, datadir string) (*Server, error) {
	e := detectEngine(o.Paths)
	s, err := o.startClone(ctx, e, datadir)
	var fault *ServerError
	if e.failedOnPrepared == nil || !errors.As(err, &fault) || !e.failedOnPrepared(fault.Tail) {
		return s, err
	}
	o.Logger.Warn("rolling back prepared transactions in the clone", "said", fault.Reason)
	if err := o.rollBackPrepared(ctx, e, datadir); err != nil {
		return nil, err
	}
	return o.startClone(ctx, e, datadir)
}

func (o *Options) startClone(ctx context.Context, e *engine, datadir string) (*Server, error) {
	l, err := o.testStartSpec(e, datadir, o.replicaOptions(e)...)
	if err != nil {
		return nil, err
	}
	return startAndWait(ctx, l)
}

func (o *Options) testStartSpec(e *engine, datadir string, more ...string) (launchSpec, error) {
	w, err := openWorkDir(o.StagingArea, roleTestStart, datadir, o.CommandLine)
	if err != nil {
		return launchSpec{}, fmt.Errorf("test-start: %w", err)
	}
	err = CheckIsolation(o.Paths)
	var overrides []string
	if err == nil {
		overrides, err = IsolationArgs(o.Paths, w.paths)
	}
	var own []string
	if err == nil {
		own, err = o.writeInitFile(w)
	}
	if err != nil {
		w.close()
		return launchSpec{}, err
	}
	pool := []string{"--innodb-buffer-pool-size=" + strconv.FormatInt(RecoveryMemory(datadir, o.SpareMemory), 10)}
	argv := o.CommandLine.argv(withoutDroppedOptions(o.CommandLine.Args), overrides, own, e.isolationOptions(), e.testStartOptions(), pool, innodbDirectoriesOption(o.BindMounts), more)
	return launchSpec{role: roleTestStart, work: w, argv: argv, stallTimeout: o.BootTimeout, logger: o.Logger, bindMounts: o.BindMounts}, nil
}

// replicaOptions are the options of a rehearsal that replicates. Its source knows it
// by no name, and need not keep more for it than some relay logs hold. What it
// applied is on disk once it was shut down; before that, it is nothing.
func (o *Options) replicaOptions(e *engine) []string {
	if o.ReplicaServerID == 0 {
		return nil
	}
	return append([]string{"--server-id=" + strconv.FormatUint(uint64(o.ReplicaServerID), 10), "--report-host=", "--relay-log-space-limit=1073741824",
		"--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0"}, e.replicaOptions...)
}

// rollbackDoneText is how a server says that it has done what it was started for
// with tc-heuristic-recover. It ends with a status other than 0.
const rollbackDoneText = "without --tc-heuristic-recover"

// rollBackPrepared starts the server once for that alone.
func (o *Options) rollBackPrepared(ctx context.Context, e *engine, datadir string) error {
	l, err := o.testStartSpec(e, datadir, "--tc-heuristic-recover=ROLLBACK")
	if err != nil {
		return err
	}
	const action = "roll back prepared transactions in"
	s, err := runUntilExit(ctx, l, action)
	if err == nil && !strings.Contains(s.finalLog, rollbackDoneText) {
		err = s.exitError(action)
	}
	return err
}
