package unixhttp

import (
	"context"
	"errors"
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// Peer is the process at the other end of a unix socket, as the kernel knows it
// (SO_PEERCRED, unix(7)): the one that connected, at that moment, or the one that
// listens. It cannot be forged.
func Peer(conn *net.UnixConn) (*unix.Ucred, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var peer *unix.Ucred
	var peerErr error
	err = raw.Control(func(fd uintptr) {
		peer, peerErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(err, peerErr); err != nil {
		return nil, fmt.Errorf("read peer credentials: %w", err)
	}
	return peer, nil
}

type peerKey struct{}

// WithPeer is an http.Server's ConnContext on a unix socket: PeerOf knows by it who
// asks.
func WithPeer(ctx context.Context, conn net.Conn) context.Context {
	peer, err := Peer(conn.(*net.UnixConn))
	if err != nil {
		return ctx
	}
	return context.WithValue(ctx, peerKey{}, *peer)
}

// PeerOf is the process that sent the request with this context; false: the kernel
// did not say.
func PeerOf(ctx context.Context) (unix.Ucred, bool) {
	peer, known := ctx.Value(peerKey{}).(unix.Ucred)
	return peer, known
}
