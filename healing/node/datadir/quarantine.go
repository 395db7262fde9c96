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

// Quarantined describes an old datadir in quarantine. It is the content of the metadata file old/<id>.json.
type Quarantined struct {
	ID    string    `json:"id"` // of the rebuild that replaced the datadir
	Ref   Ref       `json:"ref"`
	Since time.Time `json:"since"`
	// ExternalQuarantines are the directories that keep the files which the server stored outside this datadir.
	ExternalQuarantines []Ref `json:"outside,omitempty"`
	// Tablespaces are the original paths of the external tablespaces among those files. Earlier releases did not
	// record them.
	Tablespaces []string `json:"tablespaces,omitempty"`
	// ServerState is the state of the server when it was stopped. It is nil if that is unknown, which rules out a
	// rollback to this datadir.
	ServerState *ServerState `json:"served,omitempty"`
	// Deleting is true once the deletion has begun.
	Deleting bool `json:"going,omitempty"`
	// Archive holds what existed only in this datadir, in a form that can be replayed.
	Archive *Ref `json:"archive,omitempty"`
	// Note explains the archive to an operator who reads the metadata file.
	Note string `json:"note,omitempty"`
}

const archiveNote = "errant transactions and definitions of local objects are in the archive (see its manifest.json); rows of tables that existed only on this node are stored only in this datadir"

// ServerState is the final state of the server on an old datadir, read after it stopped accepting writes.
type ServerState struct {
	Executed string `json:"executed"` // the GTID set
	UUID     string `json:"server_uuid"`
	Source   string `json:"source"` // the host:port that it replicated from
	Version  string `json:"version"`
	// UniqueDataChecked is true if the server was checked for data that no other node has.
	UniqueDataChecked bool `json:"judged,omitempty"`
	// UniqueData describes such data, as far as it could be determined. It is empty if none was found.
	UniqueData string `json:"only,omitempty"`
	// KeepForever means that only an operator deletes the datadir.
	KeepForever bool `json:"keep_forever,omitempty"`
}

// QuarantineRequest describes a datadir that a swap has replaced.
type QuarantineRequest struct {
	ID                  string   // of the rebuild
	Old                 Ref      // the datadir, at its current path in the staging area
	ExternalQuarantines []Ref    // hold its external files, and belong to it from now on
	Tablespaces         []string // the external tablespaces among those files
	ServerState         *ServerState
	RestoredID          string // after a rollback, the id of the quarantined datadir that is live again
}

// Quarantine keeps a datadir that a rebuild has replaced. It writes the datadir's metadata file, moves the datadir to
// old/<req.ID> in the staging area, and returns its new Ref. It is idempotent, because it recognises the datadir by
// inode.
//
// A rollback makes a quarantined datadir (req.RestoredID) live again. Quarantine then also removes the metadata file of
// that restored datadir. If the restored datadir has an [Archive] of errant transactions, the archive stays in old/,
// and its name changes from req.RestoredID to req.ID.
func (s StagingArea) Quarantine(req QuarantineRequest) (_ Ref, err error) {
	defer wrapError(&err, "quarantine the old datadir")

	if err := errors.Join(CheckID(req.ID), CheckID(cmp.Or(req.RestoredID, req.ID))); err != nil {
		return Ref{}, err
	}
	if live, err := RefOf(s.Live.Path); err != nil || live.Same(req.Old) {
		return Ref{}, errors.Join(errors.New("the datadirs have not been swapped"), err)
	}

	metadata := Quarantined{
		ID:                  req.ID,
		Ref:                 req.Old.At(filepath.Join(s.Path(NameOld), req.ID)),
		Since:               time.Now().UTC().Truncate(time.Millisecond),
		ExternalQuarantines: req.ExternalQuarantines,
		Tablespaces:         req.Tablespaces,
		ServerState:         req.ServerState,
	}
	isRollback := req.RestoredID != ""

	return metadata.Ref, asuser.With(s.Path(NameOld), func(quarantine *asuser.Dir) error {
		if isRollback {
			err := quarantine.Rename(req.RestoredID+archiveSuffix, quarantine, req.ID+archiveSuffix)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}

		if err := ensureMetadata(quarantine, metadata); err != nil {
			return err
		}
		if err := moveToQuarantine(req.Old, quarantine, req.ID); err != nil {
			return err
		}

		if isRollback {
			return errors.Join(quarantine.Remove(req.RestoredID+".json"), quarantine.Sync())
		}
		return nil
	})
}

// ensureMetadata writes the metadata file of an old datadir, unless an earlier attempt has written it. If the rebuild
// has saved errant transactions or other local data in an archive directory, the metadata points to that directory.
func ensureMetadata(quarantine *asuser.Dir, old Quarantined) error {
	if existing, err := readMetadata(quarantine, old.ID); err == nil && existing.Ref.Same(old.Ref) {
		return nil
	}

	archive, err := RefOf(old.Ref.Path + archiveSuffix)
	if err == nil {
		old.Archive = &archive
		old.Note = archiveNote
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return writeMetadata(quarantine, old)
}

// moveToQuarantine renames the old datadir to id in the quarantine directory, unless it is already there.
func moveToQuarantine(old Ref, quarantine *asuser.Dir, id string) error {
	if existing, _ := RefOf(quarantine.Join(id)); existing.Same(old) {
		return quarantine.Sync()
	}
	if err := old.Verify(); err != nil {
		return err
	}

	return asuser.With(filepath.Dir(old.Path), func(parent *asuser.Dir) error {
		return errors.Join(parent.Rename(filepath.Base(old.Path), quarantine, id), quarantine.Sync(), parent.Sync())
	})
}

// ListQuarantined lists the old datadirs that rebuilds have replaced and kept, newest first. It omits those whose
// directory is missing or has been replaced. It also omits a directory without a metadata file, which is therefore
// never pruned or restored by a rollback.
func (s StagingArea) ListQuarantined() ([]Quarantined, error) {
	present, _, err := s.listQuarantine()
	return present, err
}

// listQuarantine lists the old datadirs that rebuilds have replaced and kept, by reading their metadata files. The
// result present holds the datadirs that still exist, newest first. The result orphans holds those that resilver has
// deleted, but whose metadata file was left behind by a crash. A datadir that the operator has removed is in neither
// list, so resilver deletes none of the files that were saved with it.
func (s StagingArea) listQuarantine() (present, orphans []Quarantined, err error) {
	defer wrapError(&err, "list old datadirs")

	err = s.withSubdirIfExists(NameOld, func(quarantine *asuser.Dir) error {
		names, err := quarantine.Names()
		for _, name := range names {
			id, isMetadata := strings.CutSuffix(name, ".json")
			if !isMetadata || CheckID(id) != nil {
				continue
			}
			old, err := readMetadata(quarantine, id)
			if err != nil {
				continue
			}

			current, err := RefOf(old.Ref.Path)
			switch {
			case current.Same(old.Ref):
				present = append(present, old)
			case errors.Is(err, fs.ErrNotExist) && old.Deleting:
				orphans = append(orphans, old)
			}
		}
		return err
	})

	slices.SortFunc(present, func(a, b Quarantined) int {
		return cmp.Or(b.Since.Compare(a.Since), strings.Compare(b.ID, a.ID))
	})
	return present, orphans, err
}

// writeMetadata replaces the metadata file of an old datadir. Only datadirs that have such a file are ever pruned.
func writeMetadata(quarantine *asuser.Dir, old Quarantined) error {
	data, err := json.Marshal(old)
	if err != nil {
		return err
	}
	return quarantine.Write(old.ID+".json", append(data, '\n'), 0o640)
}

// readMetadata reads the metadata file of an old datadir. It takes only the inodes of the datadir and its archive
// from the file. Their paths and device come from the quarantine directory, as a reboot may renumber devices.
func readMetadata(quarantine *asuser.Dir, id string) (old Quarantined, err error) {
	defer wrapError(&err, "read the metadata of old datadir %s", id)

	data, _, err := readSmallFile(quarantine, id+".json") // earlier releases wrote the file as root
	if err != nil {
		return Quarantined{}, err
	}
	if err := json.Unmarshal(data, &old); err != nil {
		return Quarantined{}, err
	}
	if old.ID != id || old.Ref.Ino == 0 || old.Since.IsZero() {
		return Quarantined{}, errors.New("the metadata is incomplete")
	}

	old.Ref.Path = quarantine.Join(id)
	old.Ref.Dev = quarantine.Dev
	if old.Archive != nil {
		old.Archive.Path = old.Ref.Path + archiveSuffix
		old.Archive.Dev = quarantine.Dev
	}
	return old, nil
}

// archiveSuffix follows the rebuild id in the name of an archive.
const archiveSuffix = ".archive"

// Archive is a directory next to an old datadir. It holds what existed only in that datadir, in a form that can be
// replayed. It is deleted with the datadir, unless KeepForever was called. Only the datadir's owner can read its files.
type Archive struct{ Ref Ref }

// EnsureArchive returns a rebuild's archive directory, and creates it if it is missing. There the rebuild saves what
// exists only in the datadir that it replaces, such as errant transactions. id identifies the rebuild.
func (s StagingArea) EnsureArchive(id string) (_ Archive, err error) {
	defer wrapError(&err, "create the archive")

	ref, err := s.ensureDir(s.Path(archiveName(id)), 0o750)
	return Archive{ref}, err
}

// archiveName returns the path, relative to the staging area, of the directory in which a rebuild saves data that only
// this node has. id identifies the rebuild.
func archiveName(id string) string { return filepath.Join(NameOld, id+archiveSuffix) }

// Create creates a file in the archive, the directory in which a rebuild saves data that only this node has. It calls
// write to fill the file, and then syncs it. It fails if the file exists.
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

// Replace atomically creates or replaces a small file in the archive, the directory in which a rebuild saves data that
// only this node has.
func (a Archive) Replace(name string, data []byte) (err error) {
	defer wrapError(&err, "write %s into the archive", name)
	return a.Ref.With(func(dir *asuser.Dir) error { return dir.Write(name, data, 0o600) })
}

// keepMarker is the file that exempts an archive from pruning.
const keepMarker = "KEEP"

// KeepForever writes a marker file that keeps the archive from being deleted together with its old datadir. The archive
// holds what existed only in that datadir, such as errant transactions.
func (a Archive) KeepForever() error {
	return a.Replace(keepMarker, []byte("resilver does not delete this archive.\n"))
}

// isPrunable reports whether the archive, which holds what existed only in an old datadir, may be deleted with that
// datadir. It may unless it contains the marker file that KeepForever writes. The result is false if that cannot be
// determined.
func (a Archive) isPrunable() bool {
	_, err := os.Lstat(filepath.Join(a.Ref.Path, keepMarker))
	return errors.Is(err, fs.ErrNotExist)
}

// DiscardArchive deletes a rebuild's archive, the directory in which it has saved what exists only on this node, such
// as errant transactions. It is for a rebuild that did not replace the datadir after all. A missing archive is not an
// error.
func (s StagingArea) DiscardArchive(id string) error {
	ref, err := s.Find(archiveName(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("discard the archive: %w", err)
	}
	return s.Discard(ref)
}
