package rebuild

import (
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maintenanceLogin returns this host's maintenance login from debian.cnf, which the test-start then sets in the clone.
// Reading a file works even if the old server is down. A crash while the login is being set needs no recovery, because
// an unfinished clone is discarded. For drills (test rebuilds) and backups it returns the zero value: their clones
// never go into service on this host, and keep the donor's accounts.
func (r *Rebuild) maintenanceLogin() (mysql.MaintenanceLogin, error) {
	if r.journal.Record.IsDrill() {
		return mysql.MaintenanceLogin{}, nil
	}
	return r.opts.MaintenanceLogin()
}

// reportMaintenanceLogin logs whether the host's maintenance login was set in the clone. It returns summary, or a copy
// with failure added for the history. The rebuild continues either way.
func (r *Rebuild) reportMaintenanceLogin(summary *model.Extensions, login mysql.MaintenanceLogin, failure error) *model.Extensions {
	if failure == nil {
		if !login.IsZero() {
			r.log.Info("set the host's maintenance login in the clone", "file", r.opts.DebianConfig)
		}
		return summary
	}

	r.log.Warn("cannot keep the host's maintenance login; run `resilver doctor` after the rebuild", "file", r.opts.DebianConfig, "error", failure)
	var updated model.Extensions
	if summary != nil {
		updated = *summary
	}
	if updated.Replaced != "" {
		updated.Replaced += "; "
	}
	updated.Replaced += fmt.Sprintf("%s: could not keep the login in %s (run `resilver doctor` on %s): %v",
		mysql.MaintenanceAccount, r.opts.DebianConfig, r.opts.Node, failure)
	return &updated
}
