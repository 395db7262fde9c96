package unixhttp

import (
	"context"
	"errors"
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// Peer returns the credentials of the process at the other end of a Unix socket, as of when it connected or began to
// listen. They come from the kernel (SO_PEERCRED, unix(7)), and cannot be forged.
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

// WithPeer is a ConnContext for an http.Server on a Unix socket. It stores the client's credentials for [PeerOf].
func WithPeer(ctx context.Context, conn net.Conn) context.Context {
	peer, err := Peer(conn.(*net.UnixConn))
	if err != nil {
		return ctx
	}
	return context.WithValue(ctx, peerKey{}, *peer)
}

// PeerOf returns the credentials of the process that sent a request, or false if the kernel did not provide them.
func PeerOf(ctx context.Context) (unix.Ucred, bool) {
	peer, known := ctx.Value(peerKey{}).(unix.Ucred)
	return peer, known
}
