package mysql

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// sourceConfig reads the settings of the server's only replication connection. The password is missing, because MariaDB
// keeps it in a file and does not show it.
func (d mariaDB) sourceConfig(ctx context.Context, ss *session) (SourceConfig, error) {
	status, err := onlySource(ss.replicaStatus(ctx))
	if err != nil {
		return SourceConfig{}, err
	}
	source, err := parseMariaDBSourceConfig(status)
	if err != nil {
		return SourceConfig{}, err
	}
	source.Filters, err = d.readFilters(ctx, ss, source.Channel)
	return source, err
}

// parseMariaDBSourceConfig converts a row of the replica status. It leaves out the password and the filters.
func parseMariaDBSourceConfig(status *row) (SourceConfig, error) {
	source := SourceConfig{
		Channel:      status.text("Channel_Name"),
		Host:         status.text("Source_Host"),
		Port:         status.int("Source_Port"),
		User:         status.text("Source_User"),
		AutoPosition: status.text("Using_Gtid") != "No",
		ConnectRetry: status.int("Connect_Retry"),
		Heartbeat:    status.decimal("Replica_heartbeat_period"),
		Delay:        status.int("SQL_Delay"),
		SourceTLS: model.SourceTLS{
			TLS:        status.yes("Source_SSL_Allowed"),
			TLSVerify:  status.yes("Source_SSL_Verify_Server_Cert"),
			TLSCA:      status.text("Source_SSL_CA_File"),
			TLSCAPath:  status.text("Source_SSL_CA_Path"),
			TLSCert:    status.text("Source_SSL_Cert"),
			TLSKey:     status.text("Source_SSL_Key"),
			TLSCipher:  status.text("Source_SSL_Cipher"),
			TLSCRL:     status.text("Source_SSL_Crl"),
			TLSCRLPath: status.text("Source_SSL_Crlpath"),
		},
	}

	if _, ok := status.cells["Source_Retry_Count"]; ok { // since 12.0
		// To the server 0 means unlimited, but in SourceConfig it means unknown.
		retries := cmp.Or(status.unsigned("Source_Retry_Count"), unlimitedRetries)
		source.RetryCount = int(min(retries, unlimitedRetries))
	}
	return source, status.err()
}

// unlimitedRetries is a number of connection attempts that is never reached in practice.
const unlimitedRetries = math.MaxInt32

// resetSource stops all replication connections, and removes their configuration and relay logs.
func (d mariaDB) resetSource(ctx context.Context, ss *session) error {
	if err := ss.execStop(ctx, stopTimeout, "stop replica", d.syntax().stopReplica); err != nil {
		return err
	}
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	for _, r := range rows {
		name := r.text("Channel_Name")
		if r.err() != nil {
			return r.err()
		}
		if err := ss.exec(ctx, slowTimeout, "reset replica", "RESET SLAVE ? ALL", name); err != nil {
			return err
		}
	}
	return nil
}

// changeSourceSQL returns the CHANGE MASTER statement that applies the given replication settings, and the statement's
// arguments. It always sets MASTER_USE_GTID to slave_pos, even if the server used current_pos, because current_pos also
// counts the server's errant transactions.
func (d mariaDB) changeSourceSQL(source SourceConfig) (string, []any, error) {
	var opts changeSourceOptions
	opts.add("MASTER_HOST", source.Host)
	opts.add("MASTER_PORT", source.Port)
	opts.add("MASTER_USER", source.User)
	opts.add("MASTER_PASSWORD", source.Password.Reveal())
	opts.addVerbatim("MASTER_USE_GTID", "slave_pos")
	opts.add("MASTER_CONNECT_RETRY", source.ConnectRetry)
	if option := d.keywordIfSupported("MASTER_RETRY_COUNT"); option != "" && source.RetryCount > 0 {
		opts.add(option, source.RetryCount)
	}
	opts.addSeconds("MASTER_HEARTBEAT_PERIOD", source.Heartbeat)
	opts.add("MASTER_DELAY", source.Delay)

	opts.addBool("MASTER_SSL", source.TLS)
	opts.addBool("MASTER_SSL_VERIFY_SERVER_CERT", source.TLSVerify)
	// These are set even if they are empty, because RESET SLAVE ALL keeps their old values (tested on 10.11).
	opts.add("MASTER_SSL_CA", source.TLSCA)
	opts.add("MASTER_SSL_CAPATH", source.TLSCAPath)
	opts.add("MASTER_SSL_CERT", source.TLSCert)
	opts.add("MASTER_SSL_KEY", source.TLSKey)
	opts.add("MASTER_SSL_CIPHER", source.TLSCipher)
	opts.add("MASTER_SSL_CRL", source.TLSCRL)
	opts.add("MASTER_SSL_CRLPATH", source.TLSCRLPath)

	for _, filter := range source.Filters {
		if !slices.Contains(idFilters, filter.Name) {
			continue
		}
		if !idListPattern.MatchString(filter.Rule) {
			return "", nil, fmt.Errorf("rule %q of %s cannot be read", filter.Rule, filter.Name)
		}
		opts.addVerbatim(filter.Name, "("+filter.Rule+")")
	}

	text := "CHANGE MASTER ? TO " + strings.Join(opts.assignments, ", ")
	return text, append([]any{source.Channel}, opts.args...), nil
}

// MariaDB has two kinds of replication filters.
var (
	// variableFilters are global variables.
	variableFilters = []string{
		"REPLICATE_DO_DB", "REPLICATE_IGNORE_DB", "REPLICATE_DO_TABLE", "REPLICATE_IGNORE_TABLE",
		"REPLICATE_WILD_DO_TABLE", "REPLICATE_WILD_IGNORE_TABLE", "REPLICATE_REWRITE_DB",
	}
	// idFilters are options of CHANGE MASTER that take a list of ids.
	idFilters = []string{"IGNORE_SERVER_IDS", "DO_DOMAIN_IDS", "IGNORE_DOMAIN_IDS"}
	// idColumns are the columns of the replica status that show idFilters, in the same order.
	idColumns     = []string{"Replicate_Ignore_Server_Ids", "Replicate_Do_Domain_Ids", "Replicate_Ignore_Domain_Ids"}
	idListPattern = regexp.MustCompile(`^[0-9]+( *, *[0-9]+)*$`)
)

// readFilters returns the replication filters that were set with SQL for one replication connection. These are its
// filters on server and domain ids and, for the unnamed connection only, the replicate_* variables that a statement has
// set.
//
// It fails if a named connection has replicate_* filters and no filters on ids. The server does not show whether a
// statement or an option file set such replicate_* filters, so resilver could not set them up again.
func (d mariaDB) readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error) {
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return nil, err
	}

	var filters []Filter
	for _, r := range rows {
		if r.text("Channel_Name") != channel {
			continue
		}
		for i, name := range idFilters {
			if rule := r.text(idColumns[i]); rule != "" {
				filters = append(filters, Filter{Name: name, Rule: rule})
			}
		}
		if line := mariadbFilterLine(r); channel != "" && len(filters) == 0 && line != "" {
			return nil, fmt.Errorf("read replication filters: connection %q has filters (%s), and resilver cannot tell whether a statement or an option file set them", channel, line)
		}
	}
	if channel != "" || rows.err() != nil {
		return filters, rows.err()
	}

	variables, err := ss.queryFilters(ctx, `SELECT VARIABLE_NAME AS name, GLOBAL_VALUE AS rule FROM information_schema.SYSTEM_VARIABLES
		WHERE VARIABLE_NAME IN ('`+strings.Join(variableFilters, "', '")+`') AND GLOBAL_VALUE_ORIGIN = 'SQL' AND GLOBAL_VALUE <> '' ORDER BY 1`)
	return append(filters, variables...), err
}

// setFilterStatement returns the SET GLOBAL statement that sets one replication filter. For a filter on server or
// domain ids it returns an empty statement, because changeSourceSQL sets those as options of CHANGE MASTER.
func (mariaDB) setFilterStatement(_ string, filter Filter) (statement, error) {
	switch {
	case slices.Contains(idFilters, filter.Name):
		return statement{}, nil
	case !slices.Contains(variableFilters, filter.Name):
		return statement{}, fmt.Errorf("unknown filter %q", filter.Name)
	}
	return statement{"set replication filter", "SET GLOBAL " + filter.Name + " = ?", []any{filter.Rule}}, nil
}
