package donor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"resilver/healing/clone/tool"
	"resilver/healing/clone/transfer"
	"resilver/healing/node/threads"
	"resilver/watchdog/model"
)

const (
	// backupSlotTimeout is how long a request waits for an earlier backup to be gone:
	// that of the same recipient, which was cut off.
	backupSlotTimeout = 10 * time.Second
	// recipientCloseTimeout is how long a recipient gets to close a stream that ended.
	recipientCloseTimeout = 30 * time.Second
)

var errRecipientGone = errors.New("the recipient closed the stream")

// backup is an admitted one.
type backup struct {
	donor          *Donor
	tool           tool.Name
	gate           *streamGate
	server         ServerInfo
	argv           []string
	mayStopApplier bool // the tool may stop the applier
}

// Backup checks the token, and that the named tool fits the server; it runs in
// as many threads as asked for, 0 for the donor's own number, which is the most.
//
// The function that it returns must be called. It runs the tool and streams what
// that writes, with a proof of the end that is sent only where it ended with
// status 0 and its word of success. It ends at once when the token is no longer
// in force, when the recipient is gone or takes nothing, or when ctx ends. Then
// the connection is closed, the tool is gone, and its hold on the SQL thread is released.
func (d *Donor) Backup(ctx context.Context, l Lease, name tool.Name, threads int) (func(context.Context, net.Conn) error, error) {
	settings, may := d.opts.Backups[name]
	if !may {
		return nil, fmt.Errorf("%w: backup tool %q is not enabled on the donor", model.ErrNoDonor, name)
	}
	fence, err := d.admit(ctx, l)
	if err != nil {
		return nil, err
	}
	live, err := d.opts.Server.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("check mysqld before the backup: %w", err)
	}
	found, err := d.opts.Tools.FindCompatible(ctx, name, live.Flavor, live.VersionNumber)
	var told []string
	if err == nil {
		told, err = readOptionFileArgs(ctx, d.opts.Tools, live)
	}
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
	argv := backupArgv(name, found.Backup, settings, live, threads)
	b := &backup{donor: d, tool: name, gate: fence, server: live, argv: argv, mayStopApplier: stopsApplier(argv) || stopsApplier(told)}
	return b.serve, nil
}

func (b *backup) serve(ctx context.Context, conn net.Conn) error {
	defer func() { <-b.donor.backupSlot }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	left := make(chan struct{})
	wg.Go(func() {
		// Nothing ever comes from a recipient but its end.
		_, _ = conn.Read(make([]byte, 1))
		close(left)
		cancel(errRecipientGone)
	})
	wg.Go(func() { b.gate.watch(ctx, cancel) })
	err := b.stream(ctx, conn)
	if err == nil {
		err = endStream(conn, left)
	}
	cancel(nil)
	_ = conn.Close()
	wg.Wait()
	return err
}

// endStream lets the recipient read to the end and leave.
func endStream(conn net.Conn, left <-chan struct{}) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		if err := half.CloseWrite(); err != nil {
			return fmt.Errorf("close the stream: %w", err)
		}
	}
	select {
	case <-left:
	case <-time.After(recipientCloseTimeout):
	}
	return nil
}

// stream runs the tool, under a hold on the SQL thread if it may stop that. A failover then cancels the backup.
func (b *backup) stream(ctx context.Context, conn net.Conn) error {
	if !b.mayStopApplier || !b.server.Applying {
		return b.runTool(ctx, conn)
	}

	var hold *threads.Hold
	err := threads.WhileHeld(ctx, func() (err error) {
		hold, err = b.donor.opts.Threads.Take(threads.Donor)
		return err
	})
	if err != nil {
		return b.sendError(ctx, conn, err)
	}
	defer hold.Close(ctx)
	if err := hold.WillStop(threads.Set{Applier: true}); err != nil {
		return b.sendError(ctx, conn, err)
	}

	held, cancel := hold.Bind(ctx)
	defer cancel(nil)
	return b.runTool(held, conn)
}

// runTool records the tool's process while it runs. Errors are also sent to the recipient.
func (b *backup) runTool(ctx context.Context, conn net.Conn) error {
	rec := backupRecord{Tool: b.tool}
	if err := b.donor.beginRecord(rec); err != nil {
		return b.sendError(ctx, conn, err)
	}
	target, err := b.createTargetDir()
	defer func() { _ = os.RemoveAll(target) }()
	var r *os.File
	var p *tool.Process
	if err == nil {
		r, p, err = b.startTool()
	}
	if err != nil {
		return errors.Join(b.sendError(ctx, conn, err), b.donor.removeRecord())
	}
	defer func() { _ = r.Close() }()
	stop := context.AfterFunc(ctx, p.Kill)
	rec.Process = p.Record
	if err = b.donor.writeRecord(rec); err == nil {
		b.donor.opts.Logger.Info("backup tool started", "tool", b.tool, "pid", p.Record.PID)
		err = b.send(ctx, conn, r, p)
	} else {
		err = b.sendError(ctx, conn, err)
	}
	stop()
	if gone := p.KillAndWait(); gone != nil {
		return errors.Join(err, gone) // the record stays
	}
	return errors.Join(err, b.donor.removeRecord())
}

// createTargetDir makes the directory for the tool's temporary files, where it wants
// one; empty: none.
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

// startTool runs the tool with its output in a pipe.
func (b *backup) startTool() (*os.File, *tool.Process, error) {
	r, w, err := tool.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = w.Close() }()
	p, err := tool.Command{Argv: b.argv, UID: b.server.UID, GID: b.server.GID, Stdout: w}.Start()
	if err != nil {
		_ = r.Close()
	}
	return r, p, err
}

// blamelessErrors are the ends of a stream that say nothing against this node as a donor.
var blamelessErrors = []error{model.ErrTokenAhead, model.ErrTokenStale, model.ErrNoQuorum, threads.ErrHeld, errStalledWithLock, errOverrunInStall}

// send streams the tool's output. A stall that must not last kills only the tool: that releases its locks at once,
// and the stream can still tell the recipient why when it flows again.
func (b *backup) send(ctx context.Context, conn net.Conn, pipe *os.File, p *tool.Process) error {
	from := newToolOutput(pipe)
	killedFor := make(chan error, 1)
	watchCtx, stopWatching := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stopWatching()

	watcher.Go(func() {
		if err := b.awaitHarmfulStall(watchCtx, from, p.Record.PID); err != nil {
			b.donor.opts.Logger.Warn("killing the backup tool", "reason", err)
			killedFor <- err
			p.Kill()
		}
	})

	return transfer.Send(ctx, conn, transfer.SendOptions{
		From: from, Throttle: b.gate.pace, OnBytes: b.donor.opts.OnBytesSent, Total: b.server.Bytes, StallTimeout: b.donor.opts.MaxPause, Blameless: blamelessErrors,
		Finish: func() error {
			ctx, cancel := context.WithTimeoutCause(ctx, tool.ExitTimeout, fmt.Errorf("%s did not exit within %s after the stream ended", b.tool, tool.ExitTimeout))
			defer cancel()
			err := p.WaitForSuccess(ctx)
			if err != nil && len(killedFor) > 0 {
				return <-killedFor
			}
			return err
		},
	})
}

// sendError says why there is no backup, to the recipient too.
func (b *backup) sendError(ctx context.Context, conn net.Conn, why error) error {
	return transfer.Send(ctx, conn, transfer.SendOptions{From: strings.NewReader(""), Finish: func() error { return why }, StallTimeout: b.donor.opts.MaxPause, Blameless: blamelessErrors})
}
