// Package ledger records what the servers told the test clients about their writes. The lab, the benchmarks and the
// end-to-end tests all use it, so that "acknowledged", "missing" and "write downtime" mean the same in each.
//
// A client calls [Ledger.Begin] before a transaction, and passes its result to [Ledger.Record]. How it connects and
// when it gives up is the client's choice, because that is what the tests vary. [Writer] is the simplest client.
package ledger

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Ledger records the outcome of writes. It is safe for concurrent use, and the zero value is ready to use.
type Ledger struct {
	lastID atomic.Uint64

	mu       sync.Mutex
	commits  Commits
	failures []Failure
}

// Failure is an error that a client received.
type Failure struct {
	At         time.Time
	Session    uint64
	Connecting bool    // a login failed, and not a transaction
	Outcome    Outcome // Failed or Unknown
	Err        error
}

// Totals summarise a ledger.
type Totals struct {
	Acknowledged int
	Errors       int // failed and unknown writes, and failed logins
	LastError    error
}

// StartAt sets the next row's id, for a table that has other rows. The default is 1.
func (l *Ledger) StartAt(id uint64) { l.lastID.Store(id - 1) }

// Begin returns a write that is about to be sent. Its id is never used again, because a write that returns an error
// may still have been committed.
func (l *Ledger) Begin() Commit {
	return Commit{ID: l.lastID.Add(1), Sent: time.Now()}
}

// Record stores the result of a write's whole transaction, including its commit.
func (l *Ledger) Record(write Commit, err error) Outcome {
	outcome := classifyOutcome(err)

	// Reading the clock under the lock keeps both lists sorted by time.
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()

	if outcome == Acknowledged {
		write.Acknowledged = now
		l.commits = append(l.commits, write)
	} else {
		l.failures = append(l.failures, Failure{
			At:      now,
			Session: write.Session,
			Outcome: outcome,
			Err:     err,
		})
	}
	return outcome
}

// RecordLoginFailure records that a client could not connect, and therefore sent no write.
func (l *Ledger) RecordLoginFailure(session uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.failures = append(l.failures, Failure{
		At:         time.Now(),
		Session:    session,
		Connecting: true,
		Outcome:    Failed,
		Err:        err,
	})
}

// Commits returns a copy of what has been acknowledged so far.
func (l *Ledger) Commits() Commits {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.commits)
}

// Failures returns the errors that were received after since, oldest first.
func (l *Ledger) Failures(since time.Time) []Failure {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.failures), func(f Failure) bool { return !f.At.After(since) })
}

// Totals counts the commits and errors so far. It copies no list, so it is cheap enough for polling.
func (l *Ledger) Totals() Totals {
	l.mu.Lock()
	defer l.mu.Unlock()

	totals := Totals{Acknowledged: len(l.commits), Errors: len(l.failures)}
	if totals.Errors > 0 {
		totals.LastError = l.failures[totals.Errors-1].Err
	}
	return totals
}
