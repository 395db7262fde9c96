package mysql

import "context"

// RotateBinlog makes the server begin a new binary log. The statement is not logged.
func (s *Server) RotateBinlog(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, slowTimeout, "rotate the binary log", "FLUSH BINARY LOGS")
	})
}
