package mysql

import (
	"fmt"
	"testing"

	"resilver/watchdog/state"
)

// A connection's cached id and version stay correct, and are read again after the server restarts. KILL relies on that
// id.
func TestConnectionIdentityIsCorrectAcrossRestarts(t *testing.T) {
	waitHealthy(t)
	s := openServer(t, Options{Socket: lab.replica.socket, User: "resilver"})
	check := func(when string) {
		t.Helper()
		for range 2 {
			ss, err := s.session(t.Context())
			if err != nil {
				t.Fatalf("%s: %v", when, err)
			}
			r, err := ss.queryRow(t.Context(), "ask", "SELECT CONNECTION_ID() AS id, VERSION() AS version")
			if err != nil {
				t.Fatalf("%s: %v", when, err)
			}
			if r.unsigned("id") != ss.id || r.text("version") != ss.version.text || r.err() != nil {
				t.Errorf("%s: it is %s of a %s, and took itself for %d of a %s", when, r.text("id"), r.text("version"), ss.id, ss.version.text)
			}
			ss.release()
		}
	}
	check("at first")
	lab.replica.stop()
	if err := lab.replica.start(); err != nil {
		t.Fatal(err)
	}
	lab.replica.mustExec(t, "SET GLOBAL super_read_only = ON") // as the other tests find it
	check("after a restart")
	waitHealthy(t)
}

// A session keeps the privileges that its account had when it began, and grants arrive by replication one statement at
// a time. A session that was denied something must therefore not be reused.
func TestNewGrantsApplyToTheNextProbe(t *testing.T) {
	waitHealthy(t)
	lab.replica.execUnlogged(t, "CREATE USER late@localhost IDENTIFIED WITH auth_socket AS 'root'", "GRANT SESSION_VARIABLES_ADMIN ON *.* TO late@localhost")
	defer lab.replica.execUnlogged(t, "DROP USER late@localhost")
	s := openServer(t, Options{Socket: lab.replica.socket, User: "late"})
	if obs := s.Observe(t.Context()); obs.Failure != state.FailureDenied {
		t.Fatalf("without rights: %q %s", obs.Failure, obs.Err)
	}
	lab.replica.execUnlogged(t, "GRANT REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO late@localhost", "GRANT SELECT ON performance_schema.* TO late@localhost")
	if obs := s.Observe(t.Context()); !obs.Reachable {
		t.Errorf("granted: %s", obs.Err)
	}
}

// Disconnect closes a checked-out session that holds the global read lock, and one that is running a statement.
func TestDisconnectClosesSessionsInUse(t *testing.T) {
	waitHealthy(t)
	s := openServer(t, Options{Socket: lab.replica.socket, User: "resilver"})
	holder, err := s.session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.exec(t.Context(), changeTimeout, "lock", "FLUSH TABLES WITH READ LOCK"); err != nil {
		t.Fatal(err)
	}
	busy, err := s.session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- busy.exec(t.Context(), 0, "sleep", "DO SLEEP(60)") }()
	count := func(id uint64) string {
		return lab.replica.queryValue(t, fmt.Sprintf("SELECT COUNT(*) FROM performance_schema.processlist WHERE ID = %d AND (ID = %d OR COMMAND = 'Query')", id, holder.id))
	}
	waitFor(t, "both sessions to be there", func() bool { return count(holder.id) == "1" && count(busy.id) == "1" })
	if err := s.Disconnect(); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil {
		t.Error("the statement under way ended well")
	}
	waitFor(t, "the lock's session to be gone", func() bool { return count(holder.id) == "0" })
	holder.disconnect()
	busy.disconnect()
	// The server may notice a lost client only when it answers.
	_, _ = lab.replica.root.ExecContext(t.Context(), fmt.Sprintf("KILL %d", busy.id))
	waitHealthy(t)
}
