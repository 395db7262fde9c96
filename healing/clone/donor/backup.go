package donor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"resilver/healing/clone/inventory"
	"resilver/healing/clone/tool"
	"resilver/healing/clone/transfer"
	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/asuser"
)

const (
	// backupSlotTimeout is how long a request waits for an earlier backup to stop. That may be the same recipient's,
	// after it has lost its connection.
	backupSlotTimeout = 10 * time.Second
	// recipientCloseTimeout is how long a recipient may take to close a stream that has ended.
	recipientCloseTimeout = 30 * time.Second
)

var errRecipientGone = errors.New("the recipient closed the stream")

// Request holds what a recipient may choose about its backup.
type Request struct {
	Tool     tool.Name
	Parallel int // can lower the donor's configured thread count; 0 keeps it
	// SkipsInventory is set if the recipient would not remove the tables that were dropped during the backup. The tool
	// must then do that itself, from the server's own ddl.log.
	SkipsInventory bool
}

// backup is an accepted backup request. It holds the donor's backup slot until serve returns.
type backup struct {
	donor          *Donor
	tool           tool.Name
	gate           *streamGate
	server         ServerInfo
	argv           []string
	mayStopApplier bool // the tool runs with --safe-slave-backup
	needsInventory bool
	// inventory is set when mariadb-backup has blocked DDL. It is sent after the tool's output.
	inventory atomic.Pointer[inventory.Inventory]
}

// Backup accepts a recipient's request for a backup. It checks that the recipient's token belongs to the current
// rebuild lease, and that the named backup tool is compatible with the server.
//
// The caller must call the returned function, which runs the tool and streams its output. The stream is marked as
// complete only if the tool exits with status 0 and prints its success message. The function aborts when the token
// becomes invalid, the recipient disconnects or stops reading, or ctx is cancelled. When it returns, the connection is
// closed and the tool has exited. If the backup had exclusive control of the SQL thread, it has released that too.
func (d *Donor) Backup(ctx context.Context, lease Lease, req Request) (func(context.Context, net.Conn) error, error) {
	name := req.Tool
	settings, enabled := d.opts.Backups[name]
	if !enabled {
		return nil, fmt.Errorf("%w: backup tool %q is not enabled on the donor", model.ErrNoDonor, name)
	}
	gate, err := d.admit(ctx, lease)
	if err != nil {
		return nil, err
	}

	server, err := d.opts.Server.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("check mysqld before the backup: %w", err)
	}
	binaries, err := d.opts.Tools.FindCompatible(ctx, name, server.Flavor, server.VersionNumber)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", model.ErrNoDonor, err)
	}
	fileArgs, err := readOptionFileArgs(ctx, d.opts.Tools, server)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", model.ErrNoDonor, err)
	}

	select {
	case d.backupSlot <- struct{}{}:
	case <-time.After(backupSlotTimeout):
		return nil, errors.New("another backup is running on the donor")
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	argv := backupArgv(name, binaries.Backup, settings, server, req.Parallel)
	b := &backup{
		donor:          d,
		tool:           name,
		gate:           gate,
		server:         server,
		argv:           argv,
		needsInventory: name == tool.Mariabackup && !req.SkipsInventory,
		mayStopApplier: stopsApplier(argv) || stopsApplier(fileArgs),
	}
	return b.serve, nil
}

// serve streams the backup to conn. It then closes conn and releases backupSlot, the semaphore that allows one backup
// at a time.
func (b *backup) serve(ctx context.Context, conn net.Conn) error {
	defer func() { <-b.donor.backupSlot }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var watchers sync.WaitGroup
	recipientClosed := make(chan struct{})
	watchers.Go(func() {
		// A recipient sends nothing, so this read returns when it closes the connection.
		_, _ = conn.Read(make([]byte, 1))
		close(recipientClosed)
		cancel(errRecipientGone)
	})
	watchers.Go(func() { b.gate.watch(ctx, cancel) })

	err := b.stream(ctx, conn)
	if err == nil {
		err = endStream(conn, recipientClosed)
	}

	cancel(nil)
	_ = conn.Close()
	watchers.Wait()
	return err
}

// endStream half-closes conn, and gives the recipient time to read the rest and close its end.
func endStream(conn net.Conn, recipientClosed <-chan struct{}) error {
	if halfCloser, ok := conn.(interface{ CloseWrite() error }); ok {
		if err := halfCloser.CloseWrite(); err != nil {
			return fmt.Errorf("close the stream: %w", err)
		}
	}

	select {
	case <-recipientClosed:
	case <-time.After(recipientCloseTimeout):
	}
	return nil
}

// stream runs the backup tool and sends its output to conn. Some options let the tool stop a running SQL thread, and
// xtrabackup makes it wait at any DDL until the backup ends. In those cases stream first takes exclusive control of the
// replication threads (a replication.Hold). Releasing that control starts the SQL thread again. A failover revokes the
// control, which cancels the backup.
func (b *backup) stream(ctx context.Context, conn net.Conn) error {
	if !b.server.ApplierRunning || (!b.mayStopApplier && b.tool != tool.Xtrabackup) {
		return b.runTool(ctx, conn)
	}

	var hold *replication.Hold
	err := replication.RetryWhileHeld(ctx, func() (err error) {
		hold, err = b.donor.opts.Replication.Take(replication.Donor)
		return err
	})
	if err != nil {
		return b.sendError(ctx, conn, err)
	}
	defer hold.Close(ctx)
	if err := hold.Keep(replication.Set{Applier: b.mayStopApplier}); err != nil {
		return b.sendError(ctx, conn, err)
	}

	held, cancel := hold.Bind(ctx)
	defer cancel(nil)
	return b.runTool(held, conn)
}

// runTool starts the tool and sends its output, or an error, to the recipient. While the tool runs, a record on disk
// identifies its process, so that the next sidecar can kill it after a crash.
func (b *backup) runTool(ctx context.Context, conn net.Conn) error {
	record := backupRecord{Tool: b.tool}
	if err := b.donor.beginRecord(record); err != nil {
		return b.sendError(ctx, conn, err)
	}

	targetDir, err := b.createTargetDir()
	defer func() { _ = os.RemoveAll(targetDir) }()
	if err != nil {
		return errors.Join(b.sendError(ctx, conn, err), b.donor.removeRecord())
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopRelay, err := b.startInventoryRelay(ctx, cancel)
	if err != nil {
		return errors.Join(b.sendError(ctx, conn, err), b.donor.removeRecord())
	}
	defer stopRelay()

	output, process, err := b.startTool()
	if err != nil {
		return errors.Join(b.sendError(ctx, conn, err), b.donor.removeRecord())
	}
	defer func() { _ = output.Close() }()
	stopKillOnCancel := context.AfterFunc(ctx, process.Kill)

	record.Process = process.Record
	err = b.donor.writeRecord(record)
	if err != nil {
		err = b.sendError(ctx, conn, err)
	} else {
		b.donor.opts.Logger.Info("backup tool started", "tool", b.tool, "pid", process.Record.PID)
		err = b.send(ctx, conn, output, process)
	}

	stopKillOnCancel()
	if killErr := process.KillAndWait(); killErr != nil {
		return errors.Join(err, killErr) // the record stays, because the tool may still run
	}
	return errors.Join(err, b.donor.removeRecord())
}

// createTargetDir creates a directory for the tool's temporary files, and adds it to the command line. It returns "" if
// the tool needs none.
func (b *backup) createTargetDir() (string, error) {
	if !backupCommands[b.tool].needsTargetDir {
		return "", nil
	}

	dir, err := os.MkdirTemp("", "resilver-backup-")
	if err == nil && os.Geteuid() == 0 {
		err = os.Lchown(dir, int(b.server.UID), int(b.server.GID))
	}
	if err != nil {
		return dir, fmt.Errorf("create a temporary directory: %w", err)
	}

	b.argv = append(b.argv, "--target-dir="+dir)
	return dir, nil
}

// startInventoryRelay makes mariadb-backup connect through a relay, which takes the datadir's inventory once DDL is
// blocked. If that fails, or mysqld is unreachable, the relay calls abort. It does nothing for xtrabackup, whose clone
// has a data dictionary.
func (b *backup) startInventoryRelay(ctx context.Context, abort context.CancelCauseFunc) (stop func(), err error) {
	if b.tool != tool.Mariabackup {
		return func() {}, nil
	}

	running := &inventory.Backup{
		Datadir:    b.server.Datadir,
		Excluded:   b.server.IgnoredDirs,
		ExcludedAt: b.server.SurveyedAt,
		Decode:     func(names []string) ([]string, error) { return b.donor.opts.Server.DecodeFileNames(ctx, names) },
	}
	if err := asuser.RunAs(b.server.UID, b.server.GID, running.Begin); err != nil {
		return nil, fmt.Errorf("list the donor's tables: %w", err)
	}

	takeInventory := func() error {
		if !b.needsInventory {
			return nil
		}
		taken, err := running.Take()
		b.inventory.Store(taken)
		return err
	}
	relay, err := startRelay(ctx, b.server, func() error {
		err := asuser.RunAs(b.server.UID, b.server.GID, takeInventory)
		if err != nil {
			abort(fmt.Errorf("list the donor's tables: %w", err))
		}
		return err
	}, abort)
	if err != nil {
		return nil, err
	}

	b.argv = append(b.argv, relayArgs...)
	return relay.close, nil
}

// inventoryFile returns the inventory as the last file of a MariaDB backup. Without one, the backup may lack tables.
func (b *backup) inventoryFile() ([]byte, error) {
	taken := b.inventory.Load()
	switch {
	case !b.needsInventory:
		return nil, nil
	case taken == nil:
		return nil, errors.New("cannot tell whether the backup is complete: mariadb-backup did not block DDL through the " +
			"sidecar's socket; make sure that no wrapper script changes its --socket or --ssl options")
	}
	return taken.StreamFile()
}

// startTool starts the backup tool. It returns a pipe with the tool's standard output, and the tool's process.
func (b *backup) startTool() (*os.File, *tool.Process, error) {
	r, w, err := tool.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = w.Close() }()

	process, err := tool.Command{Argv: b.argv, UID: b.server.UID, GID: b.server.GID, Dir: b.server.Datadir, Stdout: w}.Start()
	if err != nil {
		_ = r.Close()
	}
	return r, process, err
}

// blamelessErrors are the failures of a stream that do not make this node a bad donor.
var blamelessErrors = []error{
	model.ErrTokenAhead,
	model.ErrTokenStale,
	model.ErrNoQuorum,
	replication.ErrHeld,
	errStalledWithLock,
	errOverrunInStall,
}

// send copies the backup tool's output from pipe to the recipient. If the backup stalls in a way that harms the donor
// or spoils the backup, send kills the tool, which releases its locks at once. The connection stays open, so that the
// recipient learns the reason when data flows again.
func (b *backup) send(ctx context.Context, conn net.Conn, pipe *os.File, process *tool.Process) error {
	output := newToolOutput(pipe)
	killReason := make(chan error, 1)
	watchCtx, stopWatching := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stopWatching()

	watcher.Go(func() {
		if err := b.awaitHarmfulStall(watchCtx, output, process.Record.PID); err != nil {
			b.donor.opts.Logger.Warn("killing the backup tool", "reason", err)
			killReason <- err
			process.Kill()
		}
	})

	awaitExit := func() error {
		timeoutErr := fmt.Errorf("%s did not exit within %s after the stream ended", b.tool, tool.ExitTimeout)
		ctx, cancel := context.WithTimeoutCause(ctx, tool.ExitTimeout, timeoutErr)
		defer cancel()

		err := process.WaitForSuccess(ctx)
		if err != nil && len(killReason) > 0 {
			return <-killReason
		}
		return err
	}

	return transfer.Send(ctx, conn, transfer.SendOptions{
		From:         output,
		Throttle:     b.gate.pace,
		OnBytes:      b.donor.opts.OnBytesSent,
		Total:        b.server.Bytes,
		StallTimeout: b.donor.opts.MaxPause,
		Blameless:    blamelessErrors,
		Finish:       awaitExit,
		Appendix:     b.inventoryFile,
	})
}

// sendError sends the recipient a stream that holds only the reason why there is no backup. It returns that reason.
func (b *backup) sendError(ctx context.Context, conn net.Conn, reason error) error {
	return transfer.Send(ctx, conn, transfer.SendOptions{
		From:         strings.NewReader(""),
		Finish:       func() error { return reason },
		StallTimeout: b.donor.opts.MaxPause,
		Blameless:    blamelessErrors,
	})
}
