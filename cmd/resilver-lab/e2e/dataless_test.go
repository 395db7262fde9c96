package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/mysqld"
	"resilver/healing/rows/dataless"
	"resilver/watchdog/model"
	"resilver/watchdog/series/seriestest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// datalessCase runs a tracker on db2, whose primary is dead and was last seen with db1's GTIDs.
type datalessCase struct {
	*errantCase
	stateDir string
	primary  state.Observation
}

type deadPeers struct{}

func (deadPeers) State(context.Context, string) (model.PeerState, error) {
	return model.PeerState{}, errors.New("dead")
}
func (deadPeers) Objects(context.Context, string) ([]string, error) { return nil, errors.New("dead") }

var neverBusy = dataless.Access{Busy: func() bool { return false }}

// tracker starts from what is stored, as a restarted sidecar does.
func (d *datalessCase) tracker() *dataless.Tracker {
	return dataless.New(dataless.Options{
		Node: "db2", Files: &statedir.Dir{Path: d.stateDir, Logger: slog.New(slog.DiscardHandler)}, MaxReportAge: time.Minute, Server: d.own, Peers: deadPeers{},
		LastSeen: func() (mysqld.LastSeen, error) {
			return mysqld.LastSeen{Datadir: d.db2.Datadir, Paths: d.paths, Observation: d.own.Observe(d.Context())}, nil
		},
		View: func() state.View {
			return state.View{Primary: &state.PrimaryRecord{Node: "db1", ServerUUID: d.primary.ServerUUID}}
		},
		Members:          func() []string { return []string{"db1", "db2", "db3"} },
		LastPrimaryGTIDs: func() string { return d.primary.Executed },
		MayChange:        func(string) bool { return true },
		Logger:           slog.New(slog.DiscardHandler),
	})
}

// classified lets a new tracker work on db2's present state, and returns its verdict.
func (d *datalessCase) classified() model.DatalessGTIDs {
	tracker := d.tracker()
	must(d.T, tracker.Step(d.Context(), d.own.Observe(d.Context()), neverBusy))
	return tracker.Current()
}

func (d *datalessCase) write(statements ...string) {
	d.Helper()
	must(d.T, d.db2.ExecSQL(d.Context(), onReplica(d.db2, statements...)...))
}

func (d *datalessCase) lastOwnGTID() string {
	obs := d.own.Observe(d.Context())
	return state.LastGTIDsOf(obs.Executed, obs.ServerUUID)
}

// reset empties db2's binary logs, so that it gives its GTIDs again. The new logs start
// at that number, except on MariaDB, where setting gtid_binlog_state resets them to 1.
func (d *datalessCase) reset(number int) {
	d.Helper()
	if d.db2.Engine() == lab.MariaDB {
		d.write("RESET MASTER", "SET GLOBAL gtid_binlog_state = '"+d.primary.Executed+"'")
		return
	}
	d.write(fmt.Sprintf("%s TO %d", seriestest.ResetLogsStatement(lab.MySQL, d.primary.VersionNumber), number))
}

func purgeBinaryLogs(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.ExecSQL(t.Context(), "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"))
	// MariaDB keeps a log until its checkpoint is written.
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "the binary logs to be purged", func(ctx context.Context) (bool, string) {
		logs, err := n.QueryRows(ctx, "SHOW BINARY LOGS")
		if err != nil || len(logs) == 1 {
			return err == nil, fmt.Sprint(err)
		}
		return false, fmt.Sprint(logs, n.ExecSQL(ctx, "PURGE BINARY LOGS TO '"+logs[len(logs)-1]["Log_name"]+"'"))
	}))
}

// TestDatalessNeverNamesData changes the binary logs in various ways while the sidecar is down. Other nodes skip the
// GTIDs that count as dataless, so these must never include a transaction with data.
func TestDatalessNeverNamesData(t *testing.T) { datalessNeverNamesData(t, newErrantCase) }

func TestDatalessInEncryptedLogsNeverNamesData(t *testing.T) {
	datalessNeverNamesData(t, newEncryptedErrantCase)
}

func datalessNeverNamesData(t *testing.T, newCase func(*testing.T, string) *errantCase) {
	const row = "INSERT INTO lab.faults (note) VALUES ('only here')"
	onEngines(t, func(t *testing.T, engine string) {
		d := &datalessCase{errantCase: newCase(t, engine), stateDir: t.TempDir()}
		d.primary = connectAsRoot(t, d.db1).Observe(t.Context())
		must(t, d.db2.WaitExecuted(t.Context(), d.primary.Executed, time.Minute))
		d.write("STOP REPLICA")

		d.write("FLUSH SLOW LOGS")
		first := d.classified()
		if first.GTIDs != d.lastOwnGTID() || first.Shared != "" {
			t.Fatalf("the verdict on %s is %+v", d.lastOwnGTID(), first)
		}
		running := d.tracker()
		must(t, running.Step(t.Context(), d.own.Observe(t.Context()), neverBusy))
		purgeBinaryLogs(t, d.db2)
		must(t, running.Step(t.Context(), d.own.Observe(t.Context()), neverBusy))
		if got := d.classified(); got != first {
			t.Fatalf("after a purge and a restart of the sidecar the verdict is %+v, want %+v", got, first)
		}
		d.write("ANALYZE TABLE lab.faults")
		second := d.classified()
		if !state.ContainsGTID(second.GTIDs, first.GTIDs) || !state.ContainsGTID(second.GTIDs, d.lastOwnGTID()) {
			t.Fatalf("the verdict was not extended to %s: %+v", d.lastOwnGTID(), second)
		}
		d.write(row, "FLUSH SLOW LOGS")
		if got := d.classified(); got != second {
			t.Fatalf("after a row and a FLUSH the verdict is %+v, want %+v", got, second)
		}

		for _, c := range []struct {
			name     string
			from, to int
			purge    bool
		}{
			{name: "reset to the same file", from: 1, to: 1},
			{name: "reset to a higher file number", from: 1, to: 50},
			{name: "reset to the same file, and purged", from: 1, to: 1, purge: true},
			{name: "reset to a lower file number, and purged", from: 50, to: 1, purge: true},
		} {
			d.reset(c.from)
			d.classified()
			d.write("FLUSH SLOW LOGS")
			verdict := d.classified()
			d.reset(c.to)
			d.write(row)
			if c.purge {
				purgeBinaryLogs(t, d.db2)
			}
			if verdict.GTIDs != d.lastOwnGTID() {
				t.Fatalf("%s: the row is %s, and does not reuse the GTID of %+v", c.name, d.lastOwnGTID(), verdict)
			}
			if stored, checked := d.tracker().Current(), d.classified(); stored.GTIDs != "" || checked.GTIDs != "" {
				t.Errorf("%s: a row counts as no data: %+v, then %+v", c.name, stored, checked)
			}
		}

		// A former primary: the present one has its earlier transactions.
		d.reset(1)
		d.write(row)
		shared := d.lastOwnGTID()
		d.write("FLUSH SLOW LOGS")
		if got := d.classified(); got.GTIDs != "" {
			t.Errorf("a FLUSH hides an errant row: %+v", got)
		}
		d.primary.Executed += "," + shared
		want := model.DatalessGTIDs{GTIDs: d.lastOwnGTID()}
		if engine == lab.MariaDB {
			want.Shared = shared
		}
		if got := d.classified(); got != want {
			t.Errorf("the verdict of a former primary is %+v, want %+v", got, want)
		}
	})
}

// TestDebianUpgradeIsDataless uses the statements as a real server logs them, with random salts.
func TestDebianUpgradeIsDataless(t *testing.T) {
	d := &datalessCase{errantCase: newErrantCase(t, lab.MySQL), stateDir: t.TempDir()}
	d.primary = connectAsRoot(t, d.db1).Observe(t.Context())
	d.write("SET sql_log_bin = 0", "CREATE USER "+debianAccount, "CREATE USER 'app'@'%'")

	const passwords = 40
	d.write("USE mysql", debianUpgrade)
	for i := range passwords {
		d.write(debianPassword(fmt.Sprint("password", i)))
	}
	verdict := d.classified()
	if !strings.HasSuffix(verdict.GTIDs, fmt.Sprint(":1-", passwords+1)) {
		t.Fatalf("the verdict is %+v", verdict)
	}
	d.write(debianPassword("a") + ", 'app'@'%' IDENTIFIED BY 'b'")
	if got := d.classified(); got != verdict {
		t.Errorf("another account's password counts as no data: %+v", got)
	}
}

const (
	debianAccount = "'debian-sys-maint'@'localhost'"
	// debianUpgrade is from the postinst script of mysql-server 9.7.4-2.
	debianUpgrade = "ALTER USER " + debianAccount + " IDENTIFIED WITH 'auth_socket' AS 'root'"
)

func debianPassword(password string) string {
	return "ALTER USER " + debianAccount + " IDENTIFIED WITH caching_sha2_password BY '" + password + "'"
}
