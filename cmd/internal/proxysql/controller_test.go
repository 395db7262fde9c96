package proxysql

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/config"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fixture is a fake ProxySQL and three fake sidecars. It starts with db1 as the primary.
type fixture struct {
	t   *testing.T
	cfg *config.ProxySQL

	mu       sync.Mutex
	table    table
	disk     table
	adminErr error
	nodes    [3]fakeNode
}

type fakeNode struct {
	health  health
	handler http.HandlerFunc // replaces the sidecar
	polls   int
	drained bool // in the last poll
	awaited bool // the last poll named a balancer
}

func newFixture(t *testing.T, withTLS bool) *fixture {
	f := &fixture{t: t, cfg: config.DefaultProxySQL(), table: tableOf("HHH HHH"), disk: table{}}
	f.cfg.Hostgroups = testHostgroups
	f.cfg.Servers = map[string]string{}
	f.cfg.Sidecars.Addresses = map[string]string{}
	f.cfg.Sidecars.Interval = 5 * time.Millisecond

	for i, node := range nodesOf("primary replica replica") {
		f.nodes[i].health = node.health
		sidecar := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.serve(i, w, r) }))
		if withTLS {
			sidecar.StartTLS()
			f.cfg.Sidecars.TLS = true
			f.cfg.Sidecars.CAFile = filepath.Join(t.TempDir(), "ca.pem")
			certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: sidecar.Certificate().Raw})
			if err := os.WriteFile(f.cfg.Sidecars.CAFile, certificate, 0o600); err != nil {
				t.Fatal(err)
			}
		} else {
			sidecar.Start()
		}
		t.Cleanup(sidecar.Close)
		f.cfg.Servers[node.node] = fmt.Sprint(node.host, ":", node.port)
		f.cfg.Sidecars.Addresses[node.node] = sidecar.Listener.Addr().String()
	}
	return f
}

func (f *fixture) serve(i int, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	if r.URL.Path == "/primary" {
		f.nodes[i].polls++
		f.nodes[i].awaited = r.URL.Query().Get("balancer") != ""
		f.nodes[i].drained = f.nodes[i].awaited && r.URL.Query().Get("drained") == "true"
	}
	node := f.nodes[i]
	f.mu.Unlock()

	if node.handler != nil {
		node.handler(w, r)
		return
	}
	result := answer{Node: testServer(i).node, OK: node.health.primary == pass, Draining: node.health.draining()}
	if r.URL.Path == "/replica" {
		result.OK = node.health.replica == pass || node.health.replica == lagging && r.URL.Query().Get("lag") == staleLag.String()
	}
	if !result.OK {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(result)
}

func (f *fixture) read(context.Context) (table, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.table), f.adminErr
}

func (f *fixture) apply(_ context.Context, changes []assignment) error {
	f.change(func() { f.table.apply(changes) })
	return nil
}

func (f *fixture) save(_ context.Context, rows []assignment) error {
	f.change(func() { f.disk.apply(rows) })
	return nil
}

func (f *fixture) variable(context.Context, string) (string, error) { return "0", nil }

func (f *fixture) close() error { return nil }

func (f *fixture) controller() *Controller {
	c, err := newController(Options{Config: f.cfg, Logger: slog.New(slog.NewTextHandler(f.t.Output(), nil))}, f)
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// start runs a controller until stop is called or the test ends.
func (f *fixture) start() (stop func()) {
	c := f.controller()
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			f.t.Error(err)
		}
	})

	stop = func() {
		cancel()
		running.Wait()
	}
	f.t.Cleanup(stop)
	return stop
}

func (f *fixture) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fixture) setNodes(text string) {
	f.change(func() {
		for i, node := range nodesOf(text) {
			f.nodes[i].health = node.health
		}
	})
}

// setInUse sets the number of connections to db1.
func (f *fixture) setInUse(hostgroup, count int) {
	f.change(func() {
		r := f.table[testServer(0).keyIn(hostgroup)]
		r.inUse = count
		f.table[testServer(0).keyIn(hostgroup)] = r
	})
}

func (f *fixture) await(what string, reached func() bool) {
	f.t.Helper()
	deadline := time.After(10 * time.Second)
	for {
		var done bool
		var rows string
		f.change(func() { done, rows = reached(), f.table.letters() })
		if done {
			return
		}
		select {
		case <-deadline:
			f.t.Fatalf("timed out waiting for %s; the rows are %s", what, rows)
		case <-time.After(time.Millisecond):
		}
	}
}

func (f *fixture) awaitRows(want string) {
	f.t.Helper()
	f.await(want, func() bool { return f.table.letters() == want })
}

// assertHolds checks a condition throughout ten polls of db1.
func (f *fixture) assertHolds(what string, condition func() bool) {
	f.t.Helper()
	var until int
	f.change(func() { until = f.nodes[0].polls + 10 })

	held := true
	f.await("polls", func() bool {
		held = held && condition()
		return f.nodes[0].polls >= until
	})
	if !held {
		f.t.Fatalf("want %s", what)
	}
}

func (f *fixture) isDrained() bool  { return f.nodes[0].drained }
func (f *fixture) notDrained() bool { return !f.nodes[0].drained }

func TestSwitchoverWaitsForBothHostgroups(t *testing.T) {
	f := newFixture(t, false)
	f.start()
	f.awaitRows("OHH HOO")

	f.setInUse(10, 2)
	f.setNodes("draining replica replica")
	f.awaitRows("SHH HOO")
	f.assertHolds("no report during writes", f.notDrained)

	f.setInUse(20, 1)
	f.setInUse(10, 0)
	f.assertHolds("no report during reads", f.notDrained)

	f.setInUse(20, 0)
	f.await("the report", f.isDrained)

	f.setNodes("replica primary replica")
	f.awaitRows("HOH OSO")
	f.await("the saved statuses", func() bool { return f.disk.letters() == "HOH OSO" })
}

func TestReportDoesNotCarryOverToTheNextDrain(t *testing.T) {
	f := newFixture(t, false)
	f.start()
	f.awaitRows("OHH HOO")
	f.setNodes("draining replica replica")
	f.await("the report", f.isDrained)

	f.setNodes("primary replica replica")
	f.awaitRows("OHH HOO")
	f.await("the end of the report", f.notDrained)

	f.setInUse(10, 1)
	f.setNodes("draining replica replica")
	f.assertHolds("no report", f.notDrained)
}

func TestRestartsDuringDrain(t *testing.T) {
	f := newFixture(t, false)
	stop := f.start()
	f.awaitRows("OHH HOO")
	f.setInUse(10, 1)
	f.setNodes("draining replica replica")
	f.awaitRows("SHH HOO")

	stop()
	f.setInUse(10, 0)
	f.start()
	f.await("the report of the new process", f.isDrained)

	f.change(func() { f.adminErr = errors.New("connection refused") })
	f.await("polls that no switchover waits for", func() bool { return !f.nodes[0].awaited })
	f.change(func() { f.adminErr, f.table = nil, tableOf("OHH HOO") })
	f.awaitRows("SHH HOO")
	f.await("the report after ProxySQL's restart", f.isDrained)
}

func TestInvalidAnswersTakeNoServerOffline(t *testing.T) {
	reply := func(code int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			fmt.Fprint(w, body)
		}
	}
	for name, handler := range map[string]http.HandlerFunc{
		"HTTP proxy":   reply(503, "no backend"),
		"other JSON":   reply(503, `{"error": "busy"}`),
		"other node":   reply(503, `{"ok": false, "node": "db2", "draining": true}`),
		"other status": reply(400, `{"ok": false, "node": "db1"}`),
		"reset":        func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, false)
			f.start()
			f.awaitRows("OHH HOO")
			f.change(func() { f.nodes[0].handler = handler })
			f.assertHolds("no change", func() bool { return f.table.letters() == "OHH HOO" })
		})
	}
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestHangingSidecarDoesNotDelayASwitchover(t *testing.T) {
	f := newFixture(t, false)
	f.cfg.Sidecars.Timeout = time.Hour
	f.start()
	f.awaitRows("OHH HOO")

	f.change(func() { f.nodes[2].handler = hang })
	f.setNodes("replica primary replica")
	f.awaitRows("HOH OSO")
}

func TestFrozenPrimaryIsRemovedOnceItsClaimExpires(t *testing.T) {
	f := newFixture(t, false)
	f.start()
	f.awaitRows("OHH HOO")

	f.change(func() { f.nodes[0].handler = hang })
	f.setNodes("primary primary replica")
	f.awaitRows("HOH HSO")
}

func TestLaggingReplicasServeReadsWithoutAPrimary(t *testing.T) {
	f := newFixture(t, false)
	f.setNodes("broken lagging broken")
	f.start()
	f.awaitRows("HHH HOH")
}

func TestSidecarsWithTLS(t *testing.T) {
	f := newFixture(t, true)
	f.start()
	f.awaitRows("OHH HOO")
}

func TestRefusalEndsTheProcess(t *testing.T) {
	f := newFixture(t, false)
	f.adminErr = refusalError{errors.New("access denied")}
	if err := f.controller().Run(t.Context()); !errors.Is(err, f.adminErr) {
		t.Errorf("got %v", err)
	}
}
