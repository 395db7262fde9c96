//go:build simulation

package machine

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// diskSize is what every disk reports, so that no run depends on the real one.
const (
	diskSize  = 100 << 30
	blockSize = 4096
)

func init() {
	interceptOpen()
	interceptWrites()
	interceptLocks()
}

// track makes the end of the calling process close the file.
func track(file *os.File) *os.File {
	if p := Current(); p != nil && file != nil {
		p.files[file] = true
	}
	return file
}

func interceptOpen() {
	type openFile = func(string, int, os.FileMode) (*os.File, error)
	Intercept("os.OpenFile", func(real openFile) openFile {
		return func(path string, flag int, mode os.FileMode) (*os.File, error) {
			if disk := diskOf(path); disk != nil && flag&os.O_CREATE != 0 {
				if _, err := os.Lstat(path); err != nil {
					if err := disk.allocate("open", path); err != nil {
						return nil, err
					}
				}
			}
			file, err := real(path, flag, mode)
			return track(file), err
		}
	})
	Intercept("os.NewFile", func(real func(uintptr, string) *os.File) func(uintptr, string) *os.File {
		return func(descriptor uintptr, name string) *os.File { return track(real(descriptor, name)) }
	})
	type openInRoot = func(*os.Root, string, int, os.FileMode) (*os.File, error)
	Intercept("os.Root.OpenFile", func(real openInRoot) openInRoot {
		return func(root *os.Root, name string, flag int, mode os.FileMode) (*os.File, error) {
			file, err := real(root, name, flag, mode)
			return track(file), err
		}
	})
	Intercept("os.File.Close", func(real func(*os.File) error) func(*os.File) error {
		return func(file *os.File) error {
			if p := Current(); p != nil {
				delete(p.files, file)
			}
			return real(file)
		}
	})
}

func interceptWrites() {
	Intercept("os.File.Write", func(real func(*os.File, []byte) (int, error)) func(*os.File, []byte) (int, error) {
		return func(file *os.File, data []byte) (int, error) {
			if disk := diskOfFile(file); disk != nil {
				if err := disk.allocate("write", file.Name()); err != nil {
					return 0, err
				}
				disk.host.beforeAppend(file)
			}
			return real(file, data)
		}
	})
	type writeAt = func(*os.File, []byte, int64) (int, error)
	Intercept("os.File.WriteAt", func(real writeAt) writeAt {
		return func(file *os.File, data []byte, offset int64) (int, error) {
			disk := diskOfFile(file)
			if disk.wait(); disk.isFull() {
				if info, err := file.Stat(); err == nil && offset+int64(len(data)) > info.Size() {
					return 0, disk.allocate("write", file.Name())
				}
			}
			if disk != nil {
				disk.host.beforeAppend(file)
			}
			return real(file, data, offset)
		}
	})
	Intercept("os.File.Sync", func(real func(*os.File) error) func(*os.File) error {
		return func(file *os.File) error {
			if disk := diskOfFile(file); disk != nil {
				disk.commit("syncs", file.Name())
				disk.host.afterSync(file)
				_ = os.Chtimes(file.Name(), time.Time{}, time.Now()) // the real time would make the file years old
				return nil
			}
			return real(file)
		}
	})
	Intercept("syscall.Fdatasync", func(real func(int) error) func(int) error {
		return func(descriptor int) error {
			if p := Current(); p != nil {
				for file := range p.files {
					if int(file.Fd()) == descriptor {
						return file.Sync()
					}
				}
			}
			return real(descriptor)
		}
	})
	Intercept("golang.org/x/sys/unix.Syncfs", func(func(int) error) func(int) error {
		return func(int) error {
			clear(Current().Host.unsynced)
			return nil
		}
	})
	Intercept("os.Rename", func(real func(string, string) error) func(string, string) error {
		return func(from, to string) error {
			disk := diskOf(to)
			disk.commit("replaces", to)
			err := real(from, to)
			if disk != nil {
				disk.host.afterRename(to)
			}
			return err
		}
	})
	Intercept("os.Remove", func(real func(string) error) func(string) error {
		return func(path string) error {
			if disk := diskOf(path); disk != nil {
				if _, err := os.Lstat(path); err == nil {
					disk.commit("removes", path)
				}
			}
			return real(path)
		}
	})
	Intercept("golang.org/x/sys/unix.Statfs", func(real func(string, *unix.Statfs_t) error) func(string, *unix.Statfs_t) error {
		return func(path string, stat *unix.Statfs_t) error {
			err := real(path, stat)
			stat.Bsize, stat.Frsize, stat.Blocks = blockSize, blockSize, diskSize/blockSize
			stat.Bavail, stat.Files, stat.Ffree = stat.Blocks/2, 0, 0
			if diskOf(path).isFull() {
				stat.Bavail = 0
			}
			stat.Bfree = stat.Bavail
			return err
		}
	})
}

func diskOfFile(file *os.File) *Disk {
	if file == nil {
		return nil
	}
	return diskOf(file.Name())
}

// interceptLocks turns POSIX locks, which belong to the one real process, into locks of the open file.
func interceptLocks() {
	type fcntl = func(uintptr, int, *unix.Flock_t) error
	Intercept("golang.org/x/sys/unix.FcntlFlock", func(real fcntl) fcntl {
		return func(descriptor uintptr, command int, lock *unix.Flock_t) error {
			p := Current()
			var file syscall.Stat_t
			if err := syscall.Fstat(int(descriptor), &file); err != nil {
				return err
			}

			switch command {
			case unix.F_SETLK:
				err := real(descriptor, unix.F_OFD_SETLK, lock)
				if err == nil {
					p.Host.locks[file.Ino] = p.PID
				}
				return err
			case unix.F_GETLK:
				err := real(descriptor, unix.F_OFD_GETLK, lock)
				if holder := p.find(p.Host.locks[file.Ino]); holder != nil && lock.Type != unix.F_UNLCK {
					lock.Pid = int32(holder.PID)
				}
				return err
			}
			return real(descriptor, command, lock)
		}
	})
}
