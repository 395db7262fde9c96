package mysql

import (
	"database/sql"
	"errors"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// A server whose version is newer than any known one is probed, taken offline and brought online like any other.
// MariaDB lets an option override its version.
func TestUnknownNewerMariaDBWorks(t *testing.T) {
	n := mariaNode(t, "newer", 8, "version=13.0.1-MariaDB", "read_only=ON", "skip_networking=ON")
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	obs := n.server.Observe(t.Context())
	if newer := (model.VerifiedSeries{}).UnverifiedReason(&obs); !obs.Reachable || obs.VersionNumber != 130001 || !strings.Contains(newer, "newer") || !obs.ReadOnly {
		t.Fatalf("%s: %+v", obs.Err, obs)
	}
	checkReadOnlyOriginSurvivesOffline(t, n)
}

// The error names the engine that stores the binary log. No test server has that feature, so another variable stands in
// for binlog_storage_engine.
func TestBinlogInStorageEngineIsRefused(t *testing.T) {
	conn, err := mariaPair(t).source.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if err := checkBinlogIsFileBased(t.Context(), conn, binlogEngineVariable); err != nil {
		t.Errorf("a classical one: %v", err)
	}
	if err := checkBinlogIsFileBased(t.Context(), conn, "default_storage_engine"); !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), "stored in InnoDB") || probeFailureOf(err) != state.FailureUnsupported {
		t.Errorf("kept stored in InnoDB: %v", err)
	}
	if !series.Has(flavorMariaDB, 120302, series.Variable, binlogEngineVariable) || series.Has(flavorMariaDB, 110809, series.Variable, binlogEngineVariable) {
		t.Error("servers that may do that are not asked, or others are")
	}
}

// MariaDB 12 has further values of read_only. If they counted as OFF, a replica would be taken for a primary.
func TestNewReadOnlyValuesCountAsReadOnly(t *testing.T) {
	for value, want := range map[string]bool{"0": false, "OFF": false, "1": true, "ON": true, "NO_LOCK": true, "NO_LOCK_NO_ADMIN": true} {
		r := &row{cells: map[string]sql.NullString{"read_only": {String: value, Valid: true}}}
		if got := r.readOnly("read_only"); got != want {
			t.Errorf("%s: %t", value, got)
		}
	}
}

// MariaDB 12 has a retry count per connection, which a rebuilt replica must get back. Older versions must not be sent
// the option. No test server has it, so its column is added to a real status row.
func TestMariaDBRetryCountIsRestored(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	status, err := inSession(t.Context(), p.replica.server, func(ss *session) (*row, error) { return onlySource(ss.replicaStatus(t.Context())) })
	if err != nil {
		t.Fatal(err)
	}
	column := mariadbColumnRenamer.Replace("Master_Retry_Count")
	for shown, want := range map[string]int{"": 0, "10": 10, "100000": 100000, "0": unlimitedRetries, "18446744073709551615": unlimitedRetries} {
		if delete(status.cells, column); shown != "" {
			status.cells[column] = sql.NullString{String: shown, Valid: true}
		}
		c, err := parseMariaDBSourceConfig(status)
		if c = c.WithLongRetry(flavorMariaDB); err != nil || c.RetryCount != want {
			t.Errorf("%q is taken for %d: %v", shown, c.RetryCount, err)
		}
		for version, knows := range map[int]bool{110809: false, 120001: true} {
			text, args, err := mariaDB{version}.changeSourceSQL(c)
			before, _, told := strings.Cut(text, "MASTER_RETRY_COUNT = ?")
			if err != nil || told != (knows && want > 0) || told && args[strings.Count(before, "?")] != want {
				t.Errorf("%q, to %d: %s: %v", shown, version, text, err)
			}
		}
	}
}
