package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// BinlogNeed is one look at what a replica that is not well needs of the primary's
// binary logs.
type BinlogNeed struct {
	At        time.Time
	PurgeAt   time.Time     // when the log that it must go on in is purged; zero: nothing threatens it
	Retention time.Duration // how long the primary keeps a log
	Lag       state.Lag     // unknown: it stands still
}

// PurgeDeadline is when a replica will no longer find what it lacks in the primary's logs,
// judged by the last look at it and an earlier one; zero while that need not be
// told: there is more than a day left, or half of what the primary keeps. One that
// stands still loses a second each second, one that is slow as much as its lag grows.
func PurgeDeadline(first, last BinlogNeed) time.Time {
	left := last.PurgeAt.Sub(last.At)
	if last.PurgeAt.IsZero() || left <= 0 {
		return last.PurgeAt
	}
	loses := 1.0
	if last.Lag.Known {
		passed := last.At.Sub(first.At)
		if passed <= 0 || !first.Lag.Known {
			return time.Time{} // one look tells no rate
		}
		loses = min(1, float64(last.Lag.Behind-first.Lag.Behind)/float64(passed))
	}
	if told := min(24*time.Hour, last.Retention/2); float64(left) >= float64(told)*loses {
		return time.Time{}
	}
	return last.At.Add(time.Duration(float64(left) / loses))
}

// maxReportedPurges is how many nodes a report names: it must fit into a packet.
const maxReportedPurges = 6

// EarliestPurges are those of at that come first, as a report tells them; nil for none.
func EarliestPurges(at map[string]time.Time) map[string]state.Stamp {
	var out map[string]state.Stamp
	nodes := slices.SortedFunc(maps.Keys(at), func(a, b string) int { return cmp.Or(at[a].Compare(at[b]), cmp.Compare(a, b)) })
	for _, node := range nodes[:min(len(nodes), maxReportedPurges)] {
		if out == nil {
			out = map[string]state.Stamp{}
		}
		out[node] = state.StampOf(at[node].Truncate(time.Second))
	}
	return out
}

// PurgedAt is when the logs that a node needs are purged, as its primary tells;
// absent where nothing threatens them.
func PurgedAt(v state.View, node string, fresh time.Duration) state.Stamp {
	primary := v.Nodes[state.RoleOf(v, node, fresh).Primary]
	if !primary.Fresh(fresh) || primary.Node == node {
		return state.Stamp{}
	}
	return primary.Purges[node]
}
