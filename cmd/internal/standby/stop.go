package standby

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/mysql"
)

// beforeStopTimeout is the longest that PrepareMysqldStop delays a stop.
const beforeStopTimeout = 3 * time.Second

// PrepareMysqldStop disconnects the clients of a semi-sync primary before mysqld shuts down, or kills mysqld if commits
// already wait for a replica. Otherwise the shutdown would send clients an OK for commits that no replica has. It does
// nothing unless this node holds the primary lease. It only logs failures: the stop goes on regardless.
func PrepareMysqldStop(stateDir string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), beforeStopTimeout)
	defer cancel()

	// Use a goroutine so that the timeout also applies if the disk of stateDir hangs.
	done := make(chan error, 1)
	go func() { done <- disconnectClientsOrKill(ctx, fence.FileStore{Dir: stateDir}, log) }()

	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		log.Warn("could not prepare mysqld for its shutdown; commits that wait for a replica may be acknowledged", "error", err)
	}
}

// disconnectClientsOrKill prepares the local mysqld for a shutdown, so that no client gets an OK for a commit that no
// replica has. It disconnects the clients, and records in store that it has done so. If commits are already waiting
// for a replica, it does that by killing mysqld. It does nothing unless a running mysqld on this node has the primary
// lease.
func disconnectClientsOrKill(ctx context.Context, store fence.FileStore, log *slog.Logger) error {
	lease, err := store.LoadLeaseConfig()
	cfg, found := store.LoadStandbyConfig()
	if lease == nil || !found || lease.Process.Exited() {
		return err
	}

	// Skip the systemd check. The unit is stopping, but mysqld still runs, so connecting cannot socket-activate it.
	cfg.Unit = ""
	server, err := openServer(store, cfg, log)
	if err != nil {
		return err
	}
	defer func() { _ = server.Disconnect() }()

	err = server.PrepareShutdown(ctx, func() error {
		log.Info("set offline_mode and disconnected clients before stopping mysqld")
		return store.MarkDrained(lease.Process)
	})
	if errors.Is(err, mysql.ErrCommitsWait) {
		log.Warn("killing mysqld because commits are waiting for a replica; a shutdown would acknowledge them, or hang", "pid", lease.Process.PID)
		if err := lease.Process.Kill(); err != nil {
			return err
		}
		return store.MarkDrained(lease.Process) // the kill has disconnected the clients without an OK
	}
	return err
}
