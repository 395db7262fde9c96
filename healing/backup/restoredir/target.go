package restoredir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"resilver/config/quote"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/asuser"
)

const (
	// recordName is the file that says which backup a directory was restored from. mysqld ignores it.
	recordName = "resilver.restored"
	// workName is the subdirectory of an unfinished restore.
	workName     = ".resilver-restore"
	lostAndFound = "lost+found"
)

// Target is a directory that is empty or holds a restored backup. No other restore can use it until Close is called.
type Target struct {
	Path string // absolute, without symbolic links
	// Restored describes the backup in the directory, without its files. It is nil if there is none.
	Restored *backup.Manifest
	// Replayed is set if archived transactions have been applied to that backup.
	Replayed *Replayed
	// Upgrade is set once a server of a later release series has begun to upgrade the data.
	Upgrade *Upgrade
	// Faults are what was known against that backup when it was restored.
	Faults model.BackupFaults

	dir     *asuser.Dir
	lock    *os.File
	created bool
}

// Replayed describes the result of a point-in-time restore.
type Replayed struct {
	// TargetTime or Before is the target. Both are empty for the end of the archive.
	TargetTime state.Stamp `json:"target_time"`
	Before     string      `json:"target_before,omitempty"`
	Timeline   int         `json:"timeline"`
	// Time is when the cluster had this data.
	Time          state.Stamp                `json:"time"`
	LastIncluded  *model.ArchivedTransaction `json:"last_included"`
	FirstExcluded *model.ArchivedTransaction `json:"first_excluded"`
	Executed      string                     `json:"gtid_executed"`
	Transactions  int                        `json:"transactions"` // applied to the backup
	PreparedXA    int                        `json:"prepared_xa"`
}

// record is the content of recordName.
type record struct {
	backup.Manifest
	Replayed *Replayed          `json:"point_in_time,omitempty"`
	Upgrade  *Upgrade           `json:"upgrade,omitempty"`
	Faults   model.BackupFaults `json:"faults,omitempty"`
}

// writeRecord saves what t knows of the restored backup.
func (t *Target) writeRecord(m *backup.Manifest) error {
	text, err := json.MarshalIndent(record{*m, t.Replayed, t.Upgrade, t.Faults}, "", "  ")
	if err != nil {
		return err
	}
	return t.dir.Write(recordName, append(text, '\n'), 0o640)
}

// IsRestored reports whether the directory at path looks as if it holds a restored backup.
func IsRestored(path string) bool {
	_, err := os.Lstat(filepath.Join(path, recordName))
	return err == nil
}

// Open locks the directory at path, and creates it if it is missing. It refuses a directory that holds anything but a
// restored backup or the remains of an interrupted restore, and one inside a datadir. liveDatadir may be empty.
func Open(path, liveDatadir string) (_ *Target, err error) {
	t := &Target{}
	if t.Path, err = resolve(path); err != nil {
		return nil, err
	}
	if outer := enclosingDatadir(t.Path, liveDatadir); outer != "" {
		return nil, fmt.Errorf("%s is inside the datadir %s, where mysqld would take it for a database: choose another directory with --to", t.Path, outer)
	}

	err = os.Mkdir(t.Path, 0o700)
	if t.created = err == nil; err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if t.lock, err = lockDir(t.Path); err != nil {
		return nil, err
	}
	if t.dir, err = asuser.Open(t.Path); err == nil {
		err = t.inspect()
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Close unlocks the directory. It removes one that Open has created and that is still empty.
func (t *Target) Close() {
	if t.created && t.Restored == nil {
		_ = unix.Rmdir(t.Path)
	}
	t.dir.Close()
	_ = t.lock.Close()
}

// Owner returns the directory's owner.
func (t *Target) Owner() asuser.Owner { return t.dir.Owner() }

// resolve returns path as an absolute path without symbolic links. Only its last element may be missing.
func resolve(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	if resolved, err := filepath.EvalSymlinks(path); !errors.Is(err, fs.ErrNotExist) {
		return resolved, err
	}

	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s does not exist: mount it, or run `mkdir -p %s`", filepath.Dir(path), quote.Shell(filepath.Dir(path)))
	}
	return filepath.Join(parent, filepath.Base(path)), err
}

// enclosingDatadir returns the datadir above path, or "" if there is none.
func enclosingDatadir(path, liveDatadir string) string {
	live, _ := filepath.EvalSymlinks(liveDatadir)
	for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
		if dir == live {
			return dir
		}
		for _, name := range []string{datadir.SystemTablespace, "mysql.ibd", "mysql/global_priv.frm"} {
			if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
				return dir
			}
		}
	}
	return ""
}

func lockDir(path string) (*os.File, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, unix.ENOTDIR) {
		return nil, fmt.Errorf("%s is not a directory: choose another path with --to", path)
	}
	if err != nil {
		return nil, err
	}
	// Other errors mean that the file system has no such locks.
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		_ = dir.Close()
		return nil, fmt.Errorf("another restore is using %s: stop it, or choose another directory with --to", path)
	}
	return dir, nil
}

// inspect sets t.Restored, or else fails if the directory holds data.
func (t *Target) inspect() error {
	names, err := t.dir.Names()
	if err != nil {
		return err
	}

	if slices.Contains(names, recordName) {
		var found record
		text, err := t.dir.Read(recordName, datadir.MaxSmallFileBytes)
		if err == nil && json.Unmarshal(text, &found) == nil && found.ID != "" {
			t.Restored, t.Replayed, t.Upgrade, t.Faults = &found.Manifest, found.Replayed, found.Upgrade, found.Faults
			return nil
		}
	}

	leftovers := t.leftovers()
	for _, name := range names {
		if name != lostAndFound && !slices.Contains(leftovers, name) {
			return fmt.Errorf("%s is not empty (it contains %s), and resilver never restores over data: choose an empty or new directory with --to", t.Path, name)
		}
	}
	return nil
}

// CheckUnused fails if a mysqld is running on the restored backup.
func (t *Target) CheckUnused() error {
	unlock, err := datadir.LockSystemTablespace(t.Path)
	if _, inUse := errors.AsType[*datadir.InUseError](err); inUse {
		return fmt.Errorf("%w: connect to that mysqld, or stop it first", err)
	}
	if err == nil {
		return unlock()
	}
	return nil // the system tablespace may have another name, and mysqld takes the lock too
}
