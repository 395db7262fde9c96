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

// guests is a cluster in which nobody is a member yet.
type guests struct{ peertest.Everybody }

func (guests) IsMember(string) bool { return false }

// sidecars are two nodes that answer, db1 at 127.0.0.1 and db2 at 127.0.0.2, on the port
// that the configuration of db1 names.
func sidecars(t *testing.T, membership peer.Membership, h peer.Handlers) (*config.Config, []bundle.Node) {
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

func handlers(ways ...model.PortCheck) peer.Handlers {
	return peer.Handlers{
		State: func(context.Context, string) (model.PeerState, error) {
			return model.PeerState{Observation: state.Observation{Reachable: true}}, nil
		},
		PeerCheck: func(context.Context, string) (model.PeerCheck, error) {
			return model.PeerCheck{Time: state.StampOf(time.Now()), PortChecks: ways}, nil
		},
	}
}

// TestAskOthers: who is the primary, where a node of this one's name is, and what time it
// is there; one that is no member is told where by nobody but that node itself.
func TestAskOthers(t *testing.T) {
	h := handlers(model.PortCheck{Port: model.PortPeer, Address: "192.0.2.7:7374"}, model.PortCheck{Port: model.PortPeer, Address: "192.0.2.8:7374", Connected: true, Err: "another answers"},
		model.PortCheck{Port: model.PortGossip, Address: "192.0.2.9:7373"})
	for name, c := range map[string]struct {
		membership peer.Membership
		others     []string
	}{"a member": {peertest.Everybody{}, []string{"192.0.2.7:7374"}}, "no member": {guests{}, nil}} {
		cfg, nodes := sidecars(t, c.membership, h)
		got := QueryPeers(t.Context(), cfg, nodes)
		slices.Sort(got.NameConflicts)
		want := append([]string{net.JoinHostPort("127.0.0.1", strconv.Itoa(cfg.Cluster.PeerPort))}, c.others...)
		if got.Primary != "db2" || !slices.Equal(got.NameConflicts, want) || len(got.ClockOffsets) != 1 || got.ClockOffsets["db2"].Abs() > maxOff {
			t.Errorf("%s: %+v, want %v", name, got, want)
		}
	}
}

// TestRefuseNamesake: one that lives elsewhere is named with its address, and this very
// machine is none.
func TestRefuseNamesake(t *testing.T) {
	local := []net.IP{net.ParseIP("192.0.2.1"), net.ParseIP("fd00::1")}
	for want, at := range map[string][]string{
		"":          {"192.0.2.1:7374", "[fd00::1]:7374"},
		"192.0.2.2": {"192.0.2.1:7374", "192.0.2.2:7374"},
		"fd00::2":   {"[fd00::2]:7374"},
	} {
		if got := elsewhere(t.Context(), at, local); got != want {
			t.Errorf("%v: %q", at, got)
		}
	}
	cfg := &config.Config{}
	cfg.Cluster.Advertise, cfg.Admin.Socket = "203.0.113.2", filepath.Join(t.TempDir(), "none.sock")
	p := &planner{Options: Options{Bundle: &bundle.Bundle{Cluster: "orders"}}, Plan: Plan{Node: "db1", Config: cfg}, others: PeerInfo{NameConflicts: []string{"203.0.113.2:7374"}}}
	if err := p.refuseNamesake(t.Context()); err == nil || !strings.Contains(err.Error(), "db1 is already running on another host, at 203.0.113.2") || !strings.Contains(err.Error(), "disable --now resilver") {
		t.Errorf("a machine without a sidecar: %v", err)
	}
	p.Bundle = nil
	if err := p.refuseNamesake(t.Context()); err != nil {
		t.Errorf("what is installed is brought up to date: %v", err)
	}
}
