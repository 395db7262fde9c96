package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
)

// PruneLimits determine which old datadirs Prune deletes.
type PruneLimits struct {
	Now       time.Time
	Retention time.Duration // datadirs that have been in quarantine for longer are deleted
	// MinFree returns how many bytes should be free on a file system of that size. It applies to the file systems of
	// the staging area and of the external quarantines. If it is nil, free space is not checked.
	MinFree func(total int64) int64
}

// Prune deletes old datadirs from the quarantine, where rebuilds keep the datadirs that they have replaced. It first
// completes the deletions that have already begun. It then goes through the others, oldest first. It deletes one if it
// is older than limits.Retention, or if its file system has less free space than limits.MinFree requires. The newest
// datadir is kept, unless MarkForDeletion was called for it. So is one that is marked KeepForever. Prune returns what it has deleted, even with an error.
func (s StagingArea) Prune(limits PruneLimits) ([]Quarantined, error) {
	all, unfinished, err := s.listQuarantine()
	if err != nil {
		return nil, err
	}

	// A partly deleted datadir is of no use for a rollback, so it does not count as the newest.
	var candidates []Quarantined
	for _, old := range all {
		if old.Deleting {
			unfinished = append(unfinished, old)
		} else {
			candidates = append(candidates, old)
		}
	}
	if len(candidates) > 0 {
		candidates = candidates[1:] // keep the newest
	}

	candidates = slices.DeleteFunc(candidates, func(old Quarantined) bool { return old.ServerState != nil && old.ServerState.KeepForever })

	var deleted []Quarantined
	var failures []error
	tryDelete := func(old Quarantined) {
		// Another process may be using this datadir. That must not prevent deleting the others.
		if err := s.deleteQuarantined(old); err != nil {
			failures = append(failures, err)
		} else {
			deleted = append(deleted, old)
		}
	}

	for _, old := range unfinished {
		tryDelete(old)
	}
	for _, old := range slices.Backward(candidates) {
		shouldDelete := limits.Now.Sub(old.Since) > limits.Retention
		if !shouldDelete && limits.MinFree != nil {
			if shouldDelete, err = s.isLowOnSpace(old, limits.MinFree); err != nil {
				return deleted, fmt.Errorf("prune old datadirs: %w", err)
			}
		}
		if shouldDelete {
			tryDelete(old)
		}
	}
	return deleted, errors.Join(failures...)
}

// isLowOnSpace reports whether any file system that holds a part of the old datadir has too little free space. minFree
// returns how many bytes must be free on a file system of the given size.
func (s StagingArea) isLowOnSpace(old Quarantined, minFree func(total int64) int64) (bool, error) {
	paths := []string{s.Root}
	for _, external := range old.ExternalQuarantines {
		paths = append(paths, external.Path)
	}

	for _, path := range paths {
		free, total, err := FreeSpace(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return false, err
		}
		if int64(free) < minFree(int64(total)) {
			return true, nil
		}
	}
	return false, nil
}

// deleteQuarantined deletes a datadir that a rebuild has replaced and kept, and everything that belongs to it. First go
// its files that were stored outside the datadir (ExternalQuarantines), and then the datadir itself. Next is its
// archive of data that only this node had, unless KeepForever protects that. The metadata file goes last, so that after
// a crash it still describes whatever is left.
func (s StagingArea) deleteQuarantined(old Quarantined) (err error) {
	defer wrapError(&err, "prune old datadirs")

	// A full disk may have no room for the updated metadata, and must not prevent freeing space.
	if err := s.markDeleting(old); err != nil && !errors.Is(err, unix.ENOSPC) {
		return err
	}

	for _, external := range old.ExternalQuarantines {
		if err := DiscardExternalQuarantine(external, old.ID, s.Live.UID); err != nil {
			return err
		}
	}
	if err := s.Discard(old.Ref); err != nil {
		return err
	}
	if old.Archive != nil && (Archive{*old.Archive}).isPrunable() {
		if err := s.Discard(*old.Archive); err != nil {
			return err
		}
	}

	return s.withSubdirIfExists(NameOld, func(quarantine *asuser.Dir) error {
		return errors.Join(quarantine.Remove(old.ID+".json"), quarantine.Sync())
	})
}

// markDeleting records in an old datadir's metadata that its deletion has begun. No rollback restores such a datadir,
// and Prune deletes what is left of it.
func (s StagingArea) markDeleting(old Quarantined) error {
	old.Deleting = true
	old.ServerState = nil
	return asuser.With(s.Path(NameOld), func(quarantine *asuser.Dir) error { return writeMetadata(quarantine, old) })
}

// FindExternalQuarantine validates an external quarantine, and returns its current Ref. That is a directory in which a
// rebuild keeps the old files that it has replaced outside the datadir, such as binary logs. id identifies the rebuild.
// The parameter recorded is the directory's Ref in the old datadir's metadata file. The device number may have changed
// since, but the inode must be the same. The directory must also belong to ownerUID, the datadir's owner, because that
// user can write any path into the metadata.
func FindExternalQuarantine(recorded Ref, id string, ownerUID uint32) (current Ref, err error) {
	wantSuffix := filepath.Join("/", NameInnerStagingArea, NameOld, id)
	if CheckID(id) != nil || CheckPath(recorded.Path) != nil || !strings.HasSuffix(recorded.Path, wantSuffix) {
		return current, fmt.Errorf("%s is not a directory of old files from rebuild %s", recorded.Path, id)
	}

	err = asuser.With(recorded.Path, func(dir *asuser.Dir) error {
		current = RefOfDir(dir)
		switch {
		case current.Ino != recorded.Ino:
			return fmt.Errorf("%w: %s", ErrDirReplaced, current)
		case dir.Uid != ownerUID:
			return fmt.Errorf("%s belongs to user %d, not to the datadir's owner %d", dir.Path, dir.Uid, ownerUID)
		}
		return nil
	})
	return current, err
}

// DiscardExternalQuarantine deletes a directory in which a rebuild has kept the old files that it replaced outside the
// datadir, such as binary logs. It first validates the directory with FindExternalQuarantine, which takes the same
// arguments. A missing directory is not an error.
func DiscardExternalQuarantine(recorded Ref, id string, ownerUID uint32) (err error) {
	defer wrapError(&err, "discard %s", recorded.Path)

	current, err := FindExternalQuarantine(recorded, id, ownerUID)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return current.remove()
}

// UniqueDataReason returns why the old datadir may hold the only copy of some data. It returns "" if a check found no
// such data, or if the datadir is already being deleted. A datadir that was never checked is assumed to hold such data.
func (q Quarantined) UniqueDataReason() string {
	switch {
	case q.Deleting:
		return "" // it is already incomplete
	case q.Archive != nil:
		return "it had errant transactions or local objects, which are archived next to it"
	case q.ServerState == nil:
		return "it was not checked for unique data, because mysqld was down or it was not moved aside by a normal rebuild"
	case q.ServerState.KeepForever:
		return cmp.Or(q.ServerState.UniqueData, "a restore keeps it")
	case !q.ServerState.UniqueDataChecked:
		return cmp.Or(q.ServerState.UniqueData, "an older resilver release moved it aside without recording whether it had unique data")
	}
	return q.ServerState.UniqueData
}

// MarkForDeletion marks a datadir that a rebuild has replaced and kept (old), so that the next Prune deletes it and no
// rollback restores it. It is for the newest such datadir, which Prune would otherwise keep, and refuses any other. It
// also refuses a datadir that has been kept for less than minAge, or may hold the only copy of some data.
func (s StagingArea) MarkForDeletion(old Quarantined, now time.Time, minAge time.Duration) (err error) {
	defer wrapError(&err, "remove the newest old datadir")

	all, err := s.ListQuarantined()
	if err != nil {
		return err
	}
	if len(all) == 0 || all[0].ID != old.ID || !all[0].Ref.Same(old.Ref) {
		return fmt.Errorf("%w: %s is not the newest", ErrDirReplaced, old.Ref)
	}

	old = all[0] // the metadata may have changed since the caller read it
	if reason := old.UniqueDataReason(); reason != "" {
		return fmt.Errorf("it may hold the only copy of some data: %s", reason)
	}
	// The system clock may have been set forward after old.Since, so the caller also checks the age with its own timer.
	if age := now.Sub(old.Since); age < minAge {
		return fmt.Errorf("it has been kept only since %s, less than %s", old.Since, minAge)
	}

	return s.markDeleting(old)
}
