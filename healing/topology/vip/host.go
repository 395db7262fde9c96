package vip

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"resilver/config"
)

// Forever is the lifetime of an address that does not expire.
const Forever = math.MaxUint32 * time.Second

// The errors of a host that is not set up for the virtual IP.
var (
	ErrNoInterface = errors.New("the host has no network interface for it")
	ErrNotOurs     = errors.New("it is configured on this host by other means")
	ErrNotAllowed  = errors.New("the process lacks the capabilities CAP_NET_ADMIN and CAP_NET_RAW")
)

// Host is the virtual IP in this host's network stack.
//
// The address is added without a subnet (/32 or /128), and an IPv6 address as deprecated, so that the host does not
// use it for outgoing connections such as replication.
type Host struct {
	config.VirtualIP
}

// placement is where the address is, or belongs.
type placement struct {
	linkIndex int
	present   bool
}

// singleAddressNet returns the virtual IP as a network of one address (/32 or /128).
func (h Host) singleAddressNet() *net.IPNet {
	return &net.IPNet{IP: h.Addr.AsSlice(), Mask: net.CIDRMask(h.Addr.BitLen(), h.Addr.BitLen())}
}

// labelSuffix marks an IPv4 address as resilver's. By convention a label begins with the name of the interface.
const labelSuffix = ":rv"

// isOurs reports whether resilver has added the address a to the host. An address that is there by other means may be
// the host's own, if the configuration key node.virtual_ip has a typo. resilver marks an IPv4 address with a label.
// IPv6 has no labels, so resilver recognizes its address by ipv6Flags and a preferred lifetime of 0 (deprecated).
// Nobody configures a host's own address as deprecated.
func isOurs(a netlink.Addr) bool {
	if a.IP.To4() != nil {
		return strings.HasSuffix(a.Label, labelSuffix)
	}
	bits, size := a.Mask.Size()
	return bits == size && a.Flags&ipv6Flags == ipv6Flags && a.PreferedLft == 0
}

// ipv6Flags turn off duplicate address detection, which would delay clients by a second, and the subnet route.
const ipv6Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE

// locate returns whether the host has the virtual IP, and on which network interface. If the address is absent, it
// returns the interface to add it to: the configured one, or else the one with the narrowest subnet that contains the
// address. It returns [ErrNotOurs] if the host has the address but resilver did not add it.
func (h Host) locate() (placement, error) {
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if errors.Is(err, netlink.ErrDumpInterrupted) { // an address changed meanwhile
		addresses, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	if err != nil {
		return placement{}, fmt.Errorf("list the host's addresses: %w", err)
	}

	var inSubnet placement
	narrowest := -1
	foreign := false
	for _, a := range addresses {
		addr, _ := netip.AddrFromSlice(a.IP)
		bits, _ := a.Mask.Size()
		switch addr = addr.Unmap(); {
		case addr == h.Addr && isOurs(a):
			return placement{linkIndex: a.LinkIndex, present: true}, nil
		case addr == h.Addr:
			foreign = true
		case bits > narrowest && netip.PrefixFrom(addr, bits).Contains(h.Addr):
			inSubnet, narrowest = placement{linkIndex: a.LinkIndex}, bits
		}
	}

	switch {
	case foreign:
		return placement{}, ErrNotOurs
	case h.Device != "":
		link, err := netlink.LinkByName(h.Device)
		if err != nil {
			return placement{}, fmt.Errorf("%w: find %s: %w", ErrNoInterface, h.Device, err)
		}
		return placement{linkIndex: link.Attrs().Index}, nil
	case narrowest < 0:
		return placement{}, ErrNoInterface
	}
	return inSubnet, nil
}

// Present reports whether the host has the virtual IP. It returns [ErrNoInterface] if no network interface fits the
// address, and [ErrNotOurs] if the host has the address but resilver did not add it.
func (h Host) Present() (bool, error) {
	at, err := h.locate()
	return at.present, err
}

// Hold adds the virtual IP to the host, or renews it. The kernel removes the address after lifetime, which is rounded
// down to whole seconds.
func (h Host) Hold(lifetime time.Duration) error {
	at, err := h.locate()
	if err != nil {
		return err
	}

	address := &netlink.Addr{IPNet: h.singleAddressNet(), LinkIndex: at.linkIndex, ValidLft: int(lifetime / time.Second)}
	if h.Addr.Is4() {
		link, err := netlink.LinkByIndex(at.linkIndex)
		if err != nil {
			return fmt.Errorf("read the interface: %w", err)
		}
		name := link.Attrs().Name
		address.Label = name[:min(len(name), unix.IFNAMSIZ-1-len(labelSuffix))] + labelSuffix
		address.PreferedLft = address.ValidLft
	} else {
		address.Flags = ipv6Flags
	}
	if err := netlink.AddrReplace(nil, address); err != nil {
		return wrapError("add the address", err)
	}

	if at.present && h.Addr.Is4() {
		// A process may have died in Remove, after it had deleted this route.
		if err := netlink.RouteAdd(h.localRoute(at)); err != nil && !errors.Is(err, unix.EEXIST) {
			return wrapError("restore the local route", err)
		}
	}
	return nil
}

// localRoute is the route by which the kernel accepts IPv4 packets for the address.
func (h Host) localRoute(at placement) *netlink.Route {
	return &netlink.Route{
		Dst:       h.singleAddressNet(),
		Src:       h.Addr.AsSlice(),
		LinkIndex: at.linkIndex,
		Table:     unix.RT_TABLE_LOCAL,
		Type:      unix.RTN_LOCAL,
		Scope:     netlink.SCOPE_HOST,
		Protocol:  unix.RTPROT_KERNEL,
	}
}

// Remove takes the address off the host if resilver has added it, and resets the connections to it. A client that waits
// for a reply would otherwise hang, because nothing could tell it that the address has moved.
//
// New connections must be refused before the resets, or a client would reconnect and then hang. For IPv6, Remove
// therefore deletes the address first. An IPv4 host cannot send resets from a deleted address, so for IPv4 it deletes
// the address's local route, sends the resets, and then deletes the address.
func (h Host) Remove() error {
	at, err := h.locate()
	if errors.Is(err, ErrNotOurs) || errors.Is(err, ErrNoInterface) {
		return nil
	}
	if err != nil || !at.present {
		return err
	}

	if h.Addr.Is4() {
		_ = netlink.RouteDel(h.localRoute(at)) // this only narrows a race
		resetConnections(h.Addr)
	}
	err = netlink.AddrDel(nil, &netlink.Addr{IPNet: h.singleAddressNet(), LinkIndex: at.linkIndex})
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) { // it may have just expired
		return wrapError("remove the address", err)
	}
	if h.Addr.Is6() {
		resetConnections(h.Addr)
	}
	return nil
}

// CheckCapabilities returns [ErrNotAllowed] unless this process may add and announce an address.
func CheckCapabilities() error {
	var sets [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]); err != nil {
		return fmt.Errorf("read the capabilities of this process: %w", err)
	}
	const needed = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW
	if sets[0].Effective&needed != needed {
		return ErrNotAllowed
	}
	return nil
}

// wrapError prefixes err with the action that failed. It also wraps [ErrNotAllowed] if err is one of the errors with
// which a systemd sandbox denies the action.
func wrapError(action string, err error) error {
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EAFNOSUPPORT) {
		return fmt.Errorf("%s: %w (%w)", action, ErrNotAllowed, err)
	}
	return fmt.Errorf("%s: %w", action, err)
}

// RemoveFormer removes a formerly configured virtual IP from this host. formerSetting is the previous value of
// the configuration key node.virtual_ip. It does nothing if that value holds no address, or holds the address that is
// still configured.
func RemoveFormer(formerSetting string, configured config.VirtualIP) error {
	former, err := config.ParseVirtualIP(formerSetting)
	if err != nil || former == configured {
		return nil //nolint:nilerr // none was saved
	}
	return Host{VirtualIP: former}.Remove()
}
