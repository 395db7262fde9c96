package mysql

import (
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

// SourceConfig holds everything that is needed to configure a replica again: the stored settings of its only channel.
// It has no positions, because replicas attach by GTID. Its JSON does not contain the password.
type SourceConfig struct {
	Channel      string        `json:"channel"`
	Host         string        `json:"host"`
	Port         int           `json:"port"`
	User         string        `json:"user"`
	Password     secret.Secret `json:"-"`
	AutoPosition bool          `json:"auto_position"`
	// FallbackLogins are accounts that Attach and Repoint try in turn if the source refuses this one. They are not stored.
	FallbackLogins []Login `json:"-"`

	ConnectRetry     int    `json:"connect_retry"` // seconds
	RetryCount       int    `json:"retry_count"`
	Heartbeat        string `json:"heartbeat"` // seconds, as the decimal number that the server stores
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
	PrivilegeUser   string `json:"privilege_user"` // PRIVILEGE_CHECKS_USER; empty if there is none
	PrivilegeHost   string `json:"privilege_host"`
	RowFormatOnly   bool   `json:"row_format_only"`
	PrimaryKeyCheck string `json:"primary_key_check"`
	AnonymousGTIDs  string `json:"anonymous_gtids"` // OFF, LOCAL or a UUID

	// Filters are the replication filters that were set with SQL, which a restart loses. Filters from option files need no
	// restoring. MariaDB's lists of server and domain ids, which are part of CHANGE MASTER, are included.
	Filters []Filter `json:"filters"`
}

const (
	// defaultRetryCount is MySQL's default number of connection attempts since 8.4. They are used up after ten minutes.
	defaultRetryCount = 10
	// minRetryDuration is how long a replica should keep trying to connect, because no operator may be awake earlier.
	minRetryDuration = 12 * time.Hour
)

// Address returns the source's host and port, formatted like [state.SourceStatus.Address] so that the two can be
// compared.
func (c SourceConfig) Address() string {
	return (&state.SourceStatus{Host: c.Host, Port: c.Port}).Address()
}

// WithLongRetry returns a copy of c whose RetryCount is high enough for a replica to keep trying to connect for
// minRetryDuration. It raises the count only on MySQL, and only if the count is still MySQL's default.
func (c SourceConfig) WithLongRetry(flavor string) SourceConfig {
	if flavor == flavorMySQL && c.RetryCount == defaultRetryCount {
		c.RetryCount = max(defaultRetryCount, int(minRetryDuration/time.Second)/max(c.ConnectRetry, 1))
	}
	return c
}

// ChangesSince returns one line for each setting that differs between old and c. A line names the setting by its JSON
// key. A changed password is reported without its values.
func (c SourceConfig) ChangesSince(old SourceConfig) []string {
	var changes []string
	for _, field := range reflect.VisibleFields(reflect.TypeFor[SourceConfig]()) {
		oldValue := reflect.ValueOf(old).FieldByIndex(field.Index).Interface()
		newValue := reflect.ValueOf(c).FieldByIndex(field.Index).Interface()
		if field.Anonymous || field.Name == "FallbackLogins" || reflect.DeepEqual(newValue, oldValue) {
			continue
		}

		if field.Type == reflect.TypeFor[secret.Secret]() {
			changes = append(changes, strings.ToLower(field.Name)+" changed")
			continue
		}
		from, _ := json.Marshal(oldValue) // cannot fail for strings, numbers and lists of them
		to, _ := json.Marshal(newValue)
		changes = append(changes, fmt.Sprintf("%s changed from %s to %s", field.Tag.Get("json"), from, to))
	}
	return changes
}

// SourceConfig reads the configuration of the server's only replication channel, or returns ErrNotReplica if there is
// none. On MySQL it includes the stored password. MariaDB keeps the password in a file and shows it to no account. The
// caller must then fill it in before it configures a replica with the result.
func (s *Server) SourceConfig(ctx context.Context) (SourceConfig, error) {
	return inSession(ctx, s, func(ss *session) (SourceConfig, error) { return ss.version.sourceConfig(ctx, ss) })
}

// sourceConfig reads the connection settings, the applier's settings and the filters of MySQL's only channel.
func (d mySQL) sourceConfig(ctx context.Context, ss *session) (SourceConfig, error) {
	connection, err := onlySource(ss.query(ctx, "read source configuration", `SELECT * FROM mysql.slave_master_info`))
	if errors.Is(err, ErrNotReplica) {
		if fileErr := ss.checkSourceNotInFile(ctx); fileErr != nil {
			return SourceConfig{}, fileErr
		}
	}
	if err != nil {
		return SourceConfig{}, err
	}
	source, err := connectionConfig(connection)
	if err != nil {
		return SourceConfig{}, err
	}

	applier, err := ss.applierConfig(ctx, source.Channel)
	if err != nil {
		return SourceConfig{}, err
	}
	source.Delay = applier.int("Sql_delay")
	source.RowFormatOnly = applier.yes("Require_row_format")
	source.PrivilegeUser = applier.text("Privilege_checks_username")
	source.PrivilegeHost = applier.text("Privilege_checks_hostname")
	source.PrimaryKeyCheck = applier.text("Require_table_primary_key_check")
	source.AnonymousGTIDs = applier.text("Assign_gtids_to_anonymous_transactions_type")
	if source.AnonymousGTIDs == "UUID" {
		source.AnonymousGTIDs = applier.text("Assign_gtids_to_anonymous_transactions_value")
	}
	if applier.err() != nil {
		return SourceConfig{}, applier.err()
	}

	source.Filters, err = d.readFilters(ctx, ss, source.Channel)
	return source, err
}

// checkSourceNotInFile returns ErrSourceInFile if MySQL stores its replication settings in a file instead of a table.
// Call it only if mysql.slave_master_info is empty: any channel in SHOW REPLICA STATUS must then come from a file.
func (ss *session) checkSourceNotInFile(ctx context.Context) error {
	rows, err := ss.replicaStatus(ctx)
	if err != nil || len(rows) == 0 {
		return err
	}
	r, err := ss.queryRow(ctx, "read super_read_only", "SELECT @@GLOBAL.super_read_only AS closed")
	if err != nil {
		return err
	}
	return SourceInFileError(true, r.yes("closed"))
}

// SourceInFileError returns ErrSourceInFile, for a server that stores its replication settings in a file. The message
// includes the statements that move those settings to a table. If isReplica is true, the statements stop and restart
// replication. If superReadOnly is true, they turn super_read_only off meanwhile, because it forbids the move (error
// 1290, seen on MySQL 8.0.43).
func SourceInFileError(isReplica, superReadOnly bool) error {
	var before, after string
	if superReadOnly {
		before = "SET GLOBAL super_read_only=OFF; "
		after = "; SET GLOBAL super_read_only=ON"
	}
	if isReplica {
		before = "STOP REPLICA; " + before
		after += "; START REPLICA"
	}
	return fmt.Errorf("%w; remove master_info_repository from its option files, and run on that server: %sSET GLOBAL master_info_repository='TABLE'%s",
		ErrSourceInFile, before, after)
}

// applierConfig returns the stored configuration of a channel's applier. After RESET REPLICA nothing is stored until
// START REPLICA, so it falls back to the configuration in memory.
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

// onlySource returns the single row of a query that has one row for each channel. Otherwise it returns the query's
// error, ErrNotReplica or ErrMultiSource.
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

// connectionConfig converts a row of mysql.slave_master_info. That table has kept its old names in every version so far.
func connectionConfig(r *row) (SourceConfig, error) {
	source := SourceConfig{
		Channel:          r.text("Channel_name"),
		Host:             r.text("Host"),
		Port:             r.int("Port"),
		User:             r.text("User_name"),
		Password:         secret.New(r.text("User_password")),
		AutoPosition:     r.yes("Enabled_auto_position"),
		ConnectRetry:     r.int("Connect_retry"),
		RetryCount:       r.int("Retry_count"),
		Heartbeat:        r.decimal("Heartbeat"),
		Bind:             r.text("Bind"),
		NetworkNamespace: r.text("Network_namespace"),
		SourceTLS: model.SourceTLS{
			TLS:        r.yes("Enabled_ssl"),
			TLSVerify:  r.yes("Ssl_verify_server_cert"),
			TLSCA:      r.text("Ssl_ca"),
			TLSCAPath:  r.text("Ssl_capath"),
			TLSCert:    r.text("Ssl_cert"),
			TLSKey:     r.text("Ssl_key"),
			TLSCipher:  r.text("Ssl_cipher"),
			TLSCRL:     r.text("Ssl_crl"),
			TLSCRLPath: r.text("Ssl_crlpath"),
			TLSVersion: r.text("Tls_version"),
		},
		GetSourcePublicKey: r.yes("Get_public_key"),
		PublicKeyPath:      r.text("Public_key_path"),
		Compression:        r.text("Master_compression_algorithm"),
		ZstdLevel:          r.int("Master_zstd_compression_level"),
		AutoFailover:       r.yes("Source_connection_auto_failover"),
	}

	if _, ok := r.cells["Gtid_only"]; ok { // since 8.0.27
		source.GTIDOnly = r.yes("Gtid_only")
	}
	suites := r.text("Tls_ciphersuites")
	if !r.isNull("Tls_ciphersuites") {
		source.TLSCiphersuites = &suites
	}

	// The server refuses IGNORE_SERVER_IDS while gtid_mode is on (error 3139), so it could not be set again. The stored
	// list begins with its length.
	if ids := r.text("Ignored_server_ids"); ids != "0" && ids != "" {
		r.fail(fmt.Errorf("IGNORE_SERVER_IDS is set (%s), which cannot be restored with GTIDs", ids))
	}
	return source, r.err()
}
