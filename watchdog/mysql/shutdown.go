package mysql

import "context"

// SetOfflineMode ends the sessions of clients and replicas, and lets none in before the next start. It
// is for a server that is about to shut down: MySQL takes 8 s longer for that where replicas
// are attached (9.7). MariaDB does not, and is left as it is.
func (s *Server) SetOfflineMode(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		return ss.exec(ctx, closeLimit, "set offline_mode", "SET GLOBAL offline_mode = ON")
	})
}

// PrepareShutdown keeps a shutdown from sending an OK to clients whose commits wait for a semi-sync ACK.
// It changes nothing on a server whose commits do not wait for replicas.
//
// MySQL turns semi-sync off as it shuts down, so its clients are disconnected first; drained reports
// that. MariaDB has no offline_mode. If its commits are stalled, the error is ErrCommitsWait and the
// caller must kill the process.
func (s *Server) PrepareShutdown(ctx context.Context) (drained bool, err error) {
	return in(ctx, s, func(ss *session) (bool, error) {
		if acks, err := ss.ackState(ctx); err != nil || !acks.active {
			return false, err
		}
		if ss.version.flavor == flavorMariaDB {
			return false, ss.commitsFlow(ctx)
		}
		err := ss.exec(ctx, closeLimit, "set offline_mode", "SET GLOBAL offline_mode = ON")
		if err == nil {
			err = ss.endClients(ctx) // offline_mode spares accounts with CONNECTION_ADMIN
		}
		return err == nil, err
	})
}
