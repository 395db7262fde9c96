package transfer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Of linux/inet_diag.h: struct inet_diag_req_v2 is 56 bytes, inet_diag_msg 72.
const (
	diagReqLen = 56
	diagMsgLen = 72
)

var errNoSocket = errors.New("no such socket on this machine")

// socketOwner is the uid that owns the local TCP socket bound to local and
// connected to remote. The kernel fixed it when the socket was made, and is asked
// through NETLINK_SOCK_DIAG for exactly this one. A socket that its process has let
// go of has no inode and no owner: the kernel would say root.
func socketOwner(local, remote netip.AddrPort) (uint32, error) {
	local = netip.AddrPortFrom(local.Addr().Unmap(), local.Port())
	remote = netip.AddrPortFrom(remote.Addr().Unmap(), remote.Port())
	if !local.Addr().Is4() || !remote.Addr().Is4() {
		return 0, errors.New("not an IPv4 socket")
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, fmt.Errorf("open sock_diag: %w", err)
	}
	defer func() { _ = unix.Close(fd) }()
	wait := unix.NsecToTimeval(int64(2 * time.Second))
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &wait); err != nil {
		return 0, fmt.Errorf("query sock_diag: %w", err)
	}
	kernel := &unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	if err := unix.Sendto(fd, buildDiagRequest(local, remote), 0, kernel); err != nil {
		return 0, fmt.Errorf("query sock_diag: %w", err)
	}
	buf := make([]byte, 4096)
	for {
		n, from, err := unix.Recvfrom(fd, buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("read the sock_diag response: %w", err)
		}
		if nl, ok := from.(*unix.SockaddrNetlink); !ok || nl.Pid != 0 {
			continue // not from the kernel
		}
		return parseDiagResponse(buf[:n], local, remote)
	}
}

func buildDiagRequest(local, remote netip.AddrPort) []byte {
	b := make([]byte, unix.SizeofNlMsghdr+diagReqLen)
	ne := binary.NativeEndian
	ne.PutUint32(b[0:], uint32(len(b)))
	ne.PutUint16(b[4:], unix.SOCK_DIAG_BY_FAMILY)
	ne.PutUint16(b[6:], unix.NLM_F_REQUEST)
	ne.PutUint32(b[8:], 1) // sequence
	r := b[unix.SizeofNlMsghdr:]
	r[0], r[1] = unix.AF_INET, unix.IPPROTO_TCP
	ne.PutUint32(r[4:], ^uint32(0)) // in whatever state it is
	binary.BigEndian.PutUint16(r[8:], local.Port())
	binary.BigEndian.PutUint16(r[10:], remote.Port())
	src, dst := local.Addr().As4(), remote.Addr().As4()
	copy(r[12:], src[:])
	copy(r[28:], dst[:])
	for i := 48; i < 56; i++ {
		r[i] = 0xff // INET_DIAG_NOCOOKIE
	}
	return b
}

func parseDiagResponse(b []byte, local, remote netip.AddrPort) (uint32, error) {
	msgs, err := syscall.ParseNetlinkMessage(b)
	if err != nil || len(msgs) == 0 {
		return 0, errors.Join(errors.New("cannot parse the sock_diag response"), err)
	}
	m := msgs[0]
	if m.Header.Type == unix.NLMSG_ERROR && len(m.Data) >= 4 {
		errno := unix.Errno(-int32(binary.NativeEndian.Uint32(m.Data)))
		if errno == unix.ENOENT {
			return 0, errNoSocket
		}
		return 0, fmt.Errorf("sock_diag: %w", errno)
	}
	if m.Header.Type != unix.SOCK_DIAG_BY_FAMILY || len(m.Data) < diagMsgLen {
		return 0, errors.New("unexpected sock_diag response type")
	}
	d := m.Data
	src, dst := local.Addr().As4(), remote.Addr().As4()
	same := d[0] == unix.AF_INET &&
		binary.BigEndian.Uint16(d[4:]) == local.Port() && binary.BigEndian.Uint16(d[6:]) == remote.Port() &&
		[4]byte(d[8:12]) == src && [4]byte(d[24:28]) == dst
	uid, inode := binary.NativeEndian.Uint32(d[64:]), binary.NativeEndian.Uint32(d[68:])
	if !same || inode == 0 {
		return 0, errNoSocket
	}
	return uid, nil
}
