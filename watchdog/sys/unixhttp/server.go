// Package unixhttp provides HTTP over a Unix socket: listening, serving, sending requests and identifying the peer.
// Its helpers for writing a response and serving until shutdown also work on a TCP port.
//
// Routing and authorization are left to the caller. It imports no other package of this module.
package unixhttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// stopTimeout is how long running requests may take at shutdown.
const stopTimeout = 5 * time.Second

// Listen listens on a Unix socket at path with the permissions mode. The socket never has wider permissions, because it
// is bound in a private directory and then renamed. If mode gives a group access, that is the group of the socket's
// directory. The socket replaces any existing entry, and is not removed on Close.
func Listen(path string, mode fs.FileMode) (*net.UnixListener, error) {
	dir, err := os.MkdirTemp(filepath.Dir(path), ".s") // short, as a socket's path may have 107 bytes
	if err != nil {
		return nil, fmt.Errorf("bind a socket: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()

	temp := filepath.Join(dir, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: temp, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("bind a socket: %w", err)
	}
	l.SetUnlinkOnClose(false)

	if err := publish(temp, path, mode); err != nil {
		return nil, errors.Join(fmt.Errorf("bind a socket: %w", err), l.Close())
	}
	return l, nil
}

// publish sets the mode of the socket at temp, and renames the socket to its final path. If mode gives a group access,
// the socket first gets the group of the directory that contains path.
func publish(temp, path string, mode fs.FileMode) error {
	if mode&0o070 != 0 {
		dir, err := os.Stat(filepath.Dir(path))
		if err != nil {
			return err
		}
		err = os.Lchown(temp, -1, int(dir.Sys().(*syscall.Stat_t).Gid))
		if err != nil && !errors.Is(err, fs.ErrPermission) { // only root may give it to any group
			return err
		}
	}
	if err := os.Chmod(temp, mode); err != nil {
		return err
	}
	return os.Rename(temp, path)
}

// ServeUntil runs server by calling serve, until serve fails or ctx is cancelled. It then calls onStop, gives running
// requests a few seconds to finish, and shuts the server down. It returns nil if ctx was cancelled, and the error of
// serve otherwise.
func ServeUntil(ctx context.Context, server *http.Server, serve func() error, onStop func()) error {
	server.BaseContext = func(net.Listener) context.Context { return context.WithoutCancel(ctx) }

	var err error
	served := make(chan struct{})
	go func() {
		defer close(served)
		err = serve()
	}()
	select {
	case <-served:
	case <-ctx.Done():
	}

	onStop()
	Stop(server, stopTimeout)
	<-served

	if errors.Is(err, http.ErrServerClosed) || ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		return nil
	}
	return fmt.Errorf("serve http: %w", err)
}

// Stop shuts an HTTP server down gracefully, and closes the connections that are still active after timeout.
func Stop(server *http.Server, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		_ = server.Close()
	}
}

// WriteJSON sends value as the JSON response.
func WriteJSON(w http.ResponseWriter, status int, value any) {
	body, err := json.Marshal(value)
	if err != nil { // for example, value contains a NaN, which JSON cannot represent
		status, body = http.StatusInternalServerError, []byte(`{"code":"failed","error":"encode answer"}`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the caller may be gone
}
