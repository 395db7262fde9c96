package journal

import (
	"encoding/json"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/watchdog/state"
)

// released is what the journals up to version 7 have in the place of a list of renames. All
// else in them is read as it is.
type released struct {
	Outside []struct {
		Listed   bool // Old is complete, and entries may have been moved
		Old, New []struct {
			Name string
			Ino  uint64
		}
	}
	Husk  datadir.Ref // the placeholder of a wipe, where it was made
	Going datadir.Ref // the data that it has displaced, while they are removed
}

// translate gives such a journal its list. It changes nothing on disk: the sidecar that wrote
// it may still run.
func (j *Journal) translate(text []byte) error {
	var was released
	if err := json.Unmarshal(text, &was); err != nil {
		return err
	}
	step := j.Step
	if j.At(state.StepSettle) {
		step = j.EndedIn
	}
	started := slices.Contains([]state.Step{state.StepStart, state.StepAttach, state.StepVerify}, step)
	switch {
	case was.Going.Ino != 0:
		j.Live, j.Staged, j.Bare = was.Going.At(j.Live.Path), j.Live.At(was.Going.Path), false
		j.Renames = swap.List{Renames: j.renames(was), Placed: true}
	case was.Husk.Ino != 0 && !j.Bare: // its one exchange was the point of no return
		j.Staged = was.Husk
		j.Renames.Renames = j.renames(was)
		j.Renames.Placed, _ = j.Renames.Begun() // what cannot be told now leads back, once it can
	case j.Staged.Ino != 0 && (started || step == state.StepSwap):
		j.Renames.Renames = j.renames(was)
		if j.Renames.Placed = started || j.At(state.StepSwap) && j.Done; j.Renames.Placed && j.Back {
			j.Renames.Placed, _ = j.Renames.Begun() // they did not note that all was back
		}
	}
	return nil
}

// renames are those that such a sidecar did; none where it had not listed the old entries yet.
func (j *Journal) renames(was released) []swap.Rename {
	var out, data, in []swap.Rename
	if swap.ByEntry(j.Outside) == nil {
		data = []swap.Rename{{Stage: swap.Data, From: j.Staged.Path, To: j.Live.Path, Ino: j.Staged.Ino, For: j.Live.Ino}}
	}
	for i, p := range j.Outside {
		if !was.Outside[i].Listed {
			return nil
		}
		for _, e := range was.Outside[i].Old {
			out = append(out, swap.Rename{Stage: swap.Out, From: filepath.Join(p.Dir.Path, e.Name), To: filepath.Join(p.Shelf(j.Record.ID), e.Name), Ino: e.Ino})
		}
		for _, e := range was.Outside[i].New {
			r := swap.Rename{Stage: swap.In, From: filepath.Join(p.Waiting(j.Old), e.Name), To: filepath.Join(p.Dir.Path, e.Name), Ino: e.Ino}
			if p.Whole {
				r.Stage = swap.Data
				data = append(data, r)
			} else {
				in = append(in, r)
			}
		}
	}
	return slices.Concat(out, data, in)
}
