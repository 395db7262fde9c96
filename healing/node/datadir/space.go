package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"resilver/config/size"
	"resilver/watchdog/sys/asuser"
)

// FreeSpace returns how many bytes an ordinary user can still write to the file system that contains path, and the size
// of that file system in bytes.
func FreeSpace(path string) (free, total uint64, err error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(path, &stat); err != nil {
		return 0, 0, fmt.Errorf("read free space: %w", &os.PathError{Op: "statfs", Path: path, Err: err})
	}
	blockSize := uint64(stat.Frsize)
	return stat.Bavail * blockSize, stat.Blocks * blockSize, nil
}

// DiskUsage returns how many bytes deleting the directory would free. Files with another hard link do not count. It
// stops counting after an hour.
func DiskUsage(ref Ref) (int64, error) {
	sum, _, err := EstimateDiskUsage(ref, time.Now().Add(time.Hour))
	return sum, err
}

// EstimateDiskUsage is DiskUsage with a deadline, for a directory that may hold millions of files. If it reaches the
// deadline, it returns the sum so far, and complete is false.
func EstimateDiskUsage(ref Ref, deadline time.Time) (sum int64, complete bool, err error) {
	defer wrapError(&err, "measure %s", ref.Path)

	err = ref.With(func(dir *asuser.Dir) error {
		return walkFiles(dir, []string{"."}, func(file asuser.Info) error {
			if time.Now().After(deadline) {
				return os.ErrDeadlineExceeded
			}
			sum += ReclaimableSize(file)
			return nil
		})
	})
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return sum, false, nil
	}
	return sum, err == nil, err
}

// ReclaimableSize returns how many bytes deleting the file would free. That is 0 if it has another hard link.
func ReclaimableSize(file asuser.Info) int64 {
	if file.Nlink != 1 {
		return 0
	}
	return file.Blocks * 512
}

// CopySize returns how many bytes a copy of the file needs.
func CopySize(file asuser.Info) int64 { return file.Size }

// TotalSize returns the total size of the named entries of dir, including the contents of directories. The function
// sizeOf returns the size to count for one file, such as the space that deleting it would free.
func TotalSize(dir *asuser.Dir, names []string, sizeOf func(asuser.Info) int64) (sum int64, err error) {
	err = walkFiles(dir, names, func(file asuser.Info) error {
		sum += sizeOf(file)
		return nil
	})
	return sum, err
}

// CheckSpace returns an error unless a copy of the named files and directories in sourceDir fits on the file system of
// targetPath. minFree returns how many bytes must remain free on a file system of the given size.
func CheckSpace(sourceDir *asuser.Dir, names []string, targetPath string, minFree func(total int64) int64) error {
	needed, measureErr := TotalSize(sourceDir, names, CopySize)
	free, total, freeErr := FreeSpace(targetPath)
	if err := errors.Join(measureErr, freeErr); err != nil {
		return err
	}

	reserve := minFree(int64(total))
	if int64(free) < needed+reserve {
		return fmt.Errorf("the file system of %s has %s free, but the clone needs %s and %s must stay free (rebuild.min_free)",
			targetPath, size.Text(int64(free)), size.Text(needed), size.Text(reserve))
	}
	return nil
}

// walkFiles calls visit for each regular file among the named entries of dir or below them. It does not enter other
// file systems. It skips entries that disappear, because a running server creates and deletes files.
func walkFiles(dir *asuser.Dir, names []string, visit func(asuser.Info) error) error {
	for _, name := range names {
		info, err := dir.Stat(name)
		switch {
		case info.IsFile():
			err = visit(info)
		case info.IsDir() && info.Dev == dir.Dev:
			err = asuser.With(dir.Join(name), func(subdir *asuser.Dir) error {
				children, err := subdir.Names()
				return errors.Join(err, walkFiles(subdir, children, visit))
			})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
