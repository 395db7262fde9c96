package mysql

import (
	"context"
	"errors"
	"time"
)

// shutdownFenceTimeout bounds the attempt to set a server read-only before its shutdown.
const shutdownFenceTimeout = 2 * time.Second

// PrepareShutdown makes it safe to shut down a semi-sync source. A shutdown could otherwise send an OK to clients whose
// commits no replica has acknowledged. It changes nothing unless semi-sync is active. If it returns [ErrCommitsWait],
// the caller must kill mysqld instead of shutting it down.
//
// MySQL turns semi-sync off as it shuts down. So PrepareShutdown sets offline_mode, disconnects the clients, calls
// onDrained, and then ends the commits that still wait. MariaDB has no offline_mode, so it is only checked for commits
// that are stuck waiting.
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

// drain disconnects the clients of a MySQL primary before a shutdown, and sets offline_mode to keep them out. It
// reports whether it has done so. It does nothing unless semi-sync is active. On MariaDB it changes nothing, and
// returns ErrCommitsWait if commits are stuck waiting for an acknowledgement.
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
