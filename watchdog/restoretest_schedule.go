package watchdog

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// testRetryInterval separates a node's first tries while a test is due. Each reads from the store, so the tries
	// become rarer the longer a blocker lasts, down to one per keyCheckInterval.
	testRetryInterval = time.Minute
	// keyCheckInterval is how soon the status shows that a node's key files have changed. Each check reads from the store.
	keyCheckInterval = 6 * time.Hour
	// missingKeys identifies the blocker of a node that lacks the age identity or the keyring.
	missingKeys = "keys"
)

// MissingKeysError says why a node cannot decrypt what a restore test needs.
type MissingKeysError struct{ Reason string }

func (e *MissingKeysError) Error() string { return e.Reason }

// TestScheduler runs the restore tests of backup.test_schedule. It runs on every data node, and the rebuild lease lets one
// replica make each attempt. Slots are served, made up for and given up like those of [BackupScheduler]. A failed
// test adds a slot.
type TestScheduler struct {
	Starter
	Node string
	// Schedule returns the current value of backup.test_schedule and its meaning, or "" if it is not in effect.
	Schedule func() (cron string, schedule Schedule)
	// Request returns the request for a test of what the store has now. The error may be a [MissingKeysError].
	Request func(context.Context) (policy.RebuildRequest, error)
	State   func() model.ConsensusState
	Update  func(context.Context, model.BackupUpdate) error

	notBefore     time.Time // of this node's next try
	blockedSince  time.Time // the first of the tries that have all found a blocker
	keysCheckedAt time.Time
	keysCheckedOn keyCheckSubject
	blockedBy     string // identifies the blocker that was last published, whose text may change at every try
}

// keyCheckSubject is what decides which keys are needed, and by whom.
type keyCheckSubject struct {
	backup, primary string
}

// Run runs the scheduled tests that fall to this node, until ctx ends.
func (s *TestScheduler) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(backupTick)) == nil {
		if err := s.tick(ctx, time.Now()); err != nil && ctx.Err() == nil {
			s.Logger.Warn("scheduled restore tests need a Raft leader that runs this release", "error", err)
			_ = retry.Wait(ctx, testRetryInterval)
		}
	}
	return nil
}

// tick keeps this node's schedule in Raft up to date, and starts a test if one is due.
func (s *TestScheduler) tick(ctx context.Context, now time.Time) error {
	cluster := s.State()
	if !cluster.Quorum {
		return nil
	}

	cron, schedule := s.Schedule()
	entry := cluster.Backups.TestSchedules[s.Node]
	due := nextDue(model.BackupSchedule{Cron: entry.Cron, Due: entry.Due}, cron, schedule, lastPassed(cluster.Backups.Test, now), now)
	if test := cluster.Backups.Test; test.HasFailed() && !due.IsZero() {
		due = earliest(due, test.Time.Time) // the next test shows whether what is left can be restored
	}
	if cron != entry.Cron || !due.Equal(entry.Due.Time) {
		s.blockedBy, s.blockedSince, s.keysCheckedAt = "", time.Time{}, time.Time{}
		return s.Update(ctx, model.BackupUpdate{TestSchedule: &model.TestSchedule{Cron: cron, Due: state.StampOf(due)}})
	}

	switch {
	case cron == "", cluster.Primary == nil:
		return nil
	case cluster.Primary.Node == s.Node:
		s.keysCheckedAt = time.Time{}
		return s.publishBlocker(ctx, entry, "", "")
	case cluster.RunningRestoreTest() != nil:
		s.notBefore = now.Add(takeoverDelay)
		return s.publishBlocker(ctx, entry, "", "")
	case due.IsZero() || now.Before(due):
		return s.checkKeys(ctx, cluster, entry, now)
	}

	slot := latestSlot(schedule, due, now)
	attempts := slices.DeleteFunc(slices.Clone(cluster.History), func(r model.Record) bool {
		return r.By != model.ByTestSchedule || r.Started.Before(slot)
	})
	if reason := whyGivenUp(attempts); reason != "" {
		reason += "; the next attempt is at " + state.StampOf(schedule.Next(slot)).String()
		return s.publishBlocker(ctx, entry, reason, reason)
	}
	own := slices.IndexFunc(attempts, func(r model.Record) bool { return r.Node == s.Node })
	if now.Before(s.notBefore) || own >= 0 && now.Before(attempts[own].Ended.Add(ownRetryDelay)) {
		return nil
	}

	if entry.Blocker == "" || s.blockedSince.IsZero() {
		s.blockedSince = now
	}
	s.notBefore = now.Add(min(testRetryInterval+now.Sub(s.blockedSince)/10, keyCheckInterval) + rand.N(testRetryInterval/4))
	return s.try(ctx, entry)
}

// lastPassed returns when the last test has passed, or zero if it has failed. It disregards a time from a wrong clock.
func lastPassed(test *model.RestoreTest, now time.Time) time.Time {
	if test == nil || test.Outcome != model.Passed || test.Time.After(now.Add(model.BackupGrace)) {
		return time.Time{}
	}
	return test.Time.Time
}

// checkKeys publishes whether this node lacks the keys, so that an operator need not wait for the slot to learn that.
func (s *TestScheduler) checkKeys(ctx context.Context, cluster model.ConsensusState, entry model.TestSchedule, now time.Time) error {
	subject := keyCheckSubject{cluster.Backups.NewestID(), cluster.Primary.Node}
	if subject.backup == "" || subject == s.keysCheckedOn && now.Sub(s.keysCheckedAt) < keyCheckInterval {
		return nil
	}
	s.keysCheckedAt, s.keysCheckedOn = now, subject

	request, err := s.Request(ctx)
	if missing, ok := errors.AsType[*MissingKeysError](err); ok {
		return s.publishBlocker(ctx, entry, missingKeys, missing.Reason)
	}
	if err != nil {
		return nil // reported once a test is due
	}

	var reason string
	if request.Restore.Encrypted {
		decision, _ := s.Evaluate(ctx, request)
		reason = whyKeysAreMissing(decision.Guards)
	}
	return s.publishBlocker(ctx, entry, missingKeys, reason)
}

// whyKeysAreMissing returns the reason of the safety check for encrypted tables, or "" unless that has failed.
func whyKeysAreMissing(guards []model.Guard) string {
	for _, g := range guards {
		if g.ID == "encryption" && g.Verdict == model.Fail {
			return g.Reason
		}
	}
	return ""
}

// try makes one attempt to start the test, and records what prevents it.
func (s *TestScheduler) try(ctx context.Context, entry model.TestSchedule) error {
	var record model.Record
	var failing []model.Guard
	request, err := s.Request(ctx)
	if err == nil {
		record, failing, err = s.start(ctx, request, func(plan *RebuildPlan) error {
			plan.By = model.ByTestSchedule
			return nil
		})
	}

	switch missing, lacksIdentity := errors.AsType[*MissingKeysError](err); {
	case ctx.Err() != nil:
		return nil
	case lacksIdentity:
		return s.publishBlocker(ctx, entry, missingKeys, missing.Reason)
	case whyKeysAreMissing(failing) != "":
		return s.publishBlocker(ctx, entry, missingKeys, whyKeysAreMissing(failing))
	case err != nil:
		return s.publishBlocker(ctx, entry, err.Error(), err.Error())
	case len(failing) > 0:
		return s.publishBlocker(ctx, entry, policy.JoinGuardIDs(failing), "safety check "+failing[0].ID+": "+failing[0].Reason)
	}
	s.Logger.Info("scheduled restore test started", "id", record.ID, "backup", request.Restore.ID)
	return s.publishBlocker(ctx, entry, "", "")
}

// publishBlocker records in Raft why this node cannot run the test, unless the last reason had the same id. An empty
// reason removes the blocker.
func (s *TestScheduler) publishBlocker(ctx context.Context, entry model.TestSchedule, id, reason string) error {
	if reason == "" && entry.Blocker == "" || reason != "" && entry.Blocker != "" && id == s.blockedBy {
		return nil
	}

	if reason != "" {
		s.Logger.Info("this node cannot run the restore test", "reason", reason)
	}
	entry.Blocker, entry.LacksKeys = reason, reason != "" && id == missingKeys
	err := s.Update(ctx, model.BackupUpdate{TestSchedule: &entry})
	if err == nil {
		s.blockedBy = id
	}
	return err
}
