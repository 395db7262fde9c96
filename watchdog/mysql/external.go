package mysql

import "context"

// StartExternal starts a primary's replication from outside the cluster. The other methods that start replication
// refuse a writable server.
func (s *Server) StartExternal(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		return ss.exec(ctx, slowLimit, "start replica", ss.version.syntax().startReplica)
	})
}
