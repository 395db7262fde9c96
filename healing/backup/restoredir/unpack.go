package restoredir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"resilver/config/size"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/asuser"
)

// The backup is unpacked and verified in workName/data, and only then moved up. A sibling directory and one rename would
// not work for a mount point.
const (
	unpackedName = "data"
	movesName    = "moves.json" // the inodes of the entries that are being moved up, by name

	maxMovesBytes = 64 << 20
	// spareBytes must stay free, for what mysqld creates at its start: its redo log and temporary tablespace.
	spareBytes = 256 << 20
)

// movedLast are the entries without which no mysqld starts: MariaDB's system tables, and MySQL's data dictionary.
var movedLast = []string{"mysql", "mysql.ibd"}

// Prepare removes the remains of an interrupted restore, and fails unless the backup then fits.
func (t *Target) Prepare(b *backup.Backup) error {
	if t.Restored != nil {
		return fmt.Errorf("%s already holds backup %s", t.Path, t.Restored.ID)
	}
	if err := t.removeLeftovers(); err != nil {
		return err
	}

	free, _, err := datadir.FreeSpace(t.Path)
	if needed := b.Bytes + spareBytes; err == nil && int64(free) < needed {
		return fmt.Errorf("the file system of %s has %s free, but backup %s needs %s: free some space, or choose another directory with --to",
			t.Path, size.Text(int64(free)), b.ID, size.Text(needed))
	}
	return err
}

// ReplayFunc applies archived transactions to a backup that is unpacked in datadir. m is its full manifest.
type ReplayFunc func(datadir string, m *backup.Manifest) (*Replayed, error)

// Unpack verifies and unpacks the backup after [Target.Prepare], and gives it to owner. replay may be nil; it runs before
// any file is in its final place. After an error the directory is as it was.
func (t *Target) Unpack(ctx context.Context, b *backup.Backup, owner asuser.Owner, progress func(done, total int64), replay ReplayFunc) error {
	return t.withUnpacked(ctx, b, owner, progress, func(work, unpacked *asuser.Dir, m *backup.Manifest) (err error) {
		if replay != nil {
			if t.Replayed, err = replay(unpacked.Path, m); err != nil {
				return err
			}
		}
		// The checksums have just shown that it is not damaged.
		t.Faults = slices.DeleteFunc(b.Judge(model.BackupEvidence{}).Faults, func(f model.BackupFault) bool { return f.Kind == model.FaultDamaged })
		return t.keep(work, unpacked, m)
	})
}

// Try is like [Target.Unpack], but deletes the data once use has returned. If this process is killed, the next
// [Target.Prepare] does that.
func (t *Target) Try(ctx context.Context, b *backup.Backup, owner asuser.Owner, progress func(done, total int64), use func(datadir string, m *backup.Manifest) error) error {
	return t.withUnpacked(ctx, b, owner, progress, func(_, unpacked *asuser.Dir, m *backup.Manifest) error { return use(unpacked.Path, m) })
}

// withUnpacked unpacks the backup below workName, and calls use. Unless that keeps the data, the directory is then as it was.
func (t *Target) withUnpacked(ctx context.Context, b *backup.Backup, owner asuser.Owner, progress func(done, total int64),
	use func(work, unpacked *asuser.Dir, m *backup.Manifest) error,
) (err error) {
	before := t.dir.Info
	if err := t.dir.SetOwnerAndMode(owner, 0o750); err != nil {
		return err
	}
	defer func() {
		if t.Restored == nil {
			err = errors.Join(err, t.removeLeftovers(), t.dir.SetOwnerAndMode(before.Owner(), before.Mode&0o7777))
		}
	}()

	work, err := t.dir.Mkdir(workName, 0o700, t.Owner())
	if err != nil {
		return err
	}
	defer work.Close()
	unpacked, err := work.Mkdir(unpackedName, 0o700, t.Owner())
	if err != nil {
		return err
	}
	defer unpacked.Close()

	manifest, err := b.Unpack(ctx, unpacked.Path, progress)
	if err != nil {
		return err
	}
	return use(work, unpacked, &manifest)
}

// keep moves the unpacked backup into its final place, and records what it is.
func (t *Target) keep(work, unpacked *asuser.Dir, m *backup.Manifest) error {
	// A backup of a datadir that was itself restored may contain the record of that time.
	if err := errors.Join(unpacked.Remove(recordName), unpacked.Remove(lostAndFound)); err != nil {
		return err
	}

	if err := t.moveUp(work, unpacked); err != nil {
		return err
	}
	m.Files, m.Events, m.Restore = nil, nil, nil
	if err := t.writeRecord(m); err != nil {
		return err
	}
	t.Restored = m
	return errors.Join(t.dir.Remove(workName), t.dir.Sync())
}

// moveUp moves the unpacked entries into the target. It lists them first, so that a later restore can tell them from data.
func (t *Target) moveUp(work, unpacked *asuser.Dir) error {
	names, err := unpacked.Names()
	if err != nil {
		return err
	}
	inodes := map[string]uint64{}
	for _, name := range names {
		info, err := unpacked.Stat(name)
		if err != nil {
			return err
		}
		inodes[name] = info.Ino
	}
	moves, err := json.Marshal(inodes)
	if err != nil {
		return err
	}
	if err := errors.Join(work.Write(movesName, moves, 0o600), t.inspect()); err != nil { // the download may have taken hours
		return err
	}

	slices.SortStableFunc(names, func(a, b string) int { return slices.Index(movedLast, a) - slices.Index(movedLast, b) })
	for _, name := range names {
		if slices.Contains(movedLast, name) {
			if err := t.dir.Sync(); err != nil {
				return err
			}
		}
		if err := unpacked.Rename(name, t.dir, name); err != nil {
			return err
		}
	}
	return t.dir.Sync()
}

// leftovers returns the entries that an unfinished restore has created, with workName last. If it had moved everything up,
// a server may have run on those entries since, so they count as data.
func (t *Target) leftovers() (names []string) {
	var inodes map[string]uint64
	var unmoved []string
	_ = asuser.With(t.dir.Join(workName), func(work *asuser.Dir) error { // without the list, nothing was moved
		text, _ := work.Read(movesName, maxMovesBytes)
		_ = json.Unmarshal(text, &inodes)
		return asuser.With(work.Join(unpackedName), func(unpacked *asuser.Dir) (err error) {
			unmoved, err = unpacked.Names()
			return err
		})
	})

	for name := range inodes {
		if info, err := t.dir.Stat(name); len(unmoved) > 0 && err == nil && info.Ino == inodes[name] {
			names = append(names, name)
		}
	}
	return append(names, workName)
}

func (t *Target) removeLeftovers() error {
	for _, name := range t.leftovers() {
		if err := t.dir.Remove(name); err != nil {
			return fmt.Errorf("remove the unfinished restore: %w", err)
		}
	}
	return nil
}

// GiveTo changes the owner of a restored backup.
func (t *Target) GiveTo(ctx context.Context, owner asuser.Owner) error {
	names, err := t.dir.Names()
	if err != nil {
		return err
	}
	if err := t.dir.ChownTree(ctx, owner, slices.DeleteFunc(names, func(name string) bool { return name == lostAndFound })...); err != nil {
		return err
	}
	return t.dir.SetOwnerAndMode(owner, 0o750)
}
