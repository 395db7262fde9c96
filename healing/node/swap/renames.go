package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// RenamePlan is all that a swap does, and how far that is known to have come.
type RenamePlan struct {
	Renames []Rename `json:"renames,omitempty"`
	// Completed says that all of them are done. It is noted before mysqld starts, which replaces
	// some of its files, as binlog.index: their inodes tell nothing from then on.
	Completed bool `json:"placed,omitempty"`
}

// Stage is when a rename has its turn. Each is on disk before the next one begins, so that old
// logs never lie beside new data, whichever file system loses its last writes.
type Stage string

// The stages, in their order.
const (
	StageOut  Stage = "out"  // an old entry leaves
	StageData Stage = "data" // the datadir is exchanged, or an entry of it comes
	StageIn   Stage = "in"   // an entry comes into a directory elsewhere
)

// Rename moves an entry to another place on its file system.
type Rename struct {
	Stage       Stage  `json:"stage"`
	From        string `json:"from"`
	To          string `json:"to"`
	Ino         uint64 `json:"ino"`           // of what moves
	ExchangeIno uint64 `json:"for,omitempty"` // of what comes back in the same step; 0: nothing does
}

// displacesOldData says that old data leave their place by it.
func (r Rename) displacesOldData() bool { return r.Stage == StageOut || r.ExchangeIno != 0 }

// installsNewData says that new data take their place by it.
func (r Rename) installsNewData() bool { return r.Stage != StageOut }

func (r Rename) reversed() Rename {
	r.From, r.To = r.To, r.From
	return r
}

// Begun says that some of the old data are not in their place.
func (l RenamePlan) Begun() (bool, error) { return l.anyApplied(Rename.displacesOldData) }

// anyApplied says that one of these renames is done.
func (l RenamePlan) anyApplied(which func(Rename) bool) (bool, error) {
	open := dirCache{}
	defer open.close()
	for _, r := range l.Renames {
		if !which(r) {
			continue
		}
		switch there, err := open.inode(r.To); {
		case err != nil || there == r.Ino:
			return err == nil, err
		case r.ExchangeIno != 0 && there != r.ExchangeIno:
			return false, fmt.Errorf("%w: %s is neither the old datadir nor the new one", datadir.ErrDirReplaced, r.To)
		}
	}
	return false, nil
}

// syncDirs puts all directories of the list on disk.
func (l RenamePlan) syncDirs() error {
	open := dirCache{}
	defer open.close()
	for _, r := range l.Renames {
		_, noFrom := open.inode(r.From)
		if _, noTo := open.inode(r.To); noFrom != nil || noTo != nil {
			return errors.Join(noFrom, noTo)
		}
	}
	return open.sync()
}

// applyRenames does what is left of some renames, and puts them on disk. It calls between
// from one to the next.
func applyRenames(renames []Rename, between func()) error {
	open := dirCache{}
	defer open.close()
	for i, r := range renames {
		if i > 0 {
			between()
		}
		if err := open.apply(r); err != nil {
			return err
		}
	}
	return open.sync()
}

// dirCache are directories by their paths, opened once.
type dirCache map[string]*asuser.Dir

// apply does a rename unless it is done. It replaces nothing.
func (d dirCache) apply(r Rename) error {
	here, noFrom := d.inode(r.From)
	there, noTo := d.inode(r.To)
	from, to := d[filepath.Dir(r.From)], d[filepath.Dir(r.To)]
	switch err := errors.Join(noFrom, noTo); {
	case err != nil || there == r.Ino:
		return err
	case here != r.Ino || to == nil:
		return fmt.Errorf("%w: inode %d is neither at %s nor at %s", datadir.ErrDirReplaced, r.Ino, r.From, r.To)
	case there != r.ExchangeIno:
		return fmt.Errorf("%s was created unexpectedly and blocks the swap", r.To)
	case r.ExchangeIno != 0:
		return from.Exchange(filepath.Base(r.From), to, filepath.Base(r.To))
	}
	return from.Rename(filepath.Base(r.From), to, filepath.Base(r.To))
}

// inode is that of what has a path, 0 for nothing.
func (d dirCache) inode(path string) (uint64, error) {
	var err error
	dir := d[filepath.Dir(path)]
	if dir == nil {
		dir, err = asuser.Open(filepath.Dir(path))
	}
	var entry asuser.Info
	if err == nil {
		d[dir.Path] = dir
		entry, err = dir.Stat(filepath.Base(path))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return entry.Ino, err
}

func (d dirCache) sync() (err error) {
	for _, dir := range d {
		err = errors.Join(err, dir.Sync())
	}
	return err
}

func (d dirCache) close() {
	for _, dir := range d {
		dir.Close()
	}
}
