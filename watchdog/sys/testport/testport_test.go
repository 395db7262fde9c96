package testport

import (
	"net"
	"testing"
)

func listen(t *testing.T, address string) (tcpPort, udpPort int) {
	t.Helper()
	tcp, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tcp.Close() })

	udp, err := net.ListenPacket("udp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = udp.Close() })

	return tcp.Addr().(*net.TCPAddr).Port, udp.LocalAddr().(*net.UDPAddr).Port
}

func TestReservedPortsAreFreeAndNotEphemeral(t *testing.T) {
	low, high, err := ephemeralRange()
	if err != nil {
		t.Fatal(err)
	}
	roomOutsideRange := low-firstPort > 1000 || lastPort-high > 1000

	for range 20 {
		port, _ := listen(t, Address(t))
		if roomOutsideRange && low <= port && port <= high {
			t.Errorf("port %d is in the ephemeral range %d-%d", port, low, high)
		}
	}
}

func TestUnavailablePortsAreNotReserved(t *testing.T) {
	tcpPort, udpPort := listen(t, "127.0.0.1:0")

	for reason, port := range map[string]int{"reserved": Port(t), "bound for TCP": tcpPort, "bound for UDP": udpPort} {
		if _, err := reserveFirst([]int{port}); err == nil {
			t.Errorf("got port %d, which is already %s", port, reason)
		}
	}
}
