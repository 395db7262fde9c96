package datadir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/healing/regular"
)

// Kept is one old datadir in quarantine.
type Kept struct {
	ID    string    `json:"id"` // of the rebuild that set it aside
	Ref   Ref       `json:"ref"`
	Since time.Time `json:"since"`
	// Outside are the shelves with the entries of this datadir that lay
	// elsewhere (Outside.Shelf).
	Outside []Ref `json:"outside,omitempty"`
	// Served is what its server was when it was ended; nil where that is not
	// known, and then there is no way back to it.
	Served *Served `json:"served,omitempty"`
	// Going says that its removal has begun.
	Going bool `json:"going,omitempty"`
	// Archive holds what existed only in this datadir, in a form that can be
	// replayed; Note says so in the label.
	Archive *Ref   `json:"archive,omitempty"`
	Note    string `json:"note,omitempty"`
}

const archiveNote = "what existed only here is in the archive, see its manifest.json; the rows of tables that existed only here are in this datadir alone"

// Served is what a server on a datadir was, once it was closed for good.
type Served struct {
	Executed string `json:"executed"`
	UUID     string `json:"server_uuid"`
	Source   string `json:"source"` // host:port that it replicated from
	Version  string `json:"version"`
	// Judged says that Only was looked for: what, as far as can be known, exists
	// on this datadir alone; empty: nothing.
	Judged bool   `json:"judged,omitempty"`
	Only   string `json:"only,omitempty"`
}

// Quarantined lists the labelled old datadirs, newest first. A label whose
// directory is missing or another one is left out.
func (p Place) Quarantined() ([]Kept, error) {
	kept, _, err := p.labelled()
	return kept, err
}

// labelled lists the labels whose datadir is there, newest first, and the
// orphans: what is left of one that was being removed when the process died.
// What the operator took away has left more than that, and keeps it.
func (p Place) labelled() (out, orphans []Kept, err error) {
	defer explain(&err, "list the quarantine")
	shelf, err := openDir(p.Path(NameOld))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	defer shelf.Close()
	entries, err := names(shelf)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range entries {
		id, isLabel := strings.CutSuffix(name, ".json")
		if !isLabel || !idPattern.MatchString(id) {
			continue
		}
		k, err := readLabel(shelf, id)
		if err != nil {
			continue
		}
		switch now, err := refAt(shelf, id); {
		case err == nil && now.Same(k.Ref):
			out = append(out, k)
		case errors.Is(err, fs.ErrNotExist) && k.Going:
			orphans = append(orphans, k)
		}
	}
	slices.SortFunc(out, func(a, b Kept) int {
		return cmp.Or(b.Since.Compare(a.Since), strings.Compare(b.ID, a.ID))
	})
	return out, orphans, nil
}

// writeLabel notes beside a quarantined datadir which one it is and since
// when; only labelled ones are ever pruned.
func writeLabel(shelf *os.File, k Kept) error {
	data, err := json.Marshal(k)
	if err != nil {
		return err
	}
	return replaceFile(shelf, k.ID+".json", append(data, '\n'), 0o640, nil)
}

func readLabel(shelf *os.File, id string) (Kept, error) {
	f, _, err := openSmall(shelf, id+".json") // it is root's, and a backup may have linked it
	if err != nil {
		return Kept{}, err
	}
	data, err := regular.ReadAll(f, maxSmall)
	if err != nil {
		return Kept{}, err
	}
	var k Kept
	if err := json.Unmarshal(data, &k); err != nil {
		return Kept{}, fmt.Errorf("read label of %s: %w", id, err)
	}
	k.Ref.Path = filepath.Join(shelf.Name(), id)
	if k.Archive != nil {
		k.Archive.Path = k.Ref.Path + archiveSuffix
	}
	// A device may have another number after a reboot; the inode is the same.
	if st, err := statFile(shelf); err == nil {
		k.Ref.Dev = uint64(st.Dev)
		if k.Archive != nil {
			k.Archive.Dev = k.Ref.Dev
		}
	}
	if k.ID != id || k.Ref.Ino == 0 || k.Since.IsZero() {
		return Kept{}, fmt.Errorf("read label of %s: it is not complete", id)
	}
	return k, nil
}

// markGoing notes that an old datadir is not whole from now on, so that no
// rollback goes back to it, and that what is left of it may go.
func markGoing(shelf *os.File, k Kept) error {
	k.Going, k.Served = true, nil
	return writeLabel(shelf, k)
}
