package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/unixhttp"
)

// The modes of the socket, and of a directory that has to be created for it.
const (
	privateSocketMode = 0o660
	// sharedSocketMode lets every user connect, because one owner and one group cannot express admin.readers and
	// admin.writers. The server authorizes each request by the caller's peer credentials.
	sharedSocketMode = 0o666
	// dirMode lets other users reach the socket, but not list the directory. resilver.service has the same mode.
	dirMode = 0o751
)

// socketMode returns the file mode of the admin socket. If the configuration key admin.readers or admin.writers names
// anyone but root, the mode lets every user connect. Otherwise only the socket's owner and group may connect.
func (a access) socketMode() fs.FileMode {
	isNotRoot := func(entry string) bool { return entry != "root" && entry != "0" }
	if slices.ContainsFunc(slices.Concat(a.readers, a.writers), isNotRoot) {
		return sharedSocketMode
	}
	return privateSocketMode
}

// listen binds the socket. It replaces an existing socket only if no process listens on it.
func listen(path string, mode fs.FileMode) (*net.UnixListener, error) {
	if err := prepareDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := checkReplaceable(path); err != nil {
		return nil, err
	}

	listener, err := unixhttp.Listen(path, mode)
	if err != nil {
		return nil, fmt.Errorf("listen on the admin socket %s: %w", path, err)
	}
	return listener, nil
}

// prepareDir creates the socket's directory if it is missing. It rejects a directory in which other users could
// replace the socket with their own.
func prepareDir(dir string) error {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(dir, dirMode); err != nil {
			return fmt.Errorf("create the admin socket's directory: %w", err)
		}
		return os.Chmod(dir, dirMode) // MkdirAll applies the umask
	}
	if err != nil {
		return fmt.Errorf("check the admin socket's directory: %w", err)
	}

	worldWritable := info.Mode().Perm()&0o002 != 0
	if worldWritable && info.Mode()&os.ModeSticky == 0 {
		return fmt.Errorf("the admin socket's directory %s is world-writable: run `chmod o-w %s`", dir, quote.Shell(dir))
	}
	return nil
}

// checkReplaceable returns an error unless path is missing, or is a socket on which no process listens.
func checkReplaceable(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check the admin socket: %w", err)
	}
	if info.Mode().Type() != os.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket: move it away, or choose another admin.socket", path)
	}

	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.Background(), "unix", path)
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("ask who listens at %s: %w", path, err)
	}
	_ = conn.Close()
	return fmt.Errorf("another sidecar answers at %s: stop it first, or choose another admin.socket", path)
}

// isSameFile reports whether path is still the file that info describes.
func isSameFile(path string, info os.FileInfo) bool {
	current, err := os.Lstat(path)
	return err == nil && info != nil && os.SameFile(current, info)
}
