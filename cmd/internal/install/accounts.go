package install

import (
	"context"
	"maps"
	"os/user"
	"slices"
	"strings"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/clone/donor"
	"resilver/watchdog/mysql"
)

// Accounts describes the server and the system users for which resilver's MySQL accounts are created.
type Accounts struct {
	Flavor        string        // mysql or mariadb
	Version       int           // the server's version, such as 80042 for 8.0.42; 0 means the newest
	SidecarOSUser string        // the system user that runs the sidecar
	MysqldOSUser  string        // the system user that runs mysqld
	Password      secret.Secret // the password of the sidecar's account; empty if none is known
}

// SidecarGrants returns the options for creating the MySQL account with which the sidecar logs in. The account uses
// socket authentication, except in two cases: a password is configured, or the server is MariaDB and the account's name
// differs from the system user's.
func (a Accounts) SidecarGrants(cfg *config.Config) mysql.GrantsOptions {
	grants := mysql.GrantsOptions{
		Flavor:   a.Flavor,
		Version:  a.Version,
		Account:  mysql.AccountSidecar,
		Name:     cfg.MySQL.User,
		OSUser:   a.SidecarOSUser,
		Password: a.Password,
		Checksum: cfg.Verify.Checksum != config.ChecksumOff || cfg.Scan.Every > 0,
		Repair:   cfg.RepairEnabled(),
	}

	usesPassword := cfg.MySQL.PasswordFile != "" || !a.Password.IsZero()
	// MariaDB's socket authentication works only if the account has the same name as the system user.
	socketAuthUnavailable := a.Flavor == "mariadb" && grants.Name != grants.OSUser
	if usesPassword || socketAuthUnavailable {
		grants.OSUser = ""
	}
	return grants
}

// DonorGrants returns the options for creating the MySQL account with which this server is read when another node
// clones it.
func (a Accounts) DonorGrants(cfg *config.Config) mysql.GrantsOptions {
	if a.Flavor == "mariadb" {
		return mysql.GrantsOptions{
			Flavor:  a.Flavor,
			Version: a.Version,
			Account: mysql.AccountBackup,
			Name:    a.MysqldOSUser,
			OSUser:  a.MysqldOSUser,
		}
	}

	return mysql.GrantsOptions{
		Flavor:  a.Flavor,
		Version: a.Version,
		Account: mysql.AccountClone,
		Name:    donor.CloneAccount,
		OSUser:  cfg.Donor.OSUser,
	}
}

// accountsThatCanExpire returns those of resilver's MySQL accounts whose passwords are not exempt from expiry. It
// returns them even if the server has no password expiry policy yet.
func (p *planner) accountsThatCanExpire(ctx context.Context, sidecar mysql.GrantsOptions) ([]mysql.PasswordExpiry, error) {
	accounts, err := p.Server.sql.PasswordExpiries(ctx, sidecar.Name, bundle.ReplicationUser)
	return ownAccounts(accounts, sidecar), err
}

// ownAccounts returns those of the accounts that belong to resilver and have a password. They are the replication
// accounts, and the sidecar's account unless it uses socket authentication. An account with the sidecar's name at a
// host other than localhost is not resilver's.
func ownAccounts(accounts []mysql.PasswordExpiry, sidecar mysql.GrantsOptions) []mysql.PasswordExpiry {
	return slices.DeleteFunc(accounts, func(a mysql.PasswordExpiry) bool {
		sidecarUsesIt := a.User == sidecar.Name && a.Host == "localhost" && sidecar.OSUser == ""
		return a.User != bundle.ReplicationUser && !sidecarUsesIt
	})
}

// dropAccountsCommand returns a shell command that drops resilver's accounts from this server only, however they were
// created. It returns "" if there are none. If flavor is empty, the command works on both engines.
//
// The command disables the binary log. Otherwise a replica would get an errant transaction, and the primary's statement
// would reach replicas that lack the accounts or still need them. On MySQL the command turns super_read_only off, and
// then restores it. It reads the value to restore when it runs, because another node may be the primary by then.
//
// It drops only accounts whose names resilver has chosen. Other clients may use an account that the operator has
// configured as mysql.user, and on MariaDB the donor's account belongs to the server's package.
func dropAccountsCommand(cfg *config.Config, flavor string) string {
	var accounts []string
	if name := config.Default().MySQL.User; cfg.MySQL.User == name {
		accounts = append(accounts, name+"@localhost")
	}
	if flavor != "mariadb" {
		accounts = append(accounts, donor.CloneAccount+"@localhost")
	}
	if len(accounts) == 0 {
		return ""
	}

	client := "mysql"
	var allowWrites, restoreReadOnly string
	switch flavor {
	case "mariadb": // its read_only does not restrict root
		client = "mariadb"
	case "": // MariaDB skips comments that carry a MySQL version
		allowWrites = "/*!80000 SET @was=@@super_read_only */; /*!80000 SET GLOBAL super_read_only=0 */; "
		restoreReadOnly = "; /*!80000 SET GLOBAL super_read_only=@was */"
	default:
		allowWrites = "SET @was=@@super_read_only; SET GLOBAL super_read_only=0; "
		restoreReadOnly = "; SET GLOBAL super_read_only=@was"
	}

	script := "SET sql_log_bin=0; " + allowWrites + "DROP USER IF EXISTS " + strings.Join(accounts, ", ") + restoreReadOnly
	return quote.Shell(client, "-S", cfg.MySQL.Socket, "-e", script)
}

// planLiveServerChanges plans the changes inside mysqld that need no restart. They create resilver's accounts, turn off
// their password expiry, load plugins and set dynamic variables.
func (p *planner) planLiveServerChanges(ctx context.Context) error {
	s := p.Server
	accounts := Accounts{Flavor: s.Observation.Flavor, SidecarOSUser: "root", MysqldOSUser: s.User}
	if passwordFile := p.Config.MySQL.PasswordFile; passwordFile != "" {
		password, err := secret.FromFile(passwordFile)
		if err != nil {
			return err
		}
		accounts.Password = password
	}

	installation := mysql.Installation{Plugins: s.InactivePlugins, Globals: p.missingOptions.Globals}
	sidecarAccount := accounts.SidecarGrants(p.Config)
	if !s.hasAccountWithGrants(ctx, sidecarAccount) {
		installation.Accounts = append(installation.Accounts, sidecarAccount)
	}

	donorAccount := accounts.DonorGrants(p.Config)
	missing, err := s.sql.MissingForDonor(ctx, donorAccount.Name)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		installation.Accounts = append(installation.Accounts, donorAccount)
	}

	installation.NeverExpire, err = p.accountsThatCanExpire(ctx, sidecarAccount)
	if err != nil {
		return err
	}

	if actions := describeInstallation(installation); len(actions) > 0 {
		p.addChange("in mysqld, with sql_log_bin=0: "+strings.Join(actions, ", "), func(ctx context.Context) error {
			return s.sql.Install(ctx, installation)
		})
	}
	return nil
}

// describeInstallation returns a phrase, such as "load the plugin clone", for each of the changes to be made inside
// mysqld. The phrases appear in the plan that the operator sees.
func describeInstallation(changes mysql.Installation) (actions []string) {
	for _, plugin := range changes.Plugins {
		actions = append(actions, "load the plugin "+plugin)
	}
	for _, account := range changes.Accounts {
		actions = append(actions, "create the account "+account.Name+"@localhost")
	}
	for _, account := range changes.NeverExpire {
		actions = append(actions, "turn off password expiry for "+account.String())
	}
	for _, name := range slices.Sorted(maps.Keys(changes.Globals)) {
		actions = append(actions, "set "+name+"="+changes.Globals[name])
	}
	return actions
}

// hasAccountWithGrants reports whether the account can log in and has all privileges that the sidecar needs.
func (s *Server) hasAccountWithGrants(ctx context.Context, account mysql.GrantsOptions) bool {
	db, err := mysql.Open(mysql.Options{
		Socket:    s.Socket,
		User:      account.Name,
		Password:  account.Password,
		Timeout:   10 * time.Second,
		Logger:    s.logger,
		VerifyPID: s.socketOwnerCheck(ctx),
	})
	if err != nil {
		return false
	}
	defer func() { _ = db.Disconnect() }()

	missing, err := db.MissingGrants(ctx, account.Checksum, account.Repair)
	return err == nil && len(missing) == 0
}

// planDonorUser plans to create the system user that serves clones to other nodes, unless it exists. That user has no
// privileges except to connect to mysqld.
func (p *planner) planDonorUser(context.Context) error {
	name := p.Config.Donor.OSUser
	if _, err := user.Lookup(name); err == nil {
		return nil
	}
	p.addCommand("useradd", "--system", "--no-create-home", "--shell", "/usr/sbin/nologin", name)
	return nil
}
