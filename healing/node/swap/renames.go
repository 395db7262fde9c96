package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// RenamePlan lists all renames of a swap. It is stored in the rebuild's journal.
type RenamePlan struct {
	Renames []Rename `json:"renames,omitempty"`
	// Completed is true once all renames are applied. It must be journaled before mysqld starts, because mysqld
	// replaces some of its files, such as binlog.index. From then on, their inodes no longer show the progress.
	Completed bool `json:"placed,omitempty"`
}

// Stage is a group of renames. Each stage is synced to disk before the next one begins, so that old logs are never
// combined with new data, whichever file system loses its last writes in a crash.
type Stage string

// These are the stages, in the order in which they are applied.
const (
	StageOut  Stage = "out"  // moves the old entries of managed directories to quarantine
	StageData Stage = "data" // exchanges the datadir, or moves its new entries in
	StageIn   Stage = "in"   // moves the new entries into external directories
)

// Rename moves a file or directory within its file system, or exchanges two.
type Rename struct {
	Stage Stage  `json:"stage"`
	From  string `json:"from"`
	To    string `json:"to"`
	Ino   uint64 `json:"ino"` // of the entry that moves to To
	// ExchangeIno is the inode of the entry that atomically moves the other way, or 0 for a plain rename.
	ExchangeIno uint64 `json:"for,omitempty"`
}

// displacesOldData reports whether the rename moves a file or directory that the swap replaces away from the path at
// which mysqld uses it. That includes the atomic exchange of the old and the new datadir (ExchangeIno).
func (r Rename) displacesOldData() bool { return r.Stage == StageOut || r.ExchangeIno != 0 }

// installsNewData reports whether the rename moves a new file or directory to the path at which mysqld will use it.
// Every rename does, except those that move the old files out (StageOut).
func (r Rename) installsNewData() bool { return r.Stage != StageOut }

// reversed returns the rename that undoes r.
func (r Rename) reversed() Rename {
	r.From, r.To = r.To, r.From
	return r
}

// Begun reports whether any rename has been applied that moves one of the server's old files or directories away.
func (p RenamePlan) Begun() (bool, error) { return p.anyApplied(Rename.displacesOldData) }

// anyApplied reports whether any rename that matches filter has been applied, judging by the inode at its target.
func (p RenamePlan) anyApplied(filter func(Rename) bool) (bool, error) {
	dirs := dirCache{}
	defer dirs.close()

	for _, r := range p.Renames {
		if !filter(r) {
			continue
		}

		targetIno, err := dirs.inode(r.To)
		switch {
		case err != nil:
			return false, err
		case targetIno == r.Ino:
			return true, nil
		case r.ExchangeIno != 0 && targetIno != r.ExchangeIno:
			return false, fmt.Errorf("%w: %s is neither the old datadir nor the new one", datadir.ErrDirReplaced, r.To)
		}
	}
	return false, nil
}

// syncDirs syncs the source and target directories of all renames to disk.
func (p RenamePlan) syncDirs() error {
	dirs := dirCache{}
	defer dirs.close()

	for _, r := range p.Renames {
		// Looking up an inode adds its directory to the cache.
		_, fromErr := dirs.inode(r.From)
		_, toErr := dirs.inode(r.To)
		if err := errors.Join(fromErr, toErr); err != nil {
			return err
		}
	}
	return dirs.sync()
}

// applyRenames applies those of the renames that are not applied yet, and syncs their directories. It calls failpoint
// between any two renames, for crash tests.
func applyRenames(renames []Rename, failpoint func()) error {
	dirs := dirCache{}
	defer dirs.close()

	for i, r := range renames {
		if i > 0 {
			failpoint()
		}
		if err := dirs.apply(r); err != nil {
			return err
		}
	}
	return dirs.sync()
}

// dirCache holds open directories by path, so that each is opened and synced only once.
type dirCache map[string]*asuser.Dir

// apply performs a rename, unless the inodes show that it is already applied. It never overwrites an entry.
func (c dirCache) apply(r Rename) error {
	sourceIno, fromErr := c.inode(r.From)
	targetIno, toErr := c.inode(r.To)
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}

	fromDir := c[filepath.Dir(r.From)]
	toDir := c[filepath.Dir(r.To)]
	switch {
	case targetIno == r.Ino:
		return nil // already applied
	case sourceIno != r.Ino || toDir == nil:
		return fmt.Errorf("%w: inode %d is neither at %s nor at %s", datadir.ErrDirReplaced, r.Ino, r.From, r.To)
	case targetIno != r.ExchangeIno:
		return fmt.Errorf("%s was created unexpectedly and blocks the swap", r.To)
	case r.ExchangeIno != 0:
		return fromDir.Exchange(filepath.Base(r.From), toDir, filepath.Base(r.To))
	}
	return fromDir.Rename(filepath.Base(r.From), toDir, filepath.Base(r.To))
}

// inode returns the inode at path, or 0 if path does not exist. It adds the parent directory to the cache if that exists.
func (c dirCache) inode(path string) (uint64, error) {
	parent := c[filepath.Dir(path)]
	if parent == nil {
		var err error
		parent, err = asuser.Open(filepath.Dir(path))
		if errors.Is(err, fs.ErrNotExist) {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
		c[parent.Path] = parent
	}

	entry, err := parent.Stat(filepath.Base(path))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return entry.Ino, err
}

func (c dirCache) sync() (err error) {
	for _, dir := range c {
		err = errors.Join(err, dir.Sync())
	}
	return err
}

func (c dirCache) close() {
	for _, dir := range c {
		dir.Close()
	}
}
