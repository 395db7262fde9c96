package install

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/gossip/peer/peertest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testport"
)

// noMembers is a cluster that has no members yet.
type noMembers struct{ peertest.AdmitAll }

func (noMembers) IsMember(string) bool { return false }

// startSidecars starts the peer ports of db1 on 127.0.0.1 and db2 on 127.0.0.2. It returns the configuration of db1,
// which has the port number, and both nodes.
func startSidecars(t *testing.T, membership peer.Membership, h peer.Handlers) (*config.Config, []bundle.Node) {
	t.Helper()
	ca, dir := t.TempDir(), t.TempDir()
	if err := peer.InitCA(ca, "orders"); err != nil {
		t.Fatal(err)
	}
	nodes := []bundle.Node{{Name: "db1", Address: "127.0.0.1"}, {Name: "db2", Address: "127.0.0.2"}}
	number := testport.Port(t)
	files := func(node string) peer.Options {
		return peer.Options{Cluster: "orders", Node: node, Logger: slog.New(slog.DiscardHandler), Nodes: func() map[string]string { return nil },
			CAFile: filepath.Join(dir, peer.CACertFile), CertFile: filepath.Join(dir, node+".crt"), KeyFile: filepath.Join(dir, node+".key")}
	}
	for _, n := range nodes {
		if err := peer.Issue(ca, dir, "orders", n.Name, []string{n.Address}, time.Hour); err != nil {
			t.Fatal(err)
		}
		o := files(n.Name)
		o.Address = net.JoinHostPort(n.Address, strconv.Itoa(number))
		port, err := peer.Listen(o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = port.Close() })
		port.SetMembership(membership)
		port.Handle(h)
	}
	cfg := &config.Config{}
	cfg.Node.Name, cfg.Cluster.Name, cfg.Cluster.Advertise = "db1", "orders", "127.0.0.1"
	o := files("db1")
	cfg.Cluster.TLS.CA, cfg.Cluster.TLS.Cert, cfg.Cluster.TLS.Key = o.CAFile, o.CertFile, o.KeyFile
	cfg.Cluster.PeerPort = number
	return cfg, nodes
}

// primaryHandlers returns the handlers of a sidecar that reports a writable server and the given port checks.
func primaryHandlers(checks ...model.PortCheck) peer.Handlers {
	return peer.Handlers{
		State: func(context.Context, string) (model.PeerState, error) {
			return model.PeerState{Observation: state.Observation{Reachable: true}}, nil
		},
		PeerCheck: func(context.Context, string) (model.PeerCheck, error) {
			return model.PeerCheck{Time: state.StampOf(time.Now()), PortChecks: checks}, nil
		},
	}
}

// TestQueryPeersReportsPrimaryNameConflictsAndClocks also checks that a node that is not a member learns of a name
// conflict only from the conflicting node itself.
func TestQueryPeersReportsPrimaryNameConflictsAndClocks(t *testing.T) {
	h := primaryHandlers(model.PortCheck{Port: model.PortPeer, Address: "192.0.2.7:7374"}, model.PortCheck{Port: model.PortPeer, Address: "192.0.2.8:7374", Connected: true, Err: "another answers"},
		model.PortCheck{Port: model.PortGossip, Address: "192.0.2.9:7373"})
	for name, c := range map[string]struct {
		membership peer.Membership
		others     []string
	}{"a member": {peertest.AdmitAll{}, []string{"192.0.2.7:7374"}}, "no member": {noMembers{}, nil}} {
		cfg, nodes := startSidecars(t, c.membership, h)
		got := QueryPeers(t.Context(), cfg, nodes)
		slices.Sort(got.NameConflicts)
		want := append([]string{net.JoinHostPort("127.0.0.1", strconv.Itoa(cfg.Cluster.PeerPort))}, c.others...)
		if got.Primary != "db2" || !slices.Equal(got.NameConflicts, want) || len(got.ClockOffsets) != 1 || got.ClockOffsets["db2"].Abs() > maxClockSkew {
			t.Errorf("%s: %+v, want %v", name, got, want)
		}
	}
}

// TestNameConflictIsRefused checks that the error has the other host's address, and that a local address is no
// conflict.
func TestNameConflictIsRefused(t *testing.T) {
	local := []net.IP{net.ParseIP("192.0.2.1"), net.ParseIP("fd00::1")}
	for want, at := range map[string][]string{
		"":          {"192.0.2.1:7374", "[fd00::1]:7374"},
		"192.0.2.2": {"192.0.2.1:7374", "192.0.2.2:7374"},
		"fd00::2":   {"[fd00::2]:7374"},
	} {
		if got := firstRemoteHost(t.Context(), at, local); got != want {
			t.Errorf("%v: %q", at, got)
		}
	}
	cfg := &config.Config{}
	cfg.Cluster.Advertise, cfg.Admin.Socket = "203.0.113.2", filepath.Join(t.TempDir(), "none.sock")
	p := &planner{Options: Options{Bundle: &bundle.Bundle{Cluster: "orders"}}, Plan: Plan{Node: "db1", Config: cfg}, peers: PeerInfo{NameConflicts: []string{"203.0.113.2:7374"}}}
	if err := p.refuseNameConflict(t.Context()); err == nil || !strings.Contains(err.Error(), "db1 is already running on another host, at 203.0.113.2") || !strings.Contains(err.Error(), "disable --now resilver") {
		t.Errorf("a machine without a sidecar: %v", err)
	}
	p.Bundle = nil
	if err := p.refuseNameConflict(t.Context()); err != nil {
		t.Errorf("what is installed is brought up to date: %v", err)
	}
}
