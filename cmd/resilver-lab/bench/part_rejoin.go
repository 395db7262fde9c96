package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// errantTransactionCount is the number of transactions that the primary commits while no replica is connected.
const errantTransactionCount = 100

// These times start with the former primary's sidecar, when its mysqld already answers and is read-only because of its
// option file. They end when both of its replication threads run.
var (
	rejoinClean     = Figure{Name: "home.clean", Text: "no errant transactions", Unit: unitSeconds}
	rejoinErrant    = Figure{Name: "home.own", Text: "100 errant transactions", Unit: unitSeconds}
	rejoinByRebuild = Figure{Name: "home.copied", Text: "binary logs purged, full rebuild", Unit: unitSeconds}
)

func rejoinFigures(opts *Options) (figs figures) {
	for _, sizeMB := range slices.Compact(opts.dataSizes()) {
		figs.declare(fmt.Sprintf("Time to rejoin a former primary, %d MB", sizeMB),
			rejoinClean.atSize(sizeMB), rejoinErrant.atSize(sizeMB), rejoinByRebuild.atSize(sizeMB))
	}
	return figs
}

func rejoinPageRows(opts *Options) []pageRow {
	return rowsForEachSize(opts, []pageRow{
		{"No errant transactions", rejoinClean},
		{"100 errant transactions", rejoinErrant},
		{"Full rebuild (binary logs purged)", rejoinByRebuild},
	})
}

// rejoinGoals requires that a former primary rejoins no slower than a full rebuild would take.
func rejoinGoals(opts *Options) []goal {
	rebuild := rejoinByRebuild.atSize(opts.DataMB)
	return []goal{
		ratioAtMost("rejoin without errant transactions, relative to a full rebuild",
			rejoinClean.atSize(opts.DataMB), rebuild, 1),
		ratioAtMost("rejoin with errant transactions, relative to a full rebuild",
			rejoinErrant.atSize(opts.DataMB), rebuild, 1),
	}
}

// rejoinSettings make a former primary archive and roll back its errant transactions automatically, with short delays.
var rejoinSettings = map[string]string{
	"policy.errant":         "archive",
	"policy.broken_for":     "1100ms",
	"policy.errant_confirm": "500ms",
}

// runRejoinPart measures how long a former primary takes to become a replica of the new primary.
func (b *bench) runRejoinPart(ctx context.Context) error {
	for _, sizeMB := range slices.Compact(b.dataSizes()) {
		if err := b.withLab(ctx, sizeMB, (*testbed).measureRejoins); err != nil {
			return err
		}
	}
	return nil
}

// measureRejoins crashes the primary repeatedly, and measures each of the three ways in which it can rejoin.
func (tb *testbed) measureRejoins(ctx context.Context) error {
	// The replicas' option files already have this setting.
	if err := appendOption(tb.primary.OptionFile(), "read_only=ON"); err != nil {
		return err
	}
	if err := tb.waitForPrimaryRecord(ctx); err != nil {
		return err
	}

	doNothing := func(context.Context) error { return nil }
	clean := tb.rejoinAfterCrash(rejoinClean.atSize(tb.sizeMB), string(state.RemedyRepoint), doNothing, doNothing)
	errant := tb.rejoinAfterCrash(rejoinErrant.atSize(tb.sizeMB), model.MethodFlashback,
		tb.writeErrantTransactions, tb.writePastErrantGTIDs)
	if err := tb.runRounds(ctx, "rejoin of a former primary", clean, errant); err != nil {
		return err
	}

	// The full rebuild is only a baseline, so one round is enough.
	rebuild := tb.rejoinAfterCrash(rejoinByRebuild.atSize(tb.sizeMB), anyCloneMethod, doNothing, tb.purgeBinaryLogs)
	return tb.runOnce(ctx, rebuild)
}

// anyCloneMethod is the expected rejoin method of a full rebuild, whose actual method depends on the engine.
const anyCloneMethod = ""

// rejoinAfterCrash kills the primary's mysqld and sidecar, promotes the replica, and restarts the former primary. It
// measures how long that node takes to replicate again, and fails unless it rejoins by wantMethod.
func (tb *testbed) rejoinAfterCrash(figure Figure, wantMethod string, beforeCrash, afterPromotion action) measurement {
	return tb.newMeasurement(figure.Text, func(ctx context.Context) error {
		formerPrimary := tb.primary
		if err := beforeCrash(ctx); err != nil {
			return err
		}
		if err := errors.Join(formerPrimary.KillAll(), tb.replica.PromoteExternally(ctx, tb.donor)); err != nil {
			return err
		}
		tb.primary, tb.replica = tb.replica, formerPrimary

		if err := runInOrder(ctx, tb.waitForPrimaryRecord, afterPromotion, formerPrimary.StartServer); err != nil {
			return err
		}

		start := time.Now()
		startSidecar := func(context.Context) error { return formerPrimary.StartSidecar() }
		if err := tb.timedAction(figure, startSidecar, tb.waitForReplication(healTimeout))(ctx); err != nil {
			return err
		}
		return tb.checkRejoinMethod(ctx, wantMethod, start)
	})
}

// waitForPrimaryRecord waits until the sidecars have recorded tb.primary as the primary in Raft.
func (tb *testbed) waitForPrimaryRecord(ctx context.Context) error {
	return tb.cluster.WaitRecordedAsPrimary(ctx, tb.primary, bootTimeout)
}

// checkRejoinMethod waits for the history record of a rejoin that started after since, and fails unless it used
// wantMethod.
func (tb *testbed) checkRejoinMethod(ctx context.Context, wantMethod string, since time.Time) error {
	record, err := tb.waitForHealing(ctx, since)
	if err != nil {
		return err
	}

	clonedAsExpected := wantMethod == anyCloneMethod && record.Bytes != 0
	if record.Method != wantMethod && !clonedAsExpected {
		return fmt.Errorf("the former primary rejoined by unexpected method %s (%d bytes cloned)", record.Method, record.Bytes)
	}
	tb.logStepDurations(record)
	return nil
}

// writeErrantTransactions stops both replicas, and then commits transactions that only the primary has.
func (tb *testbed) writeErrantTransactions(ctx context.Context) error {
	if err := errors.Join(tb.replica.ExecSQL(ctx, "STOP REPLICA"), tb.donor.ExecSQL(ctx, "STOP REPLICA")); err != nil {
		return err
	}
	return tb.primary.ExecSQL(ctx, tb.singleRowUpdates(errantTransactionCount)...)
}

// writePastErrantGTIDs commits on the new primary until its GTID sequence numbers exceed those of the errant
// transactions. On MariaDB, the former primary waits for that before it rejoins.
func (tb *testbed) writePastErrantGTIDs(ctx context.Context) error {
	return tb.primary.ExecSQL(ctx, tb.singleRowUpdates(2*errantTransactionCount)...)
}

// singleRowUpdates returns count UPDATE statements, one for each of count evenly spaced rows.
func (tb *testbed) singleRowUpdates(count int) (statements []string) {
	for _, where := range tb.whereEvenlySpacedRows(count, 1) {
		statements = append(statements, updateBulkRows+where)
	}
	return statements
}

// purgeBinaryLogs commits a transaction on the new primary and purges its binary logs, so that the former primary can
// rejoin only by a full rebuild.
func (tb *testbed) purgeBinaryLogs(ctx context.Context) error {
	if err := tb.primary.ExecSQL(ctx, updateBulkRows+" WHERE id = 1", "FLUSH BINARY LOGS"); err != nil {
		return err
	}
	return tb.primary.PurgeLogs(ctx, bootTimeout)
}
