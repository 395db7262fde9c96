package doctor

import (
	"errors"
	"fmt"
	"io/fs"

	"resilver/config/quote"
	"resilver/watchdog/mysql"
)

// MaintenanceLogin is the result of logging in with a host's debian.cnf.
type MaintenanceLogin struct {
	Node, Flavor string
	File, Socket string
	Err          error
}

// CheckMaintenanceLogin adds a finding on whether the account in debian.cnf, which log rotation and package scripts
// use, can log in to the server. It warns if the server denies the login, or if the sidecar may not read the file. Any
// other error says nothing about the account, so the login is only noted as untested.
func (f *Findings) CheckMaintenanceLogin(l MaintenanceLogin) {
	const id = "maintenance-login"
	switch {
	case l.Err == nil:
		f.Pass(id, "%s can log in with %s", mysql.MaintenanceAccount, l.File)
	case errors.Is(l.Err, fs.ErrPermission):
		f.Warn(id, fmt.Sprintf("the sidecar on %s cannot read %s, so a rebuild cannot keep the login in it", l.Node, l.File),
			"let the sidecar's user read that file, or run the sidecar as root")
	case !errors.Is(l.Err, mysql.ErrDenied):
		f.Pass(id, "the login in %s could not be tested: %v", l.File, l.Err)
	default:
		// The hint pipes an SQL script into the command-line client, whose name is the flavor: mysql or mariadb. With
		// --force, the client continues after a failed statement, so that the script still restores the server's settings.
		f.Warn(id, fmt.Sprintf("%s denies the login in %s, so log rotation and package scripts may fail: %v", l.Node, l.File, l.Err),
			fmt.Sprintf("run as root on %s, adding -p if the database root user has a password (this creates no GTID): "+
				"`%s | %s`", l.Node,
				quote.Shell("resilver", "grants", "--flavor", l.Flavor, "--maintenance-login", l.File),
				quote.Shell(l.Flavor, "--force", "-u", "root", "-S", l.Socket)))
	}
}
