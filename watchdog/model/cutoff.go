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
	electionMax = 20 * time.Second
	aloneMax    = 3 * time.Second
)

// CutOff is what a node knows of the others while it is out of touch with its group.
type CutOff struct {
	Since     state.Stamp
	Leader    bool     // raft still knows a leader
	Reached   []string // the others that gossip reaches
	Unreached []string
	Refused   string // why the others do not answer, where they say it, or why it cannot follow them
}

// CutOffOf says since when no leader answers this node, or none of the others does;
// nil while it is in touch, and in a new cluster that never had a leader.
func CutOffOf(v state.View, l LeaseState, now time.Time) *CutOff {
	c := &CutOff{Leader: l.Quorum, Refused: cmp.Or(l.Refused, l.Unfit)}
	var gone state.Stamp // when the last of the others went
	others := slices.Concat(slices.Collect(maps.Keys(v.Nodes)), l.Voters)
	slices.Sort(others)
	for _, name := range slices.Compact(others) {
		n := v.Nodes[name]
		switch {
		case name == v.Self:
		case n.Alive:
			c.Reached = append(c.Reached, name)
		default:
			c.Unreached = append(c.Unreached, name)
			if n.Gone.After(gone.Time) {
				gone = n.Gone
			}
		}
	}
	patience := electionMax
	switch alone := len(c.Reached) == 0 && len(c.Unreached) > 0; {
	case alone:
		patience, c.Since = aloneMax, earlier(l.Heard, gone)
	case !l.Quorum:
		c.Since = l.Heard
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

func (c *CutOff) String() string {
	who := "no Raft leader is reachable"
	if c.Leader {
		who = "no other sidecar is reachable"
	}
	if c.Refused != "" {
		return "isolated since " + c.Since.String() + ": " + c.Refused
	}
	var ways []string
	if len(c.Reached) > 0 {
		ways = append(ways, "reachable: "+strings.Join(c.Reached, ", "))
	}
	if len(c.Unreached) > 0 {
		ways = append(ways, "unreachable: "+strings.Join(c.Unreached, ", "))
	}
	return "isolated since " + c.Since.String() + ": " + who + "; rebuilds are blocked; " + strings.Join(ways, ", ")
}
