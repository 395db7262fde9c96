package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

// CloneRequest names the donor and the destination of a CLONE statement.
type CloneRequest struct {
	Host string // the address on this machine that relays to the donor
	Port int
	User string // the donor's clone account, which has no password
	Dir  string // an absolute path that must not exist, in a directory that must
	TLS  bool   // MySQL clones encrypted data only over TLS, because it sends the tablespace keys
}

// Clone makes this server, a temporary mysqld, clone a donor into a directory. It returns when the clone is complete.
// The request's host and port are those of a relay on this machine, which forwards the connection to the donor. The
// CLONE statement never verifies the donor's certificate, so the relay must protect the traffic.
//
// Clone has no timeout. If ctx is cancelled, the statement is killed, Clone returns about two seconds later, and the
// partial clone stays in the directory.
func (s *Server) Clone(ctx context.Context, request CloneRequest) error {
	if request.Host == "" || request.Port <= 0 || request.User == "" || !filepath.IsAbs(request.Dir) {
		return errors.New("clone: host, port, user and an absolute directory are required")
	}
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.release()
	if ss.version.flavor != flavorMySQL {
		return fmt.Errorf("clone: %w: %s has no CLONE statement", ErrVersion, ss.version.flavor)
	}

	donor := fmt.Sprintf("%s:%d", request.Host, request.Port)
	if err := ss.exec(ctx, s.opts.Timeout, "set the donor list", "SET GLOBAL clone_valid_donor_list = ?", donor); err != nil {
		return err
	}
	clock, err := ss.queryRow(ctx, "read the time", "SELECT NOW(3) AS now")
	if err != nil {
		return err
	}
	start := clock.timestamp("now")

	// auth_socket ignores the password, but the statement's syntax requires one.
	query := `CLONE INSTANCE FROM ?@?:` + fmt.Sprint(request.Port) + ` IDENTIFIED BY 'none' DATA DIRECTORY = ?`
	if request.TLS {
		query += " REQUIRE SSL"
	} else {
		query += " REQUIRE NO SSL"
	}
	if err := ss.exec(ctx, 0, "clone", query, request.User, request.Host, request.Dir); err != nil {
		return err
	}
	return ss.checkCloneCompleted(ctx, request.Dir, start)
}

// checkCloneCompleted returns an error unless the server reports a successful clone into wantDir that began at or after
// start. The directory and the time are checked because the status of an earlier clone may still be listed.
func (ss *session) checkCloneCompleted(ctx context.Context, wantDir string, start time.Time) error {
	status, err := ss.queryRow(ctx, "read clone result", `SELECT STATE AS state, DESTINATION AS dir, BEGIN_TIME AS began,
		ERROR_NO AS errno, ERROR_MESSAGE AS message FROM performance_schema.clone_status`)
	if err != nil {
		return err
	}
	state := status.text("state")
	dir := status.text("dir")
	began := status.timestamp("began")
	errorNumber := status.int("errno")

	if state != "Completed" || errorNumber != 0 || began.Before(start) || filepath.Clean(dir) != filepath.Clean(wantDir) {
		return fmt.Errorf("clone: the server reports state %s for %s, started %s, error %d %s",
			state, dir, began.Format(time.RFC3339), errorNumber, status.text("message"))
	}
	return status.err()
}

// CloneProgress returns the bytes copied so far and the bytes expected. The total grows while the donor receives
// writes. Both are 0 before a clone has begun.
func (s *Server) CloneProgress(ctx context.Context) (done, total int64, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer ss.release()

	r, err := ss.queryRow(ctx, "read clone progress", `SELECT CAST(COALESCE(SUM(DATA), 0) AS SIGNED) AS done,
		CAST(COALESCE(SUM(GREATEST(ESTIMATE, DATA)), 0) AS SIGNED) AS total FROM performance_schema.clone_progress`)
	if err != nil {
		return 0, 0, err
	}
	done, total = int64(r.int("done")), int64(r.int("total"))
	return done, total, r.err()
}
