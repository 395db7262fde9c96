package mysql

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// SourceConfig is all that is needed to set a replica up again as it was:
// what the server stores of its one channel, without positions, because
// attaching is by GTID. Its JSON does not contain the password.
type SourceConfig struct {
	Channel      string        `json:"channel"`
	Host         string        `json:"host"`
	Port         int           `json:"port"`
	User         string        `json:"user"`
	Password     secret.Secret `json:"-"`
	AutoPosition bool          `json:"auto_position"`
	// FallbackLogins are accounts that Attach and Follow have the server try in turn where the
	// source refuses this one. They are stored nowhere.
	FallbackLogins []Login `json:"-"`

	ConnectRetry     int    `json:"connect_retry"` // seconds
	RetryCount       int    `json:"retry_count"`
	Heartbeat        string `json:"heartbeat"` // seconds, a decimal as the server keeps it
	Delay            int    `json:"delay"`     // seconds
	Bind             string `json:"bind"`
	NetworkNamespace string `json:"network_namespace"`

	model.SourceTLS
	GetSourcePublicKey bool   `json:"get_source_public_key"`
	PublicKeyPath      string `json:"public_key_path"`

	Compression     string `json:"compression"`
	ZstdLevel       int    `json:"zstd_level"`
	AutoFailover    bool   `json:"auto_failover"`
	GTIDOnly        bool   `json:"gtid_only"`
	PrivilegeUser   string `json:"privilege_user"` // PRIVILEGE_CHECKS_USER, empty: none
	PrivilegeHost   string `json:"privilege_host"`
	RowFormatOnly   bool   `json:"row_format_only"`
	PrimaryKeyCheck string `json:"primary_key_check"`
	AnonymousGTIDs  string `json:"anonymous_gtids"` // OFF, LOCAL or a UUID

	// Filters are those set by statement: a restart of the server loses them.
	// Those of option files come back by themselves. MariaDB's lists of server
	// and domain ids, parts of CHANGE MASTER, are here too.
	Filters []Filter `json:"filters"`
}

// MySQL's own number of attempts to connect since 8.4, over after ten minutes, and for
// how long a replica should try at least: nobody is awake before.
const (
	defaultRetryCount = 10
	minRetryDuration  = 12 * time.Hour
)

// Address is the source's host and port, as an observation has them.
func (c SourceConfig) Address() string {
	return (&state.SourceStatus{Host: c.Host, Port: c.Port}).Address()
}

// WithLongRetry is c with attempts for twelve hours where nobody has chosen their number for
// a server of that flavour.
func (c SourceConfig) WithLongRetry(flavor string) SourceConfig {
	if flavor == flavorMySQL && c.RetryCount == defaultRetryCount {
		c.RetryCount = max(defaultRetryCount, int(minRetryDuration/time.Second)/max(c.ConnectRetry, 1))
	}
	return c
}

// Changes says in words how c differs from what it was, one line for each
// setting, by its name in JSON; of a password only that it is another.
func (c SourceConfig) Changes(was SourceConfig) []string {
	var out []string
	now, before := reflect.ValueOf(c), reflect.ValueOf(was)
	for _, field := range reflect.VisibleFields(now.Type()) {
		is, old := now.FieldByIndex(field.Index).Interface(), before.FieldByIndex(field.Index).Interface()
		if field.Anonymous || field.Name == "FallbackLogins" || reflect.DeepEqual(is, old) {
			continue
		}
		if field.Type == reflect.TypeFor[secret.Secret]() {
			out = append(out, strings.ToLower(field.Name)+" changed")
			continue
		}
		from, _ := json.Marshal(old) // of texts, numbers and their lists
		to, _ := json.Marshal(is)
		out = append(out, fmt.Sprintf("%s changed from %s to %s", field.Tag.Get("json"), from, to))
	}
	return out
}

// SourceConfig reads the configuration of the one channel; ErrNotReplica
// where there is none. On MySQL it includes the password that the server has
// stored. MariaDB keeps that in a file and shows it to no account: there
// Password is empty, and Attach must be given it.
func (s *Server) SourceConfig(ctx context.Context) (SourceConfig, error) {
	return inSession(ctx, s, func(ss *session) (SourceConfig, error) { return ss.version.sourceConfig(ctx, ss) })
}

func (d mySQL) sourceConfig(ctx context.Context, ss *session) (SourceConfig, error) {
	conn, err := onlySource(ss.query(ctx, "read source configuration", `SELECT * FROM mysql.slave_master_info`))
	if errors.Is(err, ErrNotReplica) {
		err = cmp.Or(ss.checkSourceNotInFile(ctx), err)
	}
	if err != nil {
		return SourceConfig{}, err
	}
	c, err := connectionConfig(conn)
	if err != nil {
		return SourceConfig{}, err
	}
	r, err := ss.applierConfig(ctx, c.Channel)
	if err != nil {
		return SourceConfig{}, err
	}
	c.Delay, c.RowFormatOnly = r.int("Sql_delay"), r.yes("Require_row_format")
	c.PrivilegeUser, c.PrivilegeHost = r.text("Privilege_checks_username"), r.text("Privilege_checks_hostname")
	c.PrimaryKeyCheck = r.text("Require_table_primary_key_check")
	if c.AnonymousGTIDs = r.text("Assign_gtids_to_anonymous_transactions_type"); c.AnonymousGTIDs == "UUID" {
		c.AnonymousGTIDs = r.text("Assign_gtids_to_anonymous_transactions_value")
	}
	if r.err() != nil {
		return SourceConfig{}, r.err()
	}
	c.Filters, err = d.readFilters(ctx, ss, c.Channel)
	return c, err
}

// checkSourceNotInFile is ErrSourceInFile for a server that has a source, though its table has none.
func (ss *session) checkSourceNotInFile(ctx context.Context) error {
	rows, err := ss.replicaStatus(ctx)
	if err != nil || len(rows) == 0 {
		return err
	}
	r, err := ss.queryRow(ctx, "read super_read_only", "SELECT @@GLOBAL.super_read_only AS closed")
	if err != nil {
		return err
	}
	return SourceInFile(true, r.yes("closed"))
}

// SourceInFile is ErrSourceInFile, with the statements that end it on a server as that is now.
// They write into a table, which super_read_only forbids (error 1290; seen on 8.0.43).
func SourceInFile(replicates, superReadOnly bool) error {
	before, after := "", ""
	if superReadOnly {
		before, after = "SET GLOBAL super_read_only=OFF; ", "; SET GLOBAL super_read_only=ON"
	}
	if replicates {
		before, after = "STOP REPLICA; "+before, after+"; START REPLICA"
	}
	return fmt.Errorf("%w; remove master_info_repository from its option files, and run on that server: %sSET GLOBAL master_info_repository='TABLE'%s", ErrSourceInFile, before, after)
}

// applierConfig is the stored configuration of an applier, or the one in memory: after
// RESET REPLICA nothing is stored until START.
func (ss *session) applierConfig(ctx context.Context, channel string) (*row, error) {
	const what = "read applier configuration"
	rows, err := ss.query(ctx, what, `SELECT * FROM mysql.slave_relay_log_info WHERE Channel_name = ?`, channel)
	if err != nil {
		return nil, err
	}
	if len(rows) == 1 {
		return rows[0], nil
	}
	return ss.queryRow(ctx, what, `SELECT DESIRED_DELAY AS Sql_delay, REQUIRE_ROW_FORMAT = 'YES' AS Require_row_format,
		TRIM(BOTH '\'' FROM SUBSTRING_INDEX(PRIVILEGE_CHECKS_USER, '@', 1)) AS Privilege_checks_username,
		TRIM(BOTH '\'' FROM SUBSTRING_INDEX(PRIVILEGE_CHECKS_USER, '@', -1)) AS Privilege_checks_hostname,
		REQUIRE_TABLE_PRIMARY_KEY_CHECK AS Require_table_primary_key_check,
		ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_TYPE AS Assign_gtids_to_anonymous_transactions_type,
		ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_VALUE AS Assign_gtids_to_anonymous_transactions_value
		FROM performance_schema.replication_applier_configuration WHERE CHANNEL_NAME = ?`, channel)
}

// onlySource is the one source that a server has.
func onlySource(rows resultSet, err error) (*row, error) {
	switch {
	case err != nil:
		return nil, err
	case len(rows) == 0:
		return nil, fmt.Errorf("read source configuration: %w", ErrNotReplica)
	case len(rows) > 1:
		return nil, fmt.Errorf("read source configuration: %w", ErrMultiSource)
	}
	return rows[0], nil
}

// connectionConfig reads a row of mysql.slave_master_info. The table keeps
// its old names in every version so far.
func connectionConfig(r *row) (SourceConfig, error) {
	c := SourceConfig{
		Channel: r.text("Channel_name"), Host: r.text("Host"), Port: r.int("Port"),
		User: r.text("User_name"), Password: secret.New(r.text("User_password")),
		AutoPosition: r.yes("Enabled_auto_position"), ConnectRetry: r.int("Connect_retry"),
		RetryCount: r.int("Retry_count"), Heartbeat: r.decimal("Heartbeat"), Bind: r.text("Bind"),
		NetworkNamespace: r.text("Network_namespace"),
		SourceTLS: model.SourceTLS{
			TLS: r.yes("Enabled_ssl"), TLSVerify: r.yes("Ssl_verify_server_cert"), TLSCA: r.text("Ssl_ca"),
			TLSCAPath: r.text("Ssl_capath"), TLSCert: r.text("Ssl_cert"), TLSKey: r.text("Ssl_key"),
			TLSCipher: r.text("Ssl_cipher"), TLSCRL: r.text("Ssl_crl"), TLSCRLPath: r.text("Ssl_crlpath"), TLSVersion: r.text("Tls_version"),
		},
		GetSourcePublicKey: r.yes("Get_public_key"), PublicKeyPath: r.text("Public_key_path"), Compression: r.text("Master_compression_algorithm"),
		ZstdLevel: r.int("Master_zstd_compression_level"), AutoFailover: r.yes("Source_connection_auto_failover"),
	}
	if _, ok := r.cells["Gtid_only"]; ok { // since 8.0.27
		c.GTIDOnly = r.yes("Gtid_only")
	}
	if suites := r.text("Tls_ciphersuites"); !r.isNull("Tls_ciphersuites") {
		c.TLSCiphersuites = &suites
	}

	// Refused by the server where gtid_mode is on (error 3139), so it could
	// not be set again. The list is written with its length before it.
	if ids := r.text("Ignored_server_ids"); ids != "0" && ids != "" {
		r.fail(fmt.Errorf("IGNORE_SERVER_IDS is set (%s), which cannot be restored with GTIDs", ids))
	}
	return c, r.err()
}
