package method_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

// testStartClone validates a MySQL clone of source as a rebuild does, and calls inspect on the temporary mysqld.
func testStartClone(t *testing.T, source *testServer, job method.Job, inspect func(context.Context, *mysql.Server) error) error {
	t.Helper()
	_, err := sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: job.StagingArea, BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, DonorExecuted: source.read("SELECT @@GLOBAL.gtid_executed"),
		Connect: func(socket string) (*mysql.Server, error) {
			return mysql.Open(mysql.Options{Socket: socket, User: source.root, Timeout: 10 * time.Second, Logger: quiet})
		},
		Inspect: inspect,
	})
	return err
}

// TestCloneTakenInTheMiddleOfDDLIsReadable takes a clone that ends in the middle of a RENAME TABLE, which its recovery
// rolls back. The tables' names are encoded in their file names.
func TestCloneTakenInTheMiddleOfDDLIsReadable(t *testing.T) {
	const tables, maxClones = 40, 20
	source := startDonor(t, "innodb_flush_log_at_trx_commit=0", "sync_binlog=0")
	node := startReplicaOf(t, source)
	node.exec("STOP REPLICA")

	renames := []string{"d.é0 TO d.spare"}
	for i := range tables {
		source.exec(fmt.Sprintf("CREATE TABLE d.é%d (id INT PRIMARY KEY)", i), fmt.Sprintf("INSERT INTO d.é%d VALUES (%[1]d)", i))
		if i > 0 {
			renames = append(renames, fmt.Sprintf("d.é%d TO d.é%d", i, i-1))
		}
	}
	rotate := fmt.Sprintf("RENAME TABLE %s, d.spare TO d.é%d", strings.Join(renames, ", "), tables-1)

	cloning, cloned := context.WithCancel(t.Context())
	defer cloned()
	rotated := make(chan error, 1)
	go func() {
		var err error
		for err == nil && cloning.Err() == nil {
			_, err = source.db.Exec(rotate)
		}
		rotated <- err
	}()

	area := node.data + ".resilver"
	job := method.Job{ID: "r1", StagingArea: area, CloneDir: area + "/new", CommandLine: node.commandLine(), Paths: node.paths(t), Tunnel: source.tunnel(cloneUser(t))}
	for clones := 0; !exists(job.CloneDir + "/d/spare.ibd"); clones++ {
		if clones == maxClones {
			t.Fatal("no clone ended in the middle of the statement")
		}
		must(t, os.RemoveAll(job.CloneDir))
		_, err := newClone(t, time.Minute).Stage(t.Context(), job, ignoreProgress)
		must(t, err)
	}
	cloned()
	must(t, <-rotated)

	must(t, testStartClone(t, source, job, func(ctx context.Context, db *mysql.Server) error { return db.CheckTablesReadable(ctx) }))

	clone := newTestServer(t, "datadir="+job.CloneDir).start()
	var got, want []string
	first, _ := strconv.Atoi(clone.read("SELECT id FROM d.é0"))
	for i := range tables {
		got = append(got, clone.read(fmt.Sprintf("SELECT id FROM d.é%d", i)))
		want = append(want, strconv.Itoa((first+i)%tables))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the tables hold %v, which no whole RENAME TABLE leaves", got)
	}
}
