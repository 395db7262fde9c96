package proxysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/go-sql-driver/mysql"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
)

// errAccessDenied is the error number of a failed login.
const errAccessDenied = 1045

// refusalError is a problem that retrying does not fix. It ends the process, so that the operator notices it and
// switchovers do not wait for a drain that cannot happen.
type refusalError struct{ error }

// admin is ProxySQL's admin interface.
type admin interface {
	// read returns the rows of the cluster's hostgroups.
	read(ctx context.Context) (table, error)
	// apply activates all changes at once.
	apply(ctx context.Context, changes []assignment) error
	// save stores the statuses for ProxySQL's next start.
	save(ctx context.Context, rows []assignment) error
	// variable returns the runtime value of a global variable.
	variable(ctx context.Context, name string) (string, error)
	close() error
}

// sqlAdmin implements admin. The interface speaks SQLite's dialect and has no prepared statements.
type sqlAdmin struct {
	db         *sql.DB
	hostgroups config.ProxySQLHostgroups
}

// openAdmin reads the password file, and returns a client for ProxySQL's admin interface. The client connects on first
// use, and reconnects after an error.
func openAdmin(cfg *config.ProxySQL) (*sqlAdmin, error) {
	password, err := secret.FromFile(cfg.Admin.PasswordFile)
	if err != nil {
		return nil, fmt.Errorf("proxysql.password_file: %w", err)
	}

	conf := mysql.NewConfig()
	conf.Net = "tcp"
	if cfg.Admin.IsSocket() {
		conf.Net = "unix"
	}
	conf.Addr = cfg.Admin.Address
	conf.User = cfg.Admin.User
	conf.Passwd = password.Reveal()
	conf.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare the connection to ProxySQL: %w", err)
	}

	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	return &sqlAdmin{db: db, hostgroups: cfg.Hostgroups}, nil
}

func (a *sqlAdmin) close() error { return a.db.Close() }

// hostgroupList returns the IDs of the cluster's hostgroups in parentheses, for an IN clause.
func (a *sqlAdmin) hostgroupList() string {
	if a.hostgroups.Reader == config.NoHostgroup {
		return fmt.Sprintf("(%d)", a.hostgroups.Writer)
	}
	return fmt.Sprintf("(%d, %d)", a.hostgroups.Writer, a.hostgroups.Reader)
}

// read returns the configured and the runtime state of each server in the cluster's hostgroups. It returns a
// refusalError if ProxySQL rejects the login or manages these hostgroups itself.
func (a *sqlAdmin) read(ctx context.Context) (table, error) {
	if err := a.checkNotMonitored(ctx); err != nil {
		return nil, err
	}

	current := table{}
	if err := a.readConfigured(ctx, current); err != nil {
		return nil, fmt.Errorf("read mysql_servers: %w", err)
	}
	if err := a.readRuntime(ctx, current); err != nil {
		return nil, fmt.Errorf("read stats_mysql_connection_pool: %w", err)
	}
	return current, nil
}

// checkNotMonitored returns a refusalError if mysql_replication_hostgroups lists one of the cluster's hostgroups.
// ProxySQL's monitor would then move servers between them, and undo resilver's changes. A rejected login is a
// refusalError too.
func (a *sqlAdmin) checkNotMonitored(ctx context.Context) error {
	from := fmt.Sprintf("FROM mysql_replication_hostgroups WHERE writer_hostgroup IN %s OR reader_hostgroup IN %[1]s", a.hostgroupList())

	var count int
	err := a.db.QueryRowContext(ctx, "SELECT COUNT(*) "+from).Scan(&count)
	if serverErr, ok := errors.AsType[*mysql.MySQLError](err); ok && serverErr.Number == errAccessDenied {
		return refusalError{fmt.Errorf("log in to ProxySQL: %w. Fix: set proxysql.user and proxysql.password_file to match admin-admin_credentials", err)}
	}
	if err != nil {
		return fmt.Errorf("query ProxySQL's admin interface: %w", err)
	}

	if count > 0 {
		return refusalError{fmt.Errorf("mysql_replication_hostgroups lists one of the hostgroups %s, so ProxySQL's monitor would undo resilver's changes. "+
			"Fix: in ProxySQL's admin interface, run `DELETE %s; LOAD MYSQL SERVERS TO RUNTIME; SAVE MYSQL SERVERS TO DISK;`", a.hostgroupList(), quote.Line(from))}
	}
	return nil
}

// readConfigured reads the cluster's rows of mysql_servers, and adds them to result.
func (a *sqlAdmin) readConfigured(ctx context.Context, result table) error {
	rows, err := a.db.QueryContext(ctx,
		"SELECT hostgroup_id, hostname, port, UPPER(status), weight FROM mysql_servers WHERE hostgroup_id IN "+a.hostgroupList())
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		var key rowKey
		var configured status
		var weight int
		if err := rows.Scan(&key.hostgroup, &key.host, &key.port, &configured, &weight); err != nil {
			return err
		}
		result[key] = row{configured: configured, zeroWeight: weight == 0}
	}
	return rows.Err()
}

// readRuntime reads each server's runtime status and number of connections in use, and adds them to result. It reads
// the pool's statistics instead of runtime_mysql_servers, so that both values are from the same moment. The query also
// makes ProxySQL close its idle connections to offline servers.
func (a *sqlAdmin) readRuntime(ctx context.Context, result table) error {
	rows, err := a.db.QueryContext(ctx,
		"SELECT hostgroup, srv_host, srv_port, status, ConnUsed FROM stats_mysql_connection_pool WHERE hostgroup IN "+a.hostgroupList())
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		var key rowKey
		var runtime status
		var inUse int
		if err := rows.Scan(&key.hostgroup, &key.host, &key.port, &runtime, &inUse); err != nil {
			return err
		}

		// ProxySQL shuns a server temporarily after errors or lag. Count that as ONLINE, because correcting the
		// status with LOAD MYSQL SERVERS TO RUNTIME would end the shunning.
		if strings.HasPrefix(string(runtime), "SHUNNED") {
			runtime = online
		}
		r := result[key]
		r.runtime = runtime
		r.inUse = inUse
		result[key] = r
	}
	return rows.Err()
}

// apply writes the changed statuses to mysql_servers, creating rows as needed, and loads that table to runtime. A
// single UPDATE sets all statuses. Another client may load the table to runtime at any time, and must never find two
// writers in it.
func (a *sqlAdmin) apply(ctx context.Context, changes []assignment) error {
	var statements []string
	for _, change := range changes {
		if change.status != offlineHard {
			statements = append(statements, a.insertIfMissingSQL(change.rowKey)...)
		}
	}
	statements = append(statements, updateStatusesSQL("mysql_servers", changes), "LOAD MYSQL SERVERS TO RUNTIME")

	for _, statement := range statements {
		if _, err := a.db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("update mysql_servers: %w", err)
		}
	}
	return nil
}

// insertIfMissingSQL returns two statements that add the row with this key to mysql_servers as OFFLINE_HARD, unless it
// exists. The first copies the server's row from the other hostgroup. The copy gets a weight of at least 1, because a
// new primary would otherwise get no traffic. If there is no row to copy, the second statement inserts one with default
// values.
func (a *sqlAdmin) insertIfMissingSQL(key rowKey) []string {
	const copied = "hostname, port, gtid_port, compression, max_connections, max_replication_lag, use_ssl, max_latency_ms, comment"
	return []string{
		fmt.Sprintf("INSERT OR IGNORE INTO mysql_servers (hostgroup_id, status, weight, %s) SELECT %d, 'OFFLINE_HARD', MAX(weight, 1), %[1]s "+
			"FROM mysql_servers WHERE hostgroup_id IN %[3]s AND hostname = %s AND port = %d",
			copied, key.hostgroup, a.hostgroupList(), quoteSQLiteString(key.host), key.port),
		fmt.Sprintf("INSERT OR IGNORE INTO mysql_servers (hostgroup_id, status, hostname, port) VALUES (%d, 'OFFLINE_HARD', %s, %d)",
			key.hostgroup, quoteSQLiteString(key.host), key.port),
	}
}

// save writes the statuses of these rows to ProxySQL's on-disk mysql_servers, for its next start. It avoids SAVE MYSQL
// SERVERS TO DISK, which would also make the operator's unrelated changes permanent.
func (a *sqlAdmin) save(ctx context.Context, rows []assignment) error {
	var conditions []string
	for _, r := range rows {
		conditions = append(conditions, r.condition())
	}
	statements := []string{
		// First copy the rows that so far exist only in memory.
		"INSERT OR IGNORE INTO disk.mysql_servers SELECT * FROM main.mysql_servers WHERE " + strings.Join(conditions, " OR "),
		updateStatusesSQL("disk.mysql_servers", rows),
	}

	for _, statement := range statements {
		if _, err := a.db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("update disk.mysql_servers: %w", err)
		}
	}
	return nil
}

// variable queries ProxySQL for the runtime value of the named global variable.
func (a *sqlAdmin) variable(ctx context.Context, name string) (string, error) {
	var value string
	err := a.db.QueryRowContext(ctx, "SELECT variable_value FROM runtime_global_variables WHERE variable_name = "+quoteSQLiteString(name)).Scan(&value)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", name, err)
	}
	return value, nil
}

// condition returns the SQL condition that matches this row of mysql_servers.
func (k rowKey) condition() string {
	return fmt.Sprintf("(hostgroup_id = %d AND hostname = %s AND port = %d)", k.hostgroup, quoteSQLiteString(k.host), k.port)
}

// updateStatusesSQL returns one UPDATE statement that gives each of the rows its assigned status.
func updateStatusesSQL(tableName string, rows []assignment) string {
	var cases, conditions []string
	for _, r := range rows {
		condition := r.condition()
		cases = append(cases, fmt.Sprintf("WHEN %s THEN '%s'", condition, r.status))
		conditions = append(conditions, condition)
	}
	return fmt.Sprintf("UPDATE %s SET status = CASE %s END WHERE %s", tableName, strings.Join(cases, " "), strings.Join(conditions, " OR "))
}

// quoteSQLiteString returns text as a string literal for ProxySQL's admin interface. That interface uses SQLite, in
// which a backslash needs no escaping.
func quoteSQLiteString(text string) string {
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}
