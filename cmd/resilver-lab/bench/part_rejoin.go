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

// errantTransactionCount are what an old primary has made while nobody replicated from it.
const errantTransactionCount = 100

// What is measured is from the moment when the old primary answers, closed by its option file,
// and its sidecar is started, until both threads of its replication run.
var (
	rejoinClean     = Figure{Name: "home.clean", Text: "no errant transactions", Unit: unitSeconds}
	rejoinErrant    = Figure{Name: "home.own", Text: "100 errant transactions", Unit: unitSeconds}
	rejoinByRebuild = Figure{Name: "home.copied", Text: "binary logs purged, full rebuild", Unit: unitSeconds}
)

// rejoinFigures are in the order in which they are printed.
func rejoinFigures(o *Options) (fs figures) {
	for _, mb := range slices.Compact(o.dataSizes()) {
		fs.declare(fmt.Sprintf("Time to rejoin a former primary, %d MB", mb), rejoinClean.atSize(mb), rejoinErrant.atSize(mb), rejoinByRebuild.atSize(mb))
	}
	return fs
}

func rejoinPageRows(o *Options) []pageRow {
	return rowsForEachSize(o, []pageRow{
		{"No errant transactions", rejoinClean},
		{"100 errant transactions", rejoinErrant},
		{"Full rebuild (binary logs purged)", rejoinByRebuild},
	})
}

// rejoinGoals are the project's for old primaries that come back.
func rejoinGoals(o *Options) []goal {
	clean, own, copied := rejoinClean.atSize(o.DataMB), rejoinErrant.atSize(o.DataMB), rejoinByRebuild.atSize(o.DataMB)
	return []goal{
		{"rejoin without errant transactions, relative to a full rebuild", nil, medianRatio(clean, copied), 1, false, unitRatio},
		{"rejoin with errant transactions, relative to a full rebuild", nil, medianRatio(own, copied), 1, false, unitRatio},
	}
}

// rejoinSettings let an old primary give up what it has of its own, and soon.
var rejoinSettings = map[string]string{"policy.errant": "archive", "policy.broken_for": "1100ms", "policy.errant_confirm": "500ms"}

// runRejoinPart measures how an old primary becomes a replica of the one that has taken its place.
func (b *bench) runRejoinPart(ctx context.Context) error {
	for _, mb := range slices.Compact(b.dataSizes()) {
		if err := b.withLab(ctx, mb, (*testbed).measureRejoins); err != nil {
			return err
		}
	}
	return nil
}

func (s *testbed) measureRejoins(ctx context.Context) error {
	none := func(context.Context) error { return nil }
	if err := appendOption(s.primary.OptionFile(), "read_only=ON"); err != nil { // as on the replicas
		return err
	}
	if err := s.waitForPrimaryRecord(ctx); err != nil {
		return err
	}
	if err := s.runRounds(ctx, "rejoin of a former primary",
		s.rejoinAfterCrash(rejoinClean.atSize(s.sizeMB), string(state.RemedyRepoint), none, none),
		s.rejoinAfterCrash(rejoinErrant.atSize(s.sizeMB), model.MethodFlashback, s.writeErrantTransactions, s.writePastErrantGTIDs),
	); err != nil {
		return err
	}
	return s.runOnce(ctx, s.rejoinAfterCrash(rejoinByRebuild.atSize(s.sizeMB), "", none, s.purgeBinaryLogs)) // no goal goes by the time that it takes
}

// rejoinAfterCrash has the primary's machine die after last, and the replica take its place, who does
// next; then the old one comes back. Without a method, it is one that copies.
func (s *testbed) rejoinAfterCrash(f Figure, method string, last, next action) measurement {
	return measurement{s, f.Text, func(ctx context.Context) error {
		old := s.primary
		dies := func(ctx context.Context) error { return errors.Join(old.Die(), s.replica.TakeOver(ctx, s.donor)) }
		if err := runInOrder(ctx, last, dies); err != nil {
			return err
		}
		s.primary, s.replica = s.replica, old
		if err := runInOrder(ctx, s.waitForPrimaryRecord, next, old.StartServer); err != nil {
			return err
		}
		began := time.Now()
		starts := func(context.Context) error { return old.StartSidecar() }
		if err := s.timedAction(f, starts, s.waitForReplication(healTimeout))(ctx); err != nil {
			return err
		}
		return s.checkRejoinMethod(ctx, method, began)
	}}
}

// waitForPrimaryRecord waits until the sidecars hold the primary for it.
func (s *testbed) waitForPrimaryRecord(ctx context.Context) error {
	return s.cluster.WaitRecorded(ctx, s.primary, bootTimeout)
}

// checkRejoinMethod waits until the history says how the old primary became a replica.
func (s *testbed) checkRejoinMethod(ctx context.Context, method string, since time.Time) error {
	r, err := s.waitForHealing(ctx, since)
	if err != nil {
		return err
	}
	if r.Method != method && (method != "" || r.Bytes == 0) {
		return fmt.Errorf("the former primary rejoined by unexpected method %s (%d bytes cloned)", r.Method, r.Bytes)
	}
	s.logStepDurations(r)
	return nil
}

// writeErrantTransactions has the primary make transactions that no other node gets.
func (s *testbed) writeErrantTransactions(ctx context.Context) error {
	if err := errors.Join(s.replica.SQL(ctx, "STOP REPLICA"), s.donor.SQL(ctx, "STOP REPLICA")); err != nil {
		return err
	}
	return s.primary.SQL(ctx, s.singleRowUpdates(errantTransactionCount)...)
}

// writePastErrantGTIDs has the new primary number further than the old one has: on MariaDB that one waits
// for it.
func (s *testbed) writePastErrantGTIDs(ctx context.Context) error {
	return s.primary.SQL(ctx, s.singleRowUpdates(2*errantTransactionCount)...)
}

// singleRowUpdates are of rows at equal distances, each a transaction.
func (s *testbed) singleRowUpdates(n int) (out []string) {
	for _, where := range s.whereEvenlySpacedRows(n, 1) {
		out = append(out, updateBulkRows+where)
	}
	return out
}

// purgeBinaryLogs has the new primary purge what the old one lacks.
func (s *testbed) purgeBinaryLogs(ctx context.Context) error {
	if err := s.primary.SQL(ctx, updateBulkRows+" WHERE id = 1", "FLUSH BINARY LOGS"); err != nil {
		return err
	}
	return s.primary.PurgeLogs(ctx, bootTimeout)
}
