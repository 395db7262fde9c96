package mysqlsim_test

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"resilver/watchdog/mysql/mysqlsim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func forEachEngine(t *testing.T, test func(*lab)) {
	t.Helper()
	for _, engine := range []mysqlsim.Engine{mysqlsim.MySQL, mysqlsim.MariaDB} {
		t.Run(string(engine), func(t *testing.T) { test(&lab{T: t, engine: engine}) })
	}
}

func (n *node) simulated() *mysqlsim.Server { return n.process.(*mysqlsim.Server) }

func TestHooksInjectFaults(t *testing.T) {
	forEachEngine(t, func(l *lab) {
		n := l.newNode()
		n.process.Kill()
		unknown := make(chan string, 1)
		server, err := mysqlsim.Start(l.engine, []string{"--defaults-file=" + filepath.Join(n.dir, "my.cnf")}, mysqlsim.Hooks{
			Before: func(s mysqlsim.Statement) error {
				if s.Changes && s.Text == insertSQL(1) {
					return &mysqlsim.Error{Number: 1205}
				}
				return nil
			},
			After: func(s mysqlsim.Statement, _ error) error {
				if s.Text == insertSQL(2) {
					return mysqlsim.ErrDisconnect
				}
				return nil
			},
			Unknown: func(text string, _ error) { unknown <- text },
		})
		l.must(err)
		defer server.Kill()

		is(l, "an injected error", n.try(insertSQL(1)), 1205)
		is(l, "a lost reply", n.try(insertSQL(2)), lostConnection)
		is(l, "the rows", fmt.Sprint(server.Rows()), "[2]")
		is(l, "an unknown variable", n.try("SELECT @@no_such_variable"), 1235)
		is(l, "its report", <-unknown, "SELECT @@no_such_variable")
	})
}

func TestCloneGivesADatadirThatCanReplicate(t *testing.T) {
	forEachEngine(t, func(l *lab) {
		primary, donor := l.newPair()
		becomes(l, "the donor's GTIDs", donor.executed, primary.gtids(1))
		conn, err := net.Dial("unix", donor.socket())
		l.must(err)
		recipient := l.newNode()
		staging := filepath.Join(recipient.dir, "staging")
		gtids, err := mysqlsim.Clone(conn, staging)
		l.must(err)
		is(l, "the GTIDs", gtids, primary.gtids(1))

		recipient.process.Kill()
		recipient.start("--datadir=" + staging)
		is(l, "it has the donor's source", recipient.simulated().State().Channel != nil, l.isMySQL())
		recipient.replicate(primary.asSource())
		primary.insert(2)
		becomes(l, "the rows", recipient.rows, "1 2")
	})
}

func TestAcknowledgedCommitsSurviveAKillOnBothServers(t *testing.T) {
	forEachEngine(t, func(l *lab) {
		primary, replica := l.newNode(), l.newNode()
		l.must(replica.SetSemiSyncReplica(l.Context(), true))
		replica.replicate(primary.asSource())
		l.must(primary.SetSemiSyncSource(l.Context(), 1))
		primary.exec("SET GLOBAL max_binlog_size = 4096")

		const writers = 4
		var acknowledged sync.Map
		var group sync.WaitGroup
		for first := range writers {
			group.Go(func() {
				for id := first; <-primary.startInsert(id) == 0; id += writers {
					acknowledged.Store(int64(id), true)
				}
			})
		}
		becomes(l, "enough rows", func() bool { return len(primary.simulated().Rows()) > 100 }, true)
		primary.process.Kill()
		group.Wait()
		becomes(l, "unapplied transactions", func() int { return replica.simulated().State().Channel.Unapplied }, 0)

		primary.start()
		for id := range acknowledged.Range {
			is(l, fmt.Sprint("both have row ", id), primary.simulated().HasRow(id.(int64)) && replica.simulated().HasRow(id.(int64)), true)
		}
		is(l, "the log has rotated", strings.Count(primary.value("SHOW BINARY LOGS"), " ") > 2, true)
		becomes(l, "the GTIDs", replica.executed, primary.executed())
		is(l, "the rows", replica.rows(), primary.rows())
	})
}
