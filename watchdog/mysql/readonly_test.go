package mysql

import (
	"errors"
	"testing"

	"resilver/watchdog/sys/testtier"
)

func TestSetReadOnlyYieldsOnlyToPromotion(t *testing.T) {
	testtier.Integration(t)
	n := startOwnMySQL(t, "former")
	n.testSetReadOnly(t, "super_read_only")
}

func TestMariaDBSetReadOnlyYieldsOnlyToPromotion(t *testing.T) {
	n := mariaNode(t, "former", 7)
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	n.testSetReadOnly(t, "read_only")
}

// testSetReadOnly checks that SetReadOnly works on a server that merely started writable, even with active clients, and
// that it yields once a statement has made the server writable.
func (n *node) testSetReadOnly(t *testing.T, variable string) {
	ctx := t.Context()
	n.mustExec(t, "CREATE DATABASE t", "CREATE TABLE t.a (id INT PRIMARY KEY)", "CREATE TABLE t.b (id INT PRIMARY KEY)", "CREATE USER app@localhost", "GRANT ALL ON t.* TO app@localhost")
	for _, work := range [][]string{{"START TRANSACTION", "INSERT INTO t.a VALUES (1)"}, {"LOCK TABLES t.b WRITE", "INSERT INTO t.b VALUES (1)"}} {
		app, err := n.connectAs(t, "app").Conn(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer app.Close()
		for _, text := range work {
			if _, err := app.ExecContext(ctx, text); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := n.server.SetReadOnly(ctx, false); err != nil {
		t.Fatal(err)
	}
	if got := n.queryValue(t, "SELECT @@GLOBAL.read_only + @@GLOBAL."+variable); got != "2" {
		t.Errorf("it is not closed: %s", got)
	}
	waitFor(t, "the killed sessions to end", func() bool {
		return n.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'app'") == "0"
	})
	if err := n.server.SetReadOnly(ctx, false); err != nil || n.queryValue(t, "SELECT @@GLOBAL.read_only") != "1" {
		t.Errorf("closed again, it is open: %v", err)
	}
	n.mustExec(t, "SET GLOBAL read_only=OFF")
	if err := n.server.SetReadOnly(ctx, false); !errors.Is(err, errMadeWritable) || n.queryValue(t, "SELECT @@GLOBAL.read_only") != "0" {
		t.Errorf("a server that is promoted was closed: %v", err)
	}
}

// TestReplicasStayAttached checks that disconnecting the clients does not disconnect the replicas.
func TestReplicasStayAttached(t *testing.T) {
	for _, p := range []*pair{&lab.pair, mariaPair(t)} {
		p.waitHealthy(t)
		const dump = "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'"
		before := p.source.queryValue(t, dump)
		if err := p.source.server.withSession(t.Context(), func(ss *session) error { return ss.disconnectClients(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		if after := p.source.queryValue(t, dump); after != before || before == "" {
			t.Errorf("the replica's session was %s and is %s", before, after)
		}
	}
}
