// Package privatefile keeps open files out of child processes, for file systems that may hang.
//
// A child inherits every descriptor, and closes those with O_CLOEXEC before its program starts. On FUSE, NFS and SMB,
// closing a regular file waits for the file server. One such descriptor on a hung mount would thus block every hook and
// service command. A [File] therefore lives in the descriptor table of its own thread, from which no child is started.
// Directories and O_PATH descriptors need no such care, because closing them flushes nothing.
//
// The package does not interrupt a call that hangs; see stall.Call.
package privatefile

import (
	"io/fs"
	"math"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
)

// threadFDs lists the descriptors of the calling thread. /proc/self/fd has those of the process.
const threadFDs = "/proc/thread-self/fd/"

// File is an open file that no child process inherits. It is safe for concurrent use, and must be closed.
type File struct {
	mu    sync.Mutex
	calls chan func(*os.File) // run on the file's thread; nil once the file is closed
}

// Open calls open on a new thread, and returns the file that it has opened.
//
// The process's descriptors are not valid on that thread, so open must reach them through [proc.FDPath]. It must not
// use os.OpenFile or leave O_NONBLOCK set: Go would add the file to its poller, which asks the file server too.
func Open(open func() (*os.File, error)) (*File, error) {
	calls := make(chan func(*os.File))
	opened := make(chan error)

	serve := func() error {
		if err := leaveSharedTable(); err != nil {
			return err
		}
		file, err := open()
		if err != nil {
			return err
		}

		opened <- nil
		for call := range calls {
			call(file)
		}
		return nil
	}
	go func() {
		if err := proc.OnDisposableThread(serve); err != nil {
			opened <- err
		}
	}()

	if err := <-opened; err != nil {
		return nil, err
	}
	return &File{calls: calls}, nil
}

// CreateAt creates the file name in dir with mode 0600, for the function that is passed to [Open]. It fails if the name
// exists. dir must stay open until it returns.
func CreateAt(dir *os.File, name string) (*os.File, error) {
	path := dir.Name() + "/" + name
	fd, err := unix.Open(proc.FDPath(dir.Fd())+"/"+name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// leaveSharedTable gives the calling thread a descriptor table that has only the standard streams and the runtime's
// poller, which any thread may have to wake. Any other copy would keep a connection open or a lock held.
func leaveSharedTable() error {
	// This also makes the runtime create its poller while the table is still shared.
	probe, err := os.OpenFile(threadFDs, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: threadFDs, Err: unix.ENOTSUP} // ENOENT would mean that the file is missing
	}
	_ = probe.Close()

	// Docker forbids unshare(2), and Linux before 5.9 lacks close_range(2), which closes nothing here. Without both,
	// the file stays in the shared table: backups must work there too.
	if unix.CloseRange(math.MaxInt32, math.MaxInt32, unix.CLOSE_RANGE_UNSHARE) != nil && unix.Unshare(unix.CLONE_FILES) != nil {
		return nil
	}

	entries, err := os.ReadDir(threadFDs)
	for _, entry := range entries {
		fd, _ := strconv.Atoi(entry.Name())
		target, _ := os.Readlink(threadFDs + entry.Name())
		isPoller := target == "anon_inode:[eventpoll]" || target == "anon_inode:[eventfd]"
		if fd > unix.Stderr && !isPoller {
			_ = unix.Close(fd)
		}
	}
	return err
}

// Do calls use with the file, on its thread. use must not keep the file, or use any other descriptor.
func (f *File) Do(use func(*os.File) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.do(use)
}

func (f *File) do(use func(*os.File) error) error {
	if f.calls == nil {
		return fs.ErrClosed
	}
	result := make(chan error, 1)
	f.calls <- func(file *os.File) { result <- use(file) }
	return <-result
}

// Read implements io.Reader. Each call changes threads, so p should be large.
func (f *File) Read(p []byte) (n int, err error) {
	err = f.Do(func(file *os.File) error {
		n, err = file.Read(p)
		return err
	})
	return n, err
}

// Write implements io.Writer. Each call changes threads, so p should be large.
func (f *File) Write(p []byte) (n int, err error) {
	err = f.Do(func(file *os.File) error {
		n, err = file.Write(p)
		return err
	})
	return n, err
}

// Sync flushes the file to disk.
func (f *File) Sync() error { return f.Do((*os.File).Sync) }

// Close closes the file, and ends its thread.
func (f *File) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()

	err := f.do((*os.File).Close)
	if f.calls != nil {
		close(f.calls)
		f.calls = nil
	}
	return err
}
