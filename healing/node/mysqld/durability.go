package mysqld

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/state"
)

// Flushes is what a server does at a commit, so that a crash does not lose it.
type Flushes struct {
	Binlog int `json:"sync_binlog"`
	Tables int `json:"innodb_flush_log_at_trx_commit"`
}

// Run is a run of the server that is over.
type Run struct {
	Seen    state.Stamp `json:"seen"` // when it last answered
	Flushes *Flushes    `json:"flushes"`
}

func flushesOf(ctx context.Context, s Server) (*Flushes, error) {
	const binlog, tables = "sync_binlog", "innodb_flush_log_at_trx_commit"
	set, err := s.Variables(ctx, binlog, tables)
	if err != nil {
		return nil, err
	}
	f := &Flushes{}
	if f.Binlog, err = strconv.Atoi(set[binlog]); err == nil {
		f.Tables, err = strconv.Atoi(set[tables])
	}
	return f, err
}

// loses says in words what a crash may have cost, empty for nothing. What was written, and
// not synced, is lost with the machine alone.
func (f *Flushes) loses(machine bool) string {
	switch {
	case f.Tables == 0, machine && f.Tables == 2:
		return fmt.Sprintf("innodb_flush_log_at_trx_commit=%d", f.Tables)
	case machine && f.Binlog != 1:
		return fmt.Sprintf("sync_binlog=%d", f.Binlog)
	}
	return ""
}

// MayLack says why the tables of a server may lack what its logs name, or have more, where it
// was started again after a crash; empty where its settings did not let that happen.
func (l *Last) MayLack(again time.Time) string {
	flushes, machine := l.Flushes, true
	if b := l.Before; b != nil && b.Flushes != nil {
		if again.Sub(l.Observation.StartedAt).Abs() < 2*startPrecision { // it was that run
			flushes, machine = b.Flushes, b.Seen.Before(bootedAt())
		} else if flushes != nil && b.Flushes.loses(true) != "" { // it was an earlier one, set as either of them
			flushes = b.Flushes
		}
	}
	if flushes == nil {
		return "mysqld crashed, and it is unknown whether its commits were synced to disk"
	}
	if why := flushes.loses(machine); why != "" {
		return "mysqld crashed and may have lost committed transactions because of " + why
	}
	return ""
}

// bootedAt is when the machine was started.
func bootedAt() time.Time {
	var up unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &up); err != nil {
		return time.Now()
	}
	return time.Now().Add(-time.Duration(up.Nano()))
}
