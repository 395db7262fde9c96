package mysqld

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/state"
)

// Durability is what a server does at a commit, so that a crash does not lose it.
type Durability struct {
	SyncBinlog          int `json:"sync_binlog"`
	FlushLogAtTrxCommit int `json:"innodb_flush_log_at_trx_commit"`
}

// PreviousRun is a run of the server that is over.
type PreviousRun struct {
	LastSeen   state.Stamp `json:"seen"` // when it last answered
	Durability *Durability `json:"flushes"`
}

func readDurability(ctx context.Context, s Server) (*Durability, error) {
	const binlog, tables = "sync_binlog", "innodb_flush_log_at_trx_commit"
	set, err := s.Variables(ctx, binlog, tables)
	if err != nil {
		return nil, err
	}
	f := &Durability{}
	if f.SyncBinlog, err = strconv.Atoi(set[binlog]); err == nil {
		f.FlushLogAtTrxCommit, err = strconv.Atoi(set[tables])
	}
	return f, err
}

// lossySetting says in words what a crash may have cost, empty for nothing. What was written, and
// not synced, is lost with the machine alone.
func (f *Durability) lossySetting(machine bool) string {
	switch {
	case f.FlushLogAtTrxCommit == 0, machine && f.FlushLogAtTrxCommit == 2:
		return fmt.Sprintf("innodb_flush_log_at_trx_commit=%d", f.FlushLogAtTrxCommit)
	case machine && f.SyncBinlog != 1:
		return fmt.Sprintf("sync_binlog=%d", f.SyncBinlog)
	}
	return ""
}

// CrashRisk says why the tables of a server may lack what its logs name, or have more, where it
// was started again after a crash; empty where its settings did not let that happen.
func (l *LastSeen) CrashRisk(again time.Time) string {
	flushes, machine := l.Durability, true
	if b := l.PreviousRun; b != nil && b.Durability != nil {
		if again.Sub(l.Observation.StartedAt).Abs() < 2*startPrecision { // it was that run
			flushes, machine = b.Durability, b.LastSeen.Before(hostBootTime())
		} else if flushes != nil && b.Durability.lossySetting(true) != "" { // it was an earlier one, set as either of them
			flushes = b.Durability
		}
	}
	if flushes == nil {
		return "mysqld crashed, and it is unknown whether its commits were synced to disk"
	}
	if why := flushes.lossySetting(machine); why != "" {
		return "mysqld crashed and may have lost committed transactions because of " + why
	}
	return ""
}

// hostBootTime is when the machine was started.
func hostBootTime() time.Time {
	var up unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &up); err != nil {
		return time.Now()
	}
	return time.Now().Add(-time.Duration(up.Nano()))
}
