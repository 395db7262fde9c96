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

// Free returns the bytes that an ordinary user can still write to the file
// system that holds path, and its size in bytes.
func Free(path string) (free, total uint64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return 0, 0, fmt.Errorf("read free space: %w", &os.PathError{Op: "statfs", Path: path, Err: err})
	}
	unit := uint64(st.Frsize)
	return st.Bavail * unit, st.Blocks * unit, nil
}

// DiskUsage is what a directory takes on its file system: see Freed.
func DiskUsage(ref Ref) (int64, error) {
	sum, _, err := EstimateDiskUsage(ref, time.Now().Add(time.Hour))
	return sum, err
}

// EstimateDiskUsage is Bytes of a directory that may hold millions of files: it looks at
// them until then, and says whether it has seen them all.
func EstimateDiskUsage(ref Ref, until time.Time) (sum int64, all bool, err error) {
	defer wrapError(&err, "measure %s", ref.Path)
	err = ref.With(func(dir *asuser.Dir) error {
		return walkFiles(dir, []string{"."}, func(file asuser.Info) error {
			if time.Now().After(until) {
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

// ReclaimableSize is what the file system gains once a file is removed: nothing where it has another name.
func ReclaimableSize(file asuser.Info) int64 {
	if file.Nlink != 1 {
		return 0
	}
	return file.Blocks * 512
}

// CopySize is what a copy of a file takes.
func CopySize(file asuser.Info) int64 { return file.Size }

// Measure sums up Freed or Length of entries, with all that is in them.
func Measure(dir *asuser.Dir, names []string, by func(asuser.Info) int64) (sum int64, err error) {
	err = walkFiles(dir, names, func(file asuser.Info) error {
		sum += by(file)
		return nil
	})
	return sum, err
}

// CheckSpace fails where entries do not fit on the file system of to, beside what keep wants free
// on one of its size.
func CheckSpace(from *asuser.Dir, names []string, to string, keep func(total int64) int64) error {
	need, unmeasured := Measure(from, names, CopySize)
	free, total, err := Free(to)
	if err := errors.Join(unmeasured, err); err != nil {
		return err
	}
	if keep := keep(int64(total)); int64(free) < need+keep {
		return fmt.Errorf("the file system of %s has %s free, but the clone needs %s and %s must stay free (rebuild.min_free)", to, size.Text(int64(free)), size.Text(need), size.Text(keep))
	}
	return nil
}

// walkFiles goes through the files in entries, on their own file system. Those of a live server
// come and go.
func walkFiles(dir *asuser.Dir, names []string, do func(asuser.Info) error) error {
	for _, name := range names {
		info, err := dir.Stat(name)
		switch {
		case info.IsFile():
			err = do(info)
		case info.IsDir() && info.Dev == dir.Dev:
			err = asuser.With(dir.Join(name), func(sub *asuser.Dir) error {
				names, err := sub.Names()
				return errors.Join(err, walkFiles(sub, names, do))
			})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
