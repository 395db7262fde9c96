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

	"resilver/watchdog/sys/asuser"

	"golang.org/x/sys/unix"
)

// Limits of the quarantine.
type Limits struct {
	Now       time.Time
	Retention time.Duration // older ones go
	// MinFree is how many bytes are wanted free on a file system of that size,
	// that of the area and those of the shelves; nil: do not look.
	MinFree func(total int64) int64
}

// Prune removes old datadirs, oldest first: those older than Keep, and then
// as many as it takes to have MinFree bytes free. The newest stays, unless it was
// given up (MarkForDeletion). What is not whole any more goes first. It returns what was
// removed, also with an error.
func (p StagingArea) Prune(l Limits) ([]Quarantined, error) {
	kept, orphans, err := p.listQuarantine()
	if err != nil {
		return nil, err
	}
	// What is not whole any more is nothing to go back to.
	for _, k := range kept {
		if k.Deleting {
			orphans = append(orphans, k)
		}
	}
	kept = slices.DeleteFunc(kept, func(k Quarantined) bool { return k.Deleting })
	if len(kept) > 0 {
		kept = kept[1:]
	}
	var removed []Quarantined
	var failed []error
	remove := func(k Quarantined) {
		// Another process may use this one; the others can go.
		if err := p.deleteQuarantined(k); err != nil {
			failed = append(failed, err)
		} else {
			removed = append(removed, k)
		}
	}
	for _, k := range orphans {
		remove(k)
	}
	for _, k := range slices.Backward(kept) {
		old := l.Now.Sub(k.Since) > l.Retention
		if !old && l.MinFree != nil {
			if old, err = p.isLowOnSpace(k, l.MinFree); err != nil {
				return removed, fmt.Errorf("prune old datadirs: %w", err)
			}
		}
		if old {
			remove(k)
		}
	}
	return removed, errors.Join(failed...)
}

// isLowOnSpace says whether a file system that k takes room on has too little left.
func (p StagingArea) isLowOnSpace(k Quarantined, want func(total int64) int64) (bool, error) {
	paths := []string{p.Root}
	for _, shelf := range k.ExternalQuarantines {
		paths = append(paths, shelf.Path)
	}
	for _, path := range paths {
		free, total, err := Free(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil || int64(free) < want(int64(total)) {
			return err == nil, err
		}
	}
	return false, nil
}

// deleteQuarantined removes the shelves first, the archive after the datadir, and the label
// last: as long as anything is left of an old datadir its label says what.
func (p StagingArea) deleteQuarantined(k Quarantined) (err error) {
	defer wrapError(&err, "prune old datadirs")
	// A full disk may have no room for the mark, and room is what is wanted.
	if err := p.markDeleting(k); err != nil && !errors.Is(err, unix.ENOSPC) {
		return err
	}
	for _, shelf := range k.ExternalQuarantines {
		if err := DiscardExternalQuarantine(shelf, k.ID, p.Live.UID); err != nil {
			return err
		}
	}
	if err = p.Discard(k.Ref); err == nil && k.Archive != nil && (Archive{*k.Archive}).isPrunable() {
		err = p.Discard(*k.Archive)
	}
	if err != nil {
		return err
	}
	return p.withSubdirIfExists(NameOld, func(shelf *asuser.Dir) error { return errors.Join(shelf.Remove(k.ID+".json"), shelf.Sync()) })
}

// markDeleting notes that an old datadir is not whole from now on, so that no
// rollback goes back to it, and that what is left of it may go.
func (p StagingArea) markDeleting(k Quarantined) error {
	k.Deleting, k.ServerState = true, nil
	return asuser.With(p.Path(NameOld), func(shelf *asuser.Dir) error { return writeMetadata(shelf, k) })
}

// FindExternalQuarantine checks what a label says of entries elsewhere that are kept with the old datadir
// of a rebuild. The file system of a shelf may have another number since; its inode may not.
// The owner of the datadir can write any label, and so it must be a directory of the same owner's.
func FindExternalQuarantine(shelf Ref, id string, owner uint32) (now Ref, err error) {
	if CheckID(id) != nil || CheckPath(shelf.Path) != nil || !strings.HasSuffix(shelf.Path, filepath.Join("/", NameExternalArea, NameOld, id)) {
		return now, fmt.Errorf("%s is not a directory of old files from rebuild %s", shelf.Path, id)
	}
	err = asuser.With(shelf.Path, func(dir *asuser.Dir) error {
		switch now = RefOfDir(dir); {
		case now.Ino != shelf.Ino:
			return fmt.Errorf("%w: %s", ErrDirReplaced, now)
		case dir.Uid != owner:
			return fmt.Errorf("%s belongs to user %d, not to the datadir's owner %d", dir.Path, dir.Uid, owner)
		}
		return nil
	})
	return now, err
}

// DiscardExternalQuarantine removes what FindExternalQuarantine finds; none is fine.
func DiscardExternalQuarantine(shelf Ref, id string, owner uint32) (err error) {
	defer wrapError(&err, "discard %s", shelf.Path)
	now, err := FindExternalQuarantine(shelf, id, owner)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return now.remove()
}

// UniqueDataReason is why an old datadir may be the only place of some data, empty where it
// was looked for and nothing was found. What is not known counts as a reason.
func (k Quarantined) UniqueDataReason() string {
	switch {
	case k.Deleting:
		return "" // it is not whole any more
	case k.Archive != nil:
		return "it had errant transactions or local objects, which are archived next to it"
	case k.ServerState == nil:
		return "it was not checked for unique data, because mysqld was down or it was not moved aside by a normal rebuild"
	case !k.ServerState.UniqueDataChecked:
		return cmp.Or(k.ServerState.UniqueData, "an older resilver release moved it aside without recording whether it had unique data")
	}
	return k.ServerState.UniqueData
}

// MarkForDeletion marks the newest old datadir as one that goes, so that no rollback goes
// back to it; Prune then removes it. It refuses any other, one that is younger
// than least at now, and one that may be the only place of some data.
func (p StagingArea) MarkForDeletion(k Quarantined, now time.Time, least time.Duration) (err error) {
	defer wrapError(&err, "remove the newest old datadir")
	all, err := p.Quarantined()
	if err != nil {
		return err
	}
	if len(all) == 0 || all[0].ID != k.ID || !all[0].Ref.Same(k.Ref) {
		return fmt.Errorf("%w: %s is not the newest", ErrDirReplaced, k.Ref)
	}
	k = all[0] // as its label says now
	if sole := k.UniqueDataReason(); sole != "" {
		return fmt.Errorf("it may hold the only copy of some data: %s", sole)
	}
	// The clock may have been put forward since; the caller has one of its own.
	if age := now.Sub(k.Since); age < least {
		return fmt.Errorf("it has been kept only since %s, less than %s", k.Since, least)
	}
	return p.markDeleting(k)
}
