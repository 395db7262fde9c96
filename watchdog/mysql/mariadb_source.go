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

// sourceConfig reads what the server tells of its one connection. What it does
// not tell, the password, is in a file of its own.
func (d mariaDB) sourceConfig(ctx context.Context, ss *session) (SourceConfig, error) {
	r, err := onlySource(ss.status(ctx))
	if err != nil {
		return SourceConfig{}, err
	}
	c, err := parseMariaDBSourceConfig(r)
	if err != nil {
		return SourceConfig{}, err
	}
	c.Filters, err = d.readFilters(ctx, ss, c.Channel)
	return c, err
}

// parseMariaDBSourceConfig reads a row of the status.
func parseMariaDBSourceConfig(r *row) (SourceConfig, error) {
	c := SourceConfig{
		Channel: r.text("Channel_Name"), Host: r.text("Source_Host"), Port: r.int("Source_Port"), User: r.text("Source_User"),
		AutoPosition: r.text("Using_Gtid") != "No", ConnectRetry: r.int("Connect_Retry"),
		Heartbeat: r.decimal("Replica_heartbeat_period"), Delay: r.int("SQL_Delay"),
		SourceTLS: model.SourceTLS{
			TLS: r.yes("Source_SSL_Allowed"), TLSVerify: r.yes("Source_SSL_Verify_Server_Cert"), TLSCA: r.text("Source_SSL_CA_File"),
			TLSCAPath: r.text("Source_SSL_CA_Path"), TLSCert: r.text("Source_SSL_Cert"), TLSKey: r.text("Source_SSL_Key"),
			TLSCipher: r.text("Source_SSL_Cipher"), TLSCRL: r.text("Source_SSL_Crl"), TLSCRLPath: r.text("Source_SSL_Crlpath"),
		},
	}
	if _, ok := r.cells["Source_Retry_Count"]; ok { // since 12.0
		// To the server 0 is without end, and here that the number is not known.
		c.RetryCount = int(min(cmp.Or(r.unsigned("Source_Retry_Count"), unlimitedRetries), unlimitedRetries))
	}
	return c, r.err()
}

// unlimitedRetries are as many attempts to connect as nobody lives to see.
const unlimitedRetries = math.MaxInt32

func (d mariaDB) resetSource(ctx context.Context, ss *session) error {
	if err := ss.execStop(ctx, stopLimit, "stop replica", d.syntax().stopReplica); err != nil {
		return err
	}
	rows, err := ss.status(ctx)
	if err != nil {
		return err
	}
	for _, r := range rows {
		name := r.text("Channel_Name")
		if r.err() != nil {
			return r.err()
		}
		if err := ss.exec(ctx, slowLimit, "reset replica", "RESET SLAVE ? ALL", name); err != nil {
			return err
		}
	}
	return nil
}

// changeSourceSQL is always by gtid_slave_pos: current_pos, which a server may
// have been told to use, also counts transactions of its own.
func (d mariaDB) changeSourceSQL(c SourceConfig) (string, []any, error) {
	var o changeSourceOptions
	o.add("MASTER_HOST", c.Host)
	o.add("MASTER_PORT", c.Port)
	o.add("MASTER_USER", c.User)
	o.add("MASTER_PASSWORD", c.Password.Reveal())
	o.addVerbatim("MASTER_USE_GTID", "slave_pos")
	o.add("MASTER_CONNECT_RETRY", c.ConnectRetry)
	if option := d.keywordIfSupported("MASTER_RETRY_COUNT"); option != "" && c.RetryCount > 0 {
		o.add(option, c.RetryCount)
	}
	o.addSeconds("MASTER_HEARTBEAT_PERIOD", c.Heartbeat)
	o.add("MASTER_DELAY", c.Delay)
	o.addBool("MASTER_SSL", c.TLS)
	o.addBool("MASTER_SSL_VERIFY_SERVER_CERT", c.TLSVerify)
	// Empty ones too: RESET SLAVE ALL leaves these standing (tried on 10.11).
	o.add("MASTER_SSL_CA", c.TLSCA)
	o.add("MASTER_SSL_CAPATH", c.TLSCAPath)
	o.add("MASTER_SSL_CERT", c.TLSCert)
	o.add("MASTER_SSL_KEY", c.TLSKey)
	o.add("MASTER_SSL_CIPHER", c.TLSCipher)
	o.add("MASTER_SSL_CRL", c.TLSCRL)
	o.add("MASTER_SSL_CRLPATH", c.TLSCRLPath)
	for _, f := range c.Filters {
		if !slices.Contains(idFilters, f.Name) {
			continue
		}
		if !idListPattern.MatchString(f.Rule) {
			return "", nil, fmt.Errorf("rule %q of %s cannot be read", f.Rule, f.Name)
		}
		o.addVerbatim(f.Name, "("+f.Rule+")")
	}
	return "CHANGE MASTER ? TO " + strings.Join(o.assignments, ", "), append([]any{c.Channel}, o.args...), nil
}

// Filters of MariaDB: variables of the server, and lists of numbers that
// belong to the configuration of the source.
var (
	variableFilters = []string{"REPLICATE_DO_DB", "REPLICATE_IGNORE_DB", "REPLICATE_DO_TABLE", "REPLICATE_IGNORE_TABLE",
		"REPLICATE_WILD_DO_TABLE", "REPLICATE_WILD_IGNORE_TABLE", "REPLICATE_REWRITE_DB"}
	idFilters     = []string{"IGNORE_SERVER_IDS", "DO_DOMAIN_IDS", "IGNORE_DOMAIN_IDS"}
	idColumns     = []string{"Replicate_Ignore_Server_Ids", "Replicate_Do_Domain_Ids", "Replicate_Ignore_Domain_Ids"} // of the status
	idListPattern = regexp.MustCompile(`^[0-9]+( *, *[0-9]+)*$`)
)

// readFilters reads the lists and the variables that were set by a statement. The
// server tells that apart for the connection without a name only; another one
// that filters by variables cannot be set up again, and is refused.
func (d mariaDB) readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error) {
	rows, err := ss.status(ctx)
	if err != nil {
		return nil, err
	}
	var out []Filter
	for _, r := range rows {
		if r.text("Channel_Name") != channel {
			continue
		}
		for i, name := range idFilters {
			if rule := r.text(idColumns[i]); rule != "" {
				out = append(out, Filter{Name: name, Rule: rule})
			}
		}
		if line := mariadbFilterLine(r); channel != "" && len(out) == 0 && line != "" {
			return nil, fmt.Errorf("read replication filters: connection %q has filters (%s), and resilver cannot tell whether a statement or an option file set them", channel, line)
		}
	}
	if channel != "" || rows.err() != nil {
		return out, rows.err()
	}
	set, err := ss.queryFilters(ctx, `SELECT VARIABLE_NAME AS name, GLOBAL_VALUE AS rule FROM information_schema.SYSTEM_VARIABLES
		WHERE VARIABLE_NAME IN ('`+strings.Join(variableFilters, "', '")+`') AND GLOBAL_VALUE_ORIGIN = 'SQL' AND GLOBAL_VALUE <> '' ORDER BY 1`)
	return append(out, set...), err
}

// setFilterStatement leaves the lists to changeSourceSQL.
func (mariaDB) setFilterStatement(_ string, f Filter) (statement, error) {
	switch {
	case slices.Contains(idFilters, f.Name):
		return statement{}, nil
	case !slices.Contains(variableFilters, f.Name):
		return statement{}, fmt.Errorf("unknown filter %q", f.Name)
	}
	return statement{"set replication filter", "SET GLOBAL " + f.Name + " = ?", []any{f.Rule}}, nil
}
