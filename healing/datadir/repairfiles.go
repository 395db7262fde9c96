package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/healing/regular"
)

const (
	// NameRepairs is a directory of the staging area: the rows that repairs have
	// replaced, in a file for each rebuild.
	NameRepairs = "repairs"
	// NameOnlyHere is one for the rows that only this replica had, in a file for each rebuild
	// that has copied over them. Nothing prunes it.
	NameOnlyHere = "only-here"
	// RepairName is a note in a datadir whose rows may not be the primary's, because a
	// repair of them has not come to its end. It goes where the data go.
	RepairName = "resilver.repair"
)

// Replaced opens the file for the rows that a rebuild replaces, to add to it. It is
// for the datadir's owner alone.
func (p Place) Replaced(id string) (_ *os.File, err error) {
	defer explain(&err, "keep rows")
	dir, err := p.rowsDir(NameRepairs, id)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	own := p.Live.owning()
	f, st, err := withStat(regular.AnyAt(dir, id+".sql", unix.O_RDWR|unix.O_APPEND))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return replaceWith(dir, id+".sql", strings.NewReader(""), 0o600, &own)
	case err != nil:
		return nil, fmt.Errorf("%w: move it away", err)
	case st.Uid != own.uid:
		return nil, errors.Join(fmt.Errorf("%s belongs to uid %d, not to the datadir's owner: move it away", f.Name(), st.Uid), f.Close())
	case regular.Linked(f, &st): // as by a backup, which keeps what it has
		defer f.Close()
		return replaceWith(dir, id+".sql", io.LimitReader(f, st.Size), 0o600, &own)
	}
	return f, nil
}

// OnlyHere makes the file for the rows that only this replica has, and a rebuild will not, in
// place of that of an earlier try.
func (p Place) OnlyHere(id string) (*os.File, error) { return p.newRows(NameOnlyHere, id, "") }

// DiscardOnlyHere removes the file of a rebuild that left the datadir in its place; none there is
// fine.
func (p Place) DiscardOnlyHere(id string) error {
	dir, err := openDir(p.Path(NameOnlyHere))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		defer dir.Close()
		err = unix.Unlinkat(int(dir.Fd()), id+".sql", 0)
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("discard rows that were kept: %w", err)
	}
	return nil
}

// rowsDir opens the directory for a rebuild's file of rows, and makes it where it is missing.
func (p Place) rowsDir(folder, id string) (*os.File, error) {
	if !idPattern.MatchString(id) {
		return nil, fmt.Errorf("%q names no rebuild", id)
	}
	if _, err := p.Prepare(); err != nil {
		return nil, err
	}
	ref, err := p.ensure(p.Path(folder), 0o750)
	if err != nil {
		return nil, err
	}
	return ref.open()
}

// newRows makes a file of rows that begins with text, in place of whatever has its name.
func (p Place) newRows(folder, id, text string) (_ *os.File, err error) {
	defer explain(&err, "keep rows")
	dir, err := p.rowsDir(folder, id)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	own := p.Live.owning()
	return replaceWith(dir, id+".sql", strings.NewReader(text), 0o600, &own)
}

// Differing writes the rows that a replica has otherwise than the primary, in place of what the
// file had, and returns its path.
func (p Place) Differing(name, text string) (string, error) {
	f, err := p.newRows(NameRepairs, name, text)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// ReadDiffering reads the file at a path that Differing has returned. It must still be the
// datadir's owner's, who gets to see what is in it.
func (p Place) ReadDiffering(path string) (_ string, err error) {
	defer explain(&err, "read rows that differ")
	f, st, err := withStat(regular.Open(path))
	if err != nil {
		return "", err
	}
	if st.Uid != p.Live.UID {
		return "", errors.Join(fmt.Errorf("%s belongs to uid %d, not to the datadir's owner", path, st.Uid), f.Close())
	}
	text, err := regular.ReadAll(f, maxDiffering)
	return string(text), err
}

// maxDiffering bounds what is read of such a file, in bytes: a server's largest packet.
const maxDiffering = 1 << 30

// PruneReplaced removes the files of repairs before a time.
func (p Place) PruneReplaced(before time.Time) (err error) {
	defer explain(&err, "remove old replaced rows")
	dir, err := openDir(p.Path(NameRepairs))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	for _, name := range names {
		st, failed := statAt(dir, name)
		ours := filepath.Ext(name) == ".sql" || strings.HasPrefix(name, halfWritten)
		if failed == nil && isRegular(&st) && ours && time.Unix(st.Mtim.Unix()).Before(before) {
			failed = unix.Unlinkat(int(dir.Fd()), name, 0)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// NoteRepair puts the note into a datadir, or another one in its place.
func NoteRepair(datadir string, text []byte) (err error) {
	defer explain(&err, "note a repair in the datadir")
	dir, st, err := withStat(openReal(datadir))
	if err != nil {
		return err
	}
	defer dir.Close()
	return replaceFile(dir, RepairName, text, 0o640, &owning{uid: st.Uid, gid: st.Gid})
}

// RepairNote is the note in a datadir, nil for none.
func RepairNote(datadir string) (_ []byte, err error) {
	defer explain(&err, "read the note of a repair")
	dir, err := openReal(datadir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	text, err := readSmall(dir, RepairName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// ForgetRepair removes the note; none is fine.
func ForgetRepair(datadir string) (err error) {
	defer explain(&err, "remove the note of a repair")
	dir, err := openReal(datadir)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Unlinkat(int(dir.Fd()), RepairName, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	return dir.Sync()
}

// ForgetRepairBefore removes the note where it was last written before an operator's decision,
// and says whether it did.
func ForgetRepairBefore(datadir string, decided time.Time) (forgotten bool, err error) {
	defer explain(&err, "settle the note of a repair")
	dir, err := openReal(datadir)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	st, err := statAt(dir, RepairName)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !time.Unix(st.Mtim.Unix()).Before(decided) {
		return false, nil
	}
	if err == nil {
		err = unix.Unlinkat(int(dir.Fd()), RepairName, 0)
	}
	return err == nil, errors.Join(err, dir.Sync())
}
