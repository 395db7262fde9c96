package liveness

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// checkInterval is how often a server without new commits is examined.
	checkInterval = 5 * time.Second
	// reportAfter is how long a disk or a commit must make no progress before that is reported. A snapshot freezes a
	// file system for a few seconds, and load balancers should not disconnect clients for that.
	reportAfter = 10 * time.Second
)

// CommitMonitor reports a hung disk on any node, and stalled commits on a writable one. All exported fields are
// required.
type CommitMonitor struct {
	// LastObservation returns the last probe of this node's server.
	LastObservation func() state.Observation
	// Directories returns the directories that a commit writes to.
	Directories func() []string
	// WaitingCommits returns how many sessions are committing now.
	WaitingCommits func(context.Context) (int, error)
	Disk           Disk

	// These belong to Run.
	executed     string
	progressAt   time.Time // when a commit last completed
	checkedAt    time.Time
	waitingSince time.Time // since when every check has found waiting commits; zero if the last one did not

	write atomic.Pointer[diskWrite] // the last test of the disks

	mu         sync.Mutex
	conditions []state.Condition
}

// Conditions returns the status conditions for a hung disk and for stalled commits, as of the last check. It never
// blocks.
func (m *CommitMonitor) Conditions(*pass.Snapshot) []state.Condition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conditions
}

// DiskHangs reports whether a test write to the server's disks has, as of now, made no progress for at least
// reportAfter. It is more current than Conditions, whose result may be a second old.
func (m *CommitMonitor) DiskHangs() bool {
	write := m.write.Load()
	if write == nil {
		return false
	}
	_, since := write.lastProgress()
	return time.Since(since) >= reportAfter
}

// Run checks every second whether mysqld's commits stall or its disks hang, until ctx is cancelled. It tests the disks
// with a write in the background, and returns without waiting for that write.
func (m *CommitMonitor) Run(ctx context.Context) error {
	m.progressAt = time.Now()
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		obs := m.LastObservation()
		m.checkProgress(ctx, &obs)
		conditions := m.assess(&obs)

		m.mu.Lock()
		m.conditions = conditions
		m.mu.Unlock()
	}
	return nil
}

// checkProgress notes whether the server has committed anything since the last call. If not, it starts a test write to
// find out whether a disk hangs, and looks for sessions that are stuck in a commit. It does those two things at most
// every checkInterval.
func (m *CommitMonitor) checkProgress(ctx context.Context, obs *state.Observation) {
	now := time.Now()
	if obs.Reachable && obs.Executed != m.executed {
		m.executed = obs.Executed
		m.progressAt = now
		m.waitingSince = time.Time{}
		return
	}
	if obs.Failure == state.FailureDown { // do not test the disks: mysqld's files may be replaced at this moment
		m.waitingSince = time.Time{}
		return
	}
	if now.Sub(m.checkedAt) < checkInterval || now.Sub(m.progressAt) < checkInterval/2 {
		return
	}

	m.checkedAt = now
	if write := m.write.Load(); write == nil || write.finished() {
		m.write.Store(startDiskWrite(ctx, m.Disk, m.Directories()))
	}
	if obs.Reachable {
		m.checkSessions(ctx, obs)
	}
}

// checkSessions updates waitingSince, the time since which every check has found sessions waiting in a commit.
func (m *CommitMonitor) checkSessions(ctx context.Context, obs *state.Observation) {
	if !obs.Writable() {
		m.waitingSince = time.Time{}
		return
	}

	waiting, err := m.WaitingCommits(ctx)
	switch {
	case err != nil: // says nothing about commits
	case waiting == 0:
		m.waitingSince = time.Time{}
	case m.waitingSince.IsZero():
		m.waitingSince = m.checkedAt
	}
}

// assess returns a status condition if the test write to the disks hangs, and another if sessions are stuck in a
// commit. Either problem must have lasted for at least reportAfter.
func (m *CommitMonitor) assess(obs *state.Observation) (found []state.Condition) {
	if write := m.write.Load(); write != nil {
		dir, since := write.lastProgress()
		if m.progressAt.After(since) {
			since = m.progressAt
		}
		if time.Since(since) >= reportAfter {
			found = append(found, state.Condition{ID: state.DiskHung, Path: dir, Since: state.StampOf(since)})
		}
	}

	// Commits that wait for a semi-sync acknowledgement have their own status condition, which is reported sooner.
	waitsForReplica := obs.SemiSync.Waiting > 0
	if !m.waitingSince.IsZero() && m.checkedAt.Sub(m.waitingSince) >= reportAfter && !waitsForReplica {
		found = append(found, state.Condition{ID: state.CommitsStalled, Since: state.StampOf(m.waitingSince)})
	}
	return found
}
