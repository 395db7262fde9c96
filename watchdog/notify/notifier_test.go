package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var nodeNames = []string{"db1", "db2", "db3"}

// cluster runs notifiers on simulated time, with one receiver.
type cluster struct {
	t   *testing.T
	dir string

	mu        sync.Mutex
	running   map[string]*Notifier
	stops     map[string]func()
	faults    map[string]state.ID // by node
	failovers []state.RoleChange
	noQuorum  []string                // the nodes that see none
	expiry    state.CertificateExpiry // of every node
	respond   func(context.Context, Message) error
	requests  []Message
	times     []time.Time // of the requests
	dropped   int
}

func simulate(t *testing.T, test func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, dir: t.TempDir(), running: map[string]*Notifier{}, stops: map[string]func(){}, faults: map[string]state.ID{}}
		c.respond = accept
		c.start(nodeNames...)
		defer c.stop(nodeNames...)
		time.Sleep(time.Minute)
		test(c)
	})
}

func accept(context.Context, Message) error {
	time.Sleep(3 * time.Second) // long enough for the other nodes to try as well
	return nil
}

func (c *cluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *cluster) start(names ...string) {
	for _, name := range names {
		dir := filepath.Join(c.dir, name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			c.t.Fatal(err)
		}
		log := slog.New(slog.DiscardHandler)
		n, err := New(Options{
			Cluster: "orders", Node: name, Files: &statedir.Dir{Path: dir, Logger: log}, Logger: log, Send: c.send, Count: c.count,
			Observe: func() Snapshot { return c.snapshot(name) },
			Peers:   func(context.Context) []model.NotificationLedger { return c.ledgers(name) },
		})
		if err != nil {
			c.t.Fatal(err)
		}

		ctx, cancel := context.WithCancel(c.t.Context())
		var run sync.WaitGroup
		run.Go(func() { _ = n.Run(ctx) })
		c.set(func() { c.running[name] = n })
		c.stops[name] = func() { cancel(); run.Wait() }
	}
}

func (c *cluster) stop(names ...string) {
	for _, name := range names {
		c.set(func() { delete(c.running, name) })
		c.stops[name]()
	}
}

func (c *cluster) count(r Result) {
	if r == Dropped {
		c.set(func() { c.dropped++ })
	}
}

func (c *cluster) send(ctx context.Context, m Message) error {
	c.mu.Lock()
	c.requests, c.times = append(c.requests, m), append(c.times, time.Now())
	respond := c.respond
	c.mu.Unlock()
	return respond(ctx, m)
}

func (c *cluster) ledgers(self string) (all []model.NotificationLedger) {
	time.Sleep(100 * time.Millisecond) // so that claims overlap
	c.set(func() {
		for name, n := range c.running {
			if name != self {
				all = append(all, n.Ledger())
			}
		}
	})
	return all
}

func healthySnapshot() Snapshot {
	s := Snapshot{Status: admin.Status{Quorum: true, Writes: &state.Writes{Node: "db1"}}, Raft: model.ConsensusState{Members: nodeNames}}
	for _, name := range nodeNames {
		s.Status.Nodes = append(s.Status.Nodes, admin.NodeStatus{Name: name, Health: state.HealthHealthy})
	}
	return s
}

func breakNode(n *admin.NodeStatus, fault state.Condition) {
	is := state.State{}.With(fault)
	n.Health, n.Reason, n.Conditions = is.Health(), fault.ID, is.Conditions
}

func (c *cluster) snapshot(self string) Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := healthySnapshot()
	s.Status.Node, s.Status.Quorum, s.Raft.Failovers = self, !slices.Contains(c.noQuorum, self), c.failovers
	for i, name := range nodeNames {
		if fault := c.faults[name]; fault != "" {
			breakNode(&s.Status.Nodes[i], state.Condition{ID: fault})
		}
	}

	expiries := map[string]state.CertificateExpiry{"db1": c.expiry, "db2": c.expiry, "db3": c.expiry}
	s.Status.Certificates = admin.CertificateWarnings(expiries, admin.Renewal{Cluster: "orders"}, time.Now())
	return s
}

func (c *cluster) failOver() {
	now := state.StampOf(time.Now())
	c.set(func() {
		c.failovers = append(c.failovers, state.RoleChange{
			StartEpoch: uint64(len(c.failovers)), From: "db1", To: "db2", Failover: &state.Failover{Lossless: true, LastAliveAt: now, WritableAt: now},
		})
	})
}

// faultFor keeps db2 in a state for a while; "" is healthy.
func (c *cluster) faultFor(fault state.ID, d time.Duration) {
	c.set(func() { c.faults["db2"] = fault })
	time.Sleep(d)
}

func (c *cluster) received() (all []Message) {
	c.set(func() { all = slices.Clone(c.requests) })
	return all
}

// expect compares all requests so far with a list of "kind status".
func (c *cluster) expect(want ...string) {
	c.t.Helper()
	var got []string
	for _, m := range c.received() {
		got = append(got, fmt.Sprint(m.Kind, " ", m.Status))
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("received %q, want %q", got, want)
	}
}

func TestEachEventIsSentOnce(t *testing.T) {
	simulate(t, func(c *cluster) {
		for range 50 {
			c.failOver()
			time.Sleep(20 * time.Second)
		}
		c.expect(slices.Repeat([]string{"failover event"}, 50)...)
	})
}

func TestRestartsRepeatNothing(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.stop("db1") // it learns of the messages only from the others
		c.failOver()
		c.faultFor(state.ServerDown, 6*time.Minute)
		c.start("db1")
		time.Sleep(10 * time.Minute)

		for _, downtime := range []time.Duration{time.Second, 3 * maxAge} {
			c.stop(nodeNames...)
			time.Sleep(downtime)
			c.start(nodeNames...)
			time.Sleep(10 * time.Minute)
		}
		c.expect("failover event", "node-problem firing")
	})
}

func TestNewWebhookSendsNoEarlierEvents(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.stop(nodeNames...)
		c.failOver()
		time.Sleep(time.Minute)
		c.dir = c.t.TempDir()
		c.start(nodeNames...)
		time.Sleep(time.Minute)
		c.expect()
	})
}

func hang(ctx context.Context, _ Message) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAnotherNodeTakesOverFromADeadSender(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.set(func() { c.respond = hang })
		c.failOver()
		time.Sleep(requestTimeout)
		c.expect("failover event")

		c.set(func() { c.respond = accept })
		began := time.Now()
		c.stop(c.received()[0].Sender)
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("the request delayed the shutdown by %s", waited)
		}

		time.Sleep(time.Minute)
		c.expect("failover event", "failover event")
		if got := c.received(); got[0].ID != got[1].ID {
			t.Errorf("the ids differ: %+v", got)
		}
	})
}

func TestQueueSurvivesARestart(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.stop("db2", "db3")
		c.set(func() { c.respond = hang })
		c.failOver()
		time.Sleep(5 * time.Second)
		c.stop("db1")

		c.set(func() { c.respond, c.failovers = accept, nil })
		c.start("db1")
		time.Sleep(time.Hour)
		c.expect("failover event", "failover event")
	})
}

func TestWrongURLOnSomeNodesLosesNothing(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.set(func() {
			c.respond = func(_ context.Context, m Message) error {
				if m.Sender != "db3" {
					return &StatusError{Code: http.StatusNotFound}
				}
				return nil
			}
		})
		for range 10 {
			c.failOver()
			time.Sleep(time.Minute)
		}
		if accepted := slices.DeleteFunc(c.received(), func(m Message) bool { return m.Sender != "db3" }); len(accepted) != 10 {
			t.Errorf("%d messages were accepted, want 10", len(accepted))
		}
	})
}

func TestRetriesAreBounded(t *testing.T) {
	for name, want := range map[string]struct {
		err      error
		requests int // per node
		minGap   time.Duration
	}{
		"connection":   {errors.New("refused"), maxAttempts, 0},
		"500":          {&StatusError{Code: 500}, maxAttempts, 0},
		"404":          {&StatusError{Code: 404}, 1, 0},
		"302":          {&StatusError{Code: 302}, 1, 0},
		"429":          {&StatusError{Code: 429, RetryAfter: time.Minute}, maxAttempts, time.Minute},
		"429 for ever": {&StatusError{Code: 429, RetryAfter: 1000 * time.Hour}, maxAttempts, maxBackoff - 10*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.set(func() { c.respond = func(context.Context, Message) error { return want.err } })
				c.failOver()
				time.Sleep(time.Hour)
				c.stop(nodeNames...)

				if len(c.requests) != 3*want.requests || c.dropped != 3 {
					t.Fatalf("%d requests and %d drops, want %d and 3", len(c.requests), c.dropped, 3*want.requests)
				}
				if gap := c.times[1].Sub(c.times[0]); gap < want.minGap {
					t.Errorf("the second request came after %s, want at least %s", gap, want.minGap)
				}
			})
		})
	}
}

func TestQueueIsBounded(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.stop("db2", "db3")
		for range maxQueued + 7 {
			c.failOver()
		}
		time.Sleep(time.Hour)
		c.stop("db1")
		if len(c.requests) != maxQueued || c.dropped != 7 {
			t.Errorf("%d requests and %d drops", len(c.requests), c.dropped)
		}
	})
}

func TestProblemIsSentOnceAndResolved(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.faultFor(state.ServerDown, 4*time.Minute) // a planned restart
		c.faultFor(state.Lagging, 10*time.Minute)
		c.faultFor("", time.Minute)
		c.expect()

		c.faultFor(state.DuplicateKey, 2*time.Hour)
		c.faultFor("", 10*time.Second)
		c.faultFor(state.Rebuilding, time.Hour)
		c.expect("node-problem firing")

		c.stop(c.received()[0].Sender)
		c.faultFor("", time.Hour)
		c.expect("node-problem firing", "node-problem resolved")
		if got := c.received(); got[1].Resolves != got[0].ID || got[1].Node != "db2" {
			t.Errorf("%+v does not resolve %+v", got[1], got[0])
		}
	})
}

func TestCertificateIsAnnouncedThenExpires(t *testing.T) {
	simulate(t, func(c *cluster) {
		in := func(d time.Duration) state.Stamp { return state.StampOf(time.Now().Add(d)) }
		c.set(func() { c.expiry.Node = in(time.Hour) })
		time.Sleep(50 * time.Minute)
		c.expect("certificate-expiring firing")
		if text := c.received()[0].Text; !strings.Contains(text, `"resilver setup --cluster orders --renew"`) {
			t.Errorf("no command in %q", text)
		}

		time.Sleep(20 * time.Minute)
		c.expect("certificate-expiring firing", "certificate-expired firing")

		c.set(func() { c.expiry = state.CertificateExpiry{CA: in(state.CANotice)} })
		time.Sleep(10 * time.Minute)

		// These become due together, and different nodes may send them.
		var last []string
		for _, m := range c.received()[2:] {
			last = append(last, fmt.Sprint(m.Kind, " ", m.Status))
		}
		slices.Sort(last)
		if want := []string{"ca-expiring firing", "certificate-expired resolved", "certificate-expiring resolved"}; !slices.Equal(last, want) {
			t.Errorf("received %q, want %q", last, want)
		}
	})
}

func TestExpiredCertificateIsSentWithoutQuorum(t *testing.T) {
	s := Snapshot{Status: admin.Status{Certificates: []admin.CertificateWarning{{Expired: true, Text: "expired"}}}}
	if !slices.ContainsFunc(Problems(s), func(p Problem) bool { return p.Kind == KindCertificateExpired && !p.Undecided }) {
		t.Errorf("got %+v", Problems(s))
	}
}

func TestFlappingIsBounded(t *testing.T) {
	simulate(t, func(c *cluster) {
		for range 20 {
			c.faultFor(state.ServerDown, 6*time.Minute)
			c.faultFor("", 2*time.Minute)
		}
		time.Sleep(time.Hour)
		c.expect(slices.Repeat([]string{"node-problem firing", "node-problem resolved"}, flapRepeats+1)...)
	})
}

func TestQuorumLoss(t *testing.T) {
	for name, without := range map[string][]string{"on all nodes": nodeNames, "while the others disagree": {"db3"}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.set(func() { c.noQuorum = without })
				time.Sleep(time.Hour)
				c.expect("no-quorum firing")

				c.set(func() { c.noQuorum = nil })
				time.Sleep(2 * time.Minute)
				c.expect("no-quorum firing", "no-quorum resolved")
			})
		})
	}
}

func TestNothingIsResolvedWithoutQuorum(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.faultFor(state.ServerDown, 6*time.Minute)
		c.set(func() { c.noQuorum = nodeNames })
		time.Sleep(time.Hour)
		c.expect("node-problem firing", "no-quorum firing")
	})
}
