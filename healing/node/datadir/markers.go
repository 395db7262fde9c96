package datadir

import (
	"errors"
	"io/fs"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
)

const (
	// NoStartMarkerName is the no-start marker: no mysqld may start on a datadir that contains this file. It is in the
	// datadir so that it also works if the state directory is lost. MySQL ignores ordinary files there.
	NoStartMarkerName = "resilver.no-start"
	// RepairMarkerName is the file that marks a datadir with an unfinished row repair, whose rows may therefore differ
	// from the primary's. It is in the datadir so that it moves with the data.
	RepairMarkerName = "resilver.repair"
)

// MarkNoStart creates the no-start marker, the file that forbids starting mysqld on a datadir. The file contains
// reason, for the operator. An existing marker is left unchanged.
func MarkNoStart(datadir, reason string) (err error) {
	defer wrapError(&err, "write the datadir's marker file")

	return asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error {
		f, err := dir.Create(NoStartMarkerName, 0o640)
		if errors.Is(err, fs.ErrExist) {
			return dir.Sync()
		}
		if err != nil {
			return err
		}
		defer f.Close()

		// On a full disk the marker may stay empty. Only its presence matters.
		if _, err := f.WriteString(reason + "\n"); err != nil && !errors.Is(err, unix.ENOSPC) {
			return err
		}
		return errors.Join(f.Sync(), dir.Sync())
	})
}

// UnmarkNoStart removes the marker that forbids starting mysqld on a datadir, whatever its file type. A missing marker
// is not an error.
func UnmarkNoStart(datadir string) (err error) {
	defer wrapError(&err, "remove the datadir's marker file")

	return asuser.With(trimTrailingSlashes(datadir), func(dir *asuser.Dir) error {
		return errors.Join(dir.Remove(NoStartMarkerName), dir.Sync())
	})
}

// ReadNoStartMarker reports whether a datadir contains the marker file that forbids starting mysqld on it, and returns
// the reason in that file. Any entry with the marker's name counts, even an unreadable one.
func ReadNoStartMarker(datadir string) (marked bool, reason string, err error) {
	defer wrapError(&err, "check for the marker file")

	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		_, statErr := dir.Stat(NoStartMarkerName)
		if errors.Is(statErr, fs.ErrNotExist) {
			return nil
		}

		marked = statErr == nil
		reason = "the marker file cannot be read"
		if text, err := dir.Read(NoStartMarkerName, MaxSmallFileBytes); err == nil {
			reason = strings.TrimSuffix(string(text), "\n")
		}
		return statErr
	})
	return marked, reason, err
}

// WriteRepairMarker creates or replaces the file that marks a datadir as having an unfinished row repair.
func WriteRepairMarker(datadir string, text []byte) (err error) {
	defer wrapError(&err, "write the row repair record")
	return withResolvedDir(datadir, func(dir *asuser.Dir) error { return dir.Write(RepairMarkerName, text, 0o640) })
}

// ReadRepairMarker returns the content of the file that marks a datadir as having an unfinished row repair, or nil if
// there is no such file.
func ReadRepairMarker(datadir string) (text []byte, err error) {
	defer wrapError(&err, "read the row repair record")

	err = withResolvedDir(datadir, func(dir *asuser.Dir) (err error) {
		text, err = dir.Read(RepairMarkerName, MaxSmallFileBytes)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return text, err
}

// RemoveRepairMarker removes the file that marks a datadir as having an unfinished row repair. A missing file is not an
// error.
func RemoveRepairMarker(datadir string) (err error) {
	defer wrapError(&err, "remove the row repair record")

	return withResolvedDir(datadir, func(dir *asuser.Dir) error {
		return errors.Join(dir.Remove(RepairMarkerName), dir.Sync())
	})
}

// RemoveRepairMarkerBefore removes the file that marks an unfinished row repair, if it was last written before
// decidedAt. That is the time at which an operator declared this node the source of truth. The result reports whether
// the file was removed.
func RemoveRepairMarkerBefore(datadir string, decidedAt time.Time) (removed bool, err error) {
	defer wrapError(&err, "clear the row repair record")

	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		marker, err := dir.Stat(RepairMarkerName)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return errors.Join(err, dir.Sync())
		}
		if !time.Unix(marker.Mtim.Unix()).Before(decidedAt) {
			return nil
		}

		err = dir.Remove(RepairMarkerName)
		removed = err == nil
		return errors.Join(err, dir.Sync())
	})
	return removed, err
}
