package policy

import (
	"time"

	"resilver/watchdog/state"
)

// PurgeWarning is what follows from that for a node in this state, with this source; it has no id
// where it has come to it already.
func PurgeWarning(at state.Stamp, s state.State, src *state.SourceStatus, now time.Time) state.Condition {
	going, gone := state.BinlogsExpiring, state.BinlogsPurged
	if src != nil && src.Receiver.Running == state.ThreadRunning {
		going, gone = state.UnappliedExpiring, state.UnappliedPurged
	}
	switch left := at.Sub(now); {
	case at.IsZero() || s.Purged():
		return state.Condition{}
	case at.Unix() <= 0:
		return state.Condition{ID: gone}
	case left >= 2*time.Minute:
		return state.Condition{ID: going, At: at, Span: state.SecondsOf(left.Truncate(time.Minute))}
	default:
		return state.Condition{ID: going, At: at, Span: state.SecondsOf(left)}
	}
}
