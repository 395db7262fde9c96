package rebuild

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"

	"resilver/healing/datadir"
	"resilver/healing/layout"
	"resilver/healing/place"
)

// swap puts the copy in the place of the live data. It
// looks at no context, and has no deadline: the way back is the same renames
// again, on the same disk, so that giving up in the middle keeps the replica
// away for longer. Only an error leads back.
func (r *Rebuild) swap(context.Context) error { return r.swapping().Forward() }

// swapping is the swap to be done, with its failpoints.
func (r *Rebuild) swapping() *place.Swap {
	return r.j.Swapping(r.note, func(point string) {
		if r.j.Wiping() {
			r.o.Failpoint("wipe.moving")
		} else {
			r.o.Failpoint("swap." + point)
		}
	})
}

// roomForRenames is made while the live server still serves.
func (r *Rebuild) roomForRenames() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.j.MakeRoom(r.o.StateDir)
}

// placeOutside takes out of the rehearsed copy, which is flat, what belongs elsewhere.
func (r *Rebuild) placeOutside() (err error) {
	if dir, index := layout.LogsElsewhere(r.place, r.j.Paths); dir != "" {
		err = moveIndexed(r.j.Staged, index, dir)
	}
	for i := 0; err == nil && i < len(r.j.Outside); i++ {
		err = r.j.Outside[i].Take(r.j.Staged, r.o.MinFree)
	}
	return err
}

// moveIndexed makes the index of the copy's binary logs, which MariaDB's rehearsal wrote into
// the flat copy, name them where they will be: an index holds paths, relative to the datadir
// or absolute.
func moveIndexed(flat datadir.Ref, index, dir string) error {
	return datadir.EditFile(flat, index, func(data []byte) []byte {
		var out bytes.Buffer
		for line := range bytes.Lines(data) {
			if name := strings.TrimSpace(string(line)); name != "" {
				out.WriteString(filepath.Join(dir, filepath.Base(name)) + "\n")
			}
		}
		return out.Bytes()
	})
}
