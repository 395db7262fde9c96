package vip

import (
	"encoding/binary"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// resetConnections aborts the TCP connections to a local address, as `ss --kill` does. It reports no errors: a
// connection may have ended meanwhile, and a kernel without CONFIG_INET_DIAG_DESTROY leaves clients to their timeouts.
func resetConnections(local netip.Addr) {
	// A server that listens on all addresses has its IPv4 connections in IPv6 sockets.
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		sockets, _ := netlink.SocketDiagTCP(family)
		for _, socket := range sockets {
			addr, _ := netip.AddrFromSlice(socket.ID.Source)
			if addr.Unmap() == local && socket.State != netlink.TCP_LISTEN && socket.State != netlink.TCP_TIME_WAIT {
				destroy(socket)
			}
		}
	}
}

// destroy makes the kernel abort one TCP connection, and ignores errors. netlink.SocketDestroy does the same, but only
// for IPv4 sockets.
func destroy(socket *netlink.Socket) {
	request := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	request.AddRawData(diagRequest(socket))
	_, _ = request.Execute(unix.NETLINK_INET_DIAG, 0)
}

// diagRequest returns the kernel's struct inet_diag_req_v2 for one socket.
func diagRequest(socket *netlink.Socket) []byte {
	id := socket.ID
	var source, destination [16]byte
	if socket.Family == unix.AF_INET {
		copy(source[:], id.Source.To4())
		copy(destination[:], id.Destination.To4())
	} else {
		copy(source[:], id.Source.To16())
		copy(destination[:], id.Destination.To16())
	}

	request := []byte{socket.Family, unix.IPPROTO_TCP, 0, 0}
	request = binary.NativeEndian.AppendUint32(request, 0) // states, which only filter a dump
	request = binary.BigEndian.AppendUint16(request, id.SourcePort)
	request = binary.BigEndian.AppendUint16(request, id.DestinationPort)
	request = append(request, source[:]...)
	request = append(request, destination[:]...)
	for _, word := range []uint32{id.Interface, id.Cookie[0], id.Cookie[1]} {
		request = binary.NativeEndian.AppendUint32(request, word)
	}
	return request
}
