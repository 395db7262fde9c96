package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// BinlogNeed is one observation of an unhealthy replica's dependence on the primary's binary logs.
type BinlogNeed struct {
	At        time.Time
	PurgeAt   time.Time     // when the next log that the replica needs is purged; zero if no purge is due
	Retention time.Duration // how long the primary keeps a log
	Lag       state.Lag     // unknown if the replica has stopped
}

// PurgeDeadline estimates from two observations when the primary will purge a binary log that the replica still
// needs. It returns zero if that is too far off for a warning: more than a day, or more than half the retention period.
//
// The estimate is when margin reaches zero. margin is the time left until the purge of the next log that the replica
// needs. For a stopped replica, it shrinks by one second per second. For a slow one, it shrinks as fast as the lag grows.
func PurgeDeadline(first, last BinlogNeed) time.Time {
	margin := last.PurgeAt.Sub(last.At)
	if last.PurgeAt.IsZero() || margin <= 0 {
		return last.PurgeAt
	}

	lossRate := 1.0
	if last.Lag.Known {
		elapsed := last.At.Sub(first.At)
		if elapsed <= 0 || !first.Lag.Known {
			return time.Time{} // a rate needs two observations
		}
		lossRate = min(1, float64(last.Lag.Behind-first.Lag.Behind)/float64(elapsed))
	}

	warnWithin := min(24*time.Hour, last.Retention/2)
	if float64(margin) >= float64(warnWithin)*lossRate {
		return time.Time{}
	}

	return last.At.Add(time.Duration(float64(margin) / lossRate))
}

// maxReportedPurges limits the nodes listed in a gossip report, which must fit in one packet.
const maxReportedPurges = 6

// EarliestPurges selects the most urgent entries of deadlines, few enough to fit in a gossip report. deadlines maps
// each replica to the time at which the primary will purge binary logs that it needs. The result is nil if there are
// none.
func EarliestPurges(deadlines map[string]time.Time) map[string]state.Stamp {
	var earliest map[string]state.Stamp
	nodes := slices.SortedFunc(maps.Keys(deadlines), func(a, b string) int {
		return cmp.Or(deadlines[a].Compare(deadlines[b]), cmp.Compare(a, b))
	})
	for _, node := range nodes[:min(len(nodes), maxReportedPurges)] {
		if earliest == nil {
			earliest = map[string]state.Stamp{}
		}
		earliest[node] = state.StampOf(deadlines[node].Truncate(time.Second))
	}

	return earliest
}

// PurgeTime returns when the primary will purge binary logs that the given node still needs, according to the primary's
// gossip report. It returns zero if no such purge is due, if that report is older than maxAge, or if the node is itself
// the primary.
func PurgeTime(view state.View, node string, maxAge time.Duration) state.Stamp {
	primary := view.Nodes[state.RoleOf(view, node, maxAge).Primary]
	if !primary.Fresh(maxAge) || primary.Node == node {
		return state.Stamp{}
	}
	return primary.Purges[node]
}
