package install

import (
	"net"
	"strconv"
	"testing"
)

// TestOpenPortsAreNotBlocked checks ports with and without a listener. The systemd tests use real firewalls.
func TestOpenPortsAreNotBlocked(t *testing.T) {
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)

	if isBlocked(t.Context(), "127.0.0.1", port+"/tcp") {
		t.Error("a port with a listener is blocked")
	}
	if err := listener.Close(); err != nil {
		t.Fatal(err)
	}
	if isBlocked(t.Context(), "127.0.0.1", port+"/tcp") || isBlocked(t.Context(), "127.0.0.1", port+"/udp") {
		t.Error("an unused port is blocked")
	}
}
