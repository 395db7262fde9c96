package journal

import (
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Journal records the progress of a job in one small file. The file is replaced atomically and synced
// before and after each step, so that the sidecar can recover from a crash at any point (invariant 5).
// It contains no secrets (invariant 13).
type Journal struct {
	Version   int         `json:"version"`
	ClusterID string      `json:"cluster_id"`
	Token     uint64      `json:"token"` // of the rebuild lease
	Step      state.Step  `json:"step"`
	Done      bool        `json:"done"`  // Step is complete and the next step has not started
	EndedIn   state.Step  `json:"stood"` // during the settle step, the step in which the job ended
	Time      state.Stamp `json:"time"`
	CopyInfo
	SwapState
}

// SwapState is the progress of one attempt to replace the live data. It is reset for each attempt.
type SwapState struct {
	// Untouched is true if the stop step has started but has not changed the live server yet.
	Untouched bool `json:"waits,omitempty"`
	// PreviousAccess is the live server's access mode before it was taken offline.
	PreviousAccess *mysql.AccessState `json:"closed"`
	// OfflineSince is when the server stopped serving clients.
	OfflineSince state.Stamp `json:"away"`
	// OfflineRun is the mysqld that ran then; empty from release 0.6.
	OfflineRun state.RunID `json:"offline_run,omitempty"`
	// Dead is true if mysqld was down when the stop step began, or no longer starts. There is then no
	// server to take offline or shut down, and a revert does not wait for one.
	Dead bool `json:"dead"`
	// RuntimeSettings are the live server's variables that were set by SQL and are in no option file.
	RuntimeSettings []mysql.Setting `json:"run_time,omitempty"`
	// FinalState is the live server's state after it was taken offline for the last time.
	FinalState *datadir.ServerState `json:"leaves,omitempty"`
	// Renames is the plan that replaces Live with Staged. It is empty until the old server has stopped,
	// and again after a complete revert.
	Renames swap.RenamePlan `json:"swap,omitzero"`
	// Reverting is set once the job has begun to put the old server back into service.
	Reverting bool `json:"back"`
}

// Flashback is the progress of rolling back a server's errant transactions in place.
// [CopyInfo.Executed] is then the server's GTID set from before those transactions.
type Flashback struct {
	ErrantGTIDs   string `json:"own"`    // the transactions to roll back
	OriginalGTIDs string `json:"had"`    // the server's full GTID set before the flashback
	Begun         bool   `json:"begun"`  // once set, recovery completes the flashback
	Undone        bool   `json:"undone"` // the row changes have been rolled back
}

// RestartedSinceOffline reports whether the observed mysqld is another process than the one that was taken offline.
func (s *SwapState) RestartedSinceOffline(obs state.Observation) bool {
	const startTimePrecision = 2 * time.Second

	if s.OfflineRun != "" && obs.RunID != "" {
		return s.OfflineRun != obs.RunID
	}
	return !obs.StartedAt.Before(s.OfflineSince.Add(-startTimePrecision))
}

// RebuiltUUID returns the server_uuid of the rebuilt server.
func (j *Journal) RebuiltUUID() string {
	if j.NewUUID != "" {
		return j.NewUUID
	}
	return j.UUID
}

// EndDowntime records the length of the downtime. Call it when the server serves clients again.
func (j *Journal) EndDowntime() {
	if !j.OfflineSince.IsZero() {
		seconds := time.Since(j.OfflineSince.Time).Seconds()
		j.Record.OutageSeconds = &seconds
	}
}

// At reports whether the current step, complete or not, is one of steps.
func (j *Journal) At(steps ...state.Step) bool { return slices.Contains(steps, j.Step) }

// Swap returns the exchange of the live datadir and the clone that the journal describes. The result does not record
// its renames, so use [Journal.JournaledSwap] to apply or revert it.
func (j *Journal) Swap() *swap.Swap {
	s := &swap.Swap{
		ID:         j.Record.ID,
		Live:       j.Live,
		Incoming:   j.Staged,
		RestoredID: j.RollbackID,
		Dirs:       j.ManagedDirs,
		RenamePlan: j.Renames,
	}
	if !j.Wiping() {
		s.Tablespaces = j.ExternalTablespaces
	}
	return s
}

// JournaledSwap returns a swap that records its rename plan in the journal. update must apply a change
// to the journal and sync it.
func (j *Journal) JournaledSwap(update func(func(*Journal)) error, failpoint func(point string)) *swap.Swap {
	s := j.Swap()
	s.Failpoint = failpoint
	s.SavePlan = func(plan swap.RenamePlan) error {
		return update(func(j *Journal) { j.Renames = plan })
	}
	return s
}

// Wiping reports whether this is a --wipe-first rebuild that has not yet deleted the live data.
func (j *Journal) Wiping() bool { return j.WipeFirst && !j.Wiped }

// RefreshDeviceNumbers updates the device numbers of the recorded directories, and reports whether any
// changed. A file system keeps its inode numbers across a reboot, but not always its device number.
func (j *Journal) RefreshDeviceNumbers() (changed bool) {
	// Depending on how far the swap got, the datadir's path holds the old data or the clone.
	live, err := datadir.RefOf(j.Live.Path)
	knownInode := err == nil && (live.Ino == j.Live.Ino || live.Ino == j.Staged.Ino)
	if knownInode && live.Dev != j.Live.Dev {
		j.Live.Dev = live.Dev
		j.DatadirInfo.Dev = live.Dev
		j.Staged.Dev = live.Dev
		changed = true
	}

	for i := range j.ManagedDirs {
		recorded := &j.ManagedDirs[i].Dir
		current, err := datadir.RefOf(recorded.Path)
		if err == nil && current.Ino == recorded.Ino && current.Dev != recorded.Dev {
			recorded.Dev = current.Dev
			changed = true
		}
	}
	return changed
}

// StagingArea returns the staging area, the directory in which the clone is prepared. It normally finds the area by
// inspecting the live datadir. A datadir that is a mount point is swapped file by file, and cannot be inspected in the
// middle of a swap. For such a datadir, it uses what the journal has recorded.
func (j *Journal) StagingArea() (datadir.StagingArea, error) {
	if swap.ManagedDatadir(j.ManagedDirs) == nil {
		return datadir.StagingAreaFor(j.Live.Path, j.StagingDir)
	}

	if err := j.Live.Verify(); err != nil {
		return datadir.StagingArea{}, fmt.Errorf("%w: check that %s is mounted", err, j.Live.Path)
	}
	return datadir.StagingAreaInside(j.DatadirInfo), nil
}

// Incoming returns what messages call the server that the swap puts into service: "the old server" for a rollback, and
// otherwise "the new server".
func (j *Journal) Incoming() string {
	if j.RollbackID != "" {
		return "the old server"
	}
	return "the new server"
}
