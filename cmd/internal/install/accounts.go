package install

import (
	"context"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/clone/donor"
	"resilver/watchdog/mysql"
)

// Accounts describes the server and the system users for which resilver's MySQL accounts are created.
type Accounts struct {
	Flavor          string        // mysql | mariadb
	Version         int           // of the server, 80042 for 8.0.42; 0: the newest
	Sidecar, Mysqld string        // system users
	Password        secret.Secret // of the sidecar's account; empty: none is known
}

// SidecarGrants is the sidecar's own account.
func (a Accounts) SidecarGrants(cfg *config.Config) mysql.GrantsOptions {
	o := mysql.GrantsOptions{Flavor: a.Flavor, Version: a.Version, Account: mysql.AccountSidecar, Name: cfg.MySQL.User, OSUser: a.Sidecar,
		Password: a.Password, Checksum: cfg.Verify.Checksum != config.ChecksumOff || cfg.Scan.Every > 0, Repair: cfg.RepairEnabled()}
	// On MariaDB only the account of that very name is known by its system user.
	if cfg.MySQL.PasswordFile != "" || !a.Password.IsZero() || a.Flavor == "mariadb" && o.Name != o.OSUser {
		o.OSUser = ""
	}
	return o
}

// DonorGrants describes the account that is used to clone this server.
func (a Accounts) DonorGrants(cfg *config.Config) mysql.GrantsOptions {
	if a.Flavor == "mariadb" {
		return mysql.GrantsOptions{Flavor: a.Flavor, Version: a.Version, Account: mysql.AccountBackup, Name: a.Mysqld, OSUser: a.Mysqld}
	}
	return mysql.GrantsOptions{Flavor: a.Flavor, Version: a.Version, Account: mysql.AccountClone, Name: donor.CloneAccount, OSUser: cfg.Donor.OSUser}
}

// accountsThatCanExpire returns resilver's own accounts that a password policy would expire, even if the server has no
// policy yet.
func (p *planner) accountsThatCanExpire(ctx context.Context, sidecar mysql.GrantsOptions) ([]mysql.PasswordExpiry, error) {
	accounts, err := p.Server.sql.PasswordExpiries(ctx, sidecar.Name, bundle.ReplicationUser)
	return ownAccounts(accounts, sidecar), err
}

// ownAccounts keeps resilver's replication accounts, and the sidecar's if it logs in with a password. An account with
// the sidecar's name at another host is not resilver's.
func ownAccounts(accounts []mysql.PasswordExpiry, sidecar mysql.GrantsOptions) []mysql.PasswordExpiry {
	return slices.DeleteFunc(accounts, func(a mysql.PasswordExpiry) bool {
		sidecarUsesIt := a.User == sidecar.Name && a.Host == "localhost" && sidecar.OSUser == ""
		return a.User != bundle.ReplicationUser && !sidecarUsesIt
	})
}

// dropAccountsCommand is a line for a shell that removes resilver's accounts from this server alone,
// however they came there; empty where it has none. It is not logged: a replica would have a
// transaction of its own, and the primary's would go to replicas that lack the accounts, or
// still need them. It asks the server how closed it is, since roles may change before it is run.
//
// Only names that resilver has chosen are in it: another mysql.user may be anybody's, and the
// donor's account on MariaDB is that of the server's own package. An empty flavor is either.
func dropAccountsCommand(cfg *config.Config, flavor string) string {
	var names []string
	if name := config.Default().MySQL.User; cfg.MySQL.User == name {
		names = append(names, name+"@localhost")
	}
	client, open, restore := "mysql", "SET @was=@@super_read_only; SET GLOBAL super_read_only=0; ", "; SET GLOBAL super_read_only=@was"
	switch flavor {
	case "mariadb": // whose read_only does not hold root
		client, open, restore = "mariadb", "", ""
	case "": // MariaDB skips comments with a version of MySQL's
		open, restore = "/*!80000 SET @was=@@super_read_only */; /*!80000 SET GLOBAL super_read_only=0 */; ", "; /*!80000 SET GLOBAL super_read_only=@was */"
	}
	if flavor != "mariadb" {
		names = append(names, donor.CloneAccount+"@localhost")
	}
	if len(names) == 0 {
		return ""
	}
	return quote.Shell(client, "-S", cfg.MySQL.Socket, "-e", "SET sql_log_bin=0; "+open+"DROP USER IF EXISTS "+strings.Join(names, ", ")+restore)
}
