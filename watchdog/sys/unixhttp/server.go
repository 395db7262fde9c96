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

// stopTimeout is for the requests under way at the end.
const stopTimeout = 5 * time.Second

// Listen binds a socket where nobody else can reach it, gives it its mode, and only
// then its name: there is no moment at which it is open to more. One that is open to
// a group is so to that of its directory. It replaces what has that name, and is not
// removed when it is closed.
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

// ServeUntil has h serve by run until ctx ends, calls closed, and lets the requests
// under way finish for a few seconds. It returns nil at the end of ctx.
func ServeUntil(ctx context.Context, h *http.Server, run func() error, closed func()) error {
	h.BaseContext = func(net.Listener) context.Context { return context.WithoutCancel(ctx) }
	done := make(chan error, 1)
	go func() { done <- run() }()
	var err error
	select {
	case err = <-done:
		done <- err
	case <-ctx.Done():
	}
	closed()
	Stop(h, stopTimeout)
	if err = <-done; errors.Is(err, http.ErrServerClosed) || ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		return nil
	}
	return fmt.Errorf("serve http: %w", err)
}

// Stop ends h, and cuts off what is still under way after the time given.
func Stop(h *http.Server, within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if h.Shutdown(ctx) != nil {
		_ = h.Close()
	}
}

// WriteJSON answers a request.
func WriteJSON(w http.ResponseWriter, status int, value any) {
	body, err := json.Marshal(value)
	if err != nil { // a NaN
		status, body = http.StatusInternalServerError, []byte(`{"code":"failed","error":"encode answer"}`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the caller may be gone
}
