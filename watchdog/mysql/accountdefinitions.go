package mysql

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/config/secret"
)

// AccountDefinition is an account or a role, with its password hashes, TLS requirements and privileges. It does not
// survive JSON encoding, so read it again instead of storing it.
//
// It holds the rows of the grant tables, and fits only servers of the same release series. CREATE USER and GRANT would
// not do: SHOW CREATE USER omits a secondary password, password validation and history may refuse a password, and GRANT
// fails for a table that does not exist.
type AccountDefinition struct {
	User, Host string
	// Role is set if the definition is included only because another account has been granted it.
	Role bool

	flavor  string
	inserts secret.Secret // one INSERT statement per line
}

// String returns the account's name as user@host.
func (a AccountDefinition) String() string { return a.User + "@" + a.Host }

// Equal reports whether two definitions have the same rows.
func (a AccountDefinition) Equal(other AccountDefinition) bool {
	return a.inserts.Reveal() == other.inserts.Reveal()
}

// grantTable is a table of the mysql schema whose rows belong to an account.
type grantTable struct {
	name       string
	user, host string // the columns that name the account
	// roleUser and roleHost name a role that a row grants to the account. A MariaDB role has no host.
	roleUser, roleHost string
}

// grantTables returns the tables that define accounts. The first has one row for each account.
func grantTables(flavor string) []grantTable {
	plain := func(name string) grantTable { return grantTable{name: name, user: "User", host: "Host"} }
	common := []grantTable{plain("db"), plain("tables_priv"), plain("columns_priv"), plain("procs_priv"), plain("proxies_priv")}
	if flavor == flavorMariaDB {
		return append([]grantTable{
			plain("global_priv"),
			{name: "roles_mapping", user: "User", host: "Host", roleUser: "Role"},
		}, common...)
	}
	return append([]grantTable{
		plain("user"), plain("global_grants"), plain("default_roles"), plain("password_history"),
		{name: "role_edges", user: "TO_USER", host: "TO_HOST", roleUser: "FROM_USER", roleHost: "FROM_HOST"},
	}, common...)
}

// AccountDefinitions returns the accounts with these user names at every host, followed by the roles that they have,
// directly or through other roles. A name without an account is skipped.
func (s *Server) AccountDefinitions(ctx context.Context, userNames []string) ([]AccountDefinition, error) {
	return inSession(ctx, s, func(ss *session) ([]AccountDefinition, error) {
		var accounts []AccountDefinition
		add := func(account AccountDefinition) {
			if !slices.ContainsFunc(accounts, func(a AccountDefinition) bool { return a.User == account.User && a.Host == account.Host }) {
				accounts = append(accounts, account)
			}
		}

		for _, user := range userNames {
			if user == "" {
				continue // an account that is not configured, rather than the anonymous user
			}
			rows, err := ss.query(ctx, "list the accounts of "+user, "SELECT Host AS host FROM mysql.user WHERE User = ? ORDER BY Host", user)
			if err != nil {
				return nil, err
			}
			for _, r := range rows {
				if host := r.text("host"); host != "" || ss.version.flavor != flavorMariaDB { // otherwise it is a role
					add(AccountDefinition{User: user, Host: host})
				}
			}
		}

		for i := 0; i < len(accounts); i++ { // the list grows by the roles that are found
			roles, err := ss.readAccountRows(ctx, &accounts[i])
			if err != nil {
				return nil, err
			}
			for _, role := range roles {
				add(role)
			}
		}
		return accounts, nil
	})
}

// AccountDigest returns a hash that changes with the definition of any account that has this user name.
func (s *Server) AccountDigest(ctx context.Context, user string) (string, error) {
	accounts, err := s.AccountDefinitions(ctx, []string{user})
	if err != nil {
		return "", err
	}

	hash := sha256.New()
	for _, account := range accounts {
		hash.Write([]byte(account.inserts.Reveal()))
	}
	return hex.EncodeToString(hash.Sum(nil)), nil
}

// readAccountRows stores an account's rows in its definition, and returns the names of the roles that it has.
func (ss *session) readAccountRows(ctx context.Context, account *AccountDefinition) (roles []AccountDefinition, err error) {
	var inserts []string
	for _, table := range grantTables(ss.version.flavor) {
		rows, err := ss.query(ctx, "read mysql."+table.name,
			"SELECT * FROM mysql."+table.name+" WHERE "+table.user+" = ? AND "+table.host+" = ?", account.User, account.Host)
		if err != nil {
			return nil, err
		}

		for _, r := range rows {
			inserts = append(inserts, insertRowSQL(table.name, r))
			if table.roleUser != "" {
				roles = append(roles, AccountDefinition{User: r.text(table.roleUser), Host: r.cells[table.roleHost].String, Role: true})
			}
		}
		if err := rows.err(); err != nil {
			return nil, err
		}
	}

	slices.Sort(inserts)
	account.flavor, account.inserts = ss.version.flavor, secret.New(strings.Join(inserts, "\n"))
	return roles, nil
}

// insertRowSQL returns the statement that inserts r into a table of the mysql schema.
func insertRowSQL(table string, r *row) string {
	var columns, values []string
	for _, column := range slices.Sorted(maps.Keys(r.cells)) {
		value := "NULL"
		if cell := r.cells[column]; cell.Valid {
			value = hexText(cell.String)
		}
		columns, values = append(columns, quote.Identifier(column)), append(values, value)
	}
	return fmt.Sprintf("INSERT INTO mysql.%s (%s) VALUES (%s);", table, strings.Join(columns, ", "), strings.Join(values, ", "))
}

// hexText returns a string literal that fits on one line, and means the same in every sql_mode.
func hexText(text string) string { return fmt.Sprintf("_utf8mb4 X'%X'", text) }

// definersSQL stores the definers of all views, routines, triggers and events in @d, hex-encoded.
const definersSQL = "SET @d = IFNULL((SELECT GROUP_CONCAT(d) FROM (" +
	"SELECT HEX(DEFINER) AS d FROM information_schema.VIEWS UNION SELECT HEX(DEFINER) FROM information_schema.ROUTINES UNION " +
	"SELECT HEX(DEFINER) FROM information_schema.TRIGGERS UNION SELECT HEX(DEFINER) FROM information_schema.EVENTS) AS t), '');"

// ReplaceAccountsSQL returns the part of an init_file that replaces accounts with these definitions. It writes nothing
// to the binary log.
//
// It also removes the same users' accounts at other hosts, because the server would prefer a more specific host at a
// login. Such an account stays if it is the definer of a view, routine, trigger or event.
func ReplaceAccountsSQL(accounts []AccountDefinition) secret.Secret {
	if len(accounts) == 0 {
		return secret.Secret{}
	}
	flavor := accounts[0].flavor

	lines := []string{"SET SESSION sql_log_bin = 0, sql_mode = '', sql_safe_updates = 0, time_zone = '+00:00', group_concat_max_len = 1048576;", definersSQL}
	for _, table := range grantTables(flavor) {
		for _, account := range accounts {
			hosts := table.host + " = " + hexText(account.Host)
			if !account.Role {
				hosts += " OR " + table.host + " <> '' AND NOT FIND_IN_SET(HEX(CONCAT(" + table.user + ", '@', " + table.host + ")), @d)"
			}
			lines = append(lines, "DELETE FROM mysql."+table.name+" WHERE "+table.user+" = "+hexText(account.User)+" AND ("+hosts+");")
		}
	}
	for _, account := range accounts {
		lines = append(lines, account.inserts.Reveal())
	}
	lines = append(lines, "FLUSH LOCAL PRIVILEGES;", "SET SESSION sql_mode = DEFAULT, time_zone = DEFAULT;")
	return secret.New(strings.Join(lines, "\n") + "\n")
}
