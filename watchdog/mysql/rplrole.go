package mysql

import (
	"context"
	"errors"
	"strings"
)

// InitRplRole is the init_rpl_role that MariaDB was started with, MASTER or SLAVE; empty on MySQL.
// The option is not a system variable in every release, but it shows in the status Rpl_status.
func (s *Server) InitRplRole(ctx context.Context) (string, error) {
	return in(ctx, s, func(ss *session) (role string, err error) {
		if ss.version.flavor != flavorMariaDB {
			return "", nil
		}
		rows, err := ss.query(ctx, "read init_rpl_role", "SHOW GLOBAL STATUS LIKE 'Rpl_status'")
		for _, r := range rows {
			if role = "MASTER"; strings.Contains(r.text("Value"), "SLAVE") {
				role = "SLAVE"
			}
		}
		return role, errors.Join(err, rows.err())
	})
}
