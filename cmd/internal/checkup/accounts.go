package checkup

import (
	"context"
	"slices"

	"resilver/watchdog/doctor"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// ExpiringAccounts returns the accounts on this node's server that the sidecar or replication needs, and whose
// passwords will expire.
func (c Local) ExpiringAccounts(ctx context.Context, server state.Observation) []doctor.ExpiringAccount {
	if !server.Reachable {
		return nil
	}

	replication := []string{c.Config.MySQL.Replication.User}
	if source := server.Source(); source != nil {
		replication = append(replication, source.User)
	}
	accounts, err := c.Server.PasswordExpiries(ctx, append(replication, c.Config.MySQL.User)...)
	if err != nil {
		c.Logger.Debug("cannot read when passwords expire", "error", err)
	}

	var expiring []doctor.ExpiringAccount
	for _, a := range accounts {
		replicates := slices.Contains(replication, a.User)
		sidecarUsesIt := a.Host == "localhost" && c.Config.MySQL.PasswordFile != ""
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

// DebianLoginFindings tests, for `resilver doctor`, whether the maintenance account of Debian's MySQL packages can log
// in with the password in debian.cnf. It returns nothing if the host has no such login.
func (c Local) DebianLoginFindings(ctx context.Context, flavor string) (found doctor.Findings) {
	if c.DebianConfig == "" {
		return nil
	}
	login, err := mysql.ReadMaintenanceLogin(c.DebianConfig, c.Config.MySQL.Socket)
	if err == nil && login.IsZero() {
		return nil
	}

	if err == nil {
		err = c.Server.CheckMaintenanceLogin(ctx, login)
	}
	found.CheckMaintenanceLogin(doctor.MaintenanceLogin{
		Node:   c.Config.Node.Name,
		Flavor: flavor,
		File:   c.DebianConfig,
		Socket: c.Config.MySQL.Socket,
		Err:    err,
	})
	return found
}
