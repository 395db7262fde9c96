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

// The journal occupies more space than it needs. On a full disk, a later save can reuse that space,
// and no other process can take it.
const (
	paddingUnit  = 32 << 10  // the journal's size is a multiple of this
	reserveBytes = 256 << 10 // size of the reserve file, used by the first save on a full disk
)

// padded returns data with whitespace appended, which JSON ignores. The result's length is a multiple of paddingUnit,
// and at least minSize.
func padded(data []byte, minSize int) []byte {
	needed := max(len(data)+1, minSize)
	size := (needed + paddingUnit - 1) / paddingUnit * paddingUnit

	data = append(data, bytes.Repeat([]byte{' '}, size-1-len(data))...)
	return append(data, '\n')
}

// reservePath returns the path of the preallocated spare file into which the journal is saved if the disk is full.
func reservePath(stateDir string) string { return filepath.Join(stateDir, "journal.reserve") }

// ReserveSpace allocates the reserve file, which [Journal.Save] writes to if the disk is full.
func ReserveSpace(stateDir string) error { return allocate(reservePath(stateDir), reserveBytes) }

// allocate creates the file at path if needed, and makes the file system allocate size bytes for it.
func allocate(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, size), f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("reserve disk space for the journal: %w", err)
	}
	return nil
}

// GrowReserve makes room on disk for the journal to list the file renames of the datadir swap. It enlarges both the
// journal file and the reserve file, a preallocated spare. On a full disk, the two are overwritten in turn. A
// swap that cannot be journaled can be neither completed nor reverted.
func (j *Journal) GrowReserve(stateDir string) error {
	planBytes, err := j.Swap().PlanBytes()
	if err != nil || planBytes == 0 {
		return err
	}
	data, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return err
	}

	const headroom = paddingUnit / 2 // for the fields that later steps fill in
	needed := len(data) + planBytes + headroom
	if needed <= sizeOf(Path(stateDir)) {
		return nil
	}

	data = padded(data, needed)
	return errors.Join(allocate(reservePath(stateDir), int64(len(data))), statedir.Save(Path(stateDir), data))
}

// sizeOf returns the size of a file, or 0 if it is unknown.
func sizeOf(path string) int {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return int(info.Size())
}

// saveInReserve saves the journal on a full disk. It writes data into the preallocated reserve file and atomically
// exchanges that with the journal. The old journal becomes the next reserve, so no block is freed that another process
// could take. If that fails, it deletes the reserve file to free space, and saves normally.
func saveInReserve(stateDir string, data []byte) error {
	path := Path(stateDir)
	reserve := reservePath(stateDir)

	err := overwrite(reserve, data)
	if err == nil {
		err = unix.Renameat2(unix.AT_FDCWD, reserve, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	}
	if errors.Is(err, unix.ENOENT) { // there is no journal yet, or no reserve
		err = os.Rename(reserve, path)
	}
	if err == nil {
		return statedir.Sync(stateDir)
	}

	// The file system may be copy-on-write, like btrfs, or lack RENAME_EXCHANGE. Free the reserved
	// space and save normally.
	if err := statedir.Remove(reserve); err != nil {
		return err
	}
	return statedir.Save(path, data)
}

// overwrite replaces a file's content in place, padding it with spaces so that its size is unchanged.
func overwrite(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	info, err := f.Stat()
	if err == nil && info.Size() < int64(len(data)) {
		err = fmt.Errorf("%s has %d bytes reserved, but %d are needed", path, info.Size(), len(data))
	}
	if err == nil {
		padding := bytes.Repeat([]byte{' '}, int(info.Size())-len(data))
		_, err = f.Write(append(data, padding...))
	}
	return errors.Join(err, f.Sync(), f.Close())
}
