package model

import (
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// ByTestSchedule is the requester of a scheduled restore test, in [Record.By].
const ByTestSchedule = "backup.test_schedule"

// TestGrace is how late a scheduled restore test may be before it is overdue. It leaves time for a backup, which goes first.
const TestGrace = 24 * time.Hour

// RestoreTest is the result of a restore test, in which a replica restores from backup.store and reads the rest of it back.
type RestoreTest struct {
	ID      string      `json:"id" api:"public"`
	Node    string      `json:"node" api:"public"`
	Time    state.Stamp `json:"time"`                 // when it ended
	Outcome Result      `json:"outcome" api:"public"` // [Passed] or [Failed]
	TestedPeriod
	Reason string `json:"reason" api:"always,status"` // why it failed
}

// HasFailed reports whether there was a test, and it has failed. t may be nil.
func (t *RestoreTest) HasFailed() bool { return t != nil && t.Outcome == Failed }

// TestedPeriod is what a restore test has restored, or has tried to.
type TestedPeriod struct {
	// Backup is the ID of the last backup that it restored. FirstBackup is that of the newer one before it, if any.
	Backup      string `json:"backup" api:"public"`
	FirstBackup string `json:"first_backup,omitempty" api:"public"`
	// From is the time of Backup, and Until is the time to which it was restored. Until is zero if the test failed to find
	// that.
	From         state.Stamp `json:"from"`
	Until        state.Stamp `json:"until"`
	Transactions int         `json:"transactions"` // replayed
	// ReadNext is the object at which the next test continues to read the store back. It is empty if all were read.
	ReadNext string `json:"read_next,omitempty" api:"-"`
}

// TestRun is the part of a [Record] that only a restore test has.
type TestRun struct {
	TestedPeriod
	CancelledBy string `json:"cancelled_by,omitempty" api:"public"` // an operator
}

// TestSchedule is the state of one node's backup.test_schedule.
type TestSchedule struct {
	Cron string `json:"cron"`
	// Due is the first slot without a test that has passed, as of when the node wrote this entry.
	Due state.Stamp `json:"due"`
	// Blocker says why the node cannot run the test. Missing keys are reported at any time, and anything else while a test is due.
	Blocker string `json:"blocker,omitempty"`
	// LacksKeys means that the blocker is a key that is kept elsewhere, which is no fault.
	LacksKeys bool `json:"lacks_keys,omitempty"`
}

// IsRestoreTest reports whether the record describes a restore test.
func (r *Record) IsRestoreTest() bool { return r.Kind() == state.KindRestoreTest }

// CancelledBy returns the operator who has cancelled a restore test or a backup into backup.store, or "".
func (r *Record) CancelledBy() string {
	switch {
	case r.Store != nil:
		return r.Store.CancelledBy
	case r.Test != nil:
		return r.Test.CancelledBy
	}
	return ""
}

// withTestOutcome returns b after the restore test in rec has ended. A cancelled test changes nothing. Neither does one
// whose lease an operator has ended, as its node has not reported on it.
func (b Backups) withTestOutcome(rec Record) Backups {
	if rec.Test == nil || rec.Outcome != Passed && rec.Outcome != Failed || b.Test != nil && rec.Ended.Before(b.Test.Time.Time) {
		return b
	}
	b.Test = &RestoreTest{ID: rec.ID, Node: rec.Node, Time: rec.Ended, Outcome: rec.Outcome, TestedPeriod: rec.Test.TestedPeriod}
	if rec.Outcome == Failed {
		b.Test.Reason = rec.Error
	}
	return b
}

// withTestSchedule returns b with the node's entry replaced.
func (b Backups) withTestSchedule(node string, entry TestSchedule) Backups {
	schedules := map[string]TestSchedule{}
	maps.Copy(schedules, b.TestSchedules)
	schedules[node] = entry
	maps.DeleteFunc(schedules, func(_ string, s TestSchedule) bool { return s.Cron == "" })
	b.TestSchedules = schedules
	return b
}

// RunningRestoreTest returns the record of the restore test that is running now, or nil.
func (s ConsensusState) RunningRestoreTest() *Record {
	if i := slices.IndexFunc(s.History, func(r Record) bool { return r.IsRestoreTest() && r.Outcome == "" }); i >= 0 {
		return &s.History[i]
	}
	return nil
}

// RestoreTestOverdue returns the slot of a scheduled restore test that is more than [TestGrace] late, or zero. A test that
// started in time is not overdue while it runs. Neither is one for which there is no backup, or no replica has the keys.
func (s ConsensusState) RestoreTestOverdue(now time.Time) (due state.Stamp) {
	keysElsewhere := false
	for _, name := range s.Members {
		switch entry := s.Backups.TestSchedules[name]; {
		case entry.Due.IsZero():
		case entry.LacksKeys:
			keysElsewhere = true
		case s.Primary != nil && s.Primary.Node == name: // it does not check its keys
		case s.Backups.Test != nil && s.Backups.Test.Outcome == Passed && !s.Backups.Test.Time.Before(entry.Due.Time): // the node is down
		case due.IsZero() || entry.Due.Before(due.Time):
			due = entry.Due
		}
	}
	if due.IsZero() && !keysElsewhere && s.Primary != nil {
		due = s.Backups.TestSchedules[s.Primary.Node].Due
	}

	deadline, running := due.Add(TestGrace), s.RunningRestoreTest()
	if s.Backups.Newest == nil || !now.After(deadline) || running != nil && !running.Started.After(deadline) {
		return state.Stamp{}
	}
	return due
}

// RestoreTestBlockers returns why no replica can run the scheduled restore test, such as "db2, db3: REASON". It returns ""
// if one can, or if no node has a schedule.
func (s ConsensusState) RestoreTestBlockers() string {
	var reasons []string
	nodes := map[string][]string{}
	onPrimary := ""
	for _, name := range s.Members {
		switch entry := s.Backups.TestSchedules[name]; {
		case entry.Cron == "":
		case s.Primary != nil && s.Primary.Node == name:
			onPrimary = "backup.test_schedule is in effect only on the primary " + name + ", but a replica must run the test"
		case entry.Blocker == "":
			return ""
		default:
			if nodes[entry.Blocker] == nil {
				reasons = append(reasons, entry.Blocker)
			}
			nodes[entry.Blocker] = append(nodes[entry.Blocker], name)
		}
	}
	if len(reasons) == 0 {
		return onPrimary
	}

	for i, reason := range reasons {
		reasons[i] = strings.Join(nodes[reason], ", ") + ": " + reason
	}
	return strings.Join(reasons, "; ")
}
