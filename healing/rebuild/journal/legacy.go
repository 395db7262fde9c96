package journal

import (
	"encoding/json"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/watchdog/state"
)

// legacyJournal is what the journals up to version 7 have in the place of a list of renames. All
// else in them is read as it is.
type legacyJournal struct {
	Outside []struct {
		Listed   bool // Old is complete, and entries may have been moved
		Old, New []struct {
			Name string
			Ino  uint64
		}
	}
	Placeholder datadir.Ref `json:"Husk"`  // the placeholder of a wipe, where it was made
	Deleting    datadir.Ref `json:"Going"` // the data that it has displaced, while they are removed
}

// upgradeLegacy gives such a journal its list. It changes nothing on disk: the sidecar that wrote
// it may still run.
func (j *Journal) upgradeLegacy(text []byte) error {
	var was legacyJournal
	if err := json.Unmarshal(text, &was); err != nil {
		return err
	}
	step := j.Step
	if j.At(state.StepSettle) {
		step = j.EndedIn
	}
	started := slices.Contains([]state.Step{state.StepStart, state.StepAttach, state.StepVerify}, step)
	switch {
	case was.Deleting.Ino != 0:
		j.Live, j.Staged, j.Wiped = was.Deleting.At(j.Live.Path), j.Live.At(was.Deleting.Path), false
		j.Renames = swap.RenamePlan{Renames: j.legacyRenames(was), Completed: true}
	case was.Placeholder.Ino != 0 && !j.Wiped: // its one exchange was the point of no return
		j.Staged = was.Placeholder
		j.Renames.Renames = j.legacyRenames(was)
		j.Renames.Completed, _ = j.Renames.Begun() // what cannot be told now leads back, once it can
	case j.Staged.Ino != 0 && (started || step == state.StepSwap):
		j.Renames.Renames = j.legacyRenames(was)
		if j.Renames.Completed = started || j.At(state.StepSwap) && j.Done; j.Renames.Completed && j.Reverting {
			j.Renames.Completed, _ = j.Renames.Begun() // they did not note that all was back
		}
	}
	return nil
}

// legacyRenames are those that such a sidecar did; none where it had not listed the old entries yet.
func (j *Journal) legacyRenames(was legacyJournal) []swap.Rename {
	var out, data, in []swap.Rename
	if swap.ByEntry(j.ExternalDirs) == nil {
		data = []swap.Rename{{Stage: swap.StageData, From: j.Staged.Path, To: j.Live.Path, Ino: j.Staged.Ino, ExchangeIno: j.Live.Ino}}
	}
	for i, p := range j.ExternalDirs {
		if !was.Outside[i].Listed {
			return nil
		}
		for _, e := range was.Outside[i].Old {
			out = append(out, swap.Rename{Stage: swap.StageOut, From: filepath.Join(p.Dir.Path, e.Name), To: filepath.Join(p.QuarantineDir(j.Record.ID), e.Name), Ino: e.Ino})
		}
		for _, e := range was.Outside[i].New {
			r := swap.Rename{Stage: swap.StageIn, From: filepath.Join(p.IncomingDir(j.RollbackID), e.Name), To: filepath.Join(p.Dir.Path, e.Name), Ino: e.Ino}
			if p.IsDatadir {
				r.Stage = swap.StageData
				data = append(data, r)
			} else {
				in = append(in, r)
			}
		}
	}
	return slices.Concat(out, data, in)
}
