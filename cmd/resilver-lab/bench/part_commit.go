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

// replicationMode is one way to replicate whose commits are measured.
type replicationMode struct {
	id, label string
}

var (
	asynchronous    = replicationMode{id: "async", label: "asynchronous"}
	manualSemiSync  = replicationMode{id: "manual", label: "hand-made semi-sync"}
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

func commitFigures(*Options) (fs figures) {
	for _, mode := range replicationModes {
		fs.declare("Commits of one client", mode.latency())
	}
	for _, mode := range replicationModes {
		fs.declare(fmt.Sprintf("Commits of %d clients", commitClients), mode.throughput())
	}
	return fs
}

func commitPageRows(o *Options) (lines []pageRow) {
	for _, f := range commitFigures(o) {
		lines = append(lines, pageRow{label: f.Text, figure: f})
	}
	return lines
}

// commitGoals allow 5% for noise.
func commitGoals(*Options) []goal {
	return []goal{
		{text: "latency, managed to hand-made", value: medianRatio(managedSemiSync.latency(), manualSemiSync.latency()), limit: 1.05, unit: unitRatio},
		{text: "throughput, managed to hand-made", value: medianRatio(managedSemiSync.throughput(), manualSemiSync.throughput()), limit: 0.95, atLeast: true, unit: unitRatio},
	}
}

var commitSettings = map[string]string{"policy.open_primary": "auto", "policy.failover": "auto"}

// runCommitPart changes one cluster between the modes, so that all of them run on the same servers and data.
func (b *bench) runCommitPart(ctx context.Context) error {
	b.result.DataMB = b.SmallMB
	return b.withLab(ctx, b.SmallMB, func(s *testbed, ctx context.Context) error {
		if err := s.enterMode(ctx, managedSemiSync); err != nil { // loads the plugins
			return err
		}

		var measures []measurement
		for _, mode := range replicationModes {
			run := func(ctx context.Context) error { return s.measureCommits(ctx, mode) }
			measures = append(measures, measurement{testbed: s, name: mode.label, run: run})
		}
		return s.runRounds(ctx, "commits", measures...)
	})
}

func (s *testbed) measureCommits(ctx context.Context, mode replicationMode) error {
	if err := s.enterMode(ctx, mode); err != nil {
		return err
	}
	const acknowledgedCommits = "Rpl_semi_sync_%_yes_tx"
	before, err := s.sumStatusVariables(ctx, s.primary, acknowledgedCommits)
	if err != nil {
		return err
	}

	single, err := s.measureCommitRate(ctx, 1)
	if err == nil {
		err = s.waitForCatchUp(ctx, s.replica, s.donor)
	}
	if err != nil {
		return err
	}
	concurrent, err := s.measureCommitRate(ctx, commitClients)
	if err != nil {
		return err
	}

	after, err := s.sumStatusVariables(ctx, s.primary, acknowledgedCommits)
	if err != nil {
		return err
	}
	if (after > before) != (mode != asynchronous) {
		return fmt.Errorf("the mode was not in force: replicas acknowledged %.0f commits", after-before)
	}

	s.recordValue(mode.latency(), 1e6/single)
	s.recordValue(mode.throughput(), concurrent)
	return nil
}

// measureCommitRate returns the commits per second of clients that insert single rows without a pause.
func (s *testbed) measureCommitRate(ctx context.Context, clients int) (float64, error) {
	duration := max(s.Soak, time.Second)
	ctx, cancel := context.WithTimeout(ctx, duration+time.Minute)
	defer cancel()

	var writes ledger.Ledger
	began := time.Now()
	insert := func(ctx context.Context, conn *sql.Conn) error {
		for time.Since(began) < duration {
			write := writes.Begin()
			_, err := conn.ExecContext(ctx, "INSERT INTO lab.commits (at) VALUES ('benchmark')")
			if writes.Record(write, err) != ledger.Acknowledged {
				return err
			}
		}
		return nil
	}

	errs := make([]error, clients)
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() { errs[i] = s.primary.Session(ctx, insert) })
	}
	all.Wait()
	return float64(writes.Totals().Acknowledged) / time.Since(began).Seconds(), errors.Join(errs...)
}

// enterMode returns once both replicas replicate in this mode.
func (s *testbed) enterMode(ctx context.Context, mode replicationMode) error {
	policy := "manual"
	if mode == managedSemiSync {
		policy = "auto"
	}
	if err := s.primary.Ask(ctx, new(struct{}), "config", "set", "policy.semi_sync="+policy); err != nil {
		return err
	}
	if mode == managedSemiSync {
		return s.primary.WaitLossless(ctx, bootTimeout)
	}

	err := lab.WaitFor(ctx, bootTimeout, "the end of managed semi-sync", func(ctx context.Context) (bool, string) {
		status, err := s.primary.Status(ctx)
		return err == nil && status.SemiSync == nil, fmt.Sprint(status.SemiSync, err)
	})
	if err != nil {
		return err
	}
	return s.setSemiSyncManually(ctx, mode == manualSemiSync)
}

// setSemiSyncManually applies the settings of docs/semi-sync-manual.md, or turns both sides off.
func (s *testbed) setSemiSyncManually(ctx context.Context, on bool) error {
	source, replica := "SET GLOBAL rpl_semi_sync_source_", "SET GLOBAL rpl_semi_sync_replica_"
	if s.Engine == lab.MariaDB {
		source, replica = "SET GLOBAL rpl_semi_sync_master_", "SET GLOBAL rpl_semi_sync_slave_"
	}
	enabled, clients := "enabled=OFF", 0.0
	if on {
		enabled, clients = "enabled=ON", 2
	}

	for _, n := range []*lab.Node{s.replica, s.donor} {
		if err := n.SQL(ctx, "STOP REPLICA IO_THREAD", replica+enabled, "START REPLICA IO_THREAD"); err != nil {
			return err
		}
	}
	if err := s.primary.SQL(ctx, source+"timeout=36000000", source+"wait_point=AFTER_SYNC", source+enabled); err != nil {
		return err
	}

	return lab.WaitFor(ctx, bootTimeout, "the replicas to reconnect", func(ctx context.Context) (bool, string) {
		connected, err := s.sumStatusVariables(ctx, s.primary, "Rpl_semi_sync_%_clients")
		return err == nil && connected == clients, fmt.Sprint(connected, err)
	})
}
