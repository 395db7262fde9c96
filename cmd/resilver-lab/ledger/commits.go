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

func (commits Commits) filter(keep func(Commit) bool) Commits {
	return slices.DeleteFunc(slices.Clone(commits), func(c Commit) bool { return !keep(c) })
}

// AcknowledgedBy returns the commits that one server acknowledged.
func (commits Commits) AcknowledgedBy(node string) Commits {
	return commits.filter(func(c Commit) bool { return c.Node == node })
}

// LongestLatency is the longest time that a client waited for one commit.
func (commits Commits) LongestLatency() (longest time.Duration) {
	for _, c := range commits {
		longest = max(longest, c.Latency())
	}
	return longest
}

// LongestGap is the write downtime: the longest time between two acknowledgements that ended after since. A gap that
// has not ended does not count, so callers first wait for a new commit.
func (commits Commits) LongestGap(since time.Time) (longest time.Duration) {
	for i := 1; i < len(commits); i++ {
		if commits[i].Acknowledged.After(since) {
			longest = max(longest, commits[i].Acknowledged.Sub(commits[i-1].Acknowledged))
		}
	}
	return longest
}

// LongestSessionGap is the longest gap of any one session, even if the others committed meanwhile.
func (commits Commits) LongestSessionGap(since time.Time) (longest time.Duration) {
	sessions := map[uint64]Commits{}
	for _, c := range commits {
		sessions[c.Session] = append(sessions[c.Session], c)
	}

	for _, sessionCommits := range sessions {
		longest = max(longest, sessionCommits.LongestGap(since))
	}
	return longest
}

// acknowledgementDelay is how late a client on a busy machine may notice an acknowledgement.
const acknowledgementDelay = time.Second

// CheckSingleWriter returns an error if two servers acknowledged writes at the same time. That is the case if one server ran a
// whole commit between the first and the last acknowledgement that another server gave to one session.
func (commits Commits) CheckSingleWriter() error {
	firstIndex := map[uint64]int{} // by session
	lastIndex := map[uint64]int{}
	for i, c := range commits {
		if _, seen := firstIndex[c.Session]; !seen {
			firstIndex[c.Session] = i
		}
		lastIndex[c.Session] = i
	}

	for session, i := range firstIndex {
		first, last := commits[i], commits[lastIndex[session]]
		for _, other := range commits[i:lastIndex[session]] {
			if other.Node != first.Node && other.ranBetween(first, last) {
				at := other.Acknowledged.UTC().Format(time.RFC3339Nano)
				return errors.New(first.Node + " and " + other.Node + " both acknowledged writes at " + at)
			}
		}
	}
	return nil
}

// ranBetween reports whether c was sent after first was acknowledged, and was certainly acknowledged before last. It
// allows for a client that noticed the acknowledgement of last up to acknowledgementDelay late.
func (c Commit) ranBetween(first, last Commit) bool {
	startedAfterFirst := c.Sent.After(first.Acknowledged)
	endedBeforeLast := c.Acknowledged.Before(last.Sent) || last.Acknowledged.Sub(c.Acknowledged) > acknowledgementDelay
	return startedAfterFirst && endedBeforeLast
}
