package mysql

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// socketFile dials the server's Unix socket, even after a clean-up job has deleted the file. It keeps a descriptor of
// that file, through which Linux still finds the listener.
type socketFile struct {
	path string

	mu   sync.Mutex
	kept *os.File // nil until a connection has succeeded
}

// dial connects to the server's Unix socket by its path. After each such connection it keeps a descriptor of the socket
// file open in f.kept. If the file has since been deleted, it connects through that descriptor instead.
func (f *socketFile) dial(ctx context.Context) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock() // connecting to a Unix socket does not block

	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "unix", f.path)
	switch {
	case err == nil:
		f.openDescriptorLocked()
		return conn, nil
	case f.kept == nil:
		return nil, err
	case errors.Is(err, fs.ErrNotExist):
		conn, keptErr := dialer.DialContext(ctx, "unix", "/proc/self/fd/"+strconv.Itoa(int(f.kept.Fd())))
		if !errors.Is(keptErr, syscall.ECONNREFUSED) {
			return conn, keptErr
		}
		f.releaseLocked()
	case errors.Is(err, syscall.ECONNREFUSED):
		f.releaseLocked()
	}
	return nil, err
}

// openDescriptorLocked opens a descriptor of the socket file and stores it in f.kept, replacing any earlier one. The
// descriptor allows connecting even after the file has been deleted. The caller must hold f.mu.
func (f *socketFile) openDescriptorLocked() {
	file, err := os.OpenFile(f.path, unix.O_PATH, 0)
	if err == nil {
		f.releaseLocked()
		f.kept = file
	}
}

// releaseLocked closes f.kept, the descriptor that is kept open in case the socket file is deleted. It is called as
// soon as the server is down, because the descriptor prevents unmounting the file system. The caller must hold f.mu.
func (f *socketFile) releaseLocked() {
	if f.kept != nil {
		_ = f.kept.Close()
		f.kept = nil
	}
}

// release closes the file descriptor that is kept open in case the socket file is deleted.
func (f *socketFile) release() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.releaseLocked()
}

// deleted reports whether the server's Unix socket file no longer exists.
func (f *socketFile) deleted() bool {
	_, err := os.Stat(f.path)
	return errors.Is(err, fs.ErrNotExist)
}
