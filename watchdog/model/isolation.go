package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// Grace periods before a node reports that it is isolated.
const (
	// electionGracePeriod covers an election: Raft followers tolerate an unresponsive leader for up to 12 s, and
	// may need a second round to elect another.
	electionGracePeriod = 20 * time.Second
	// aloneGracePeriod applies if no member responds. There is no election to wait for then, only restarts.
	aloneGracePeriod = 3 * time.Second
)

// Isolation is what a node knows about the others while it is partitioned from the cluster.
type Isolation struct {
	Since       state.Stamp
	LeaderKnown bool     // Raft still knows a leader
	Reachable   []string // the other nodes that gossip reaches
	Unreachable []string
	Refused     string // why the others reject this node, or why it cannot apply their Raft state
}

// IsolationOf describes since when the local node has reached no Raft leader, or no other node at all. It returns
// nil if the node is connected, or if the cluster is new and has never had a leader.
func IsolationOf(view state.View, raft ConsensusState, now time.Time) *Isolation {
	iso := &Isolation{LeaderKnown: raft.Quorum, Refused: cmp.Or(raft.Refused, raft.InvalidReason)}
	var lastPeerLost state.Stamp
	others := slices.Concat(slices.Collect(maps.Keys(view.Members())), raft.Voters)
	slices.Sort(others)
	for _, name := range slices.Compact(others) {
		node := view.Member(name)
		switch {
		case name == view.Self:
		case node.Alive:
			iso.Reachable = append(iso.Reachable, name)
		default:
			iso.Unreachable = append(iso.Unreachable, name)
			if node.GoneSince.After(lastPeerLost.Time) {
				lastPeerLost = node.GoneSince
			}
		}
	}

	grace := electionGracePeriod
	alone := len(iso.Reachable) == 0 && len(iso.Unreachable) > 0
	switch {
	case alone:
		grace = aloneGracePeriod
		iso.Since = earlier(raft.LeaderLastSeen, lastPeerLost)
	case !raft.Quorum:
		iso.Since = raft.LeaderLastSeen
	}

	if iso.Since.IsZero() || now.Sub(iso.Since.Time) < grace {
		return nil
	}

	return iso
}

// earlier returns the earlier of two times, ignoring a zero one.
func earlier(a, b state.Stamp) state.Stamp {
	if a.IsZero() || !b.IsZero() && b.Before(a.Time) {
		return b
	}
	return a
}

func (iso *Isolation) String() string {
	problem := "no Raft leader is reachable"
	if iso.LeaderKnown {
		problem = "no other sidecar is reachable"
	}

	if iso.Refused != "" {
		return "isolated since " + iso.Since.String() + ": " + iso.Refused
	}

	var peers []string
	if len(iso.Reachable) > 0 {
		peers = append(peers, "reachable: "+strings.Join(iso.Reachable, ", "))
	}

	if len(iso.Unreachable) > 0 {
		peers = append(peers, "unreachable: "+strings.Join(iso.Unreachable, ", "))
	}

	return "isolated since " + iso.Since.String() + ": " + problem + "; rebuilds are blocked; " + strings.Join(peers, ", ")
}
