package mysql

import (
	"context"
	"errors"
	"time"
)

// shutdownFenceTimeout bounds the attempt to set a server read-only before its shutdown.
const shutdownFenceTimeout = 2 * time.Second

// PrepareShutdown makes it safe to shut down a semi-sync source. A shutdown could otherwise send an OK to clients whose
// commits no replica has acknowledged. It changes nothing on a server whose commits do not wait for replicas. After
// [ErrCommitsWait] the caller must kill mysqld.
//
// MySQL turns semi-sync off as it shuts down, so its clients are disconnected first, and then onDrained is called.
// MariaDB has no offline_mode, so it is only checked for stalled commits.
func (s *Server) PrepareShutdown(ctx context.Context, onDrained func() error) error {
	drained, err := inSession(ctx, s, func(ss *session) (bool, error) { return ss.drain(ctx) })
	if err != nil || !drained {
		return err
	}
	if err := onDrained(); err != nil {
		return err
	}
	return s.endWaitingCommits(ctx)
}

// drain sets offline_mode and disconnects all clients, if the server is MySQL and its commits wait for replicas. It
// reports whether it has done so. On MariaDB it only checks that commits are not stalled.
func (ss *session) drain(ctx context.Context) (drained bool, err error) {
	if acks, err := ss.ackState(ctx); err != nil || !acks.active {
		return false, err
	}
	if ss.version.flavor == flavorMariaDB {
		return false, ss.checkCommitsNotStalled(ctx)
	}

	if err := ss.exec(ctx, changeTimeout, "set offline_mode", "SET GLOBAL offline_mode = ON"); err != nil {
		return false, err
	}
	return true, ss.disconnectClients(ctx) // offline_mode spares accounts with CONNECTION_ADMIN
}

// endWaitingCommits ends the commits that wait for a semi-sync ACK on a server in offline_mode, by calling
// [Server.Fence]. offline_mode has disconnected the replicas, so no ACK can arrive. A commit that waits for two or more
// replicas would then block the shutdown until the semi-sync timeout. Fencing also keeps accounts with CONNECTION_ADMIN
// from starting new commits. If fencing fails and commits are still waiting, the result is ErrCommitsWait.
func (s *Server) endWaitingCommits(ctx context.Context) error {
	fenceCtx, cancel := context.WithTimeout(ctx, shutdownFenceTimeout)
	defer cancel()
	fenceErr := s.Fence(fenceCtx)
	if fenceErr == nil {
		return nil
	}

	// Fencing can also fail because of a long rollback. ErrCommitsWait makes the caller kill mysqld, which forces a
	// crash recovery, so it is returned only if commits are really waiting.
	return s.withSession(ctx, func(ss *session) error {
		acks, err := ss.ackState(ctx)
		if err == nil && acks.waiting > 0 {
			return ErrCommitsWait
		}
		return errors.Join(fenceErr, err)
	})
}
