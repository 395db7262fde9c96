package mysql

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

func TestMariaDBTakeOfflineDisconnectsClients(t *testing.T) {
	p := mariaPair(t)
	client, err := p.replica.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	if _, err := client.ExecContext(t.Context(), "SET @x = 1"); err != nil {
		t.Fatal(err)
	}
	login, err := (&net.Dialer{}).DialContext(t.Context(), "unix", p.replica.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer login.Close() //nolint:errcheck // nothing was written
	greeting := make([]byte, 1024)
	if _, err := login.Read(greeting); err != nil {
		t.Fatal(err)
	}
	p.takeOfflineAndUndo(t, func() {
		if err := client.PingContext(t.Context()); err == nil {
			t.Error("a client's session is still there")
		}
		_ = login.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := login.Read(greeting); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a session that was just logging in was ended: %v", err)
		}
	})
}

// On MariaDB, read_only does not stop an administrator who promotes the server.
func TestMariaDBPromotedWhileOffline(t *testing.T) {
	p := mariaPair(t)
	p.testPromotionWhileOffline(t)
	p.replica.mustExec(t, "SET GLOBAL read_only=ON", "START REPLICA")
	p.waitHealthy(t)
}

func TestMariaDBPromotedBeforeTakeOffline(t *testing.T) {
	p := mariaPair(t)
	p.testPromotionBeforeOffline(t)
	p.replica.mustExec(t, "SET GLOBAL read_only=ON", "START REPLICA")
	p.waitHealthy(t)
}

// If a session blocks TakeOffline, it gives up and leaves everything as it was. Undo makes a server that was writable
// before writable again.
func TestMariaDBBlockedTakeOfflineIsUndone(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	s := p.replica.server
	p.replica.mustExec(t, "SET GLOBAL read_only=OFF")
	// Sessions of resilver's own account are not killed, so one of them can act as the blocker.
	p.replica.execUnlogged(t, "GRANT LOCK TABLES, SELECT ON t.* TO resilver@localhost")
	holder := openServer(t, Options{Socket: p.replica.socket, User: "resilver", Password: pw(sidecarPassword)})
	conn, err := holder.db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.ExecContext(t.Context(), "LOCK TABLES t.a WRITE"); err != nil {
		t.Fatal(err)
	}
	defer discard(conn)
	before, err := s.AccessState(t.Context())
	if err != nil || before.ReadOnly {
		t.Fatal(before, err)
	}
	p.checkTakeOfflineTimesOut(t, conn, before)
	before, err = s.AccessState(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.takeOfflineForSwap(t.Context(), before)
	if err != nil {
		t.Fatal(err)
	}
	if now, err := s.AccessState(t.Context()); err != nil || !now.ReadOnly {
		t.Errorf("%+v, %v", now, err)
	}
	if err := c.Undo(t.Context()); err != nil {
		t.Error(err)
	}
	if now, err := s.AccessState(t.Context()); err != nil || now.ReadOnly {
		t.Errorf("%+v, %v", now, err)
	}
	p.replica.execUnlogged(t, "REVOKE LOCK TABLES, SELECT ON t.* FROM resilver@localhost")
	p.replica.mustExec(t, "SET GLOBAL read_only=ON", "START SLAVE")
	p.waitHealthy(t)
}

// The option files' value of read_only is known only until a statement sets the variable.
func TestMariaDBStartsReadOnly(t *testing.T) {
	testtier.Integration(t)
	for _, c := range []struct {
		line string
		set  []string
		want string
	}{
		{"read_only=ON", nil, ""},
		{"read_only=OFF", nil, "no option file sets read_only=ON; add that line under [mariadbd]"},
		{"", nil, "no option file sets read_only=ON; add that line under [mariadbd]"},
		{"read_only=ON", []string{"SET GLOBAL read_only=ON"}, "no option file sets read_only=ON; add that line under [mariadbd]"},
	} {
		n := mariaNode(t, "reads", 3, c.line, "skip_networking=ON")
		if err := n.initMariaDBDatadir(); err != nil {
			t.Fatal(err)
		}
		if err := n.start(); err != nil {
			t.Fatal(err)
		}
		n.mustExec(t, append(c.set, "DO 1")...)
		if got, err := n.server.WhyNotReadOnlyAtStart(t.Context()); err != nil || got != c.want {
			t.Errorf("%q, then %v: %q, %v", c.line, c.set, got, err)
		}
		if c.line == "read_only=ON" && c.set == nil {
			checkReadOnlyOriginSurvivesOffline(t, n)
		}
		n.killProcess()
	}
}

// checkReadOnlyOriginSurvivesOffline takes the server offline and back online. It must still report an option file as
// the origin of read_only, or the next rebuild would be refused.
func checkReadOnlyOriginSurvivesOffline(t *testing.T, n *node) {
	ctx := t.Context()
	before, err := n.server.AccessState(ctx)
	if err != nil {
		t.Fatal(err)
	}
	c, err := n.server.takeOfflineForSwap(ctx, before)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Undo(ctx); err != nil {
		t.Fatal(err)
	}
	if err := n.server.BringOnline(ctx, Persisted{}, false); err != nil {
		t.Fatal(err)
	}
	if err := n.server.BringOnline(ctx, Persisted{"read_only": nil}, false); err == nil {
		t.Error("what MariaDB cannot persist was taken for restored")
	}
	p, err := readReadOnlySetting(ctx, n.server)
	if err != nil || !p.ByOptionFile() || p.Path == "" {
		t.Errorf("%+v, %v", p, err)
	}
}
