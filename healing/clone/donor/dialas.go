package donor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

const (
	dialTimeout       = 10 * time.Second
	dialRetryInterval = 10 * time.Millisecond // applies while the server's backlog is full
)

// DialAs connects to a unix socket so that the server sees the named system user as its peer.
//
// The server sees the uid and gid of the connecting thread (SO_PEERCRED in unix(7)). If this process is root, it
// therefore switches one OS thread to osUser, connects from that thread, and discards the thread. The peer is never
// root. If this process is not root, it ignores osUser and connects as its own user.
func DialAs(ctx context.Context, osUser, socket string) (conn net.Conn, err error) {
	var uid, gid uint32
	if os.Geteuid() == 0 {
		if uid, gid, err = lookUpNonRootUser(osUser); err != nil {
			return nil, err
		}
	}
	return dialAsIDs(ctx, uid, gid, socket)
}

// dialAsIDs is like [DialAs], for the user with the given ids.
func dialAsIDs(ctx context.Context, uid, gid uint32, socket string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()

	if os.Geteuid() != 0 {
		conn, err := connect(ctx, socket)
		if err != nil {
			return nil, fmt.Errorf("connect to mysqld's socket: %w", err)
		}
		return conn, nil
	}

	var conn net.Conn
	err := proc.OnDisposableThread(func() (err error) {
		conn, err = connectAs(ctx, uid, gid, socket)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("connect to mysqld's socket as %s: %w", userName(uid), err)
	}
	return conn, nil
}

// lookUpNonRootUser returns a system user's ids. It fails if either is 0.
func lookUpNonRootUser(name string) (uid, gid uint32, err error) {
	if name == "" {
		return 0, 0, errors.New("no OS user is configured for connecting to mysqld's socket: set donor.os_user")
	}
	u, err := user.Lookup(name)
	if err != nil {
		return 0, 0, fmt.Errorf("look up the OS user for connecting to mysqld's socket: %w", err)
	}

	uid64, uidErr := strconv.ParseUint(u.Uid, 10, 32)
	gid64, gidErr := strconv.ParseUint(u.Gid, 10, 32)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return 0, 0, fmt.Errorf("look up the uid and gid of user %s: %w", name, err)
	}
	if uid64 == 0 || gid64 == 0 {
		return 0, 0, fmt.Errorf("user %s has uid or gid 0: a donor never connects to mysqld's socket as root", name)
	}
	return uint32(uid64), uint32(gid64), nil
}

// connectAs switches the calling OS thread to uid and gid, and then connects to the unix socket. The thread keeps those
// ids, so the caller must discard it afterwards.
func connectAs(ctx context.Context, uid, gid uint32, socket string) (net.Conn, error) {
	if err := setThreadIDs(uid, gid); err != nil {
		return nil, err
	}
	return connect(ctx, socket)
}

// setThreadIDs sets the effective uid and gid of the calling thread only, and drops its supplementary groups. The real
// and saved uid remain 0, because otherwise the user with the given uid could send signals to this process.
func setThreadIDs(uid, gid uint32) error {
	// These are raw system calls, because the wrappers in package syscall would change all threads.
	const unchanged = ^uintptr(0)
	for _, call := range [][4]uintptr{
		{unix.SYS_SETGROUPS, 0, 0, 0},
		{unix.SYS_SETRESGID, unchanged, uintptr(gid), unchanged},
		{unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged},
	} {
		if _, _, errno := unix.RawSyscall(call[0], call[1], call[2], call[3]); errno != 0 {
			return fmt.Errorf("drop root privileges: %w", errno)
		}
	}

	if unix.Geteuid() != int(uid) || unix.Getegid() != int(gid) { // these return the calling thread's ids
		return errors.New("drop root privileges: the uid or gid did not change")
	}
	return nil
}

// connect connects to a unix socket from the calling thread, which net.Dialer does not guarantee. It retries while the
// server's backlog is full, until ctx is cancelled.
func connect(ctx context.Context, socket string) (net.Conn, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("create a socket: %w", err)
	}
	file := os.NewFile(uintptr(fd), socket)
	defer func() { _ = file.Close() }() // net.FileConn duplicates the descriptor

	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	err = retry.Until(ctx, dialTimeout, dialRetryInterval, func() (bool, error) {
		err := unix.Connect(fd, &unix.SockaddrUnix{Name: socket})
		return !errors.Is(err, unix.EAGAIN), err
	})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", socket, err)
	}
	return net.FileConn(file)
}
