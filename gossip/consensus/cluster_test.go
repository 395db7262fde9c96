package consensus

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.uber.org/goleak"

	"resilver/watchdog/model"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testCluster is a set of nodes on one memNet.
type testCluster struct {
	t     *testing.T
	net   *memNet
	mu    sync.Mutex
	hosts map[string]*testHost
	names []string

	restarting chan struct{} // a semaphore, held while a node restarts
}

// testHost holds what outlives a restart of one node.
type testHost struct {
	name            string
	dir             string
	join            []string
	clockRate       float64 // speed of its monotonic clock; 1 is exact
	node            *Node   // nil while it is not running
	unhealthy       bool    // gossip reports it as not eligible for leadership
	tune            func(*Options)
	nextPrimary     NextPrimary
	protocolVersion int // 0 means the current release
}

func newTestCluster(t *testing.T, seed uint64, names ...string) *testCluster {
	tc := &testCluster{
		t:          t,
		net:        newMemNet(seed),
		hosts:      map[string]*testHost{},
		names:      names,
		restarting: make(chan struct{}, 1),
	}

	base := t.TempDir()
	for _, name := range names {
		tc.hosts[name] = &testHost{name: name, dir: filepath.Join(base, name), join: gossipAddresses(names), clockRate: 1}
	}
	return tc
}

func gossipAddresses(names []string) []string {
	var list []string
	for _, n := range names {
		list = append(list, n+":7373")
	}
	return list
}

// members returns the member list as gossip would report it to the node self.
func (tc *testCluster) members(self string) []Member {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	var list []Member
	for _, name := range tc.names {
		s := tc.hosts[name]
		m := Member{Name: name, GossipAddress: name + ":7373", PeerAddress: peerAddress(name)}
		if s.node != nil {
			m.RaftID = s.node.RaftID()
			m.Alive = name == self || !tc.net.isCut(self, name)
			m.Healthy = m.Alive && !s.unhealthy
		}
		list = append(list, m)
	}
	return list
}

// call delivers a request and its response, subject to the network's partitions, losses and delays.
func (tc *testCluster) call(ctx context.Context, from, to string, body []byte) ([]byte, error) {
	crossNetwork := func() error {
		tc.net.mu.Lock()
		dropCall := tc.net.dropCall
		delay := tc.net.delay
		tc.net.mu.Unlock()

		if tc.net.isCut(from, to) || dropCall != nil && dropCall(from) {
			<-ctx.Done()
			return ctx.Err()
		}
		if delay != nil && !sleep(ctx, delay()) {
			return ctx.Err()
		}
		return nil
	}

	if err := crossNetwork(); err != nil {
		return nil, err
	}
	node := tc.node(to)
	if node == nil {
		return nil, errors.New("connection refused")
	}
	if err := tc.net.refusal(from, to); err != nil {
		return nil, err
	}

	response, err := node.Handle(ctx, from, body)
	if err != nil {
		return nil, err
	}
	return response, crossNetwork()
}

// options returns the Options of the named node, and opens its port. The node's clock runs on virtual time at the
// host's rate.
func (tc *testCluster) options(name string) Options {
	host := tc.hosts[name]
	start := time.Now()
	opts := Options{
		Name:        name,
		Cluster:     "orders",
		StateDir:    host.dir,
		Join:        host.join,
		PeerAddress: peerAddress(name),
		Stream:      tc.net.listen(name),
		TTL:         6 * time.Second,
		CriticalMax: time.Minute,
		Members:     func() []Member { return tc.members(name) },
		Call: func(ctx context.Context, peer string, body []byte) ([]byte, error) {
			return tc.call(ctx, name, nodeAt(peer), body)
		},
		Logger:          testLog(name),
		clock:           func() time.Duration { return time.Duration(float64(time.Since(start)) * host.clockRate) },
		openBackend:     openUnsynced,
		lookupHost:      func(context.Context, string) ([]string, error) { return nil, errors.New("no such host") },
		protocolVersion: host.protocolVersion,
	}
	if host.tune != nil {
		host.tune(&opts)
	}
	return opts
}

// start creates and starts the named node.
func (tc *testCluster) start(name string) *Node {
	tc.t.Helper()
	n, err := New(tc.options(name))
	if err != nil {
		tc.t.Fatal(err)
	}
	if err := n.Start(tc.t.Context(), tc.hosts[name].nextPrimary); err != nil {
		tc.t.Fatal(err)
	}
	tc.mu.Lock()
	tc.hosts[name].node = n
	tc.mu.Unlock()
	return n
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (tc *testCluster) startAll() {
	for _, name := range tc.names {
		tc.start(name)
	}
}

func (tc *testCluster) stop(name string) {
	tc.t.Helper()
	tc.mu.Lock()
	n := tc.hosts[name].node
	tc.hosts[name].node = nil
	tc.mu.Unlock()
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Stop(ctx); err != nil {
		tc.t.Errorf("stop %s: %v", name, err)
	}
}

func (tc *testCluster) stopAll() {
	for _, name := range tc.names {
		tc.stop(name)
	}
}

// node returns the named node, or nil if it is not running.
func (tc *testCluster) node(name string) *Node {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	return tc.hosts[name].node
}

// waitUntil polls a condition, and fails the test if it is not met within two minutes.
func (tc *testCluster) waitUntil(what string, ok func() bool) {
	tc.t.Helper()
	for range 1200 {
		if ok() {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, name := range tc.names {
		if n := tc.node(name); n != nil {
			tc.t.Logf("%s: %+v", name, n.State())
		}
	}
	tc.t.Fatalf("not within two minutes: %s", what)
}

// leader waits until there is a leader with a quorum, and returns its name.
func (tc *testCluster) leader() string {
	tc.t.Helper()
	var name string
	tc.waitUntil("a leader", func() bool {
		for _, n := range tc.names {
			if node := tc.node(n); node != nil {
				if s := node.State(); s.IsLeader && s.Quorum {
					name = n
					return true
				}
			}
		}
		return false
	})
	return name
}

// otherNode returns the name of a running node that is not among the excluded ones.
func (tc *testCluster) otherNode(excluded ...string) string {
	for _, name := range tc.names {
		if !slices.Contains(excluded, name) && tc.node(name) != nil {
			return name
		}
	}
	tc.t.Fatal("no other node")
	return ""
}

// acquire requests the lease on a node, with a budget that is never exhausted.
func (tc *testCluster) acquire(node, id, donor string) (model.Lease, error) {
	r := leaseRequest(id)
	r.Donor = donor
	r.Budget = model.Budget{NodePerDay: 1 << 20, ClusterPerHour: 1 << 20}
	return tc.node(node).Acquire(tc.t.Context(), *r)
}

func (tc *testCluster) mustAcquire(node, id, donor string) model.Lease {
	tc.t.Helper()
	l, err := tc.acquire(node, id, donor)
	if err != nil {
		tc.t.Fatalf("acquire: %v", err)
	}
	return l
}

// openUnsynced opens a Raft store that skips fsync, for speed.
func openUnsynced(dir string) (backend, error) {
	s, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, storeFile), NoSync: true})
	if err != nil {
		return nil, fmt.Errorf("open raft store: %w", err)
	}
	return s, nil
}

var verbose = flag.Bool("lease.log", false, "write the nodes' logs to stderr")

func testLog(name string) *slog.Logger {
	if !*verbose {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", name)
}

// isolate cuts all links of the named node.
func (tc *testCluster) isolate(name string) {
	for _, other := range tc.names {
		tc.net.cut(name, other)
	}
}

// transferLeadership transfers leadership between two nodes. It does nothing unless both are running and from is the
// leader.
func (tc *testCluster) transferLeadership(from, to string) {
	leader, next := tc.node(from), tc.node(to)
	if leader == nil || next == nil {
		return
	}
	inst, done := leader.instance()
	defer done()
	if inst != nil && inst.raft.State() == raft.Leader && leader.claimTransfer(inst.raft.CurrentTerm()) {
		_ = inst.await(tc.t.Context(), inst.raft.LeadershipTransferToServer(next.id, addressOf(next.id, peerAddress(to))))
	}
}

// stateMachineOf returns the state machine of a running node.
func (tc *testCluster) stateMachineOf(name string) *stateMachine {
	n := tc.node(name)
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lastMachine
}

func threeNodes() []string { return []string{"db1", "db2", "db3"} }

func fourNodes() []string { return append(threeNodes(), "db4") }

func fiveNodes() []string { return append(fourNodes(), "db5") }

// withUnstartedCluster runs a test in virtual time, with a cluster whose nodes are not started yet.
func withUnstartedCluster(t *testing.T, names []string, do func(t *testing.T, tc *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, names...)
		defer tc.stopAll()
		do(t, tc)
	})
}

// withCluster runs a test in virtual time, with a running cluster in which every node has a quorum.
func withCluster(t *testing.T, names []string, do func(t *testing.T, tc *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, names...)
		defer tc.stopAll()
		tc.startAll()
		tc.leader()
		tc.waitUntil("all agree", func() bool {
			for _, n := range names {
				if s := tc.node(n).State(); !s.Quorum || s.ClusterID == "" {
					return false
				}
			}
			return true
		})
		do(t, tc)
	})
}

// mustAcquireEventually retries acquire until it succeeds, for example after another node's lease has expired.
func (tc *testCluster) mustAcquireEventually(node, id, donor string) (l model.Lease) {
	tc.t.Helper()
	tc.waitUntil("lease for "+node, func() bool {
		var err error
		l, err = tc.acquire(node, id, donor)
		return err == nil
	})
	return l
}

// wipe gives a stopped node an empty state directory.
func (tc *testCluster) wipe(name string) { tc.hosts[name].dir += "-again" }

// restart stops a node, and starts it again after downtime. A protocolVersion of 0 keeps its version. Only one node
// restarts at a time.
func (tc *testCluster) restart(name string, protocolVersion int, downtime time.Duration) {
	tc.restarting <- struct{}{}
	defer func() { <-tc.restarting }()

	tc.stop(name)
	time.Sleep(downtime)
	tc.setProtocol(cmp.Or(protocolVersion, tc.hosts[name].protocolVersion), name)
	tc.start(name)
}

// setProtocol makes the named nodes report the given protocol version from their next start. They still run the current
// code.
func (tc *testCluster) setProtocol(protocolVersion int, names ...string) {
	for _, name := range names {
		tc.hosts[name].protocolVersion = protocolVersion
	}
}

// restartWithProtocol simulates an upgrade or downgrade of the node.
func (tc *testCluster) restartWithProtocol(name string, protocolVersion int) {
	tc.restart(name, protocolVersion, 0)
}

// waitForMigration waits until every running node has applied the migration.
func (tc *testCluster) waitForMigration() {
	tc.t.Helper()
	tc.waitUntil("the cluster has migrated", func() bool {
		return !slices.ContainsFunc(tc.names, func(name string) bool { return tc.node(name) != nil && !tc.stateMachineOf(name).hasMigrated() })
	})
}

// waitForEqualDocuments waits until all running nodes have the same document.
func (tc *testCluster) waitForEqualDocuments() {
	tc.t.Helper()
	tc.waitUntil("all documents are equal", func() bool {
		var docs []string
		for _, name := range tc.names {
			if tc.node(name) != nil {
				m := tc.stateMachineOf(name)
				m.mu.Lock()
				docs = append(docs, string(newLog(0, m.doc).Data))
				m.mu.Unlock()
			}
		}
		return len(slices.Compact(docs)) == 1
	})
}
