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

// socketMode keeps other users from connecting unless some of them are authorized.
func (a access) socketMode() fs.FileMode {
	isNotRoot := func(entry string) bool { return entry != "root" && entry != "0" }
	if slices.ContainsFunc(slices.Concat(a.readers, a.writers), isNotRoot) {
		return sharedSocketMode
	}
	return privateSocketMode
}

// listen binds the socket. One that is there is replaced only if no process answers
// at it.
func listen(path string, mode fs.FileMode) (*net.UnixListener, error) {
	if err := prepareDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := checkReplaceable(path); err != nil {
		return nil, err
	}
	l, err := unixhttp.Listen(path, mode)
	if err != nil {
		return nil, fmt.Errorf("listen on the admin socket %s: %w", path, err)
	}
	return l, nil
}

// prepareDir makes the directory where there is none, and refuses one in which
// others could put a socket of theirs in this one's place.
func prepareDir(dir string) error {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(dir, dirMode); err != nil {
			return fmt.Errorf("create the admin socket's directory: %w", err)
		}
		return os.Chmod(dir, dirMode) // whatever the umask
	}
	if err != nil {
		return fmt.Errorf("check the admin socket's directory: %w", err)
	}
	if info.Mode().Perm()&0o002 != 0 && info.Mode()&os.ModeSticky == 0 {
		return fmt.Errorf("the admin socket's directory %s is world-writable: run `chmod o-w %s`", dir, quote.Shell(dir))
	}
	return nil
}

// checkReplaceable says whether path may be replaced.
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
	c, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.Background(), "unix", path)
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		_ = c.Close()
		return fmt.Errorf("another sidecar answers at %s: stop it first, or choose another admin.socket", path)
	}
	return fmt.Errorf("ask who listens at %s: %w", path, err)
}

// isSameFile says whether path is still the file that info describes.
func isSameFile(path string, info os.FileInfo) bool {
	now, err := os.Lstat(path)
	return err == nil && info != nil && os.SameFile(now, info)
}
