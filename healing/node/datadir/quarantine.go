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

	"resilver/watchdog/sys/asuser"
)

// Quarantined is one old datadir in quarantine.
type Quarantined struct {
	ID    string    `json:"id"` // of the rebuild that set it aside
	Ref   Ref       `json:"ref"`
	Since time.Time `json:"since"`
	// ExternalQuarantines are the shelves with the entries of this datadir that lay
	// elsewhere.
	ExternalQuarantines []Ref `json:"outside,omitempty"`
	// Tablespaces are those of them that had paths of their own; earlier releases did not say.
	Tablespaces []string `json:"tablespaces,omitempty"`
	// ServerState is what its server was when it was ended; nil where that is not
	// known, and then there is no way back to it.
	ServerState *ServerState `json:"served,omitempty"`
	// Deleting says that its removal has begun.
	Deleting bool `json:"going,omitempty"`
	// Archive holds what existed only in this datadir, in a form that can be
	// replayed; Note says so in the label.
	Archive *Ref   `json:"archive,omitempty"`
	Note    string `json:"note,omitempty"`
}

const archiveNote = "errant transactions and definitions of local objects are in the archive (see its manifest.json); rows of tables that existed only on this node are stored only in this datadir"

// ServerState is what a server on a datadir was, once it was closed for good.
type ServerState struct {
	Executed string `json:"executed"`
	UUID     string `json:"server_uuid"`
	Source   string `json:"source"` // host:port that it replicated from
	Version  string `json:"version"`
	// UniqueDataChecked says that UniqueData was looked for: what, as far as can be known, exists
	// on this datadir alone; empty: nothing.
	UniqueDataChecked bool   `json:"judged,omitempty"`
	UniqueData        string `json:"only,omitempty"`
}

// QuarantineRequest is a datadir that goes into quarantine.
type QuarantineRequest struct {
	ID                  string   // of the rebuild
	Old                 Ref      // where it lies in the staging area
	ExternalQuarantines []Ref    // of its entries elsewhere, which belong to it from now on
	Tablespaces         []string // among them
	ServerState         *ServerState
	RestoredID          string // the id of the quarantined datadir that is live now, if any
}

// Quarantine labels the old datadir, and moves it to old/<id>. It is idempotent, told by inode,
// and returns the new reference. The label of a datadir that is live again goes; the archive
// beside it stays with the quarantine.
func (p StagingArea) Quarantine(l QuarantineRequest) (_ Ref, err error) {
	defer wrapError(&err, "quarantine the old datadir")
	if err := errors.Join(CheckID(l.ID), CheckID(cmp.Or(l.RestoredID, l.ID))); err != nil {
		return Ref{}, err
	}
	if live, err := RefOf(p.Live.Path); err != nil || live.Same(l.Old) {
		return Ref{}, errors.Join(errors.New("the datadirs have not been swapped"), err)
	}
	k := Quarantined{ID: l.ID, Ref: l.Old.At(filepath.Join(p.Path(NameOld), l.ID)), Since: time.Now().UTC().Truncate(time.Millisecond), ExternalQuarantines: l.ExternalQuarantines, Tablespaces: l.Tablespaces, ServerState: l.ServerState}
	return k.Ref, asuser.With(p.Path(NameOld), func(shelf *asuser.Dir) error {
		if l.RestoredID != "" {
			if err := shelf.Rename(l.RestoredID+archiveSuffix, shelf, l.ID+archiveSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if err := ensureMetadata(shelf, k); err != nil {
			return err
		}
		if err := moveToQuarantine(l.Old, shelf, l.ID); err != nil || l.RestoredID == "" {
			return err
		}
		return errors.Join(shelf.Remove(l.RestoredID+".json"), shelf.Sync())
	})
}

// ensureMetadata writes the label, unless an earlier try has.
func ensureMetadata(shelf *asuser.Dir, k Quarantined) error {
	if was, err := readMetadata(shelf, k.ID); err == nil && was.Ref.Same(k.Ref) {
		return nil
	}
	if archive, err := RefOf(k.Ref.Path + archiveSuffix); err == nil {
		k.Archive, k.Note = &archive, archiveNote
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return writeMetadata(shelf, k)
}

// moveToQuarantine renames the old datadir into the shelf, unless it is there already.
func moveToQuarantine(old Ref, shelf *asuser.Dir, id string) error {
	if there, _ := RefOf(shelf.Join(id)); there.Same(old) {
		return shelf.Sync()
	}
	if err := old.Verify(); err != nil {
		return err
	}
	return asuser.With(filepath.Dir(old.Path), func(parent *asuser.Dir) error {
		return errors.Join(parent.Rename(filepath.Base(old.Path), shelf, id), shelf.Sync(), parent.Sync())
	})
}

// Quarantined lists the labelled old datadirs, newest first. A label whose
// directory is missing or another one is left out.
// A directory without a label is thus never pruned, and no rollback goes there.
func (p StagingArea) Quarantined() ([]Quarantined, error) {
	kept, _, err := p.listQuarantine()
	return kept, err
}

// listQuarantine lists the labels whose datadir is there, newest first, and the
// orphans: what is left of one that was being removed when the process died.
// What the operator took away has left more than that, and keeps it.
func (p StagingArea) listQuarantine() (out, orphans []Quarantined, err error) {
	defer wrapError(&err, "list old datadirs")
	err = p.withSubdirIfExists(NameOld, func(shelf *asuser.Dir) error {
		names, err := shelf.Names()
		for _, name := range names {
			id, isLabel := strings.CutSuffix(name, ".json")
			if !isLabel || CheckID(id) != nil {
				continue
			}
			k, err := readMetadata(shelf, id)
			if err != nil {
				continue
			}
			switch now, err := RefOf(k.Ref.Path); {
			case now.Same(k.Ref):
				out = append(out, k)
			case errors.Is(err, fs.ErrNotExist) && k.Deleting:
				orphans = append(orphans, k)
			}
		}
		return err
	})
	slices.SortFunc(out, func(a, b Quarantined) int { return cmp.Or(b.Since.Compare(a.Since), strings.Compare(b.ID, a.ID)) })
	return out, orphans, err
}

// writeMetadata notes beside a quarantined datadir which one it is and since
// when; only labelled ones are ever pruned.
func writeMetadata(shelf *asuser.Dir, k Quarantined) error {
	data, err := json.Marshal(k)
	if err != nil {
		return err
	}
	return shelf.Write(k.ID+".json", append(data, '\n'), 0o640)
}

func readMetadata(shelf *asuser.Dir, id string) (k Quarantined, err error) {
	defer wrapError(&err, "read the metadata of old datadir %s", id)
	data, _, err := readSmallFile(shelf, id+".json") // those of earlier releases are root's
	if err == nil {
		err = json.Unmarshal(data, &k)
	}
	if err == nil && (k.ID != id || k.Ref.Ino == 0 || k.Since.IsZero()) {
		err = errors.New("the metadata is incomplete")
	}
	// A device may have another number after a reboot; the inode is the same.
	k.Ref.Path, k.Ref.Dev = shelf.Join(id), shelf.Dev
	if k.Archive != nil {
		k.Archive.Path, k.Archive.Dev = k.Ref.Path+archiveSuffix, shelf.Dev
	}
	return k, err
}

// archiveSuffix names, after the rebuild's id, the directory beside an old
// datadir with what existed only there, in a form that can be replayed. It
// lives exactly as long as that datadir.
const archiveSuffix = ".archive"

// Archive is such a directory. Its files are for the datadir's owner alone.
type Archive struct{ Ref Ref }

// Archive makes the archive of a rebuild, or opens the one that it made.
func (p StagingArea) Archive(id string) (_ Archive, err error) {
	defer wrapError(&err, "create the archive")
	ref, err := p.ensureDir(p.Path(archiveName(id)), 0o750)
	return Archive{ref}, err
}

func archiveName(id string) string { return filepath.Join(NameOld, id+archiveSuffix) }

// Create writes a new file of the archive, and syncs it.
func (a Archive) Create(name string, write func(*os.File) error) (err error) {
	defer wrapError(&err, "write %s into the archive", name)
	return a.Ref.With(func(dir *asuser.Dir) error {
		f, err := dir.Create(name, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(write(f), f.Sync(), f.Close(), dir.Sync())
	})
}

// Replace writes a small file of the archive anew, atomically.
func (a Archive) Replace(name string, data []byte) (err error) {
	defer wrapError(&err, "write %s into the archive", name)
	return a.Ref.With(func(dir *asuser.Dir) error { return dir.Write(name, data, 0o600) })
}

// keepMarker is the file that exempts an archive from pruning.
const keepMarker = "KEEP"

// KeepForever makes the archive outlast its old datadir.
func (a Archive) KeepForever() error {
	return a.Replace(keepMarker, []byte("resilver does not delete this archive.\n"))
}

// isPrunable reports whether the archive is known not to be marked by KeepForever.
func (a Archive) isPrunable() bool {
	_, err := os.Lstat(filepath.Join(a.Ref.Path, keepMarker))
	return errors.Is(err, fs.ErrNotExist)
}

// DiscardArchive removes the archive of a rebuild that left the datadir in its
// place; none there is fine.
func (p StagingArea) DiscardArchive(id string) error {
	ref, err := p.Find(archiveName(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("discard the archive: %w", err)
	}
	return p.Discard(ref)
}
