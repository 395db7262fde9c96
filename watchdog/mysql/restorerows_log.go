package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// applierFailure is where an applier has stopped at a row.
type applierFailure struct {
	errno         int
	gtid, channel string
	executed      string
	from          rowlog.Position        // at or before that transaction
	isFailed      func(gtid string) bool // it is that one
	isApplied     func(gtid string) bool // workers have been faster, and have applied it already
	// ambiguous: the server does not say which of the transactions not applied yet has failed, so that
	// those of other tables are looked into as well.
	ambiguous bool
	truncated bool // the log has more of it than changes of rows
	version   dialect
}

const errnoDuplicateKey = 1062 // ER_DUP_ENTRY

// rowErrnos are ER_KEY_NOT_FOUND and ER_DUP_ENTRY.
var rowErrnos = []int{1032, errnoDuplicateKey}

// ErrNotRowError means that an applier has stopped at something else, or not at all.
var ErrNotRowError = errors.New("the SQL thread did not stop on a missing or duplicate row")

// IsTransient says of an error that another try may well go: somebody has started replication, or
// holds a lock, or an event is to be over first.
func IsTransient(err error) bool {
	return errors.Is(err, ErrPosition) || errors.Is(err, ErrStatementTimeout) || errors.Is(err, errEventDue) || slices.Contains([]uint16{1205, 1213}, uint16(errno(err))) //nolint:gosec // ER_LOCK_WAIT_TIMEOUT, ER_LOCK_DEADLOCK
}

// ErrApplierRunning is an applier that somebody has started again, or that has no error.
var ErrApplierRunning = fmt.Errorf("%w: it is running", ErrNotRowError)

func (ss *session) readApplierFailure(ctx context.Context) (f applierFailure, err error) {
	var obs state.Observation
	if err := ss.version.observeSources(ctx, ss, &obs); err != nil {
		return f, err
	}
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return f, err
	}
	if len(obs.Sources) != 1 || len(rows) != 1 {
		return f, fmt.Errorf("%w: %d channels", ErrNotRowError, len(rows))
	}
	src := obs.Sources[0]
	if src.Applier.Running != state.ThreadStopped || src.Applier.Errno == 0 {
		return f, ErrApplierRunning
	}
	if !slices.Contains(rowErrnos, src.Applier.Errno) {
		return f, fmt.Errorf("%w: error %d", ErrNotRowError, src.Applier.Errno)
	}
	paths, err := ss.queryRow(ctx, "read the relay log location", "SELECT @@GLOBAL.datadir AS datadir, COALESCE(@@GLOBAL.relay_log_basename, '') AS base")
	if err != nil {
		return f, err
	}
	dir := filepath.Dir(paths.text("base"))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(paths.text("datadir"), dir)
	}
	f = applierFailure{errno: src.Applier.Errno, channel: src.Channel, version: ss.version, from: rowlog.Position{File: filepath.Join(dir, rows[0].text("Relay_Log_File")), Offset: int64(rows[0].int("Relay_Log_Pos"))}}
	if err := errors.Join(rows.err(), paths.err()); err != nil {
		return f, err
	}
	if f.executed, err = ss.version.executedGTIDs(ctx, ss); err != nil {
		return f, err
	}
	return f, ss.version.identifyFailedTransaction(ctx, ss, src.Applier.GTID, &f)
}

// identifyFailedTransaction: the server names the transaction.
func (mySQL) identifyFailedTransaction(_ context.Context, _ *session, gtid string, f *applierFailure) error {
	if gtid == "" {
		return errors.New("the server does not report which transaction failed")
	}
	f.isFailed = func(g string) bool { return g == gtid }
	f.isApplied = func(g string) bool { return state.ContainsGTID(f.executed, g) }
	return nil
}

// identifyFailedTransaction: it is the first one that is not applied.
func (mariaDB) identifyFailedTransaction(ctx context.Context, ss *session, _ string, f *applierFailure) error {
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return err
	}
	position := r.mariadbGTIDs("answer")
	f.isApplied = func(g string) bool {
		list, _ := gtidset.ParseMariaDB(g)
		if len(list) != 1 {
			return false
		}
		have, _ := position.LastInDomain(list[0].Domain)
		return list[0].Sequence <= have
	}
	f.isFailed = func(g string) bool { return !f.isApplied(g) }
	f.ambiguous = len(position.MariaDB()) > 1 // domains are applied beside each other
	return r.err()
}

// errNotInRelayLog: a receiver that starts anew throws relay logs away.
var errNotInRelayLog = errors.New("the relay logs do not contain the complete transaction")

// readChanges are those of the failed transaction, and, as far as so many bytes reach, of those
// behind it that are to be applied yet, up to one that does more than change rows.
func (f *applierFailure) readChanges(ahead int) (out []rowlog.Change, err error) {
	tables := map[model.TableName]bool{}
	err = rowlog.Read(f.from, func(t *rowlog.Transaction) (more bool, err error) {
		if f.gtid == "" {
			if !f.isFailed(t.GTID) {
				return true, nil
			}
			f.gtid = t.GTID
			for _, c := range t.Changes {
				tables[tableOf(c)] = true
			}
			out, f.truncated = t.Changes, t.TruncatedReason != ""
			return (t.TruncatedReason == "" || f.ambiguous) && ahead > 0, nil
		}
		switch {
		case t.GTID == "": // it may be applied already
			return false, nil
		case f.isApplied(t.GTID):
			return true, nil
		case t.TruncatedReason != "", !t.HasFullBeforeImages():
			return false, nil
		}
		for _, c := range t.Changes {
			if f.ambiguous || tables[tableOf(c)] {
				out = append(out, c)
			}
			ahead -= c.Size()
		}
		return ahead > 0, nil
	})
	if err == nil && f.gtid == "" {
		err = errNotInRelayLog
	}
	return out, err
}

// checkStillStopped says that nobody has started replication since, or made this server the primary.
func (f *applierFailure) checkStillStopped(ctx context.Context, ss *session) error {
	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}
	now, err := ss.version.executedGTIDs(ctx, ss)
	if err == nil && now != f.executed {
		err = fmt.Errorf("%w: replication was started outside resilver", ErrPosition)
	}
	return err
}
