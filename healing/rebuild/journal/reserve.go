package journal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/statedir"
)

// A journal takes more room than it needs, so that on a full disk the next one
// can take its place, and whatever else wants room cannot take that.
const (
	paddingUnit  = 32 << 10  // a journal has a multiple of it
	reserveBytes = 256 << 10 // for the first journal on a full disk
)

// padded ends a journal with blanks, which JSON does not mind, so that it has at least that length.
func padded(b []byte, least int) []byte {
	length := (max(len(b)+1, least) + paddingUnit - 1) / paddingUnit * paddingUnit
	return append(append(b, bytes.Repeat([]byte{' '}, length-1-len(b))...), '\n')
}

func reservePath(stateDir string) string { return filepath.Join(stateDir, "journal.reserve") }

// ReserveSpace allocates room that Save can write to when there is none left.
func ReserveSpace(stateDir string) error { return allocate(reservePath(stateDir), reserveBytes) }

func allocate(path string, bytes int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, bytes), f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("reserve disk space for the journal: %w", err)
	}
	return nil
}

// GrowReserve has journal and reserve grow by what the list of renames will take. They take turns on
// a full disk, and a swap that cannot be noted can be neither finished nor undone.
func (j *Journal) GrowReserve(stateDir string) error {
	list, err := j.Swap().PlanBytes()
	if err != nil || list == 0 {
		return err
	}
	text, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return err
	}
	room := len(text) + list + paddingUnit/2 // for what else is noted from here on
	if room <= sizeOf(Path(stateDir)) {
		return nil
	}
	text = padded(text, room)
	return errors.Join(allocate(reservePath(stateDir), int64(len(text))), statedir.Save(Path(stateDir), text))
}

func sizeOf(path string) int {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return int(info.Size())
}

// saveInReserve writes the journal where room was kept for it, and lets the two
// files change their names at once: what was the journal is the reserve of the
// next one. Not a block is given back that another process could take. A file
// system that writes nothing in place, as btrfs, or that cannot exchange two
// names, gets the room back instead.
func saveInReserve(stateDir string, b []byte) error {
	err := overwrite(reservePath(stateDir), b)
	if err == nil {
		err = unix.Renameat2(unix.AT_FDCWD, reservePath(stateDir), unix.AT_FDCWD, Path(stateDir), unix.RENAME_EXCHANGE)
	}
	if errors.Is(err, unix.ENOENT) { // the first one, or no reserve
		err = os.Rename(reservePath(stateDir), Path(stateDir))
	}
	if err == nil {
		return statedir.Sync(stateDir)
	}
	if removed := statedir.Remove(reservePath(stateDir)); removed != nil {
		return removed
	}
	return statedir.Save(Path(stateDir), b)
}

// overwrite fills a file with b and blanks, within the length that it has.
func overwrite(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil && info.Size() < int64(len(b)) {
		err = fmt.Errorf("%s has %d bytes reserved, but %d are needed", path, info.Size(), len(b))
	}
	if err == nil {
		_, err = f.Write(append(b, bytes.Repeat([]byte{' '}, int(info.Size())-len(b))...))
	}
	return errors.Join(err, f.Sync(), f.Close())
}
