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

// firstReadFigures are the figures of the first reads after a rebuild, either with or without buffer pool warm-up.
type firstReadFigures struct {
	label       string
	readyWait   Figure
	poolMisses  Figure
	diskRead    Figure
	meanLatency Figure
	p99Latency  Figure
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

func (f firstReadFigures) all() []Figure {
	return []Figure{f.poolMisses, f.diskRead, f.meanLatency, f.p99Latency, f.readyWait}
}

var (
	withoutWarmUp = newFirstReadFigures("cold", "without warm-up")
	withWarmUp    = newFirstReadFigures("warm", "with warm-up")
)

func warmUpFigures(*Options) (figs figures) {
	for _, variant := range []firstReadFigures{withoutWarmUp, withWarmUp} {
		figs.declare("First reads after a rebuild, "+variant.label, variant.all()...)
	}
	return figs
}

// warmUpPageRows shows each figure without warm-up directly above the same figure with warm-up.
func warmUpPageRows(*Options) (rows []pageRow) {
	for i, cold := range withoutWarmUp.all() {
		warm := withWarmUp.all()[i]
		rows = append(rows,
			pageRow{cold.Text + ", " + withoutWarmUp.label, cold},
			pageRow{warm.Text + ", " + withWarmUp.label, warm},
		)
	}
	return rows
}

func warmUpGoals(*Options) []goal {
	return []goal{
		ratioAtMost("buffer pool misses with warm-up, relative to without",
			withWarmUp.poolMisses, withoutWarmUp.poolMisses, 0.1),
	}
}

// runWarmUpPart measures the first reads on a rebuilt replica. The table fits into the buffer pool, and the buffer pool
// dump lists all of its pages. The servers use O_DIRECT, because the kernel's page cache holds the fresh clone and
// would otherwise hide the disk reads.
func (b *bench) runWarmUpPart(ctx context.Context) error {
	b.PoolMB = max(b.PoolMB, b.DataMB*3/2)
	b.serverOptions = []string{"innodb_flush_method=O_DIRECT", "innodb_buffer_pool_dump_pct=100"}

	return b.withLab(ctx, b.DataMB, func(tb *testbed, ctx context.Context) error {
		// Load the whole table into the donor's buffer pool.
		if err := tb.donor.ExecSQL(ctx, "SELECT SUM(touched) FROM lab.bulk"); err != nil {
			return err
		}
		return tb.runRounds(ctx, "first reads after a rebuild",
			tb.firstReads(withoutWarmUp, "OFF"), tb.firstReads(withWarmUp, "ON"))
	})
}

// firstReads rebuilds the replica with a value for innodb_buffer_pool_load_at_startup, and measures its first reads.
func (tb *testbed) firstReads(figs firstReadFigures, loadAtStartup string) measurement {
	return tb.newMeasurement("rebuild "+figs.label, func(ctx context.Context) error {
		if err := appendOption(tb.replica.OptionFile(), "innodb_buffer_pool_load_at_startup="+loadAtStartup); err != nil {
			return err
		}
		if _, err := tb.rebuildFrom(ctx, tb.donor); err != nil {
			return err
		}
		if err := tb.timedAction(figs.readyWait, tb.waitForReplicaEndpoint)(ctx); err != nil {
			return err
		}

		missesBefore, bytesBefore, err := tb.readDiskCounters(ctx)
		if err != nil {
			return err
		}
		latencies, err := tb.readRandomRows(ctx)
		if err != nil {
			return err
		}
		missesAfter, bytesAfter, err := tb.readDiskCounters(ctx)
		if err != nil {
			return err
		}

		var total time.Duration
		for _, latency := range latencies {
			total += latency
		}
		slices.Sort(latencies)

		tb.recordValue(figs.poolMisses, missesAfter-missesBefore)
		tb.recordValue(figs.diskRead, (bytesAfter-bytesBefore)/1e6)
		tb.recordValue(figs.meanLatency, float64(total.Microseconds())/warmReads)
		tb.recordValue(figs.p99Latency, float64(latencies[warmReads*99/100].Microseconds()))
		return nil
	})
}

// waitForReplicaEndpoint waits until the replica's /replica health check passes, so that a load balancer would send
// reads to it.
func (tb *testbed) waitForReplicaEndpoint(ctx context.Context) error {
	return lab.Poll(ctx, healTimeout, slowPollInterval, "/replica to pass", func(ctx context.Context) (bool, string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodHead, "http://"+tb.replica.HTTPAddress()+"/replica", nil)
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
func (tb *testbed) readDiskCounters(ctx context.Context) (misses, bytes float64, err error) {
	process, err := procfs.NewProc(tb.replica.PID(lab.Mysqld))
	if err != nil {
		return 0, 0, err
	}
	ioCounters, ioErr := process.IO()
	misses, err = tb.sumStatusVariables(ctx, tb.replica, "Innodb_buffer_pool_reads")
	return misses, float64(ioCounters.ReadBytes), errors.Join(err, ioErr)
}

// readRandomRows times reads by primary key, of the same rows in every round.
func (tb *testbed) readRandomRows(ctx context.Context) ([]time.Duration, error) {
	db, err := tb.openReaderPool(tb.replica)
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
		query := fmt.Sprintf("SELECT COUNT(touched) FROM lab.bulk WHERE id = %d", 1+random.IntN(tb.sizeMB*lab.RowsPerMB))
		start := time.Now()
		if err := db.QueryRowContext(ctx, query).Scan(new(int)); err != nil {
			return nil, err
		}
		latencies[i] = time.Since(start)
	}
	return latencies, nil
}

// appendOption appends a line to a MySQL option file. The line overrides earlier values of the same option.
func appendOption(optionFile, option string) error {
	f, err := os.OpenFile(optionFile, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString("\n" + option + "\n")
	return errors.Join(err, f.Close())
}
