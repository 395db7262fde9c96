//go:build proof

package vip

import (
	"errors"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"resilver/config"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// twoHosts moves the test into a network namespace of its own, with these addresses on eth0. onClient runs a function
// on the host at the other end of that link.
func twoHosts(t *testing.T, own ...string) (onClient func(func())) {
	t.Helper()
	runtime.LockOSThread() // the thread ends with the test
	client, err := netns.New()
	must(t, err)
	server, err := netns.New()
	must(t, err)
	t.Cleanup(func() { must(t, errors.Join(client.Close(), server.Close())) })

	configure := func(addresses ...string) {
		// Go listens on IPv6 only if it can bind to ::1.
		must(t, netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}))
		link, err := netlink.LinkByName("eth0")
		must(t, err)
		must(t, netlink.LinkSetUp(link))
		for _, text := range addresses {
			address, err := netlink.ParseAddr(text)
			must(t, err)
			address.Flags = syscall.IFA_F_NODAD
			must(t, netlink.AddrAdd(link, address))
		}
	}
	onClient = func(do func()) {
		must(t, netns.Set(client))
		do()
		must(t, netns.Set(server))
	}

	attributes := netlink.NewLinkAttrs()
	attributes.Name = "eth0"
	veth := netlink.NewVeth(attributes)
	veth.PeerName, veth.PeerNamespace = "eth0", netlink.NsFd(client)
	must(t, netlink.LinkAdd(veth))
	configure(own...)
	onClient(func() { configure("10.0.0.2/24", "fd00::2/64") })
	return onClient
}

func hostFor(t *testing.T, setting string) Host {
	t.Helper()
	parsed, err := config.ParseVirtualIP(setting)
	must(t, err)
	return Host{parsed}
}

func forBothFamilies(t *testing.T, test func(t *testing.T, host Host, onClient func(func()))) {
	t.Helper()
	t.Parallel()
	for _, address := range []string{"10.0.0.100", "fd00::100"} {
		t.Run(address, func(t *testing.T) {
			t.Parallel()
			test(t, hostFor(t, address), twoHosts(t, "10.0.0.1/24", "fd00::1/64"))
		})
	}
}

// connect returns a client's connection to the virtual IP.
func connect(t *testing.T, host Host, network string, onClient func(func())) (conn net.Conn) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), network, ":0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	onClient(func() {
		port := netip.MustParseAddrPort(listener.Addr().String()).Port()
		conn, err = (&net.Dialer{Timeout: 5 * time.Second}).DialContext(t.Context(), "tcp", netip.AddrPortFrom(host.Addr, port).String())
	})
	must(t, err)
	accepted, err := listener.Accept()
	must(t, err)
	t.Cleanup(func() { _, _ = conn.Close(), accepted.Close() })
	return conn
}

func TestRemoveResetsWaitingClients(t *testing.T) {
	forBothFamilies(t, func(t *testing.T, host Host, onClient func(func())) {
		must(t, host.Hold(Forever))
		clients := []net.Conn{connect(t, host, "tcp", onClient)}
		if host.Addr.Is4() {
			clients = append(clients, connect(t, host, "tcp4", onClient))
		}

		must(t, host.Remove())
		for _, conn := range clients {
			must(t, conn.SetReadDeadline(time.Now().Add(2*time.Second)))
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the client got %v, want a reset", err)
			}
		}
		if present, err := host.Present(); present || err != nil {
			t.Errorf("present: %v, %v", present, err)
		}
	})
}

func TestKernelRemovesTheAddressInTime(t *testing.T) {
	forBothFamilies(t, func(t *testing.T, host Host, _ func(func())) {
		const lifetime = 2 * time.Second
		must(t, host.Hold(Forever))
		must(t, host.Hold(lifetime))
		began := time.Now()

		for present := true; present; time.Sleep(10 * time.Millisecond) {
			asked := time.Since(began)
			var err error
			present, err = host.Present()
			must(t, err)
			if present && asked > lifetime+expiryDelay || !present && time.Since(began) < lifetime-100*time.Millisecond {
				t.Fatalf("after %s the host has the address: %v", asked, present)
			}
		}
	})
}

func TestOutgoingConnectionsUseTheHostsOwnAddress(t *testing.T) {
	forBothFamilies(t, func(t *testing.T, host Host, _ func(func())) {
		must(t, host.Hold(Forever))
		routes, err := netlink.RouteGet(host.Addr.Next().AsSlice())
		must(t, err)
		if routes[0].Src.Equal(host.Addr.AsSlice()) {
			t.Errorf("the source address is %s", routes[0].Src)
		}
	})
}

func TestAnnounceCorrectsTheNeighbours(t *testing.T) {
	forBothFamilies(t, func(t *testing.T, host Host, onClient func(func())) {
		own, err := netlink.LinkByName("eth0")
		must(t, err)
		var clientLink netlink.Link
		onClient(func() {
			clientLink, err = netlink.LinkByName("eth0")
			must(t, err)
			must(t, netlink.NeighSet(&netlink.Neigh{
				LinkIndex: clientLink.Attrs().Index, State: netlink.NUD_REACHABLE,
				IP: host.Addr.AsSlice(), HardwareAddr: net.HardwareAddr{2, 0, 0, 0, 0, 9}, // the former primary
			}))
		})

		must(t, host.Hold(Forever))
		for corrected, deadline := false, time.Now().Add(5*time.Second); !corrected; time.Sleep(50 * time.Millisecond) {
			if err := host.Announce(); time.Now().After(deadline) {
				t.Fatalf("the client still sends to the former primary: %v", err)
			}
			onClient(func() {
				neighbours, err := netlink.NeighList(clientLink.Attrs().Index, netlink.FAMILY_ALL)
				must(t, err)
				for _, n := range neighbours {
					corrected = corrected || n.IP.Equal(host.Addr.AsSlice()) && n.HardwareAddr.String() == own.Attrs().HardwareAddr.String()
				}
			})
		}
	})
}

func TestHoldRepairsAnInterruptedRemove(t *testing.T) {
	onClient := twoHosts(t, "10.0.0.1/24")
	host := hostFor(t, "10.0.0.100")
	must(t, host.Hold(Forever))
	at, err := host.locate()
	must(t, err)
	must(t, netlink.RouteDel(host.localRoute(at)))

	must(t, host.Hold(Forever))
	connect(t, host, "tcp", onClient)

	must(t, netlink.AddrDel(nil, &netlink.Addr{IPNet: host.singleAddressNet(), LinkIndex: at.linkIndex}))
	if err := netlink.RouteDel(host.localRoute(at)); err == nil {
		t.Error("the restored route has outlived the address")
	}
}

func TestHostsOwnAddressIsNeverRemoved(t *testing.T) {
	for _, own := range [][]string{
		{"10.0.0.1/24"},
		{"10.0.0.1/32", "fd00::1/64"},
		{"10.0.0.1/32", "10.0.0.9/24"},
		{"fd00::1/64"},
		{"fd00::1/128", "10.0.0.1/24"},
	} {
		t.Run(strings.Join(own, " "), func(t *testing.T) {
			twoHosts(t, own...)
			for _, setting := range []string{own[0], own[0] + " dev eth0"} {
				host := hostFor(t, setting)
				must(t, host.Remove())
				if err := host.Hold(time.Second); !errors.Is(err, ErrNotOurs) {
					t.Errorf("%s: Hold after Remove: %v", setting, err)
				}
			}
		})
	}
}

func TestAddressIsRemovedAfterTheHostHasLostItsOwn(t *testing.T) {
	forBothFamilies(t, func(t *testing.T, host Host, _ func(func())) {
		must(t, host.Hold(Forever))
		link, err := netlink.LinkByName("eth0")
		must(t, err)
		for _, text := range []string{"10.0.0.1/24", "fd00::1/64"} {
			own, err := netlink.ParseAddr(text)
			must(t, err)
			must(t, netlink.AddrDel(link, own))
		}

		if present, err := host.Present(); !present {
			t.Fatalf("the address is not recognized: %v", err)
		}
		must(t, host.Remove())
		if present, _ := host.Present(); present {
			t.Error("the address has stayed")
		}
	})
}

func TestAddressOutsideTheSubnetNeedsAnInterface(t *testing.T) {
	twoHosts(t, "10.0.0.1/24")
	if err := hostFor(t, "192.0.2.7").Hold(Forever); !errors.Is(err, ErrNoInterface) {
		t.Errorf("without an interface: %v", err)
	}
	if err := hostFor(t, "192.0.2.7 dev eth9").Hold(Forever); err == nil {
		t.Error("an interface that does not exist was accepted")
	}
	for _, setting := range []string{"192.0.2.7 dev eth0", "2001:db8::7 dev eth0"} {
		host := hostFor(t, setting)
		must(t, host.Hold(Forever))
		must(t, host.Remove())
	}
}
