package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// How long a node is out of touch before it says so. Raft's followers bear a
// leader's silence for up to 12 s, and may need a second round to elect another;
// a node that no member answers has no election to wait for, only restarts.
const (
	electionGracePeriod = 20 * time.Second
	aloneGracePeriod    = 3 * time.Second
)

// Isolation is what a node knows of the others while it is out of touch with its group.
type Isolation struct {
	Since       state.Stamp
	LeaderKnown bool     // raft still knows a leader
	Reachable   []string // the others that gossip reaches
	Unreachable []string
	Refused     string // why the others do not answer, where they say it, or why it cannot follow them
}

// IsolationOf says since when no leader answers this node, or none of the others does;
// nil while it is in touch, and in a new cluster that never had a leader.
func IsolationOf(v state.View, l LeaseState, now time.Time) *Isolation {
	c := &Isolation{LeaderKnown: l.Quorum, Refused: cmp.Or(l.Refused, l.InvalidReason)}
	var gone state.Stamp // when the last of the others went
	others := slices.Concat(slices.Collect(maps.Keys(v.Nodes)), l.Voters)
	slices.Sort(others)
	for _, name := range slices.Compact(others) {
		n := v.Nodes[name]
		switch {
		case name == v.Self:
		case n.Alive:
			c.Reachable = append(c.Reachable, name)
		default:
			c.Unreachable = append(c.Unreachable, name)
			if n.GoneSince.After(gone.Time) {
				gone = n.GoneSince
			}
		}
	}
	patience := electionGracePeriod
	switch alone := len(c.Reachable) == 0 && len(c.Unreachable) > 0; {
	case alone:
		patience, c.Since = aloneGracePeriod, earlier(l.LeaderLastSeen, gone)
	case !l.Quorum:
		c.Since = l.LeaderLastSeen
	}
	if c.Since.IsZero() || now.Sub(c.Since.Time) < patience {
		return nil
	}
	return c
}

// earlier is the earlier of two times that may be absent.
func earlier(a, b state.Stamp) state.Stamp {
	if a.IsZero() || !b.IsZero() && b.Before(a.Time) {
		return b
	}
	return a
}

func (c *Isolation) String() string {
	who := "no Raft leader is reachable"
	if c.LeaderKnown {
		who = "no other sidecar is reachable"
	}
	if c.Refused != "" {
		return "isolated since " + c.Since.String() + ": " + c.Refused
	}
	var ways []string
	if len(c.Reachable) > 0 {
		ways = append(ways, "reachable: "+strings.Join(c.Reachable, ", "))
	}
	if len(c.Unreachable) > 0 {
		ways = append(ways, "unreachable: "+strings.Join(c.Unreachable, ", "))
	}
	return "isolated since " + c.Since.String() + ": " + who + "; rebuilds are blocked; " + strings.Join(ways, ", ")
}
