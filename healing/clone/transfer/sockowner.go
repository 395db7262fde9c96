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

// The sizes of two structs in linux/inet_diag.h.
const (
	diagReqLen = 56 // inet_diag_req_v2
	diagMsgLen = 72 // inet_diag_msg
)

var errNoSocket = errors.New("no such socket on this machine")

// socketOwner returns the uid that created the TCP socket on this machine that is bound to local and connected to
// remote. It asks the kernel through NETLINK_SOCK_DIAG.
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

	timeout := unix.NsecToTimeval(int64(2 * time.Second))
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &timeout); err != nil {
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
		if sender, ok := from.(*unix.SockaddrNetlink); !ok || sender.Pid != 0 {
			continue // not from the kernel
		}
		return parseDiagResponse(buf[:n], local, remote)
	}
}

// buildDiagRequest returns a netlink message that asks for the one TCP socket with these addresses.
func buildDiagRequest(local, remote netip.AddrPort) []byte {
	// struct nlmsghdr
	msg := make([]byte, unix.SizeofNlMsghdr+diagReqLen)
	binary.NativeEndian.PutUint32(msg[0:], uint32(len(msg)))
	binary.NativeEndian.PutUint16(msg[4:], unix.SOCK_DIAG_BY_FAMILY)
	binary.NativeEndian.PutUint16(msg[6:], unix.NLM_F_REQUEST)
	binary.NativeEndian.PutUint32(msg[8:], 1) // sequence number

	// struct inet_diag_req_v2
	req := msg[unix.SizeofNlMsghdr:]
	req[0] = unix.AF_INET
	req[1] = unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(req[4:], ^uint32(0)) // match every TCP state
	binary.BigEndian.PutUint16(req[8:], local.Port())
	binary.BigEndian.PutUint16(req[10:], remote.Port())
	src, dst := local.Addr().As4(), remote.Addr().As4()
	copy(req[12:], src[:])
	copy(req[28:], dst[:])
	for i := 48; i < 56; i++ {
		req[i] = 0xff // INET_DIAG_NOCOOKIE
	}
	return msg
}

// parseDiagResponse returns the uid in the kernel's response, after checking that it describes the requested socket.
func parseDiagResponse(response []byte, local, remote netip.AddrPort) (uint32, error) {
	msgs, err := syscall.ParseNetlinkMessage(response)
	if err != nil || len(msgs) == 0 {
		return 0, errors.Join(errors.New("cannot parse the sock_diag response"), err)
	}

	msg := msgs[0]
	if msg.Header.Type == unix.NLMSG_ERROR && len(msg.Data) >= 4 {
		errno := unix.Errno(-int32(binary.NativeEndian.Uint32(msg.Data)))
		if errno == unix.ENOENT {
			return 0, errNoSocket
		}
		return 0, fmt.Errorf("sock_diag: %w", errno)
	}
	if msg.Header.Type != unix.SOCK_DIAG_BY_FAMILY || len(msg.Data) < diagMsgLen {
		return 0, errors.New("unexpected sock_diag response type")
	}

	diag := msg.Data // struct inet_diag_msg
	isRequestedSocket := diag[0] == unix.AF_INET &&
		binary.BigEndian.Uint16(diag[4:]) == local.Port() &&
		binary.BigEndian.Uint16(diag[6:]) == remote.Port() &&
		[4]byte(diag[8:12]) == local.Addr().As4() &&
		[4]byte(diag[24:28]) == remote.Addr().As4()
	uid := binary.NativeEndian.Uint32(diag[64:])
	inode := binary.NativeEndian.Uint32(diag[68:])

	// A socket that its process has closed has no inode and no owner, but the kernel reports uid 0 for it.
	if !isRequestedSocket || inode == 0 {
		return 0, errNoSocket
	}
	return uid, nil
}
