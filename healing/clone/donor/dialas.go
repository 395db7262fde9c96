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
	dialRetryInterval = 10 * time.Millisecond // until a server is asked again whose backlog was full
)

// DialAs connects to a unix socket so that the server at the other end sees
// the named system user. It sees the ids of the thread that connects
// (SO_PEERCRED, unix(7)), so where this process is root, a thread that has given
// them up does it; a socket dialled by root is never returned. A process that is
// not root can only dial as itself, and does.
func DialAs(ctx context.Context, name, socket string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if os.Geteuid() != 0 {
		conn, err := connect(ctx, socket)
		if err != nil {
			return nil, fmt.Errorf("connect to mysqld's socket: %w", err)
		}
		return conn, nil
	}
	uid, gid, err := lookUpNonRootUser(name)
	if err != nil {
		return nil, err
	}
	var conn net.Conn
	err = proc.OnDisposableThread(func() (err error) {
		conn, err = connectAs(ctx, uid, gid, socket)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("connect to mysqld's socket as %s: %w", name, err)
	}
	return conn, nil
}

// lookUpNonRootUser finds a user who is not root.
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

// connectAs connects with these ids, which the calling thread keeps: it must not
// be used again.
func connectAs(ctx context.Context, uid, gid uint32, socket string) (net.Conn, error) {
	if err := setThreadIDs(uid, gid); err != nil {
		return nil, err
	}
	return connect(ctx, socket)
}

// setThreadIDs gives the calling thread alone these effective ids, and no other group.
// Its real and saved uid stay root's, or the server's user could send us signals.
func setThreadIDs(uid, gid uint32) error {
	const keep = ^uintptr(0)
	for _, call := range [][4]uintptr{ // raw ones: package syscall would change all threads
		{unix.SYS_SETGROUPS, 0, 0, 0},
		{unix.SYS_SETRESGID, keep, uintptr(gid), keep},
		{unix.SYS_SETRESUID, keep, uintptr(uid), keep},
	} {
		if _, _, errno := unix.RawSyscall(call[0], call[1], call[2], call[3]); errno != 0 {
			return fmt.Errorf("drop root privileges: %w", errno)
		}
	}
	if unix.Geteuid() != int(uid) || unix.Getegid() != int(gid) { // of this thread
		return errors.New("drop root privileges: the uid or gid did not change")
	}
	return nil
}

// connect does so in the calling thread, which a net.Dialer does not promise. A
// server whose backlog is full is asked again until ctx ends.
func connect(ctx context.Context, socket string) (net.Conn, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("create a socket: %w", err)
	}
	file := os.NewFile(uintptr(fd), socket)
	defer func() { _ = file.Close() }() // the connection has a descriptor of its own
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
