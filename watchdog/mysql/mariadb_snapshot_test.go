package mysql

import (
	"context"
	"testing"
	"time"
)

// A snapshot's position is found although BINLOG_GTID_POS cannot read a binary log with an event larger than
// max_allowed_packet.
func TestMariaDBSnapshotPastLargeEvents(t *testing.T) {
	p := mariaPair(t)
	before, err := inSession(t.Context(), p.source.server, func(ss *session) (string, error) {
		return ss.queryScalar(t.Context(), "read max_allowed_packet", "SELECT @@GLOBAL.max_allowed_packet AS answer")
	})
	if err != nil {
		t.Fatal(err)
	}
	p.source.mustExec(t, "CREATE DATABASE big", "CREATE TABLE big.t (id INT PRIMARY KEY, n INT, b LONGBLOB)",
		"INSERT INTO big.t VALUES (1, 1, REPEAT('x', 700000))", "UPDATE big.t SET n = 2", // has the row twice
		"SET GLOBAL max_allowed_packet = 1048576")
	defer p.source.mustExec(t, "SET GLOBAL max_allowed_packet = "+before, "DROP DATABASE big", "FLUSH BINARY LOGS")
	ss, err := p.source.server.session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer ss.disconnect()
	got, err := ss.snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want, err := ss.queryScalar(context.WithoutCancel(t.Context()), "read gtid_binlog_pos", "SELECT @@GLOBAL.gtid_binlog_pos AS answer")
	if err != nil || got != want {
		t.Errorf("the snapshot is of %q, the log ends at %q, %v", got, want, err)
	}
}

// Reading a large binary log takes longer than a probe's query may.
func TestMariaDBBinlogReadOutlastsQueryTimeout(t *testing.T) {
	source := mariaPair(t).source
	source.mustExec(t, "FLUSH BINARY LOGS")
	file := source.queryValue(t, "SELECT VARIABLE_VALUE FROM information_schema.SESSION_STATUS WHERE VARIABLE_NAME = 'BINLOG_SNAPSHOT_FILE'")
	server := openServer(t, Options{Socket: source.socket, User: "root"})
	ss, err := server.session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer ss.disconnect()

	server.opts.Timeout = time.Nanosecond
	r, err := ss.queryBinlogGTIDPos(t.Context(), "read the position", file, 4)
	if err != nil || r.isNull("answer") {
		t.Errorf("got %v, %v", r, err)
	}
}
