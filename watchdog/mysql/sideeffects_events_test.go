package mysql

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestRepairRefusesIfScheduledEventWouldWrite covers the time in which MySQL's super_read_only is off for a repair.
// Only an event that would write on the replica during that time may prevent the repair.
func TestRepairRefusesIfScheduledEventWouldWrite(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	_, replica := openRepairAccounts(t, p)
	users := "plain@localhost, harmless@localhost, admin@localhost, 'by role'@localhost"
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1)",
		"CREATE USER "+users, "GRANT ALL ON cmp.* TO plain@localhost, 'by role'@localhost", "GRANT CONNECTION_ADMIN ON *.* TO admin@localhost",
		"GRANT harmless@localhost TO plain@localhost", "GRANT admin@localhost TO 'by role'@localhost")
	t.Cleanup(func() {
		if err := errors.Join(execAll(p.source.root, "DROP USER "+users), execAll(p.replica.root, "SET GLOBAL event_scheduler = ON")); err != nil {
			t.Error(err)
		}
	})
	p.waitHealthy(t)
	wroteNothing := p.watchErrantGTIDs(t)
	for _, c := range []struct {
		definer, schedule string
		more              string // a statement to run first
		may               bool
	}{
		{definer: "root@localhost", schedule: "EVERY 1 DAY STARTS '2037-01-01'", may: true},
		{definer: "root@localhost", schedule: "EVERY '1:30' HOUR_MINUTE STARTS NOW() + INTERVAL 30 MINUTE", may: true},
		{definer: "root@localhost", schedule: "AT '2037-01-01'", may: true},
		{definer: "plain@localhost", schedule: "EVERY 5 SECOND STARTS NOW() + INTERVAL 2 SECOND", may: true}, // read_only blocks this definer
		{definer: "root@localhost", schedule: "EVERY 5 SECOND STARTS NOW() + INTERVAL 2 SECOND"},
		{definer: "'by role'@localhost", schedule: "EVERY 5 SECOND STARTS NOW() + INTERVAL 2 SECOND"},
		{definer: "root@localhost", schedule: "AT NOW() + INTERVAL 2 SECOND"},
		{definer: "plain@localhost", schedule: "AT NOW() + INTERVAL 2 SECOND"}, // dropping the completed event is logged
		{definer: "plain@localhost", schedule: "EVERY 5 SECOND STARTS NOW() + INTERVAL 2 SECOND", more: "CREATE PROCEDURE cmp.strong() DELETE FROM cmp.t"},
	} {
		name := c.schedule + " of " + c.definer + " " + c.more
		if c.more != "" {
			p.divergeReplica(t, c.more)
		}
		p.divergeReplica(t, "CREATE DEFINER = "+c.definer+" EVENT cmp.own ON SCHEDULE "+c.schedule+" DO DELETE FROM cmp.t", "DELETE FROM cmp.t")
		p.source.mustExec(t, "UPDATE cmp.t SET v = v + 1")
		p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
		if why, err := replica.RepairBlocker(t.Context()); err != nil || (why == "") != c.may || !c.may && !strings.Contains(why, "event cmp.own") {
			t.Errorf("%s: %q, %v", name, why, err)
		}
		if !c.may {
			if done, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil }); err == nil || IsTransient(err) {
				t.Errorf("%s: %+v, %v", name, done, err)
			}
			p.replica.mustExec(t, "SET GLOBAL event_scheduler = OFF") // as the refusal advises
		}
		p.restoreUntilCaughtUp(t, replica)
		p.checkSameRows(t, "cmp")
		p.replica.mustExec(t, "SET GLOBAL event_scheduler = OFF")
		p.divergeReplica(t, "DROP EVENT cmp.own")
		p.replica.mustExec(t, "SET GLOBAL event_scheduler = ON")
		wroteNothing(name)
	}
}

// watchErrantGTIDs returns a function that fails the test if the replica has gained errant transactions since this
// call. Other tests of the pair may already have left some.
func (p *pair) watchErrantGTIDs(t *testing.T) func(when string) {
	own := func() string {
		return p.replica.queryValue(t, "SELECT COALESCE(REGEXP_SUBSTR(@@GLOBAL.gtid_executed, CONCAT(@@GLOBAL.server_uuid, '[^,]*')), '')")
	}
	before := own()
	return func(when string) {
		t.Helper()
		if now := own(); now != before {
			t.Fatalf("%s: the replica has transactions of its own: %q, before %q", when, now, before)
		}
	}
}

// TestRepairWaitsForEvents checks that writing is cancelled well before an event is due, and resumes after it.
func TestRepairWaitsForEvents(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1)")
	p.waitHealthy(t)
	wroteNothing := p.watchErrantGTIDs(t)
	p.divergeReplica(t, "DELETE FROM cmp.t")
	p.source.mustExec(t, "UPDATE cmp.t SET v = 2")
	p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)

	// The event is created last, because the write below starts only if the event is at least 10 s away.
	p.divergeReplica(t, "CREATE EVENT cmp.own ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 13 SECOND DO DELETE FROM cmp.t")
	due := time.Now().Add(13 * time.Second)
	err := replica.withSession(t.Context(), func(ss *session) error {
		defer ss.disconnect()
		return ss.inUnloggedTransaction(t.Context(), nil, func(ctx context.Context) error {
			return ss.exec(ctx, localChunkTimeout, "take long", "DO SLEEP(60)")
		})
	})
	if left := time.Until(due); !IsTransient(err) || left < 3*time.Second || p.replica.queryValue(t, "SELECT @@GLOBAL.super_read_only") != "1" {
		t.Errorf("%s before the event: %v", left, err)
	}
	if why, err := replica.RepairBlocker(t.Context()); why != "" || err != nil {
		t.Errorf("%q, %v", why, err)
	}
	p.restoreUntilCaughtUp(t, replica)
	if time.Now().Before(due) {
		t.Error("rows were written right before an event was due")
	}
	p.checkSameRows(t, "cmp")
	wroteNothing("repaired")
}
