package policy

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// warnings returns the risks that block nothing but that an operator should know about.
func (in Input) warnings(primary string, now time.Time) []string {
	var warnings []string
	facts := in.Facts

	source := facts.Self.Source()
	if facts.Down != nil {
		source = nil // the last seen thread state no longer applies
	}
	binlogs := in.unloggedCondition(primary)
	if binlogs.ID == "" {
		purgeAt := model.PurgeTime(in.View, in.View.Self, in.Policy.MaxReportAge)
		binlogs = PurgeWarning(purgeAt, in.State, source, now)
	}
	if binlogs.ID != "" {
		warnings = append(warnings, binlogs.Detail())
	}

	if facts.Extensions.Err != "" {
		warnings = append(warnings, "the clone keeps the donor's plugins, because those installed on "+in.View.Self+
			" could not be listed: "+facts.Extensions.Err)
	}

	if facts.Primary != nil {
		if format := facts.Primary.Observation.LogFormat; format != "" && format != "ROW" {
			warnings = append(warnings, fmt.Sprintf("%s logs statements (binlog_format=%s): replicas can lack rows without reporting an error, and can stop on temporary tables after a restart; set binlog_format=ROW to prevent both", primary, format))
		}
	}
	return warnings
}

// PurgeWarning returns a warning that the primary will purge, or has purged, binary logs that a replica still needs.
// purgeAt is the time of that purge. It is zero if no purge is due, and it is the Unix epoch if the purge has already
// happened. s is the replica's state, and source is its replication channel or nil. The result is zero if no purge is
// due, or if s already reports purged binary logs.
func PurgeWarning(purgeAt state.Stamp, s state.State, source *state.SourceStatus, now time.Time) state.Condition {
	expiring, purged := state.BinlogsExpiring, state.BinlogsPurged
	if source != nil && source.Receiver.Running == state.ThreadRunning {
		expiring, purged = state.UnappliedExpiring, state.UnappliedPurged
	}

	remaining := purgeAt.Sub(now)
	switch {
	case purgeAt.IsZero() || s.Purged():
		return state.Condition{}
	case purgeAt.Unix() <= 0:
		return state.Condition{ID: purged}
	case remaining >= 2*time.Minute:
		return state.Condition{ID: expiring, At: purgeAt, Span: state.SecondsOf(remaining.Truncate(time.Minute))}
	default:
		return state.Condition{ID: expiring, At: purgeAt, Span: state.SecondsOf(remaining)}
	}
}
