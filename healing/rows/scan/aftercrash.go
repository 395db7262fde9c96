package scan

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// AfterCrash is what a crash of this node's server, or of the primary's, asks of the comparison.
type AfterCrash struct {
	// Since is when the crash became known here; zero if there is none. Every table has to be
	// compared after that, whatever scan.every is.
	Since time.Time
	// PrimaryUnverified says that the primary may be the one that lacks rows: nothing is repaired from it.
	PrimaryUnverified bool
}

const (
	// crashRetry is the pause before tables are tried again that could not be compared after a crash.
	crashRetry = time.Minute
	// crashRepairRetry is the pause before a repair that had to wait: the node is no candidate meanwhile.
	crashRepairRetry = 10 * time.Second
)

// requestAfterCrash has all tables compared that were not compared since a crash.
func (s *Scanner) requestAfterCrash() {
	crash := s.opts.AfterCrash()
	if s.disabledReason() != "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	released := s.crash.PrimaryUnverified && !crash.PrimaryUnverified // what was held back can be repaired now
	ownCrash := !crash.Since.IsZero() && !crash.PrimaryUnverified
	for _, d := range s.stored.Differences {
		if released || ownCrash && d.Transient && time.Since(d.CheckedAt.Time) > crashRepairRetry {
			d.CheckedAt = state.Stamp{}
		}
	}
	known := crash.Since.Equal(s.crash.Since)
	s.crash = crash

	pending := slices.ContainsFunc(s.requests, func(r *request) bool { return r.afterCrash })
	if crash.Since.IsZero() || known && (pending || time.Since(s.crashRequestedAt) < crashRetry) {
		return
	}
	s.crashRequestedAt = time.Now()
	s.requests = append(s.requests, &request{by: "resilver", at: state.StampOf(crash.Since), afterCrash: true})
	for key := range s.stored.Repaired { // a row that the crash has lost again has no writer of its own
		delete(s.stored.Repaired, key)
	}
}

// EqualSince returns when the comparison began that found all rows equal; zero if there was none.
func (s *Scanner) EqualSince() time.Time {
	if proven := s.VerifiedSince(); !proven.IsZero() {
		return proven.Time
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	comparable := slices.ContainsFunc(s.stored.Tables, func(t *tableState) bool { return t.SkipReason == "" })
	if comparable || len(s.stored.Differences) > 0 {
		return time.Time{}
	}
	return s.listedAt // the primary has listed nothing that could differ
}

// Unrepairable says that rows were found to differ which a repair in place will not set right.
func (s *Scanner) Unrepairable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stored.DataID == s.opts.DataID() && slices.ContainsFunc(s.stored.Differences, func(d *difference) bool {
		return !d.CheckedAt.IsZero() && d.Reason != "" && !d.Transient
	})
}
