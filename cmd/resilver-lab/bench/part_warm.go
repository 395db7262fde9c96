package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
)

// warmReads is the number of rows that a client reads as soon as a rebuilt replica passes /replica.
const warmReads = 2000

// firstReadFigures are those of one kind of rebuild.
type firstReadFigures struct {
	label                                                    string
	readyWait, poolMisses, diskRead, meanLatency, p99Latency Figure
}

func newFirstReadFigures(name, label string) firstReadFigures {
	return firstReadFigures{
		label:       label,
		readyWait:   Figure{Name: name + ".wait", Text: "Wait for /replica after the rebuild", Unit: unitSeconds},
		poolMisses:  Figure{Name: name + ".pages", Text: "Buffer pool misses", Unit: unitPages},
		diskRead:    Figure{Name: name + ".bytes", Text: "Read from disk", Unit: unitMegabytes},
		meanLatency: Figure{Name: name + ".mean", Text: "Mean read latency", Unit: unitMicroseconds},
		p99Latency:  Figure{Name: name + ".p99", Text: "99th percentile of read latency", Unit: unitMicroseconds},
	}
}

func (w firstReadFigures) all() []Figure {
	return []Figure{w.poolMisses, w.diskRead, w.meanLatency, w.p99Latency, w.readyWait}
}

var (
	withoutWarmUp = newFirstReadFigures("cold", "without warm-up")
	withWarmUp    = newFirstReadFigures("warm", "with warm-up")
)

func warmUpFigures(*Options) (fs figures) {
	for _, w := range []firstReadFigures{withoutWarmUp, withWarmUp} {
		fs.declare("First reads after a rebuild, "+w.label, w.all()...)
	}
	return fs
}

func warmUpPageRows(*Options) (lines []pageRow) {
	for i, cold := range withoutWarmUp.all() {
		warm := withWarmUp.all()[i]
		lines = append(lines, pageRow{cold.Text + ", " + withoutWarmUp.label, cold}, pageRow{warm.Text + ", " + withWarmUp.label, warm})
	}
	return lines
}

func warmUpGoals(*Options) []goal {
	return []goal{
		{"buffer pool misses with warm-up, relative to without", nil, medianRatio(withWarmUp.poolMisses, withoutWarmUp.poolMisses), 0.1, false, unitRatio},
	}
}

// runWarmUpPart measures the first reads on a rebuilt replica. The table fits into the buffer pool, and the dump lists all of
// it. O_DIRECT keeps the page cache, which holds the fresh clone, from answering for the disk.
func (b *bench) runWarmUpPart(ctx context.Context) error {
	b.PoolMB = max(b.PoolMB, b.DataMB*3/2)
	b.serverOptions = []string{"innodb_flush_method=O_DIRECT", "innodb_buffer_pool_dump_pct=100"}

	return b.withLab(ctx, b.DataMB, func(s *testbed, ctx context.Context) error {
		if err := s.donor.SQL(ctx, "SELECT SUM(touched) FROM lab.bulk"); err != nil {
			return err
		}
		return s.runRounds(ctx, "first reads after a rebuild", s.firstReads(withoutWarmUp, "OFF"), s.firstReads(withWarmUp, "ON"))
	})
}

// firstReads rebuilds the replica with a value for innodb_buffer_pool_load_at_startup, and then reads from it.
func (s *testbed) firstReads(w firstReadFigures, loadAtStartup string) measurement {
	return measurement{s, "rebuild " + w.label, func(ctx context.Context) error {
		if err := appendOption(s.replica.OptionFile(), "innodb_buffer_pool_load_at_startup="+loadAtStartup); err != nil {
			return err
		}
		if _, err := s.rebuildFrom(ctx, s.donor); err != nil {
			return err
		}
		if err := s.timedAction(w.readyWait, s.waitForReplicaEndpoint)(ctx); err != nil {
			return err
		}

		missesBefore, bytesBefore, err := s.readDiskCounters(ctx)
		if err != nil {
			return err
		}
		latencies, err := s.readRandomRows(ctx)
		if err != nil {
			return err
		}
		misses, bytes, err := s.readDiskCounters(ctx)
		if err != nil {
			return err
		}

		var total time.Duration
		for _, latency := range latencies {
			total += latency
		}
		slices.Sort(latencies)
		s.recordValue(w.poolMisses, misses-missesBefore)
		s.recordValue(w.diskRead, (bytes-bytesBefore)/1e6)
		s.recordValue(w.meanLatency, float64(total.Microseconds())/warmReads)
		s.recordValue(w.p99Latency, float64(latencies[warmReads*99/100].Microseconds()))
		return nil
	}}
}

// waitForReplicaEndpoint waits until a load balancer would send reads to the replica.
func (s *testbed) waitForReplicaEndpoint(ctx context.Context) error {
	return lab.Poll(ctx, healTimeout, slowPollInterval, "/replica to pass", func(ctx context.Context) (bool, string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodHead, "http://"+s.replica.HTTPAddress()+"/replica", nil)
		if err != nil {
			return false, err.Error()
		}
		resp, err := new(http.Transport{DisableKeepAlives: true}).RoundTrip(req)
		if err != nil {
			return false, err.Error()
		}
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK, resp.Status
	})
}

// readDiskCounters returns the replica's buffer pool misses, and the bytes that the kernel has read from storage for it.
func (s *testbed) readDiskCounters(ctx context.Context) (misses, bytes float64, err error) {
	process, err := procfs.NewProc(s.replica.PID(lab.Mysqld))
	if err != nil {
		return 0, 0, err
	}
	counters, ioErr := process.IO()
	misses, err = s.sumStatusVariables(ctx, s.replica, "Innodb_buffer_pool_reads")
	return misses, float64(counters.ReadBytes), errors.Join(err, ioErr)
}

// readRandomRows times reads by primary key, of the same rows in every round.
func (s *testbed) readRandomRows(ctx context.Context) ([]time.Duration, error) {
	db, err := s.openReaderPool(s.replica)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	if err := db.PingContext(ctx); err != nil {
		return nil, err
	}

	random := rand.New(rand.NewPCG(1, 1))
	latencies := make([]time.Duration, warmReads)
	for i := range latencies {
		query := fmt.Sprintf("SELECT COUNT(touched) FROM lab.bulk WHERE id = %d", 1+random.IntN(s.sizeMB*lab.RowsPerMB))
		began := time.Now()
		if err := db.QueryRowContext(ctx, query).Scan(new(int)); err != nil {
			return nil, err
		}
		latencies[i] = time.Since(began)
	}
	return latencies, nil
}

// appendOption adds a line to an option file, where it overrides earlier ones.
func appendOption(optionFile, option string) error {
	f, err := os.OpenFile(optionFile, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString("\n" + option + "\n")
	return errors.Join(err, f.Close())
}
