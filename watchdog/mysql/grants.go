package mysql

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/watchdog/series"
)

// Account is one of the accounts that resilver needs in every server.
type Account string

// The accounts.
const (
	AccountSidecar Account = "sidecar" // the sidecar's own account
	AccountClone   Account = "clone"   // MySQL: the account with which a recipient clones this server
	AccountBackup  Account = "backup"  // MariaDB: the account of mariadb-backup
)

// GrantsOptions describes the account that [Grants] creates.
type GrantsOptions struct {
	Flavor  string // mysql or mariadb
	Version int    // the server's version, such as 80042 for 8.0.42; 0 means the newest
	Account Account
	Name    string // the account's user name; its host is localhost
	// OSUser is the system user that may log in over the socket. If it is empty, the account has a password instead. On
	// MariaDB it must equal Name, because unix_socket cannot map one name to another.
	OSUser   string
	Password secret.Secret // used only without OSUser
	// Checksum adds the privilege to read all tables, which only comparing them needs.
	Checksum bool
	// Repair adds the privileges to repair single rows on a replica.
	Repair bool
	// ManageAccounts adds the privileges to maintain the replication account and the sidecar's own password.
	ManageAccounts bool
}

// ErrNoPassword means that an account has neither a system user nor a password.
var ErrNoPassword = errors.New("grants: the account needs a password")

// grant is the core of a GRANT statement.
type grant struct {
	privileges string // separated by ", "
	on         string // the scope, such as *.* or mysql.event
}

// Grants returns the statements that create an account with the fewest privileges it needs. They are meant to run on the
// primary and to replicate. On MySQL, an account with an OSUser needs the auth_socket plugin. A script must pass the
// statements through [AllowPasswordHashes].
//
// Tests on MySQL 9.7 and MariaDB 10.11 show that these privileges suffice for every method of Server, and that each of
// them is needed.
func Grants(opts GrantsOptions) ([]string, error) {
	if opts.Name == "" {
		return nil, fmt.Errorf("grants: no account name")
	}
	if opts.OSUser == "" && opts.Password.IsZero() {
		return nil, ErrNoPassword
	}
	authentication, err := opts.authenticationClause()
	if err != nil {
		return nil, err
	}
	grants, err := opts.requiredPrivileges()
	if err != nil {
		return nil, err
	}

	account := quote.Literal(opts.Name) + "@'localhost'"
	definition := account + authentication + neverExpires
	statements := []string{"CREATE USER IF NOT EXISTS " + definition}
	if opts.OSUser == "" {
		statements = append(statements, "ALTER USER "+definition) // an existing account may have another password
	}
	for _, g := range grants {
		statements = append(statements, "GRANT "+g.privileges+" ON "+g.on+" TO "+account)
	}
	return statements, nil
}

// authenticationClause returns the account's IDENTIFIED clause, with a leading space.
func (opts GrantsOptions) authenticationClause() (string, error) {
	switch {
	case opts.Flavor != flavorMySQL && opts.Flavor != flavorMariaDB:
		return "", fmt.Errorf("grants: unknown flavor %q", opts.Flavor)
	case opts.OSUser == "":
		return IdentifiedClause(opts.Flavor, opts.Password), nil
	case opts.Flavor == flavorMySQL:
		return " IDENTIFIED WITH auth_socket AS " + quote.Literal(opts.OSUser), nil
	case opts.OSUser != opts.Name:
		return "", fmt.Errorf("grants: on MariaDB, the account for system user %q must have the same name, not %q",
			opts.OSUser, opts.Name)
	}
	return " IDENTIFIED VIA unix_socket", nil
}

// requiredPrivileges returns the privileges that the kind of account in opts.Account needs: the sidecar's own, the
// clone account or the backup account. It leaves out privileges that the server's version does not have.
func (opts GrantsOptions) requiredPrivileges() ([]grant, error) {
	var grants []grant
	switch {
	case opts.Flavor == flavorMySQL && opts.Account == AccountSidecar:
		grants = append(slices.Clone(mysqlSidecarGrants), pluginGrant, masterKeyGrant)
	case opts.Flavor == flavorMySQL && opts.Account == AccountClone:
		grants = cloneGrants
	case opts.Flavor == flavorMariaDB && opts.Account == AccountSidecar:
		grants = append(slices.Clone(mariadbSidecarGrants), eventGrant, schedulerGrant, binlogDumpGrant)
	case opts.Flavor == flavorMariaDB && opts.Account == AccountBackup:
		grants = backupGrants
	default:
		return nil, fmt.Errorf("grants: unknown account %q for %s", opts.Account, opts.Flavor)
	}

	if opts.Account == AccountSidecar {
		if opts.Checksum || opts.Repair {
			grants = append(grants, checksumGrant)
		}
		if opts.Repair {
			grants = append(grants, repairGrants[opts.Flavor])
		}
		if opts.ManageAccounts {
			grants = append(grants, manageAccountsGrants[opts.Flavor])
		}
	}
	return supportedGrants(grants, opts.Flavor, opts.Version), nil
}

// supportedGrants leaves out the privileges that the server's release series does not have. Version 0 means the newest.
func supportedGrants(grants []grant, flavor string, version int) []grant {
	if version == 0 {
		version = slices.Max(series.Versions(flavor))
	}

	var supported []grant
	for _, g := range grants {
		privileges := slices.DeleteFunc(strings.Split(g.privileges, ", "), func(privilege string) bool {
			return !series.Has(flavor, version, series.Privilege, privilege)
		})
		if len(privileges) > 0 {
			supported = append(supported, grant{strings.Join(privileges, ", "), g.on})
		}
	}
	return supported
}

// mysqlSidecarGrants are the privileges of the sidecar's account on MySQL. The comments tell what each is needed for.
// No release series has all of them.
var mysqlSidecarGrants = []grant{
	// SHOW REPLICA STATUS; SHOW REPLICAS; reading encrypted binary logs.
	{"REPLICATION CLIENT, REPLICATION SLAVE", "*.*"},
	// RESET REPLICA ALL, RESET BINARY LOGS AND GTIDS, FLUSH TABLES WITH READ
	// LOCK; information_schema's tablespaces; seeing that tables exist.
	{"RELOAD, PROCESS, REFERENCES", "*.*"},
	// STOP, START and CHANGE; super_read_only, gtid_purged, sql_log_bin and
	// RESET PERSIST; SET PERSIST_ONLY; staying connected under offline_mode.
	{"REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, PERSIST_RO_VARIABLES_ADMIN, CONNECTION_ADMIN", "*.*"},
	// Setting gtid_purged to a set with tagged GTIDs.
	{"TRANSACTION_GTID_TAG", "*.*"},
	// ALTER EVENT on events that other accounts have defined, including root.
	{"EVENT, SET_USER_ID, SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER, SYSTEM_USER", "*.*"},
	{"SELECT", "performance_schema.*"},
	// Listing triggers and routines, and reading their definitions.
	{"TRIGGER, SHOW_ROUTINE", "*.*"},
	// Reading the stored replication settings, the clone account and the definitions of accounts, and finding the
	// accounts that stay connected under offline_mode.
	{"SELECT", "mysql.*"},
}

// masterKeyGrant is for having an empty MySQL server create its first master key, before it receives an encrypted clone.
// In an installation without it, an operator does that.
var masterKeyGrant = grant{"ENCRYPTION_KEY_ADMIN", "*.*"}

// checksumGrant is for reading user tables, on the primary and in a clone.
var checksumGrant = grant{"SELECT", "*.*"}

// repairGrants are for repairing a replica's rows, by flavour. The rows are written as row events with the BINLOG
// statement.
var repairGrants = map[string]grant{
	flavorMySQL:   {"INSERT, DELETE, BINLOG_ADMIN", "*.*"},
	flavorMariaDB: {"INSERT, DELETE, BINLOG REPLAY", "*.*"},
}

// eventGrant is for moving scheduled events to a new primary on MariaDB. Nothing else needs it, so an older
// installation without it is affected only in a switchover.
var eventGrant = grant{"EVENT, SET USER", "*.*"}

// schedulerGrant is for starting the event scheduler after a failover on MariaDB, which has no
// narrower privilege for that. An installation without it only lacks this.
var schedulerGrant = grant{"SUPER", "*.*"}

// binlogDumpGrant is for reading encrypted binary logs through the server. On MariaDB nothing else needs it, so an older
// installation without it is affected only if it encrypts its binary logs.
var binlogDumpGrant = grant{"REPLICATION SLAVE", "*.*"}

// manageAccountsGrants are for creating the replication account, by flavour. An account can grant only privileges that
// it has itself. On MariaDB, setting strict_password_validation requires SUPER.
var manageAccountsGrants = map[string]grant{
	flavorMySQL:   {"CREATE USER, GRANT OPTION", "*.*"},
	flavorMariaDB: {"CREATE USER, GRANT OPTION, REPLICATION SLAVE, SUPER", "*.*"},
}

// mariadbSidecarGrants are the privileges of the sidecar's account on MariaDB. The comments tell what each is needed
// for.
var mariadbSidecarGrants = []grant{
	// SHOW ALL SLAVES STATUS; SHOW BINARY LOGS.
	{"SLAVE MONITOR, BINLOG MONITOR", "*.*"},
	// RESET SLAVE ALL, RESET MASTER, FLUSH TABLES WITH READ LOCK; InnoDB's
	// tables in information_schema; seeing that tables exist.
	{"RELOAD, PROCESS, REFERENCES", "*.*"},
	// STOP, START, CHANGE and gtid_slave_pos; SHOW SLAVE HOSTS; sql_log_bin;
	// read_only, and writing under it; killing other accounts' sessions.
	{"REPLICATION SLAVE ADMIN, REPLICATION MASTER ADMIN, BINLOG ADMIN, READ_ONLY ADMIN, CONNECTION ADMIN", "*.*"},
	// Seeing that triggers exist.
	{"TRIGGER", "*.*"},
	// Disabling the primary's events in a clone.
	{"UPDATE", "mysql.event"},
	// Reading the privileges of mariadb-backup's account, and the definitions of routines, events and accounts.
	{"SELECT", "mysql.*"},
}

// cloneGrants are the privileges that a MySQL donor's clone account needs.
var cloneGrants = []grant{{"BACKUP_ADMIN", "*.*"}}

// backupGrants are the privileges that mariadb-backup --slave-info needs.
var backupGrants = []grant{{"RELOAD, PROCESS, BINLOG MONITOR, SLAVE MONITOR", "*.*"}}
