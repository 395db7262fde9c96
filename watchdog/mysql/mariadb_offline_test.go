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
	p.closeAndUndo(t, func() {
		if err := client.PingContext(t.Context()); err == nil {
			t.Error("a client's session is still there")
		}
		_ = login.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := login.Read(greeting); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a session that was just logging in was ended: %v", err)
		}
	})
}

// Here read_only never held a promoter anyway.
func TestMariaDBPromotedWhileOffline(t *testing.T) {
	p := mariaPair(t)
	p.promotedWhileClosed(t)
	p.replica.mustExec(t, "SET GLOBAL read_only=ON", "START REPLICA")
	p.waitHealthy(t)
}

func TestMariaDBPromotedBeforeTakeOffline(t *testing.T) {
	p := mariaPair(t)
	p.promotedBeforeClosing(t)
	p.replica.mustExec(t, "SET GLOBAL read_only=ON", "START REPLICA")
	p.waitHealthy(t)
}

// Something holds the server up: closing gives up, and all is as before. A
// writable server that was closed is opened again.
func TestMariaDBBlockedTakeOfflineIsUndone(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	s := p.replica.server
	p.replica.mustExec(t, "SET GLOBAL read_only=OFF")
	// A session of our own account is not ended, so that it can be in the way.
	p.replica.execUnlogged(t, "GRANT LOCK TABLES, SELECT ON t.* TO resilver@localhost")
	holder := open(t, Options{Socket: p.replica.socket, User: "resilver", Password: pw(sidecarPassword)})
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
	p.closeInVain(t, conn, before)
	before, err = s.AccessState(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.TakeOffline(t.Context(), before)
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

// What the option files say is known until a statement says something.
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
		if got, err := n.server.StartsReadOnly(t.Context()); err != nil || got != c.want {
			t.Errorf("%q, then %v: %q, %v", c.line, c.set, got, err)
		}
		if c.line == "read_only=ON" && c.set == nil {
			checkReadOnlyOriginSurvivesOffline(t, n)
		}
		n.killProcess()
	}
}

// checkReadOnlyOriginSurvivesOffline closes the server and opens it: the server still knows that
// its option file says read_only, or the next rebuild would be refused.
func checkReadOnlyOriginSurvivesOffline(t *testing.T, n *node) {
	ctx := t.Context()
	before, err := n.server.AccessState(ctx)
	if err != nil {
		t.Fatal(err)
	}
	c, err := n.server.TakeOffline(ctx, before)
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
