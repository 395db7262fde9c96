//go:build proof

package method_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/workload"
	"resilver/healing/clone/method"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// These tests clone a primary that runs random DDL. A plain replica then stops at the clone's GTID, and the two must be
// equal. A clone that the method or the tablespace check rejects is taken again, as in a rebuild.

const (
	clonesUnderDDL = 15
	maxRejections  = 15
)

var withoutSyncs = []string{"innodb_flush_log_at_trx_commit=0", "sync_binlog=0"}

// ddlTrial is a primary under DDL, its control replica, and what differs between the engines.
type ddlTrial struct {
	source, control *testServer
	workload        workload.Options
	// clone returns a function that starts a server on the new clone, and returns it with its GTID position.
	clone func(t *testing.T) (start func() (*testServer, string), err error)
	// replicateTo makes the control apply everything up to a position, and no more.
	replicateTo func(position string)
}

// tablesWithoutTablespace runs the check with which a rebuild validates its clone.
func (s *testServer) tablesWithoutTablespace(changed []model.TableName) []string {
	s.t.Helper()
	db, err := mysql.Open(mysql.Options{Socket: s.socket, User: s.root, Timeout: 10 * time.Second, Logger: quiet})
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = db.Disconnect() }()

	missing, err := db.TablesWithoutTablespace(s.t.Context(), changed)
	if err != nil {
		s.t.Fatal(err)
	}
	return missing
}

func (d ddlTrial) run(t *testing.T) {
	seed, _ := strconv.ParseUint(os.Getenv("RESILVER_SEED"), 10, 64)
	var generators []*workload.Generator
	for i := range uint64(2) {
		d.workload.Seed, d.workload.Prefix, d.workload.DDLPercent = seed*2+i, fmt.Sprint("w", i), 50
		generators = append(generators, workload.New(d.source.db, d.workload))
	}

	rejections := 0
	for round := 0; round < clonesUnderDDL+rejections && rejections <= maxRejections; round++ {
		t.Run(strconv.Itoa(round), func(t *testing.T) {
			stopFirst, stopSecond := generators[0].Start(t.Context()), generators[1].Start(t.Context())
			start, cloneErr := d.clone(t)
			for _, err := range []error{stopFirst(), stopSecond()} {
				if err != nil {
					t.Fatal(err)
				}
			}
			if cloneErr != nil {
				rejections++
				t.Logf("rejected: %v", cloneErr)
				return
			}

			clone, position := start()
			if missing := clone.tablesWithoutTablespace(nil); len(missing) > 0 {
				rejections++
				t.Logf("rejected: no tablespace for %v", missing)
				return
			}

			d.replicateTo(position)
			want := d.control.contents()
			want.ExcuseWrongSearchesOf(d.source.contents())
			for _, difference := range clone.contents().Differences(want) {
				t.Errorf("at %s: %s", position, difference)
			}
		})
	}
	if rejections > maxRejections {
		t.Errorf("%d clones were rejected", rejections)
	}
}

func TestMariabackupCloneEqualsAReplicaAtItsGTID(t *testing.T) {
	source := newMaria(t, append(withoutSyncs, "log_bin=binlog", "binlog_format=ROW", "sync_frm=0")...).start().withBackupAccount()
	source.exec("CREATE USER repl@'127.0.0.1' IDENTIFIED BY 'repl'", "GRANT REPLICATION SLAVE ON *.* TO repl@'127.0.0.1'")
	control := newMaria(t, append(withoutSyncs, "sync_frm=0")...).start()
	control.exec(fmt.Sprintf("CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT=%d, MASTER_USER='repl', "+
		"MASTER_PASSWORD='repl', MASTER_USE_GTID=slave_pos", source.port))
	d := newTestDonor(t, source.serverInfo("mariadb", source.version()), nil)
	m := mariabackup(t)

	ddlTrial{
		source: source, control: control, workload: workload.Options{Flavor: "mariadb"},
		clone: func(t *testing.T) (func() (*testServer, string), error) {
			job := newJob(t, d.open)
			copied, err := m.Stage(t.Context(), job, func(int64, int64) {})
			_ = d.served()
			if err == nil {
				err = m.Prepare(t.Context(), job)
			}
			return func() (*testServer, string) { return mariaOn(t, job.CloneDir).start(), copied.ReportedGTIDs }, err
		},
		replicateTo: func(position string) {
			control.exec("START SLAVE UNTIL master_gtid_pos='" + position + "'")
			if control.read("SELECT MASTER_GTID_WAIT('"+position+"', 120)") != "0" {
				t.Errorf("the control did not reach %s", position)
			}
			control.exec("STOP SLAVE")
		},
	}.run(t)
}

func TestCloneEqualsAReplicaAtItsGTID(t *testing.T) {
	source := startDonor(t, withoutSyncs...)
	source.exec("DROP EVENT d.tick")
	control := startReplicaOf(t, source, withoutSyncs...)
	control.exec("STOP REPLICA")
	area := control.data + ".resilver"
	job := method.Job{ID: "r1", StagingArea: area, CloneDir: area + "/new", CommandLine: control.commandLine(),
		Paths: control.paths(t), Tunnel: source.tunnel(cloneUser(t))}

	ddlTrial{
		source: source, control: control, workload: workload.Options{Flavor: "mysql", Engines: []string{"InnoDB"}},
		clone: func(t *testing.T) (func() (*testServer, string), error) {
			t.Cleanup(func() { _ = os.RemoveAll(job.CloneDir) })
			m := newClone(t, time.Minute)
			_, err := m.Stage(t.Context(), job, ignoreProgress)
			return func() (*testServer, string) {
				must(t, m.Prepare(t.Context(), job))
				must(t, testStartClone(t, source, job, nil))
				clone := newTestServer(t, "datadir="+job.CloneDir).start()
				return clone, clone.read("SELECT @@gtid_executed")
			}, err
		},
		replicateTo: func(position string) {
			control.exec("START REPLICA UNTIL SQL_AFTER_GTIDS='" + position + "'")
			if control.read("SELECT WAIT_FOR_EXECUTED_GTID_SET('"+position+"', 120)") != "0" {
				t.Errorf("the control did not reach %s", position)
			}
			control.exec("STOP REPLICA")
		},
	}.run(t)
}

func TestServerNamesTablesWithoutTheirTablespace(t *testing.T) {
	for flavor, newServer := range map[string]func(*testing.T, ...string) *testServer{"mysql": newTestServer, "mariadb": newMaria} {
		t.Run(flavor, func(t *testing.T) {
			s := newServer(t).start()
			s.script(`CREATE DATABASE d; CREATE TABLE d.whole (id INT); CREATE TABLE d.lost (id INT);
				CREATE TABLE d.parts (id INT) PARTITION BY HASH (id) PARTITIONS 2`)()
			s.exec("SHUTDOWN")
			_ = s.cmd.Wait()
			if err := os.Remove(s.data + "/d/lost.ibd"); err != nil {
				t.Fatal(err)
			}
			s.start()

			changed := []model.TableName{{Schema: "d", Table: "whole"}, {Schema: "d", Table: "lost"}, {Schema: "d", Table: "parts"}}
			if got := s.tablesWithoutTablespace(changed); len(got) != 1 || !strings.HasSuffix(got[0], "lost") {
				t.Errorf("got %v", got)
			}
		})
	}
}

// errorReportConn calls onError before it passes on the command with which a recipient reports its error.
type errorReportConn struct {
	net.Conn
	onError func()
}

func (c errorReportConn) Write(b []byte) (int, error) {
	if len(b) > 9 && b[3] == 0 && b[4] == 5 && binary.LittleEndian.Uint32(b[5:]) != 0 {
		c.onError()
	}
	return c.Conn.Write(b)
}

// TestFailedCloneReleasesTheDonorsDDL makes CLONE fail in its page copy, by moving a table to a new schema. An ALTER
// TABLE waits for that stage on the donor.
func TestFailedCloneReleasesTheDonorsDDL(t *testing.T) {
	source := startDonor(t)
	node := startReplicaOf(t, source)
	source.exec("CREATE TABLE d.moved (id INT PRIMARY KEY)", "CREATE TABLE d.altered (id INT PRIMARY KEY)")

	v := &valve{}
	v.limit.Store(8 << 20)
	v.onFull = sync.OnceFunc(func() {
		source.script("CREATE DATABASE n; RENAME TABLE d.moved TO n.moved")()
		v.limit.Store(math.MaxInt64)
	})
	altered := make(chan error, 1)
	startAlter := sync.OnceFunc(func() {
		go func() { _, err := source.db.Exec("ALTER TABLE d.altered ENGINE=InnoDB"); altered <- err }()
		_, _ = source.db.Exec("DO SLEEP(2)")
		if len(altered) > 0 {
			t.Error("the ALTER TABLE did not wait for the clone")
		}
	})
	tunnel := func(ctx context.Context) (net.Conn, error) {
		conn, err := v.wrapDial(source.tunnel(cloneUser(t)))(ctx)
		return errorReportConn{conn, startAlter}, err
	}

	area := node.data + ".resilver"
	job := method.Job{ID: "r1", StagingArea: area, CloneDir: area + "/new", CommandLine: node.commandLine(), Paths: node.paths(t), Tunnel: tunnel}
	if _, err := newClone(t, time.Minute).Stage(t.Context(), job, ignoreProgress); !errors.Is(err, method.ErrCopyFailed) {
		t.Fatalf("the first clone: %v", err)
	}

	select {
	case err := <-altered:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the ALTER TABLE still waits")
	}
	job.CloneDir = area + "/second"
	if _, err := newClone(t, time.Minute).Stage(t.Context(), job, ignoreProgress); err != nil {
		t.Errorf("the second clone: %v", err)
	}
}
