package sidecar

import (
	"context"

	"resilver/watchdog/doctor"
	"resilver/watchdog/mysql"
)

// maintenanceFindings tests the login in the host's debian.cnf, if there is one.
func (s *Sidecar) maintenanceFindings(ctx context.Context, flavor string) (found doctor.Findings) {
	if s.opts.DebianConfig == "" {
		return nil
	}
	login, err := mysql.ReadMaintenanceLogin(s.opts.DebianConfig, s.cfg.MySQL.Socket)
	if err == nil && login.IsZero() {
		return nil
	}
	if err == nil {
		err = s.server.CheckMaintenanceLogin(ctx, login)
	}
	found.MaintenanceLogin(doctor.MaintenanceLogin{Node: s.cfg.Node.Name, Flavor: flavor, File: s.opts.DebianConfig, Socket: s.cfg.MySQL.Socket, Err: err})
	return found
}
