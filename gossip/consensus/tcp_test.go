package consensus

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
)

// tcpStream is a raft.StreamLayer over plain TCP on the loopback interface.
type tcpStream struct{ net.Listener }

func (tcpStream) Dial(a raft.ServerAddress, d time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(a), d)
}

// The three nodes use real sockets, and stores that sync to disk.
func TestLeaseLifecycleOverTCP(t *testing.T) {
	var mu sync.Mutex
	nodes := map[string]*Node{} // by peer address
	var members []Member
	listeners := map[string]net.Listener{}
	for _, name := range threeNodes() {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners[name] = ln
		members = append(members, Member{Name: name, GossipAddress: name + ":7373", PeerAddress: ln.Addr().String(), Healthy: true})
	}
	base := t.TempDir()
	byName := map[string]*Node{}
	registry := prometheus.NewRegistry()
	for i, name := range threeNodes() {
		o := Options{
			Name: name, Cluster: "orders", StateDir: filepath.Join(base, name), Join: gossipAddresses(threeNodes()),
			Stream: tcpStream{listeners[name]}, PeerAddress: members[i].PeerAddress,
			TTL: 3 * time.Second, CriticalMax: time.Minute, Heartbeat: 400 * time.Millisecond, Logger: testLog(name),
			Members: func() []Member {
				mu.Lock()
				defer mu.Unlock()
				return append([]Member(nil), members...)
			},
			Call: func(ctx context.Context, peer string, body []byte) ([]byte, error) {
				mu.Lock()
				n := nodes[peer]
				mu.Unlock()
				if n == nil {
					return nil, errors.New("connection refused")
				}
				return n.Handle(ctx, name, body)
			},
		}
		if name == "db1" {
			o.Registerer = registry
		}
		n, err := New(o)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context(), nil); err != nil {
			t.Fatalf("second start: %v", err)
		}
		defer stopTwice(t, n)
		mu.Lock()
		nodes[members[i].PeerAddress], byName[name] = n, n
		members[i].RaftID, members[i].Alive = n.RaftID(), true
		mu.Unlock()
	}
	waitInRealTime(t, "a quorum", func() bool {
		for _, n := range byName {
			if s := n.State(); !s.Quorum || s.ClusterID == "" {
				return false
			}
		}
		return true
	})
	r := leaseRequest("a")
	r.Budget = model.Budget{NodePerDay: 1, ClusterPerHour: 1}
	l, err := byName["db2"].Acquire(t.Context(), *r)
	if err != nil {
		t.Fatal(err)
	}
	waitInRealTime(t, "the donor knows", func() bool { return byName["db1"].Check(l.ClusterID(), l.Token(), "db2") == nil })
	for name, n := range byName {
		if n.State().IsLeader {
			if err := n.YieldLeadership(t.Context()); err != nil {
				t.Errorf("%s yields: %v", name, err)
			}
			break
		}
	}
	if err := l.EnterCritical(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
		t.Fatal(err)
	}
	var refusal *model.Refusal
	r.ID = "b"
	if _, err := byName["db2"].Acquire(t.Context(), *r); !errors.As(err, &refusal) || refusal.Guard != "budget-node" {
		t.Errorf("over budget: %v", err)
	}
	if families, err := registry.Gather(); err != nil || len(families) != 5 {
		t.Errorf("%d metrics, %v", len(families), err)
	}
}

// stopTwice checks that Stop is idempotent, and that a stopped node cannot be started.
func stopTwice(t *testing.T, n *Node) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for range 2 {
		if err := n.Stop(ctx); err != nil {
			t.Errorf("stop: %v", err)
		}
	}
	if err := n.Start(ctx, nil); err == nil {
		t.Error("started after stop")
	}
}

// waitInRealTime polls a condition, and fails the test if it is not met within 30 seconds of real time.
func waitInRealTime(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if ok() {
			return
		}
	}
	t.Fatalf("not within 30 s: %s", what)
}
