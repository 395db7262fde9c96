package scan

import (
	"slices"
	"time"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// AfterCrash tells the scanner about a crash of this node's server or of the primary.
type AfterCrash struct {
	// Since is when this node learned of the crash, or zero if there is none. Every table must be compared after that
	// time, regardless of scan.every.
	Since time.Time
	// PrimaryUnverified means that the primary may be the one that lost rows, so nothing is repaired from it.
	PrimaryUnverified bool
}

const (
	// crashRetry is the pause before retrying tables that could not be compared after a crash.
	crashRetry = time.Minute
	// crashRepairRetry is the pause before retrying a postponed repair. It is short because the node cannot be
	// promoted meanwhile.
	crashRepairRetry = 10 * time.Second
)

// requestAfterCrash requests a scan of all tables that have not been compared since this server or the primary crashed.
// For the same crash, it repeats the request once the previous one has finished, and crashRetry has passed since that
// request and since the last postponed table.
//
// It also clears CheckedAt in records of differing rows, so that their postponed repair is tried again:
//   - in all records, once a crashed primary's data is trusted again;
//   - after this server's own crash, in each Transient record that was last checked over crashRepairRetry ago.
func (s *Scanner) requestAfterCrash() {
	crash := s.opts.AfterCrash()
	if s.disabledReason() != "" {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	primaryVerifiedNow := s.crash.PrimaryUnverified && !crash.PrimaryUnverified // postponed repairs can proceed
	ownCrash := !crash.Since.IsZero() && !crash.PrimaryUnverified
	for _, d := range s.stored.Differences {
		if primaryVerifiedNow || ownCrash && d.Transient && time.Since(d.CheckedAt.Time) > crashRepairRetry {
			d.CheckedAt = state.Stamp{}
		}
	}

	sameCrash := crash.Since.Equal(s.crash.Since)
	s.crash = crash
	pending := slices.ContainsFunc(s.requests, func(r *request) bool { return r.afterCrash })
	if crash.Since.IsZero() || sameCrash && (pending || time.Now().Before(s.crashRetryAt)) {
		return
	}

	for _, t := range s.stored.Tables {
		if t.VerifiedAt.After(time.Now()) || t.Began.After(time.Now()) { // from before the clock was set back
			t.VerifiedAt, t.Began, t.After = state.Stamp{}, state.Stamp{}, nil
		}
	}

	s.crashRetryAt = time.Now().Add(crashRetry)
	s.requests = append(s.requests, &request{by: "resilver", at: state.StampOf(crash.Since), afterCrash: true})
	// If a repaired row differs again now, the crash explains that, and it is no sign of writes on this replica.
	clear(s.stored.Repaired)
}

// EqualSince returns the time since which every table has been found equal to the primary's. It is zero if a table has
// not been compared, or if rows differ. If the primary has no table that can be compared, it returns the time since
// which that is known.
func (s *Scanner) EqualSince() time.Time { return s.equalSince(s.VerifiedSince()) }

// Comparison returns the scanner's results for a pass of the watchdog loop.
func (s *Scanner) Comparison() pass.RowComparison {
	verified := s.VerifiedSince()
	return pass.RowComparison{
		VerifiedAt:   verified,
		EqualSince:   s.equalSince(verified),
		Differs:      s.DataCondition() != nil,
		Unrepairable: s.Unrepairable(),
	}
}

func (s *Scanner) equalSince(verified state.Stamp) time.Time {
	if !verified.IsZero() {
		return verified.Time
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	anyComparable := slices.ContainsFunc(s.stored.Tables, func(t *tableState) bool { return t.SkipReason == "" })
	switch {
	case anyComparable || len(s.stored.Differences) > 0:
		return time.Time{}
	case len(s.stored.Tables) > 0:
		return s.stored.oldestTable().VerifiedAt.Time
	default:
		return s.listedAt
	}
}

// Unrepairable reports whether some table has differing rows that row repair cannot fix. Such rows have been examined
// (CheckedAt), and were left unrepaired for a Reason that is not Transient.
func (s *Scanner) Unrepairable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.stored.DataID == s.opts.DataID() && slices.ContainsFunc(s.stored.Differences, func(d *difference) bool {
		return !d.CheckedAt.IsZero() && d.Reason != "" && !d.Transient
	})
}
