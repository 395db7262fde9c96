package vip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const ethernetAddressLength = 6

// Announce tells the other hosts of the subnet that the address is here now. They would otherwise keep sending to the
// former primary until their neighbour cache expires.
func (h Host) Announce() error {
	at, err := h.locate()
	if err != nil || !at.present {
		return err
	}
	link, err := netlink.LinkByIndex(at.linkIndex)
	if err != nil {
		return fmt.Errorf("read the interface: %w", err)
	}

	mac := link.Attrs().HardwareAddr
	switch {
	case len(mac) != ethernetAddressLength: // such as a tunnel, which has no neighbours to tell
		return nil
	case h.Addr.Is4():
		err = sendGratuitousARP(h.Addr, mac, at.linkIndex)
	default:
		err = sendNeighborAdvertisement(h.Addr, mac, at.linkIndex)
	}
	if err != nil {
		return wrapError("announce the address", err)
	}
	return nil
}

// sendGratuitousARP broadcasts the ARP announcement of RFC 5227, section 2.3.
func sendGratuitousARP(addr netip.Addr, mac net.HardwareAddr, linkIndex int) error {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}

	header := []byte{
		0, unix.ARPHRD_ETHER, // hardware type
		0x08, 0x00, // protocol type: IPv4
		ethernetAddressLength, net.IPv4len,
		0, 1, // operation: request
	}
	packet := slices.Concat(header, mac, addr.AsSlice(), make([]byte, ethernetAddressLength), addr.AsSlice())
	broadcast := &unix.SockaddrLinklayer{
		Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)),
		Ifindex:  linkIndex,
		Halen:    ethernetAddressLength,
		Addr:     [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	}
	return errors.Join(unix.Sendto(socket, packet, unix.MSG_DONTWAIT, broadcast), unix.Close(socket))
}

// sendNeighborAdvertisement sends the unsolicited advertisement of RFC 4861, section 7.2.6, to all nodes.
func sendNeighborAdvertisement(addr netip.Addr, mac net.HardwareAddr, linkIndex int) (err error) {
	socket, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Close(socket)) }()

	// Receivers drop an advertisement with any other hop limit.
	if err := unix.SetsockoptInt(socket, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255); err != nil {
		return err
	}

	header := []byte{
		136, 0, // type: neighbor advertisement
		0, 0, // checksum, which the kernel fills in
		0x20, 0, 0, 0, // flags: override
	}
	option := []byte{2, 1}                                                                                 // target link-layer address, 8 bytes long
	allNodes := &unix.SockaddrInet6{Addr: netip.IPv6LinkLocalAllNodes().As16(), ZoneId: uint32(linkIndex)} //nolint:gosec // an index is positive
	return unix.Sendto(socket, slices.Concat(header, addr.AsSlice(), option, mac), unix.MSG_DONTWAIT, allNodes)
}
