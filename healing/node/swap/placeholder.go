package swap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// placeholderText is the whole content of a placeholder's system tablespace. InnoDB does not create a system
// tablespace if the file exists, and rejects one of this size or without a redo log. So even a server that is started
// despite all safeguards does not come up with an empty database (tested on 9.7.4 and 10.11.18).
const placeholderText = "resilver: there are no data here, see " + datadir.NoStartMarkerName + "\n"

// CreatePlaceholder creates a datadir without data, and stages it like a clone. A wipe, which deletes the server's data
// to free space, swaps this placeholder in for the live datadir. The placeholder contains:
//   - the marker file that forbids starting mysqld, with reason as its text
//   - the files of the live datadir that match the patterns in preserve
//   - an empty directory mysql, so that scripts which initialise a missing datadir leave it alone
//   - an invalid system tablespace; see placeholderText
func CreatePlaceholder(staging datadir.StagingArea, dirs []ManagedDir, reason string, preserve []string) (ref datadir.Ref, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("create the placeholder datadir: %w", err)
		}
	}()

	err = asuser.With(staging.Root, func(root *asuser.Dir) error {
		dir, err := root.Mkdir(datadir.NameNew, 0o700, staging.Live.Owner)
		if err != nil {
			return err
		}
		defer dir.Close()
		ref = datadir.RefOfDir(dir)

		schema, err := dir.Mkdir("mysql", 0o750, staging.Live.Owner)
		schema.Close()
		return errors.Join(
			err,
			dir.Write(datadir.SystemTablespace, []byte(placeholderText), 0o640),
			datadir.MarkNoStart(dir.Path, reason),
		)
	})
	if err != nil {
		return ref, err
	}
	if err := datadir.ApplyOwnership(context.Background(), ref, staging.Live, preserve); err != nil {
		return ref, err
	}

	// The purpose of a wipe is to free space, so it must not require any to be free.
	noMinFree := func(int64) int64 { return 0 }
	for _, dir := range dirs {
		if err := dir.StageFrom(ref, noMinFree); err != nil {
			return ref, err
		}
	}
	return ref, nil
}

// IsPlaceholder reports whether the system tablespace in dataHome is that of a placeholder, the stand-in datadir that a
// wipe leaves. No server can have run on a placeholder, so it holds no data. The error is fs.ErrNotExist if there is no
// system tablespace.
func IsPlaceholder(dataHome string) (isPlaceholder bool, err error) {
	if dataHome, err = filepath.EvalSymlinks(dataHome); err != nil {
		return false, err
	}

	err = asuser.With(dataHome, func(dir *asuser.Dir) error {
		info, err := dir.Stat(datadir.SystemTablespace)
		if err != nil || !info.IsFile() || info.Size != int64(len(placeholderText)) {
			return err
		}

		text, err := dir.Read(datadir.SystemTablespace, datadir.MaxSmallFileBytes)
		isPlaceholder = string(text) == placeholderText
		return err
	})
	return isPlaceholder, err
}

// DropPlaceholder deletes the datadir that a swap has replaced, if that is a placeholder. A placeholder is a datadir
// without data, which stands in for one that was deleted to free space. DropPlaceholder checks the files rather than
// trusting the rebuild's journal. If the replaced datadir is not a placeholder, it is kept for a rollback (Quarantine)
// like any other.
func (s *Swap) DropPlaceholder(staging datadir.StagingArea) error {
	tablespaceDirs := s.systemTablespaceDirs()
	replacedDir := tablespaceDirs[len(tablespaceDirs)-1]

	isPlaceholder, err := IsPlaceholder(replacedDir)
	// The system tablespace is missing if an earlier attempt has begun to delete or to quarantine the files.
	isMissing := errors.Is(err, fs.ErrNotExist)
	switch {
	case isPlaceholder, isMissing && !mayBeQuarantined(staging, s.ID):
		return s.Discard(staging)
	case err == nil, isMissing:
		return s.Quarantine(staging, nil)
	}
	return err
}

// mayBeQuarantined reports whether the rebuild with this id may already have put the datadir that it replaced into
// quarantine, where old datadirs are kept. That is so if the newest datadir there has this id, or if the quarantine
// cannot be listed.
func mayBeQuarantined(staging datadir.StagingArea, id string) bool {
	all, err := staging.ListQuarantined()
	return err != nil || len(all) > 0 && all[0].ID == id
}
