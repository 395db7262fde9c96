package mysqld

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// Durability holds the settings that determine whether a commit survives a crash.
type Durability struct {
	SyncBinlog          int `json:"sync_binlog"`
	FlushLogAtTrxCommit int `json:"innodb_flush_log_at_trx_commit"`
}

// PreviousRun describes the mysqld process that ran before the current one.
type PreviousRun struct {
	LastSeen   state.Stamp `json:"seen"` // when it last answered a probe
	Durability *Durability `json:"flushes"`
	BootID     string      `json:"boot,omitempty"` // the kernel's; empty if unknown
}

// endedWithHost reports whether the host has been booted since this run.
func (p *PreviousRun) endedWithHost() bool {
	if p.BootID == "" {
		return p.LastSeen.Before(hostBootTime())
	}
	return p.BootID != proc.BootID()
}

// readDurability queries the durability settings of a running server.
func readDurability(ctx context.Context, server Server) (*Durability, error) {
	const syncBinlog, flushLog = "sync_binlog", "innodb_flush_log_at_trx_commit"
	values, err := server.Variables(ctx, syncBinlog, flushLog)
	if err != nil {
		return nil, err
	}

	durability := &Durability{}
	if durability.SyncBinlog, err = strconv.Atoi(values[syncBinlog]); err != nil {
		return durability, err
	}
	durability.FlushLogAtTrxCommit, err = strconv.Atoi(values[flushLog])
	return durability, err
}

// lossySetting returns the setting, as name=value, through which a crash may lose commits, or "" if there is none.
// Data that was written but not synced is lost only if the host crashes, not just mysqld.
func (d *Durability) lossySetting(hostCrashed bool) string {
	switch {
	case d.FlushLogAtTrxCommit == 0, hostCrashed && d.FlushLogAtTrxCommit == 2:
		return fmt.Sprintf("innodb_flush_log_at_trx_commit=%d", d.FlushLogAtTrxCommit)
	case hostCrashed && d.SyncBinlog != 1:
		return fmt.Sprintf("sync_binlog=%d", d.SyncBinlog)
	}
	return ""
}

// CrashRisk returns why a crashed server's tables may have fewer or more transactions than its binary logs, or "" if
// its durability settings rule that out. restartedAt is when the server was started again after the crash.
func (l *LastSeen) CrashRisk(restartedAt time.Time) string {
	durability := l.Durability
	hostCrashed := true // assume the worst unless the previous run is known

	if previous := l.PreviousRun; previous != nil && previous.Durability != nil {
		previousRunCrashed := restartedAt.Sub(l.Observation.StartedAt).Abs() < 2*startPrecision
		if previousRunCrashed {
			durability = previous.Durability
			hostCrashed = previous.endedWithHost()
		} else if durability != nil && previous.Durability.lossySetting(true) != "" {
			// The crash was not directly before the last start. mysqld may then have had its current settings or
			// those from before that start, so assume the unsafe ones.
			durability = previous.Durability
		}
	}

	if durability == nil {
		return "mysqld crashed, and it is unknown whether its commits were synced to disk"
	}
	if setting := durability.lossySetting(hostCrashed); setting != "" {
		return "mysqld crashed and may have lost committed transactions because of " + setting
	}
	return ""
}

// MayHaveLostRows reports whether a crash of mysqld may have lost committed rows, judging by the server's durability
// settings. startedAt is when mysqld was started again after that crash. It returns true if the settings are unknown.
func (m *Instance) MayHaveLostRows(startedAt time.Time) bool {
	last, err := m.LastSeenReader.LastSeen()
	return err != nil || last.CrashRisk(startedAt) != ""
}

// hostBootTime returns when the host was booted, or the current time if that is unknown.
func hostBootTime() time.Time {
	var uptime unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime); err != nil {
		return time.Now()
	}
	return time.Now().Add(-time.Duration(uptime.Nano()))
}
