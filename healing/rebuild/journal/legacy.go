package journal

import (
	"encoding/json"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/watchdog/state"
)

// legacyJournal holds the fields that journals up to version 7 have instead of a rename plan. Their
// other fields need no conversion. The untagged field names in this file are JSON keys.
type legacyJournal struct {
	Outside     []legacyDir // in the order of ExternalDirs
	Placeholder datadir.Ref `json:"Husk"`  // a wipe's placeholder, at the path where it was created
	Deleting    datadir.Ref `json:"Going"` // the data that the placeholder replaced, during its deletion
}

// legacyDir lists the entries of a directory that is swapped entry by entry.
type legacyDir struct {
	Listed bool // Old is complete, and entries may have been moved
	Old    []legacyEntry
	New    []legacyEntry
}

type legacyEntry struct {
	Name string
	Ino  uint64
}

// upgradeLegacy fills in j.Renames, the swap's list of renames, for a journal that an earlier release wrote without
// that list. data is the journal's JSON. It writes nothing to disk, because the sidecar that wrote the journal may
// still be running.
func (j *Journal) upgradeLegacy(data []byte) error {
	var legacy legacyJournal
	if err := json.Unmarshal(data, &legacy); err != nil {
		return err
	}

	step := j.Step
	if j.At(state.StepSettle) {
		step = j.EndedIn
	}
	pastSwap := step == state.StepStart || step == state.StepAttach || step == state.StepVerify

	switch {
	case legacy.Deleting.Ino != 0:
		// A wipe was deleting the old data. Express that as a completed swap with the placeholder, the empty
		// directory that replaces a wiped datadir.
		placeholder := j.Live
		j.Live = legacy.Deleting.At(placeholder.Path)
		j.Staged = placeholder.At(legacy.Deleting.Path)
		j.Wiped = false
		j.Renames = swap.RenamePlan{Renames: j.legacyRenames(legacy), Completed: true}

	case legacy.Placeholder.Ino != 0 && !j.Wiped:
		// A wipe's single exchange was its point of no return. If the disk cannot be inspected now, the
		// plan counts as incomplete and is reverted once it can be.
		j.Staged = legacy.Placeholder
		j.Renames.Renames = j.legacyRenames(legacy)
		j.Renames.Completed, _ = j.Renames.Begun()

	case j.Staged.Ino != 0 && (pastSwap || step == state.StepSwap):
		j.Renames.Renames = j.legacyRenames(legacy)
		j.Renames.Completed = pastSwap || (j.At(state.StepSwap) && j.Done)
		if j.Renames.Completed && j.Reverting {
			// Legacy journals do not record the end of a revert, so check the disk.
			j.Renames.Completed, _ = j.Renames.Begun()
		}
	}
	return nil
}

// legacyRenames reconstructs the file renames of the datadir swap from a journal that an earlier resilver release
// wrote. Some directories are swapped file by file. It returns nil if the journal does not yet list the files of every
// such directory.
func (j *Journal) legacyRenames(legacy legacyJournal) []swap.Rename {
	var outgoing, data, incoming []swap.Rename
	if swap.ManagedDatadir(j.ManagedDirs) == nil {
		data = []swap.Rename{{
			Stage:       swap.StageData,
			From:        j.Staged.Path,
			To:          j.Live.Path,
			Ino:         j.Staged.Ino,
			ExchangeIno: j.Live.Ino,
		}}
	}

	for i, dir := range j.ManagedDirs {
		entries := legacy.Outside[i]
		if !entries.Listed {
			return nil
		}

		for _, entry := range entries.Old {
			outgoing = append(outgoing, swap.Rename{
				Stage: swap.StageOut,
				From:  filepath.Join(dir.Dir.Path, entry.Name),
				To:    filepath.Join(dir.QuarantineDir(j.Record.ID), entry.Name),
				Ino:   entry.Ino,
			})
		}

		for _, entry := range entries.New {
			move := swap.Rename{
				Stage: swap.StageIn,
				From:  filepath.Join(dir.IncomingDir(j.RollbackID), entry.Name),
				To:    filepath.Join(dir.Dir.Path, entry.Name),
				Ino:   entry.Ino,
			}
			if dir.IsDatadir {
				move.Stage = swap.StageData
				data = append(data, move)
			} else {
				incoming = append(incoming, move)
			}
		}
	}
	return slices.Concat(outgoing, data, incoming)
}
