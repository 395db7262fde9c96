//go:build proof

package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

const segmentsInAMonth = 30 * 24 * 60

// memoryDir returns a directory in which a month of segments can be flushed quickly.
func memoryDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "resilver-test-")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// writeMonth stores a timeline that ends now in the directory of a store. segment returns the content of each minute.
func writeMonth(t *testing.T, dir string, info backup.TimelineInfo, segment func(minutesAgo int, s *backup.Segment) []byte) {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o700))
	repo, err := backup.Open(config.Backup{Store: dir})
	must(t, err)
	now := time.Now().Truncate(time.Second)
	info.Number, info.Started = 1, state.StampOf(now.Add(-segmentsInAMonth*time.Minute))
	timeline, err := repo.StartTimeline(t.Context(), info)
	must(t, err)

	for ago := segmentsInAMonth - 1; ago >= 0; ago-- {
		s := backup.Segment{After: timeline.Last.After, Until: state.StampOf(now.Add(-time.Duration(ago) * time.Minute)), Gapless: true}
		log := segment(ago, &s)
		must(t, timeline.Append(t.Context(), s, func(w io.Writer) error {
			_, err := w.Write(log)
			return err
		}))
	}
}

// copyBackupForEachDay stores the newest backup again as the scheduled one of each day of the last month.
func (c *s3Lab) copyBackupForEachDay(t *testing.T) backup.Manifest {
	t.Helper()
	cfg := c.server.Config(s3Prefix)
	cfg.Age = config.Age{IdentityFile: c.identityFile, AllowPlaintext: true}
	b, err := backup.Find(t.Context(), cfg, c.backup)
	must(t, err)
	dir := t.TempDir()
	m, err := b.Unpack(t.Context(), dir, nil)
	must(t, err)

	for day := range 30 {
		m.Taken = state.StampOf(time.Now().AddDate(0, 0, -day).Add(-time.Hour))
		m.ID, m.Scheduled = m.Taken.UTC().Format("20060102-150405")+"-COPIED", true
		_, err := b.Repository().Save(t.Context(), dir, m, nil)
		must(t, err)
	}
	return m
}

// TestRequestsOfAnIdleCluster adds up a day's requests from those of each activity, on a store with a month of segments
// and of backups. The archive runs at twelve times its usual pace, and so do the listings that depend on it.
func TestRequestsOfAnIdleCluster(t *testing.T) {
	const interval, rounds = 5 * time.Second, 30
	t.Parallel()
	c := upWithS3(t, lab.Options{}, memoryDir(t), map[string]string{"backup.keep": "29d", "backup.archive_interval": interval.String()})
	db2 := c.Node(2)
	c.takeBackup(t)
	m := c.copyBackupForEachDay(t)
	executed, err := gtidset.Parse(m.Executed)
	must(t, err)
	writeMonth(t, c.server.Path(s3Prefix), backup.TimelineInfo{Cluster: m.Cluster, ClusterID: m.ClusterID, Start: executed},
		func(int, *backup.Segment) []byte { return nil })

	count := func(activity string, work func()) int {
		c.proxy.ResetCounts()
		work()
		total := c.proxy.Total()
		t.Logf("%s: %d requests for %d kB: %v", activity, total.Requests, total.ResponseBytes/1000, c.proxy.Counts())
		return int(total.Requests)
	}

	reload := func(keys map[string]string, nodes ...*lab.Node) {
		for _, n := range nodes {
			must(t, errors.Join(n.SetConfig(keys), n.Signal(lab.Sidecar, syscall.SIGHUP)))
		}
	}

	slot := time.Now().UTC().Add(150 * time.Second).Truncate(time.Minute)
	count("the start of the archive, which is not part of a day", func() {
		reload(map[string]string{"backup.archive_binlogs": "true", "backup.schedule": fmt.Sprintf(`"%d * * * *"`, slot.Minute())}, c.Nodes...)
		c.awaitStatusWith(t, 2*time.Minute, "HEALTHY", "restorable from")
		time.Sleep(time.Until(slot) - time.Second)
	})
	daily := count("a scheduled backup and the expiry of a day, with the archive's rounds meanwhile", func() {
		must(t, lab.WaitFor(t.Context(), 4*time.Minute, "the expiry", func(context.Context) (bool, string) {
			_, err := os.Stat(c.server.Path(s3Prefix + "/binlogs-" + m.ClusterID + "-0001/000001400.json"))
			return err != nil, "the segments of the first day remain"
		}))
		time.Sleep(4 * interval)
	})

	var segments atomic.Int32
	c.proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op == "PutObject" && strings.Contains(r.Key, ".binlog.zst") {
			segments.Add(1)
		}
		r.Forward(w)
	})
	routine := count(strconv.Itoa(rounds)+" idle rounds", func() { time.Sleep(rounds * interval) })
	routine = routine * 24 * 60 / max(1, int(segments.Load()))

	// The archive now pauses, so that its requests are not counted twice.
	reload(map[string]string{"backup.archive_interval": "1h"}, c.Nodes...)
	for c.proxy.Total().Requests > 0 {
		c.proxy.ResetCounts()
		time.Sleep(4 * interval)
	}
	probe := count("a probe", func() { runResilver(t, db2, "doctor") })
	test := count("a restore test", func() { requireResult(t, db2, 0, nil, "backup", "test", "--follow") })
	time.Sleep(4 * interval)
	keys := count("a check of the keys, with all else that a sidecar does at its start", func() {
		restartSidecar(t, c.Cluster, c.Node(3))
		time.Sleep(4 * interval)
	})
	c.awaitStatusWith(t, time.Minute, "HEALTHY", "restorable from")

	// Each node probes every hour, and so does the archiver.
	const listing = 2 // a replica's hourly one: the directories, and the backups
	total := routine + daily + test + 24*(len(c.Nodes)+1)*probe + (len(c.Nodes)-1)*(4*keys+24*listing)
	t.Logf("a day with a restore test has %d requests, %d of them for the archive and the listings", total, routine)
	if total >= 10_000 {
		t.Error("the limit is 10,000")
	}
}

// TestRecentMatchInAMonthOfTransactions searches a timeline in which every minute has transactions.
func TestRecentMatchInAMonthOfTransactions(t *testing.T) {
	server := storetest.Start(t, storetest.Options{Dir: memoryDir(t)})
	proxy := server.Proxy()
	log, err := os.ReadFile("../../../watchdog/mysql/binlog/testdata/segments/mariadb.binlog")
	must(t, err)
	withoutMatch := []byte(strings.ReplaceAll(string(log), "orders", "others"))

	writeMonth(t, server.Path("p"), backup.TimelineInfo{Cluster: "lab", ClusterID: "id"}, func(ago int, s *backup.Segment) []byte {
		s.After, err = gtidset.Parse("0-1-" + strconv.Itoa(19*(segmentsInAMonth-ago)))
		must(t, err)
		s.Transactions, s.Commits = 19, []backup.Commits{{Second: s.Until.Unix() - 1, Count: 19}}
		if ago == 59 {
			return log
		}
		return withoutMatch
	})

	for _, latency := range []time.Duration{0, 50 * time.Millisecond} {
		proxy.SetLatency(latency)
		proxy.ResetCounts()
		cfg := proxy.Config("p")
		ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
		search := exec.CommandContext(ctx, binary, "backup", "transactions", "--match", "DELETE store.orders",
			"--from", cfg.Store, "--s3-endpoint", cfg.S3.Endpoint, "--s3-region", "us-east-1")
		search.Env = []string{"AWS_ACCESS_KEY_ID=" + server.AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + server.SecretKey}
		search.Cancel = func() error { return search.Process.Signal(os.Interrupt) }
		stdout, err := search.StdoutPipe()
		must(t, err)
		began := time.Now()
		must(t, search.Start())

		var output string
		requests := 0
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if output += lines.Text() + "\n"; requests == 0 && strings.Contains(lines.Text(), "DELETE store.orders") {
				requests = int(proxy.Total().Requests)
				t.Logf("with %s of latency, the match came after %s and %d requests", latency, time.Since(began), requests)
				interrupt()
			}
		}
		interrupt()
		_ = search.Wait()
		hasAdvice := strings.Contains(output, " --before 0-1-23\n") && strings.HasSuffix(output, " 0-1-23 > undo.sql\n")
		if requests == 0 || requests > 200 || !hasAdvice {
			t.Errorf("after %d requests, the output is:\n%s", requests, output)
		}
	}
}
