package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

// operation is something that the sidecar's account must be able to do. It is tried on a temporary mysqld, where it can
// do no damage.
type operation struct {
	name string
	do   func(context.Context, *Server) error
}

// firstOperations and lastOperation apply to both engines.
var firstOperations = []operation{
	{"observe", func(ctx context.Context, s *Server) error {
		if obs := s.Observe(ctx); !obs.Reachable {
			return fmt.Errorf("%w: %s", ErrDenied, obs.Err)
		}
		return nil
	}},
	{"size", func(ctx context.Context, s *Server) error { _, err := s.DataBytes(ctx); return err }},
	{"donor", func(ctx context.Context, s *Server) error { _, err := s.MissingForDonor(ctx, "x"); return err }},
	{"retention", func(ctx context.Context, s *Server) error {
		_, _, err := s.BinlogPurgeTime(ctx, "")
		_, also := inSession(ctx, s, func(ss *session) (string, error) {
			logs, err := ss.query(ctx, "list binary logs", "SHOW BINARY LOGS")
			if err != nil {
				return "", err
			}
			return ss.version.gtidsBeforeLog(ctx, ss, logs[len(logs)-1].text("Log_name"))
		})
		return errors.Join(err, also)
	}},
	{"threads", func(ctx context.Context, s *Server) error {
		begun := func(err error) error { // the server here is writable, as if it were promoted
			if errors.Is(err, ErrDenied) || !errors.Is(err, errPromoted) {
				return err
			}
			return s.StartReplica(ctx)
		}
		return errors.Join(s.StartReplica(ctx), s.Reconnect(ctx), begun(s.RestartReplica(ctx)), begun(s.RefetchRelayLogs(ctx, "", func(context.Context) error { return nil })))
	}},
	{"close", func(ctx context.Context, s *Server) error {
		c, err := takeOfflineNow(ctx, s)
		if err != nil {
			return err
		}
		return c.Undo(ctx)
	}},
}

func takeOfflineNow(ctx context.Context, s *Server) (*swapLock, error) {
	before, err := s.AccessState(ctx)
	if err != nil {
		return nil, err
	}
	c, err := s.takeOfflineForSwap(ctx, before)
	if errors.Is(err, ErrDown) { // offline_mode has disconnected the account that set it
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return c, err
}

// takeOfflineAndBringOnline takes the server offline, and then lets clients in again as after a rebuild.
func takeOfflineAndBringOnline(ctx context.Context, s *Server, p Persisted) error {
	c, err := takeOfflineNow(ctx, s)
	if err != nil {
		return err
	}
	c.Release()
	return s.BringOnline(ctx, p, false)
}

var lastOperation = operation{"read-only off", func(ctx context.Context, s *Server) error { return s.RestoreAccess(ctx, AccessState{}) }}

var mysqlOperations = []operation{
	{"contents", func(ctx context.Context, s *Server) error { _, err := s.Contents(ctx); return err }},
	{"objects", func(ctx context.Context, s *Server) error {
		list, err := s.Objects(ctx)
		for _, o := range list {
			if _, wrong := s.ObjectDefinition(ctx, o); wrong != nil && o.Kind != "view" && o.Kind != "event" {
				err = errors.Join(err, wrong)
			}
		}
		return err
	}},
	{"protection", func(ctx context.Context, s *Server) error { _, err := readReadOnlySetting(ctx, s); return err }},
	{"source", func(ctx context.Context, s *Server) error {
		c, err := s.SourceConfig(ctx)
		if err != nil {
			return err
		}
		return s.Attach(ctx, c)
	}},
	{"gtids", func(ctx context.Context, s *Server) error {
		return errors.Join(stopReplica(ctx, s), s.SetGTIDExecuted(ctx, foreignGTIDs()))
	}},
	{"events", func(ctx context.Context, s *Server) error { _, err := s.DisableEvents(ctx); return err }},
	{"clients", func(ctx context.Context, s *Server) error {
		return s.withSession(ctx, func(ss *session) error { return ss.disconnectClients(ctx) })
	}},
	{"persist", func(ctx context.Context, s *Server) error {
		p, err := s.PersistOfflineMode(ctx)
		if err != nil {
			return err
		}
		return takeOfflineAndBringOnline(ctx, s, p)
	}},
}

// readReadOnlySetting reads the setting that WhyNotReadOnlyAtStart falls back on if nothing else makes the server read-only.
func readReadOnlySetting(ctx context.Context, s *Server) (ReadOnlySetting, error) {
	return inSession(ctx, s, func(ss *session) (ReadOnlySetting, error) { return ss.readOnlySetting(ctx) })
}

// stopReplica stops replication with the account of s, as Attach does.
func stopReplica(ctx context.Context, s *Server) error {
	_, err := inSession(ctx, s, func(ss *session) (struct{}, error) {
		return struct{}{}, ss.exec(ctx, stopTimeout, "stop replica", ss.version.syntax().stopReplica)
	})
	return err
}

// The grants are enough for everything, and none of them can be left out.
func TestEveryGrantIsNeeded(t *testing.T) {
	testtier.Integration(t)
	n := startScratchServer(t, "grants", "--event-scheduler=OFF", "--skip-replica-start")
	n.mustExec(t, "CREATE DATABASE t", "CREATE USER gone@localhost", "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=1, SOURCE_USER='x', SOURCE_AUTO_POSITION=1",
		"CREATE DEFINER=gone@localhost EVENT t.e1 ON SCHEDULE EVERY 1 DAY DO SELECT 1", "CREATE EVENT t.e2 ON SCHEDULE EVERY 1 DAY DO SELECT 1",
		"DROP USER gone@localhost", "CREATE TABLE t.a (id INT)", "CREATE TRIGGER t.r BEFORE INSERT ON t.a FOR EACH ROW SET NEW.id=1", "CREATE PROCEDURE t.p() SELECT 1")
	testEveryGrantIsNeeded(t, n, supportedGrants(mysqlSidecarGrants, flavorMySQL, n.version), mysqlOperations, func() {
		n.mustExec(t, "SET GLOBAL offline_mode=OFF", "SET GLOBAL super_read_only=OFF", "SET GLOBAL read_only=OFF", "ALTER EVENT t.e2 ENABLE",
			"ALTER DEFINER=gone@localhost EVENT t.e1 ENABLE")
	})
}

// testEveryGrantIsNeeded runs all operations with all privileges, and then without each privilege in turn. reset
// restores the server's initial state.
func testEveryGrantIsNeeded(t *testing.T, n *node, grants []grant, engineOperations []operation, reset func()) {
	denied := func(omitted string) (out []string) {
		reset()
		n.mustExec(t, "DROP USER IF EXISTS lean@localhost", "CREATE USER lean@localhost IDENTIFIED BY 'x'")
		for _, g := range grants {
			for _, privilege := range splitPrivileges(g.privileges) {
				if privilege+" ON "+g.on != omitted {
					n.mustExec(t, "GRANT "+privilege+" ON "+g.on+" TO lean@localhost")
				}
			}
		}
		s := openServer(t, Options{Socket: n.socket, User: "lean", Password: pw("x"), Timeout: 5 * time.Second})
		defer func() { _ = s.Disconnect() }()
		for _, c := range slices.Concat(firstOperations, engineOperations, []operation{lastOperation}) {
			switch err := c.do(t.Context(), s); {
			case errors.Is(err, ErrDenied), errno(err) == 1095: // ER_KILL_DENIED_ERROR
				out = append(out, c.name)
			case err != nil:
				t.Errorf("without %q: %s: %v", omitted, c.name, err)
			}
		}
		return out
	}
	if failing := denied(""); len(failing) > 0 {
		t.Fatalf("with all grants, denied: %v", failing)
	}
	for _, g := range grants {
		for _, privilege := range splitPrivileges(g.privileges) {
			if failing := denied(privilege + " ON " + g.on); len(failing) == 0 {
				t.Errorf("%s ON %s is not needed", privilege, g.on)
			} else {
				t.Logf("%s ON %s: for %v", privilege, g.on, failing)
			}
		}
	}
}

// splitPrivileges splits a list of privileges. A privilege with a column list counts as one.
func splitPrivileges(list string) []string {
	if strings.Contains(list, "(") {
		return []string{list}
	}
	return strings.Split(list, ", ")
}

func TestGrants(t *testing.T) {
	text, err := grantsText(GrantsOptions{Flavor: "mysql", Account: AccountClone, Name: "o'clone", OSUser: "resilver-donor"})
	if err != nil || text != "CREATE USER IF NOT EXISTS 'o''clone'@'localhost' IDENTIFIED WITH auth_socket AS 'resilver-donor' PASSWORD EXPIRE NEVER;\nGRANT BACKUP_ADMIN ON *.* TO 'o''clone'@'localhost';\n" {
		t.Errorf("%s, %v", text, err)
	}
	for _, flavor := range []string{"mysql", "mariadb"} {
		o := GrantsOptions{Flavor: flavor, Account: AccountSidecar, Name: "x"}
		if _, err := Grants(o); !errors.Is(err, ErrNoPassword) {
			t.Errorf("%s: an account without a password: %v", flavor, err)
		}
		o.Password = pw("p")
		without, err := grantsText(o)
		o.Checksum = true
		with, also := grantsText(o)
		if err != nil || also != nil || with != without+"GRANT SELECT ON *.* TO 'x'@'localhost';\n" {
			t.Errorf("%s: %s, %v, %v", flavor, with, err, also)
		}
	}
	for _, bad := range []GrantsOptions{{Flavor: "mariadb", Account: AccountClone, Name: "x"}, {Flavor: "mysql", Account: "other", Name: "x"}, {Flavor: "mysql", Account: AccountClone}} {
		if _, err := Grants(bad); err == nil {
			t.Errorf("%+v was granted", bad)
		}
	}
}

// grantsText returns the statements of Grants as a script.
func grantsText(o GrantsOptions) (string, error) {
	statements, err := Grants(o)
	if err != nil {
		return "", err
	}
	return strings.Join(statements, ";\n") + ";\n", nil
}
