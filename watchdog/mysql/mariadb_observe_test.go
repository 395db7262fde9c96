package mysql

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

func TestMariaDBObserve(t *testing.T) {
	p := mariaPair(t)
	obs := p.waitHealthy(t)
	fmt.Printf("server: mariadb %s\n", obs.Version)
	src := obs.Source()
	if src == nil || src.Host != "127.0.0.1" || src.Port != p.source.port || src.User != "repl" || !src.AutoPosition {
		t.Fatalf("source: %+v", src)
	}
	if !src.Lag.Known || src.Retrieved == "" || src.Channel != "" || src.Delay != 0 || src.Filters != "" {
		t.Errorf("source: %+v", src)
	}
	if obs.Flavor != "mariadb" || obs.VersionNumber < 100600 || obs.ServerID != 2 || obs.ServerUUID != "server-id:2" || !obs.LogBin || obs.GroupMember {
		t.Errorf("server: %+v", obs)
	}
	if !obs.ReadOnly || !obs.SuperReadOnly || obs.OfflineMode || obs.Writable() || len(obs.Attached) != 0 {
		t.Errorf("openness: %+v", obs)
	}
	if want := fmt.Sprintf("127.0.0.1:%d", p.replica.port); obs.Address != want {
		t.Errorf("address %s, want %s", obs.Address, want)
	}
	if strings.TrimSuffix(obs.Datadir, "/") != p.replica.datadir || time.Since(obs.StartedAt) > 10*time.Minute || obs.Replicated == "" {
		t.Errorf("datadir %s, started %s, replicated %s", obs.Datadir, obs.StartedAt, obs.Replicated)
	}
	primary := p.source.server.Observe(t.Context())
	if !primary.Writable() || len(primary.Sources) != 0 || len(primary.Attached) != 1 || primary.Attached[0] != obs.ServerUUID {
		t.Errorf("primary: %+v", primary)
	}
	if src.UUID != primary.ServerUUID || primary.SemiSync.On || primary.SemiSync.RequiredAcks != 1 || primary.Replicated != "" {
		t.Errorf("source uuid %s, semi-sync %+v", src.UUID, primary.SemiSync)
	}
	if n, err := p.source.server.DataBytes(t.Context()); err != nil || n < 10<<20 {
		t.Errorf("data: %d bytes, %v", n, err)
	}
	if d := state.FromObservation(obs).Cause(); d.Class != state.ClassHealthy {
		t.Errorf("%+v", d)
	}
	if n := countProbeStatements(t, p.replica, "information_schema.GLOBAL_STATUS"); n > 5 {
		t.Errorf("observing takes %d statements, want at most 5", n)
	}
}

// A transaction that commits during a probe must not look like one that was replicated without being logged.
func TestMariaDBBusyReplicaReportsNothingAsPurged(t *testing.T) {
	p := mariaPair(t)
	before := p.waitHealthy(t).Purged
	p.replica.mustExec(t, "STOP SLAVE SQL_THREAD")
	p.source.mustExec(t, "BEGIN NOT ATOMIC FOR i IN 1..1000 DO "+
		"INSERT INTO t.a VALUES (4712, 'busy'); DELETE FROM t.a WHERE id = 4712; END FOR; END")
	last := p.source.queryValue(t, "SELECT @@gtid_binlog_pos")
	p.replica.mustExec(t, "START SLAVE SQL_THREAD")

	var probes sync.WaitGroup
	deadline := time.Now().Add(2 * time.Minute)
	for range 4 {
		probes.Go(func() {
			for obs := (state.Observation{}); obs.Replicated != last && time.Now().Before(deadline); {
				if obs = p.replica.server.Observe(t.Context()); obs.Reachable && obs.Purged != before {
					t.Errorf("%q counts as purged, want %q", obs.Purged, before)
				}
			}
		})
	}
	probes.Wait()
	p.waitHealthy(t)
}

func TestMariaDBSemiSync(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.source.mustExec(t, "SET GLOBAL rpl_semi_sync_master_enabled=ON")
	p.replica.mustExec(t, "SET GLOBAL rpl_semi_sync_slave_enabled=ON", "STOP SLAVE IO_THREAD", "START SLAVE IO_THREAD")
	waitFor(t, "the replica to acknowledge", func() bool {
		return p.source.server.Observe(t.Context()).SemiSync == state.SemiSync{On: true, Clients: 1, RequiredAcks: 1,
			SourceVariable: "rpl_semi_sync_master_enabled", ReplicaVariable: "rpl_semi_sync_slave_enabled"} &&
			p.replica.server.Observe(t.Context()).SemiSync.Replica
	})
	p.replica.mustExec(t, "STOP SLAVE IO_THREAD", "SET GLOBAL rpl_semi_sync_slave_enabled=ON") // as a receiver that failed
	if p.replica.server.Observe(t.Context()).SemiSync.Replica {
		t.Error("a replica whose receiver is stopped acknowledges")
	}
	p.source.mustExec(t, "SET GLOBAL rpl_semi_sync_master_timeout=100", "INSERT INTO t.a VALUES (4711, 'alone')")
	if s := p.source.server.Observe(t.Context()).SemiSync; !s.On || !s.FellBackToAsync {
		t.Errorf("the source goes on alone, and says %+v", s)
	}
	p.source.mustExec(t, "SET GLOBAL rpl_semi_sync_master_enabled=OFF", "SET GLOBAL rpl_semi_sync_master_timeout=DEFAULT")
	p.replica.mustExec(t, "SET GLOBAL rpl_semi_sync_slave_enabled=OFF", "STOP SLAVE IO_THREAD", "START SLAVE IO_THREAD")
	p.waitHealthy(t)
}

// After CHANGE MASTER, the server keeps showing the server_id of its previous source. The probe must not report that
// node as the source.
func TestMariaDBReportsOnlyAVerifiedSourceID(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.replica.mustExec(t, "STOP SLAVE")
	pos := p.replica.queryValue(t, "SELECT @@GLOBAL.gtid_slave_pos")
	if src := sourceOf(t, p.replica.server); src.UUID != "server-id:1" {
		t.Errorf("stopped: %q", src.UUID)
	}
	p.replica.mustExec(t, "CHANGE MASTER TO MASTER_PORT=1", "START SLAVE")
	for range 3 {
		if src := sourceOf(t, p.replica.server); src.UUID != "" {
			t.Errorf("told to use another: %q", src.UUID)
		}
	}
	// The server also keeps showing an error from the previous source. That must not verify the new one either.
	p.replica.mustExec(t, "STOP SLAVE", mariaChangeMasterSQL(p.source), "SET GLOBAL gtid_slave_pos='0-1-5000000'", "START SLAVE")
	p.waitForDiagnosis(t, state.ClassUnknown, state.AheadOfSource)
	refused := openServer(t, Options{Socket: p.replica.socket, User: "resilver", Password: pw(sidecarPassword)})
	if src := sourceOf(t, refused); src.UUID != "server-id:1" {
		t.Errorf("refused by it: %q", src.UUID)
	}
	p.replica.mustExec(t, "STOP SLAVE", "CHANGE MASTER TO MASTER_PORT=1")
	for _, s := range []*Server{p.replica.server, refused} {
		if src := sourceOf(t, s); src.UUID != "" || src.Receiver.Errno != 1236 {
			t.Errorf("refused, then told to use another: %+v", src)
		}
	}
	p.replica.mustExec(t, "SET GLOBAL gtid_slave_pos="+quote.Literal(pos), mariaChangeMasterSQL(p.source))
	again := openServer(t, Options{Socket: p.replica.socket, User: "resilver", Password: pw(sidecarPassword)})
	if src := sourceOf(t, again); src.UUID != "" {
		t.Errorf("never seen connected: %q", src.UUID)
	}
	p.replica.mustExec(t, "START SLAVE")
	p.waitHealthy(t)
	if src := sourceOf(t, p.replica.server); src.UUID != "server-id:1" {
		t.Errorf("connected: %q", src.UUID)
	}
}

func sourceOf(t *testing.T, s *Server) state.SourceStatus {
	t.Helper()
	obs := s.Observe(t.Context())
	if !obs.Reachable || len(obs.Sources) != 1 {
		t.Fatalf("%+v", obs)
	}
	return obs.Sources[0]
}

// A probe that lacks the privilege to see something must fail, and not report it as absent.
func TestMariaDBObserveWithoutPrivileges(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	all := []string{"BINLOG ADMIN", "SLAVE MONITOR", "REPLICATION MASTER ADMIN"}
	for i := range all {
		name := fmt.Sprintf("poor%d@localhost", i)
		p.source.mustExec(t, "CREATE USER "+name+" IDENTIFIED BY 'x'")
		for j, right := range all {
			if j != i {
				p.source.mustExec(t, "GRANT "+right+" ON *.* TO "+name)
			}
		}
	}
	p.waitHealthy(t)
	for i, right := range all {
		s := openServer(t, Options{Socket: p.replica.socket, User: fmt.Sprintf("poor%d", i), Password: pw("x")})
		if obs := s.Observe(t.Context()); obs.Reachable || obs.Failure != state.FailureDenied || !strings.Contains(obs.Err, right) {
			t.Errorf("without %s: reachable %v, trouble %q, %s", right, obs.Reachable, obs.Failure, obs.Err)
		}
	}
	p.source.mustExec(t, "DROP USER poor0@localhost, poor1@localhost, poor2@localhost")
	s := openServer(t, Options{Socket: p.replica.socket, User: "nobody", Password: pw("hidden-secret")})
	if obs := s.Observe(t.Context()); obs.Failure != state.FailureDenied || strings.Contains(obs.Err, "hidden-secret") {
		t.Errorf("no account: %q, %s", obs.Failure, obs.Err)
	}
	p.waitHealthy(t)
}
