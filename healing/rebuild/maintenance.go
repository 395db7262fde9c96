package rebuild

import (
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maintenanceLogin returns this host's maintenance login from debian.cnf, to be set in the clone while a temporary
// mysqld validates it. Reading that file works even if the old server is down. A crash while the login is being set
// needs no recovery, because an unfinished clone is discarded. For drills (test rebuilds) and backups it returns the
// zero value: their clones never go into service on this host, and keep the donor's accounts.
func (r *Rebuild) maintenanceLogin() (mysql.MaintenanceLogin, error) {
	if !r.kind().ChangesServer() {
		return mysql.MaintenanceLogin{}, nil
	}
	return r.opts.MaintenanceLogin()
}

// reportMaintenanceLogin logs whether the host's maintenance login (from debian.cnf) could be set in the clone.
// loginErr is the failure to set it, or nil. The parameter summary is the history's note on which node-specific rows of
// the mysql schema the clone received. After a failure, the result is a copy of summary that also reports loginErr.
// Otherwise it is summary itself.
func (r *Rebuild) reportMaintenanceLogin(summary *model.Extensions, login mysql.MaintenanceLogin, loginErr error) *model.Extensions {
	if loginErr == nil {
		if !login.IsZero() {
			r.log.Info("set the host's maintenance login in the clone", "file", r.opts.DebianConfig)
		}
		return summary
	}

	r.log.Warn("cannot keep the host's maintenance login; run `resilver doctor` after the rebuild", "file", r.opts.DebianConfig, "error", loginErr)
	var updated model.Extensions
	if summary != nil {
		updated = *summary
	}
	if updated.Replaced != "" {
		updated.Replaced += "; "
	}
	updated.Replaced += fmt.Sprintf("%s: could not keep the login in %s (run `resilver doctor` on %s): %v",
		mysql.MaintenanceAccount, r.opts.DebianConfig, r.opts.Node, loginErr)
	return &updated
}
