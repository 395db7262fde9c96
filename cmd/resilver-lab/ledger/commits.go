package ledger

import (
	"errors"
	"slices"
	"time"
)

// Commit is one write. The ledger sets its id and times, and the client sets the other fields if it needs them.
type Commit struct {
	ID           uint64
	Checksum     uint32 // of the row's data; see Changed
	Node         string // the server that received it
	Session      uint64 // the connection that sent it
	Sent         time.Time
	Acknowledged time.Time
}

// Latency is how long the client waited for the acknowledgement.
func (c Commit) Latency() time.Duration { return c.Acknowledged.Sub(c.Sent) }

// Commits are acknowledged writes, in the order of their acknowledgement.
type Commits []Commit

func (all Commits) filter(keep func(Commit) bool) Commits {
	return slices.DeleteFunc(slices.Clone(all), func(c Commit) bool { return !keep(c) })
}

// By returns the commits that one server acknowledged.
func (all Commits) By(node string) Commits {
	return all.filter(func(c Commit) bool { return c.Node == node })
}

// LongestLatency is the longest time that a client waited for one commit.
func (all Commits) LongestLatency() (longest time.Duration) {
	for _, c := range all {
		longest = max(longest, c.Latency())
	}
	return longest
}

// LongestGap is the write downtime: the longest time between two acknowledgements that ended after since. A gap that
// has not ended does not count, so callers first wait for a new commit.
func (all Commits) LongestGap(since time.Time) (longest time.Duration) {
	for i := 1; i < len(all); i++ {
		if all[i].Acknowledged.After(since) {
			longest = max(longest, all[i].Acknowledged.Sub(all[i-1].Acknowledged))
		}
	}
	return longest
}

// LongestSessionGap is the longest gap of any one session, even if the others committed meanwhile.
func (all Commits) LongestSessionGap(since time.Time) (longest time.Duration) {
	sessions := map[uint64]Commits{}
	for _, c := range all {
		sessions[c.Session] = append(sessions[c.Session], c)
	}

	for _, commits := range sessions {
		longest = max(longest, commits.LongestGap(since))
	}
	return longest
}

// acknowledgementDelay is how late a client on a busy machine may notice an acknowledgement.
const acknowledgementDelay = time.Second

// OneWriter returns an error if two servers acknowledged writes at the same time: one server ran a
// whole commit between two acknowledgements that another gave to one session.
func (all Commits) OneWriter() error {
	first, last := map[uint64]int{}, map[uint64]int{}
	for i, c := range all {
		if _, seen := first[c.Session]; !seen {
			first[c.Session] = i
		}
		last[c.Session] = i
	}

	for session, i := range first {
		begin, end := all[i], all[last[session]]
		for _, other := range all[i:last[session]] {
			before := other.Acknowledged.Before(end.Sent) || end.Acknowledged.Sub(other.Acknowledged) > acknowledgementDelay
			if other.Node != begin.Node && other.Sent.After(begin.Acknowledged) && before {
				return errors.New(begin.Node + " and " + other.Node + " both acknowledged writes at " + other.Acknowledged.UTC().Format(time.RFC3339Nano))
			}
		}
	}
	return nil
}
