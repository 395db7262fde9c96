package journal

import (
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// RebuiltUUID is the server_uuid of the rebuilt server.
func (j *Journal) RebuiltUUID() string {
	if j.NewUUID != "" {
		return j.NewUUID
	}
	return j.UUID
}

// Journal is where a job stands: one small file, replaced atomically and
// synced before and after each step, so that a sidecar that died anywhere
// finds the way on. It holds no secret.
type Journal struct {
	Version   int         `json:"version"`
	ClusterID string      `json:"cluster_id"`
	Token     uint64      `json:"token"`
	Step      state.Step  `json:"step"`
	Done      bool        `json:"done"`  // the step has ended; the next has not begun
	EndedIn   state.Step  `json:"stood"` // in settle: the step that the job ended in
	Time      state.Stamp `json:"time"`
	CopyInfo
	SwapState
}

// SwapState is how far data have been put in the place of the live ones. Each try begins without any
// of it.
type SwapState struct {
	// Untouched says that stop has begun, and the live server is still left alone.
	Untouched      bool               `json:"waits,omitempty"`
	PreviousAccess *mysql.AccessState `json:"closed"` // how open the live server was before it was closed
	OfflineSince   state.Stamp        `json:"away"`   // when clients were no longer served
	// Dead says that mysqld was dead when stop began, or does not come up any
	// more: there is nothing to close or to end, and on the way back nothing
	// to wait for.
	Dead bool `json:"dead"`
	// RuntimeSettings is what statements had set on the live server, and no file keeps.
	RuntimeSettings []mysql.Setting `json:"run_time,omitempty"`
	// FinalState is what the live server was, once it was closed for good.
	FinalState *datadir.ServerState `json:"leaves,omitempty"`
	// Renames put Staged in the place of Live; there are none before the old server has ended,
	// nor once all is back.
	Renames swap.RenamePlan `json:"swap,omitzero"`
	// Reverting is set once the way back has begun: the old server is to run again.
	Reverting bool `json:"back"`
}

// Flashback is how far a server has taken back what only it has done. Executed is what it had
// executed before that.
type Flashback struct {
	ErrantGTIDs   string `json:"own"`    // its own transactions
	OriginalGTIDs string `json:"had"`    // all that it had executed
	Begun         bool   `json:"begun"`  // from here on it goes forward
	Undone        bool   `json:"undone"` // the rows are as they were
}

// EndDowntime notes that clients are served again.
func (j *Journal) EndDowntime() {
	if !j.OfflineSince.IsZero() {
		away := time.Since(j.OfflineSince.Time).Seconds()
		j.Record.OutageSeconds = &away
	}
}

// At says whether the journal stands in step, begun or done.
func (j *Journal) At(steps ...state.Step) bool {
	for _, s := range steps {
		if j.Step == s {
			return true
		}
	}
	return false
}

// Swap is what this rebuild is about, to be looked at.
func (j *Journal) Swap() *swap.Swap {
	s := &swap.Swap{ID: j.Record.ID, Live: j.Live, Copy: j.Staged, From: j.RollbackID, Dirs: j.ExternalDirs, RenamePlan: j.Renames}
	if !j.Wiping() {
		s.Tablespaces = j.ExternalTablespaces
	}
	return s
}

// JournaledSwap is Swap to be done, forward or back. note changes the journal and syncs it.
func (j *Journal) JournaledSwap(note func(func(*Journal)) error, at func(point string)) *swap.Swap {
	s := j.Swap()
	s.Failpoint, s.SavePlan = at, func(l swap.RenamePlan) error { return note(func(j *Journal) { j.Renames = l }) }
	return s
}

// Wiping says that there are data that this rebuild has still to remove.
func (j *Journal) Wiping() bool { return j.WipeFirst && !j.Wiped }

// RefreshDeviceNumbers follows the devices that the directories are on to new numbers: a
// file system keeps its inodes over a reboot, but not always the number of its
// device. It says whether the journal has changed.
func (j *Journal) RefreshDeviceNumbers() (changed bool) {
	if now, err := datadir.RefOf(j.Live.Path); err == nil && now.Dev != j.Live.Dev && (now.Ino == j.Live.Ino || now.Ino == j.Staged.Ino) {
		j.Live.Dev, j.DatadirInfo.Dev, j.Staged.Dev, changed = now.Dev, now.Dev, now.Dev, true
	}
	for i := range j.ExternalDirs {
		dir := &j.ExternalDirs[i].Dir
		if now, err := datadir.RefOf(dir.Path); err == nil && now.Ino == dir.Ino && now.Dev != dir.Dev {
			dir.Dev, changed = now.Dev, true
		}
	}
	return changed
}

// StagingArea is where preflight laid the directories out. In the middle of a swap
// a datadir that is moved entry by entry cannot be looked into.
func (j *Journal) StagingArea() (datadir.StagingArea, error) {
	if swap.ByEntry(j.ExternalDirs) == nil {
		return datadir.StagingAreaFor(j.Live.Path, j.StagingDir)
	}
	if err := j.Live.Verify(); err != nil {
		return datadir.StagingArea{}, fmt.Errorf("%w: check that %s is mounted", err, j.Live.Path)
	}
	return datadir.StagingAreaInside(j.DatadirInfo), nil
}

// Incoming is what the swap puts into service.
func (j *Journal) Incoming() string {
	if j.RollbackID != "" {
		return "the old server"
	}
	return "the new server"
}
