package sidecar

import (
	"context"
	"slices"

	"resilver/watchdog/doctor"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// expiringAccounts returns the accounts on this node's server that the sidecar or replication needs, and whose
// passwords will expire.
func (s *Sidecar) expiringAccounts(ctx context.Context, server state.Observation) []doctor.ExpiringAccount {
	if !server.Reachable {
		return nil
	}

	replication := []string{s.cfg.MySQL.Replication.User}
	if source := server.Source(); source != nil {
		replication = append(replication, source.User)
	}
	accounts, err := s.server.PasswordExpiries(ctx, append(replication, s.cfg.MySQL.User)...)
	if err != nil {
		s.opts.Logger.Debug("cannot read when passwords expire", "error", err)
	}

	var expiring []doctor.ExpiringAccount
	for _, a := range accounts {
		replicates := slices.Contains(replication, a.User)
		sidecarUsesIt := a.Host == "localhost" && s.cfg.MySQL.PasswordFile != ""
		if !a.At.IsZero() && (replicates || sidecarUsesIt) {
			expiring = append(expiring, doctor.ExpiringAccount{
				Name:        a.String(),
				Replication: replicates,
				At:          a.At,
				Fix:         a.NeverExpireSQL(),
			})
		}
	}
	return expiring
}

// debianLoginFindings tests, for `resilver doctor`, whether the maintenance account of Debian's MySQL packages can log
// in with the password in debian.cnf. It returns nothing if the host has no such login.
func (s *Sidecar) debianLoginFindings(ctx context.Context, flavor string) (found doctor.Findings) {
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
	found.CheckMaintenanceLogin(doctor.MaintenanceLogin{
		Node:   s.cfg.Node.Name,
		Flavor: flavor,
		File:   s.opts.DebianConfig,
		Socket: s.cfg.MySQL.Socket,
		Err:    err,
	})
	return found
}
