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
	AccountSidecar Account = "sidecar" // the sidecar's own
	AccountClone   Account = "clone"   // MySQL: what a recipient's clone logs in as
	AccountBackup  Account = "backup"  // MariaDB: what mariadb-backup logs in as
)

// GrantsOptions says which account the statements are for.
type GrantsOptions struct {
	Flavor  string // mysql | mariadb
	Version int    // of the server, 80042 for 8.0.42; 0: the newest
	Account Account
	Name    string // the account's name, at localhost
	// OSUser is the system user it belongs to; empty: the account has a
	// password instead. On MariaDB it must be Name: unix_socket knows no other.
	OSUser   string
	Password secret.Secret // of an account without an OSUser
	// Checksum adds the right to read all tables, which nothing else needs.
	Checksum bool
	// Repair adds the rights to give single rows of a replica back.
	Repair bool
	// ManageAccounts adds the rights to keep the replication account, and its own password.
	ManageAccounts bool
}

// ErrNoPassword is an account that would have none.
var ErrNoPassword = errors.New("grants: the account needs a password")

// grant is what one right is given on.
type grant struct{ privileges, on string }

// Grants returns the statements that make an account with the fewest rights
// it can do its work with. They are run on the primary, and replicate. They
// need auth_socket loaded where OSUser is set, on MySQL. Tried on MySQL 9.7
// and MariaDB 10.11: every method of Server works with exactly these, and each
// of them is needed. A script must pass them through [AllowPasswordHashes].
func Grants(o GrantsOptions) ([]string, error) {
	if o.Name == "" {
		return nil, fmt.Errorf("grants: no account name")
	}
	who := quote.Literal(o.Name) + "@'localhost'"
	if o.OSUser == "" && o.Password.IsZero() {
		return nil, ErrNoPassword
	}
	by := IdentifiedClause(o.Flavor, o.Password)
	var rights []grant
	switch o.Flavor {
	case flavorMySQL:
		if o.OSUser != "" {
			by = " IDENTIFIED WITH auth_socket AS " + quote.Literal(o.OSUser)
		}
		rights = map[Account][]grant{AccountSidecar: append(slices.Clone(mysqlSidecarGrants), pluginGrant), AccountClone: {{"BACKUP_ADMIN", "*.*"}}}[o.Account]
	case flavorMariaDB:
		if o.OSUser != "" && o.OSUser != o.Name {
			return nil, fmt.Errorf("grants: on MariaDB, the account for system user %q must have the same name, not %q", o.OSUser, o.Name)
		}
		if o.OSUser != "" {
			by = " IDENTIFIED VIA unix_socket"
		}
		rights = map[Account][]grant{AccountSidecar: append(slices.Clone(mariadbSidecarGrants), eventGrant, schedulerGrant), AccountBackup: backupGrants}[o.Account]
	default:
		return nil, fmt.Errorf("grants: unknown flavor %q", o.Flavor)
	}
	if rights == nil {
		return nil, fmt.Errorf("grants: unknown account %q for %s", o.Account, o.Flavor)
	}
	if (o.Checksum || o.Repair) && o.Account == AccountSidecar {
		rights = append(slices.Clone(rights), checksumGrant)
	}
	if o.Repair && o.Account == AccountSidecar {
		rights = append(rights, repairGrants[o.Flavor])
	}
	if o.ManageAccounts && o.Account == AccountSidecar {
		rights = append(slices.Clone(rights), manageAccountsGrants[o.Flavor])
	}
	rights = supportedGrants(rights, o.Flavor, o.Version)
	by += neverExpires
	out := []string{"CREATE USER IF NOT EXISTS " + who + by}
	if o.OSUser == "" {
		out = append(out, "ALTER USER "+who+by) // one that is there may have another
	}
	for _, g := range rights {
		out = append(out, "GRANT "+g.privileges+" ON "+g.on+" TO "+who)
	}
	return out, nil
}

// supportedGrants leaves out the privileges that the server's series does not know.
func supportedGrants(rights []grant, flavor string, version int) []grant {
	if version == 0 {
		version = slices.Max(series.Versions(flavor))
	}
	var out []grant
	for _, g := range rights {
		known := slices.DeleteFunc(strings.Split(g.privileges, ", "), func(p string) bool {
			return !series.Has(flavor, version, series.Privilege, p)
		})
		if len(known) > 0 {
			out = append(out, grant{strings.Join(known, ", "), g.on})
		}
	}
	return out
}

// mysqlSidecarGrants are the rights of the sidecar's account on MySQL, and what for. No
// series has all of them.
var mysqlSidecarGrants = []grant{
	// SHOW REPLICA STATUS; SHOW REPLICAS.
	{"REPLICATION CLIENT, REPLICATION SLAVE", "*.*"},
	// RESET REPLICA ALL, RESET BINARY LOGS AND GTIDS, FLUSH TABLES WITH READ
	// LOCK; information_schema's tablespaces; seeing that tables exist.
	{"RELOAD, PROCESS, REFERENCES", "*.*"},
	// STOP, START and CHANGE; super_read_only, gtid_purged, sql_log_bin and
	// RESET PERSIST; SET PERSIST_ONLY; staying in under offline_mode.
	{"REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, PERSIST_RO_VARIABLES_ADMIN, CONNECTION_ADMIN", "*.*"},
	// gtid_purged with tagged transactions in it.
	{"TRANSACTION_GTID_TAG", "*.*"},
	// ALTER EVENT of events that others, root too, have defined.
	{"EVENT, SET_USER_ID, SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER, SYSTEM_USER", "*.*"},
	{"SELECT", "performance_schema.*"},
	// Seeing that triggers and routines exist, and how they were made.
	{"TRIGGER, SHOW_ROUTINE", "*.*"},
	// The source's configuration as the replica has stored it; whether the
	// account for clones is there; how accounts were made, and which of them
	// stay in under offline_mode.
	{"SELECT", "mysql.*"},
}

// checksumGrant is for reading user tables, at the primary and in a copy.
var checksumGrant = grant{"SELECT", "*.*"}

// repairGrants are for repairing rows of a replica: BINLOG writes them as logs have them.
var repairGrants = map[string]grant{flavorMySQL: {"INSERT, DELETE, BINLOG_ADMIN", "*.*"}, flavorMariaDB: {"INSERT, DELETE, BINLOG REPLAY", "*.*"}}

// eventGrant is for moving events with the primary's role on MariaDB. Nothing else needs it, so
// that only a switch misses it in an older installation.
var eventGrant = grant{"EVENT, SET USER", "*.*"}

// schedulerGrant is for starting the event scheduler after a failover on MariaDB, which has no
// narrower privilege for that. An installation without it only lacks this.
var schedulerGrant = grant{"SUPER", "*.*"}

// manageAccountsGrants are for making the replication account: one gives only a right that one has.
// MariaDB has none but SUPER for strict_password_validation.
var manageAccountsGrants = map[string]grant{flavorMySQL: {"CREATE USER, GRANT OPTION", "*.*"}, flavorMariaDB: {"CREATE USER, GRANT OPTION, REPLICATION SLAVE, SUPER", "*.*"}}

// mariadbSidecarGrants are those on MariaDB.
var mariadbSidecarGrants = []grant{
	// SHOW ALL SLAVES STATUS; SHOW BINARY LOGS.
	{"SLAVE MONITOR, BINLOG MONITOR", "*.*"},
	// RESET SLAVE ALL, RESET MASTER, FLUSH TABLES WITH READ LOCK; InnoDB's
	// tables in information_schema; seeing that tables exist.
	{"RELOAD, PROCESS, REFERENCES", "*.*"},
	// STOP, START, CHANGE and gtid_slave_pos; SHOW SLAVE HOSTS; sql_log_bin;
	// read_only, and writing under it; ending sessions of others.
	{"REPLICATION SLAVE ADMIN, REPLICATION MASTER ADMIN, BINLOG ADMIN, READ_ONLY ADMIN, CONNECTION ADMIN", "*.*"},
	// Seeing that triggers exist.
	{"TRIGGER", "*.*"},
	// The primary's events, in a copy.
	{"UPDATE", "mysql.event"},
	// Whether the account of mariadb-backup is there, with its rights; routines,
	// events and accounts, and how they were made.
	{"SELECT", "mysql.*"},
}

// backupGrants are what mariadb-backup --slave-info needs, and no more.
var backupGrants = []grant{{"RELOAD, PROCESS, BINLOG MONITOR, SLAVE MONITOR", "*.*"}}
