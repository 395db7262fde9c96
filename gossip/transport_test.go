package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testport"
)

// clusterLabel is the header that begins every message to the tests' cluster.
var clusterLabel = []byte("\xf4\x06orders")

func dialNode(t *testing.T, network string, g *Gossip) net.Conn {
	t.Helper()
	conn, err := net.Dial(network, gossipAddress(g))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

func waitUntilReachable(t *testing.T, from, to *Gossip) {
	t.Helper()
	eventually(t, "a member gets through", func() bool {
		return !slices.ContainsFunc(from.CheckPorts(t.Context(), to.opts.Name, gossipAddress(to)), func(w model.PortCheck) bool { return w.Err != "" })
	})
}

// A client that announces 18 MB is disconnected long before it has sent them. If there are too many idle connections,
// the oldest is closed before its deadline.
func TestUnauthenticatedStreamsAreLimited(t *testing.T) {
	o := testOptions("db1")
	o.configureMemberlist = func(c *memberlist.Config) { c.TCPTimeout = time.Hour }
	a, b := startNode(t, o), startNode(t, testOptions("db2"))
	const size = 18 << 20
	message := append(binary.BigEndian.AppendUint32(append(slices.Clone(clusterLabel), 10), size), make([]byte, size-1)...)
	if n, err := dialNode(t, "tcp", a).Write(message); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%d bytes of a stranger's were taken: %v", n, err)
	}
	first := dialNode(t, "tcp", a)
	for range maxStreams {
		dialNode(t, "tcp", a)
	}
	if _, err := io.ReadAll(first); err != nil {
		t.Errorf("the first of too many: %v", err)
	}
	waitUntilReachable(t, b, a)
}

// The exchange has maxReports reports, each as large as a packet.
func TestLargestStateExchangeFitsStreamLimit(t *testing.T) {
	a, b := startNode(t, testOptions("db1")), startNode(t, testOptions("db2"))
	for i := range maxReports - 1 {
		a.reports.merge(reportMessage{Report: state.Report{Node: fmt.Sprint("far", i), Executed: strings.Repeat("a", maxPacketSize-packetOverhead)}}, time.Now())
	}
	eventually(t, "the reports", func() bool {
		a.CheckPorts(t.Context(), "db2", gossipAddress(b))
		return len(b.View().Nodes) >= maxReports
	})
}

// A sidecar's own encrypted message is sent back to it with the version changed to 0: on an inbound stream, as the
// response on an outbound stream, and in a packet.
func TestReplayWithEncryptionVersionZeroDoesNotPanic(t *testing.T) {
	a, b := startNode(t, testOptions("db1")), startNode(t, testOptions("db2"))
	conn := dialNode(t, "tcp", a)
	_, _ = conn.Write(append(slices.Clone(clusterLabel), 0))
	answer, err := io.ReadAll(conn)
	if err != nil || len(answer) < 6 || answer[5] != 1 {
		t.Fatalf("the answer to a stranger: %x, %v", answer, err)
	}
	answer[5] = 0
	conn = dialNode(t, "tcp", a)
	_, _ = conn.Write(slices.Concat(clusterLabel, answer))
	_, _ = io.ReadAll(conn)

	impostor, err := net.Listen("tcp", testport.Address(t))
	if err != nil {
		t.Fatal(err)
	}
	defer impostor.Close()
	ear, err := net.ListenPacket("udp", impostor.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer ear.Close()
	go func() {
		if conn, err := impostor.Accept(); err == nil {
			_, _ = conn.Write(answer)
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	}()
	if ways := a.CheckPorts(t.Context(), "db9", impostor.Addr().String()); ways[0].Err == "" {
		t.Errorf("an impostor is taken for a member: %+v", ways)
	}
	_ = a.lifecycle.list.SendBestEffort(&memberlist.Node{Addr: net.IPv4(127, 0, 0, 1), Port: ear.LocalAddr().(*net.UDPAddr).AddrPort().Port()}, []byte("z"))
	for range portCheckPings + 1 {
		heard := make([]byte, maxPacketSize)
		_ = ear.SetDeadline(time.Now().Add(time.Minute))
		n, _, err := ear.ReadFrom(heard)
		if err != nil {
			t.Fatal(err)
		}
		heard[len(clusterLabel)] = 0
		_, _ = dialNode(t, "udp", a).Write(heard[:n])
	}
	waitUntilReachable(t, b, a)
}
