package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// net/http keeps a goroutine for half a second after it closes a connection itself.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("net/http.(*conn).closeWriteAndWait"))
}

// cluster is a CA and the ports of its nodes in one process.
type cluster struct {
	t    *testing.T
	name string
	ca   string // directory of the CA
	dir  string // directory of the certificates

	mu      sync.Mutex
	nodes   map[string]string
	removed map[string]time.Time
}

func newCluster(t *testing.T, name string) *cluster {
	t.Helper()
	c := &cluster{t: t, name: name, ca: t.TempDir(), dir: t.TempDir(), nodes: map[string]string{}, removed: map[string]time.Time{}}
	if err := InitCA(c.ca, name); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) issue(node string) {
	c.t.Helper()
	if err := Issue(c.ca, c.dir, c.name, node, []string{"127.0.0.1", "localhost"}, time.Hour); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) options(node string) Options {
	return Options{Address: "127.0.0.1:0", Cluster: c.name, Node: node, Logger: slog.New(slog.DiscardHandler),
		CAFile: filepath.Join(c.dir, CACertFile), CertFile: filepath.Join(c.dir, node+".crt"),
		KeyFile: filepath.Join(c.dir, node+".key"), Nodes: c.addresses, DownSince: fakeDownSince}
}

// fakeDownSince reports db8 as down, and knows no other node.
func fakeDownSince(node string) state.Stamp {
	if node != "db8" {
		return state.Stamp{}
	}
	return state.StampOf(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
}

func (c *cluster) addresses() map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string]string{}
	for k, v := range c.nodes {
		out[k] = v
	}
	return out
}

func (c *cluster) setAddress(node, address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[node] = address
}

// CheckRevoked refuses a certificate that was issued before its node was removed.
func (c *cluster) CheckRevoked(node string, issued time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if issued.Before(c.removed[node]) {
		return fmt.Errorf("%s %w", node, model.ErrRemoved)
	}
	return nil
}

// IsMember treats every node except "guest" as a member.
func (c *cluster) IsMember(node string) bool { return node != "guest" }

// openPort issues a certificate and opens the node's port.
func (c *cluster) openPort(node string) *Port {
	c.t.Helper()
	c.issue(node)
	p, err := Listen(c.options(node))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := p.Close(); err != nil {
			c.t.Errorf("close %s: %v", node, err)
		}
	})
	p.SetMembership(c)
	c.setAddress(node, p.Address())
	return p
}

// refusingHandlers returns handlers that all fail. A test replaces those that it needs.
func refusingHandlers() Handlers {
	no := errors.New("not here")
	return Handlers{
		State:     func(context.Context, string) (model.PeerState, error) { return model.PeerState{}, no },
		Objects:   func(context.Context) ([]string, error) { return nil, no },
		Structure: func(context.Context) (model.SchemaSnapshot, error) { return model.SchemaSnapshot{}, no },
		Consensus: func(context.Context, string, []byte) ([]byte, error) { return nil, no },
		PeerCheck: func(context.Context, string) (model.PeerCheck, error) { return model.PeerCheck{}, no },
		Tunnel:    func(context.Context, TunnelRequest) (Serve, error) { return nil, no },
	}
}

func setHandlers(t *testing.T, p *Port, h Handlers) {
	t.Helper()
	p.Handle(h)
}

// testContext returns a context that ends after 10 s, or with the test.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// Role changes do not use the handler that waits for a list of all tables.
func TestReplicationClientUsesReplicationStateHandler(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.ReplicationState = func(_ context.Context, caller string) (model.PeerState, error) {
		return model.PeerState{Report: state.Report{Node: caller}}, nil
	}
	b.Handle(h)

	if got, err := (ReplicationClient{a.Client()}).State(testContext(t), "db2"); err != nil || got.Report.Node != "db1" {
		t.Errorf("got %+v, %v", got.Report, err)
	}
	if _, err := a.Client().State(testContext(t), "db2"); err == nil {
		t.Error("the whole state came from ReplicationState")
	}
}

func TestRequestsReachTheirHandlers(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	ctx := testContext(t)
	if _, err := a.Client().State(ctx, "db2"); !errors.Is(err, errNotReady) {
		t.Errorf("before Handle: %v", err)
	}
	h := refusingHandlers()
	h.State = func(_ context.Context, caller string) (model.PeerState, error) {
		return model.PeerState{Report: state.Report{Node: "db2", Reason: state.ID("asked by " + caller)}}, nil
	}
	h.Objects = func(context.Context) ([]string, error) { return []string{"account root@%"}, nil }
	h.Consensus = func(_ context.Context, caller string, body []byte) ([]byte, error) {
		return append([]byte(caller+":"), body...), nil
	}
	table := model.SchemaObject{Kind: "index", Schema: "shop", Table: "orders", Name: "by_day"}
	h.Structure = func(context.Context) (model.SchemaSnapshot, error) {
		return model.SchemaSnapshot{Flavor: "mysql", ServerID: 7, Executed: "e", Hashes: map[model.SchemaObject]string{table: "1"}}, nil
	}
	setHandlers(t, b, h)
	s, err := a.Client().State(ctx, "db2")
	if err != nil || s.Report.Reason != "asked by db1" {
		t.Errorf("state %+v, %v", s.Report, err)
	}
	if got, err := a.Client().Objects(ctx, "db2"); err != nil || len(got) != 1 || got[0] != "account root@%" {
		t.Errorf("objects %v, %v", got, err)
	}
	if got, err := a.Client().Structure(ctx, "db2"); err != nil || got.ServerID != 7 || got.Hashes[table] != "1" {
		t.Errorf("structure %+v, %v", got, err)
	}
	// Status 404 is how the client recognises an older release.
	var no *RemoteError
	if _, err := a.Client().do(ctx, a.Client().byNode, http.MethodGet, "db2", "/v1/of-a-later-release", nil); !errors.As(err, &no) || no.Status != http.StatusNotFound {
		t.Errorf("an unknown question: %v", err)
	}
	if got, err := a.Client().CallConsensus(ctx, b.Address(), []byte("\x00raw")); err != nil || string(got) != "db1:\x00raw" {
		t.Errorf("call: %q, %v", got, err)
	}
	if _, err := a.Client().State(ctx, "db9"); err == nil || !strings.Contains(err.Error(), "not a known gossip member") {
		t.Errorf("unknown node: %v", err)
	}
	if _, err := a.Client().State(ctx, "db8"); err == nil || !strings.Contains(err.Error(), "db8 has been unreachable by gossip since 2026-01-02T03:04:05.000Z") {
		t.Errorf("a dead node: %v", err)
	}
	if _, err := a.Client().CallConsensus(ctx, b.Address(), make([]byte, maxRequestBytes+1)); err == nil {
		t.Error("a request beyond the limit was taken")
	}
}

// The client can test for a handler's error with errors.Is.
func TestErrorsKeepTheirMeaning(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	var now error
	h.State = func(context.Context, string) (model.PeerState, error) {
		return model.PeerState{}, fmt.Errorf("look: %w", now)
	}
	h.Tunnel = func(context.Context, TunnelRequest) (Serve, error) { return nil, now }
	setHandlers(t, b, h)
	for want, status := range map[error]int{model.ErrTokenAhead: http.StatusTooEarly,
		model.ErrTokenStale: http.StatusForbidden, model.ErrNoQuorum: http.StatusServiceUnavailable,
		context.DeadlineExceeded: http.StatusGatewayTimeout} {
		now = want
		var remote *RemoteError
		_, err := a.Client().State(testContext(t), "db2")
		if !errors.Is(err, want) || !errors.As(err, &remote) || remote.Status != status {
			t.Errorf("state: %v", err)
		}
		if _, err = a.Client().Tunnel(testContext(t), "db2", "c", 1); !errors.Is(err, want) {
			t.Errorf("tunnel: %v", err)
		}
	}
	now = errors.New("disk on fire")
	if _, err := a.Client().State(testContext(t), "db2"); err == nil || !strings.Contains(err.Error(), "disk on fire") {
		t.Errorf("any other: %v", err)
	}
}

// Close stops the accept loop without waiting for an idle connection, and a second Close does nothing.
func TestCloseIsPromptAndIdempotent(t *testing.T) {
	c := newCluster(t, "orders")
	c.issue("db1")
	p, err := Listen(c.options("db1"))
	if err != nil {
		t.Fatal(err)
	}
	idle, err := net.Dial("tcp", p.Address()) // never starts the handshake
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = idle.Close() }()
	began := time.Now()
	for range 2 {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
	if took := time.Since(began); took > handshakeTimeout {
		t.Errorf("closing took %s", took)
	}
	if _, err := p.Raft().Accept(); err == nil {
		t.Error("raft of a closed port accepts")
	}
}
