package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// replicationMode is a kind of replication whose effect on commits is measured.
type replicationMode struct {
	id    string // used in figure names
	label string
}

var (
	asynchronous    = replicationMode{id: "async", label: "asynchronous"}
	manualSemiSync  = replicationMode{id: "manual", label: "manual semi-sync"}
	managedSemiSync = replicationMode{id: "managed", label: "managed semi-sync"}

	replicationModes = []replicationMode{asynchronous, manualSemiSync, managedSemiSync}
)

// commitClients is the concurrency at which throughput is measured.
const commitClients = 16

func (m replicationMode) latency() Figure {
	return Figure{Name: "commit.latency." + m.id, Text: "Latency, " + m.label, Unit: unitMicroseconds}
}

func (m replicationMode) throughput() Figure {
	return Figure{Name: "commit.throughput." + m.id, Text: "Throughput, " + m.label, Unit: unitCommitsPerSecond}
}

func commitFigures(*Options) (figs figures) {
	for _, mode := range replicationModes {
		figs.declare("Commits of one client", mode.latency())
	}
	for _, mode := range replicationModes {
		figs.declare(fmt.Sprintf("Commits of %d clients", commitClients), mode.throughput())
	}
	return figs
}

func commitPageRows(opts *Options) (rows []pageRow) {
	for _, figure := range commitFigures(opts) {
		rows = append(rows, pageRow{label: figure.Text, figure: figure})
	}
	return rows
}

// commitGoals requires that managed semi-sync is as fast as manually configured semi-sync, with 5% allowed for noise.
func commitGoals(*Options) []goal {
	return []goal{
		ratioAtMost("latency, managed to manual", managedSemiSync.latency(), manualSemiSync.latency(), 1.05),
		ratioAtLeast("throughput, managed to manual", managedSemiSync.throughput(), manualSemiSync.throughput(), 0.95),
	}
}

var commitSettings = map[string]string{"policy.open_primary": "auto", "policy.failover": "auto"}

// runCommitPart measures commits in each replication mode. It switches one cluster between the modes, so that all of
// them run on the same servers and data.
func (b *bench) runCommitPart(ctx context.Context) error {
	b.result.DataMB = b.SmallMB
	return b.withLab(ctx, b.SmallMB, func(tb *testbed, ctx context.Context) error {
		if err := tb.enterMode(ctx, managedSemiSync); err != nil { // makes resilver load the semi-sync plugins
			return err
		}

		var measurements []measurement
		for _, mode := range replicationModes {
			run := func(ctx context.Context) error { return tb.measureCommits(ctx, mode) }
			measurements = append(measurements, tb.newMeasurement(mode.label, run))
		}
		return tb.runRounds(ctx, "commits", measurements...)
	})
}

// measureCommits records the commit latency of one client and the throughput of many in the given replication mode.
func (tb *testbed) measureCommits(ctx context.Context, mode replicationMode) error {
	if err := tb.enterMode(ctx, mode); err != nil {
		return err
	}
	const acknowledgedCommits = "Rpl_semi_sync_%_yes_tx"
	acksBefore, err := tb.sumStatusVariables(ctx, tb.primary, acknowledgedCommits)
	if err != nil {
		return err
	}

	singleClientRate, err := tb.measureCommitRate(ctx, 1)
	if err != nil {
		return err
	}
	if err := tb.waitForCatchUp(ctx, tb.replica, tb.donor); err != nil {
		return err
	}
	concurrentRate, err := tb.measureCommitRate(ctx, commitClients)
	if err != nil {
		return err
	}

	acksAfter, err := tb.sumStatusVariables(ctx, tb.primary, acknowledgedCommits)
	if err != nil {
		return err
	}
	usedSemiSync := acksAfter > acksBefore
	wantSemiSync := mode != asynchronous
	if usedSemiSync != wantSemiSync {
		return fmt.Errorf("the mode was not in force: replicas acknowledged %.0f commits", acksAfter-acksBefore)
	}

	tb.recordValue(mode.latency(), 1e6/singleClientRate) // in microseconds
	tb.recordValue(mode.throughput(), concurrentRate)
	return nil
}

// measureCommitRate returns the commits per second of clients that insert single rows without a pause.
func (tb *testbed) measureCommitRate(ctx context.Context, clients int) (float64, error) {
	duration := max(tb.Soak, time.Second)
	ctx, cancel := context.WithTimeout(ctx, duration+time.Minute)
	defer cancel()

	var writes ledger.Ledger
	start := time.Now()
	insert := func(ctx context.Context, conn *sql.Conn) error {
		for time.Since(start) < duration {
			write := writes.Begin()
			_, err := conn.ExecContext(ctx, "INSERT INTO lab.commits (at) VALUES ('benchmark')")
			if writes.Record(write, err) != ledger.Acknowledged {
				return err
			}
		}
		return nil
	}

	errs := make([]error, clients)
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() { errs[i] = tb.primary.WithSession(ctx, insert) })
	}
	running.Wait()

	return float64(writes.Totals().Acknowledged) / time.Since(start).Seconds(), errors.Join(errs...)
}

// enterMode switches the cluster to a replication mode, and waits until both replicas use it.
func (tb *testbed) enterMode(ctx context.Context, mode replicationMode) error {
	policy := "manual"
	if mode == managedSemiSync {
		policy = "auto"
	}
	if err := tb.primary.RunResilverJSON(ctx, new(struct{}), "config", "set", "policy.semi_sync="+policy); err != nil {
		return err
	}
	if mode == managedSemiSync {
		return tb.primary.WaitReadyForLosslessFailover(ctx, bootTimeout)
	}

	err := lab.WaitFor(ctx, bootTimeout, "the end of managed semi-sync", func(ctx context.Context) (bool, string) {
		status, err := tb.primary.Status(ctx)
		return err == nil && status.SemiSync == nil, fmt.Sprint(status.SemiSync, err)
	})
	if err != nil {
		return err
	}
	return tb.setSemiSyncManually(ctx, mode == manualSemiSync)
}

// setSemiSyncManually enables or disables semi-sync on all servers with the settings of docs/semi-sync-manual.md, and
// waits until the primary reports the matching number of semi-sync replicas.
func (tb *testbed) setSemiSyncManually(ctx context.Context, enable bool) error {
	setSource := "SET GLOBAL rpl_semi_sync_source_"
	setReplica := "SET GLOBAL rpl_semi_sync_replica_"
	if tb.Engine == lab.MariaDB {
		setSource = "SET GLOBAL rpl_semi_sync_master_"
		setReplica = "SET GLOBAL rpl_semi_sync_slave_"
	}

	enabled := "enabled=OFF"
	wantReplicas := 0.0
	if enable {
		enabled = "enabled=ON"
		wantReplicas = 2
	}

	for _, node := range []*lab.Node{tb.replica, tb.donor} {
		if err := node.ExecSQL(ctx, "STOP REPLICA IO_THREAD", setReplica+enabled, "START REPLICA IO_THREAD"); err != nil {
			return err
		}
	}
	err := tb.primary.ExecSQL(ctx, setSource+"timeout=36000000", setSource+"wait_point=AFTER_SYNC", setSource+enabled)
	if err != nil {
		return err
	}

	return lab.WaitFor(ctx, bootTimeout, "the replicas to reconnect", func(ctx context.Context) (bool, string) {
		connected, err := tb.sumStatusVariables(ctx, tb.primary, "Rpl_semi_sync_%_clients")
		return err == nil && connected == wantReplicas, fmt.Sprint(connected, err)
	})
}
