package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withCluster runs a test with a formed group of nodes in virtual time.
func withCluster(t *testing.T, names []string, do func(t *testing.T, g *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, names...)
		defer g.stopAll()
		g.startAll()
		g.leader()
		g.waitUntil("all agree", func() bool {
			for _, n := range names {
				if s := g.node(n).State(); !s.Quorum || s.ClusterID == "" {
					return false
				}
			}
			return true
		})
		do(t, g)
	})
}

func threeNodes() []string { return []string{"db1", "db2", "db3"} }

func TestAcquireRenewRelease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		for _, holder := range []string{lead, g.otherNode(lead)} {
			donor := g.otherNode(holder)
			l := g.mustAcquire(holder, "rebuild-"+holder, donor)
			time.Sleep(time.Minute) // ten times the ttl
			if err := l.Context().Err(); err != nil {
				t.Fatalf("lease lost while renewed: %v", err)
			}
			var refusal *model.Refusal
			if _, err := g.acquire(donor, "second", holder); !errors.As(err, &refusal) || refusal.Guard != "lease" {
				t.Fatalf("second acquire: %v", err)
			}
			if again := g.mustAcquire(holder, "rebuild-"+holder, donor); again.Token() != l.Token() {
				t.Error("a repeat got another grant")
			}
			g.waitUntil("donor accepts", func() bool { return g.node(donor).Check(l.ClusterID(), l.Token(), holder) == nil })
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Fatal(err)
			}
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Fatalf("second release: %v", err)
			}
			g.waitUntil("donor refuses", func() bool {
				return errors.Is(g.node(donor).Check(l.ClusterID(), l.Token(), holder), model.ErrTokenStale)
			})
			g.waitUntil("history everywhere", func() bool {
				for _, n := range threeNodes() {
					s := g.node(n).State()
					if s.Lease != nil || len(s.History) == 0 || s.History[0].Outcome != model.Healed {
						return false
					}
				}
				return true
			})
		}
	})
}

func TestTokenCheck(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		l := g.mustAcquire("db2", "a", "db1")
		for _, at := range threeNodes() { // Acquire waits only for the leader, not even for the holder's own copy
			g.waitUntil("applied on "+at, func() bool { return g.node(at).State().LastToken == l.Token() })
		}
		for name, c := range map[string]struct {
			at, cluster string
			token       uint64
			holder      string
			want        error
		}{
			"current":       {"db1", l.ClusterID(), l.Token(), "db2", nil},
			"ahead":         {"db1", l.ClusterID(), l.Token() + 1, "db2", model.ErrTokenAhead},
			"lower":         {"db1", l.ClusterID(), l.Token() - 1, "db2", model.ErrTokenStale},
			"other holder":  {"db1", l.ClusterID(), l.Token(), "db3", model.ErrTokenStale},
			"other donor":   {"db3", l.ClusterID(), l.Token(), "db2", model.ErrTokenStale},
			"other cluster": {"db1", "elsewhere", l.Token(), "db2", model.ErrTokenStale},
		} {
			if err := g.node(c.at).Check(c.cluster, c.token, c.holder); !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", name, err, c.want)
			}
		}
		// Of nodes that are asked for less than a copy, any answers the holder.
		for _, at := range threeNodes() {
			n := g.node(at)
			if err := n.CheckHolder(l.ClusterID(), l.Token(), "db2"); err != nil {
				t.Errorf("the holder at %s: %v", at, err)
			}
			if err := n.CheckHolder(l.ClusterID(), l.Token(), at); at != "db2" && !errors.Is(err, model.ErrTokenStale) {
				t.Errorf("another at %s: %v", at, err)
			}
		}
		// A donor that hears of no leader does not trust its copy.
		g.net.cut("db1", "db2")
		g.net.cut("db1", "db3")
		time.Sleep(maxLeaderSilence + 2*time.Second)
		if err := g.node("db1").Check(l.ClusterID(), l.Token(), "db2"); !errors.Is(err, model.ErrTokenAhead) {
			t.Errorf("cut off donor: %v", err)
		}
	})
}

func TestPartitionedHolderLosesItsLease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		holder := g.otherNode(lead)
		l := g.mustAcquire(holder, "a", lead)
		for _, n := range threeNodes() {
			if n != holder {
				g.net.cut(holder, n)
			}
		}
		select {
		case <-l.Context().Done():
		case <-time.After(time.Minute):
			t.Fatal("a holder without quorum keeps its lease")
		}
		next := g.mustAcquireEventually(g.otherNode(holder, lead), "b", lead)
		if next.Token() <= l.Token() {
			t.Errorf("token %d after %d", next.Token(), l.Token())
		}
		g.net.healPartitions()
		if err := l.EnterCritical(t.Context()); !errors.Is(err, model.ErrLeaseLost) {
			t.Errorf("enter critical with a lost lease: %v", err)
		}
		if err := l.Release(t.Context(), model.Record{Outcome: model.Failed}); err != nil {
			t.Errorf("release of a lost lease: %v", err)
		}
		if err := next.Context().Err(); err != nil {
			t.Errorf("the new holder lost its lease: %v", err)
		}
		h := g.node(lead).State().History
		if len(h) != 2 || h[1].Outcome != model.Failed { // by the word of its holder
			t.Errorf("history %+v", h)
		}
	})
}

// mustAcquireEventually asks again while another holds the lease.
func (g *testCluster) mustAcquireEventually(node, id, donor string) (l model.Lease) {
	g.t.Helper()
	g.waitUntil("lease for "+node, func() bool {
		var err error
		l, err = g.acquire(node, id, donor)
		return err == nil
	})
	return l
}

func TestRenewalsOutliveALeader(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		for range 3 {
			lead := g.leader()
			holder := g.otherNode(lead)
			l := g.mustAcquireEventually(holder, "r"+randomHex(4), g.otherNode(lead, holder))
			g.stop(lead)
			time.Sleep(20 * time.Second)
			if err := l.Context().Err(); err != nil {
				t.Errorf("lease lost by a change of leader: %v", err)
			}
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Error(err)
			}
			g.start(lead)
			g.waitUntil("back", func() bool { return g.node(lead).State().Quorum })
		}
	})
}

// TestCloneIsChargedAfterACrashButNotAfterAShutdown: a copy that its sidecar gave up because it was told to end is
// no attempt, also where only the next start can say so, and the lease has expired by then.
// One that a crash has ended is.
func TestCloneIsChargedAfterACrashButNotAfterAShutdown(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration()
		charged := 0
		for i, c := range []struct {
			untouched bool
			after     time.Duration
		}{{true, 0}, {true, time.Minute}, {false, 0}, {false, time.Minute}} {
			l := g.mustAcquire("db2", fmt.Sprint(i), "db1")
			g.stop("db2")
			if l.Context().Err() == nil {
				t.Error("a stopped node keeps a lease that is copying")
			}
			time.Sleep(c.after)
			rec := model.Record{Outcome: model.Cancelled, NotAttempted: c.untouched, Error: "ended"}
			if err := g.start("db2").ReleaseByToken(t.Context(), l.Token(), rec); err != nil {
				t.Fatal(err)
			}
			if !c.untouched {
				charged++
			}
			s := g.node(g.leader()).State()
			if s.Lease != nil || s.History[0].Error != "ended" || len(s.Attempts.Charges) != charged {
				t.Errorf("%+v: lease %+v, record %+v, %d charges, want %d", c, s.Lease, s.History[0], len(s.Attempts.Charges), charged)
			}
		}
	})
}

// TestCriticalLeaseOutlivesItsSidecar: the next one ends the lease.
func TestCriticalLeaseOutlivesItsSidecar(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		l := g.mustAcquire("db2", "b", "db1")
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.stop("db2")
		if l.Context().Err() != nil {
			t.Error("stopping cancelled the context of a critical lease")
		}
		time.Sleep(30 * time.Second)
		if s := g.node(g.leader()).State(); s.Lease == nil {
			t.Error("it has expired")
		}
		if err := g.start("db2").ReleaseByToken(t.Context(), l.Token(), model.Record{Outcome: model.Healed}); err != nil {
			t.Fatal(err)
		}
		if s := g.node(g.leader()).State(); s.Lease != nil || s.History[0].Outcome != model.Healed {
			t.Errorf("lease %+v, record %+v", s.Lease, s.History[0])
		}
	})
}

func TestCommandsFailWithoutQuorum(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.stop("db2")
		g.stop("db3")
		g.waitUntil("no quorum", func() bool { return !g.node("db1").State().Quorum })
		began := time.Now()
		if _, err := g.acquire("db1", "a", "db2"); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("acquire: %v", err)
		}
		if d := time.Since(began); d > 3*time.Second {
			t.Errorf("it took %s to give up", d)
		}
		if err := g.node("db1").Pause(t.Context(), model.Pause{By: "ann"}); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("pause: %v", err)
		}
	})
}

func TestPauseResumeBreakerAck(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		for _, n := range threeNodes() { // through the leader, and through the others
			node := g.node(n)
			if err := node.Pause(t.Context(), model.Pause{By: "ann", Reason: "upgrade"}); err != nil {
				t.Fatal(err)
			}
			wantRefusal(t, g, "paused")
			if err := node.Resume(t.Context(), ""); err != nil {
				t.Fatal(err)
			}
			rollBack(t, g.mustAcquire("db2", "r"+n, "db1"))
			wantRefusal(t, g, "breaker")
			if err := node.Ack(t.Context(), "ann"); err != nil {
				t.Fatal(err)
			}
			l := g.mustAcquire("db2", "x"+n, "db1")
			if err := l.Release(t.Context(), model.Record{Outcome: model.Cancelled, NotAttempted: true}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// rollBack ends a rebuild in the way that opens the breaker.
func rollBack(t *testing.T, l model.Lease) {
	t.Helper()
	if err := l.EnterCritical(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Release(t.Context(), model.Record{Outcome: model.RolledBack}); err != nil {
		t.Fatal(err)
	}
}

func wantRefusal(t *testing.T, g *testCluster, guard string) {
	t.Helper()
	var r *model.Refusal
	if _, err := g.acquire("db2", "refused", "db1"); !errors.As(err, &r) || r.Guard != guard {
		t.Fatalf("acquire: %v, want refusal by %s", err, guard)
	}
}

func TestLeadershipGoesOnlyToAHealthyVoter(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		lead := g.leader()
		if err := g.node(g.otherNode(lead)).YieldLeadership(t.Context()); err != nil {
			t.Errorf("a follower: %v", err)
		}
		a, b := g.otherNode(lead), g.otherNode(lead, g.otherNode(lead))
		g.mu.Lock()
		g.hosts[a].unhealthy = true
		g.mu.Unlock()
		if err := g.node(lead).YieldLeadership(t.Context()); err != nil {
			t.Fatalf("yield: %v", err)
		}
		if now := g.leader(); now != b {
			t.Errorf("%s leads, want the healthy %s", now, b)
		}
		g.mu.Lock()
		for _, s := range g.hosts {
			s.unhealthy = true
		}
		g.mu.Unlock()
		if err := g.node(b).YieldLeadership(t.Context()); err != nil {
			t.Errorf("no node fit to take over: %v", err)
		}
		if now := g.leader(); now != b {
			t.Errorf("%s leads, want still %s", now, b)
		}
	})
}

// TestLeadershipIsNotTransferredBackAndForth: a recipient and a primary with a lease both want to be rid of it.
func TestLeadershipIsNotTransferredBackAndForth(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		inst, done := g.node(g.leader()).instance()
		defer done()
		servers := inst.servers()
		primary, recipient, third := nameOf(servers[0].ID), nameOf(servers[1].ID), nameOf(servers[2].ID)
		group := model.ConsensusState{Primary: &state.PrimaryRecord{Node: primary}, Lease: &model.LeaseInfo{Holder: recipient}}
		for _, want := range [][]string{{primary, third, recipient}, {third, recipient}} {
			var got []string
			for _, s := range transferCandidates(servers, group) {
				got = append(got, nameOf(s.ID))
			}
			if !slices.Equal(got, want) {
				t.Errorf("with the lease %v: %v, want %v", group.Primary.Lease, got, want)
			}
			group.Primary.Lease = &state.PrimaryLease{}
		}
	})
}

func TestHandleRejectsInvalidAndUnauthorizedRequests(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		n := g.node(g.leader())
		for name, c := range map[string]struct{ caller, body string }{
			"no name":         {"", `{"edition":8,"ask":"status","cluster":"orders"}`},
			"not json":        {"db2", `{`},
			"other cluster":   {"db2", `{"edition":8,"ask":"status","cluster":"x"}`},
			"unknown":         {"db2", `{"edition":8,"ask":"x","cluster":"orders"}`},
			"for another":     {"db2", `{"edition":8,"ask":"command","cluster":"orders","command":{"v":1,"req":"q","op":"renew","node":"db3"}}`},
			"leader's own":    {"db2", `{"edition":8,"ask":"command","cluster":"orders","command":{"v":1,"req":"q","op":"expire","node":"db2"}}`},
			"joins as other":  {"db2", `{"edition":8,"ask":"join","cluster":"orders","join":{"raft_id":"db9#00000000","peer_address":"x:1"}}`},
			"without command": {"db2", `{"edition":8,"ask":"command","cluster":"orders"}`},
		} {
			if b, err := n.Handle(t.Context(), c.caller, []byte(c.body)); err == nil {
				t.Errorf("%s: answered %s", name, b)
			}
		}
	})
}

// TestLeaderOutlastsItsConnections: with one follower left, a single heartbeat that fails would
// end it.
func TestLeaderOutlastsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, threeNodes()...)
		defer g.stopAll()
		for _, s := range g.hosts {
			s.tune = func(o *Options) { o.TTL = time.Minute } // whose heartbeats are the rarest
		}
		g.startAll()
		g.stop(g.otherNode(g.leader()))
		leader := g.node(g.leader())
		inst, done := leader.instance()
		defer done()
		term := inst.raft.CurrentTerm()
		for range 30 {
			g.net.mu.Lock()
			open := slices.Collect(maps.Keys(g.net.conns))
			g.net.mu.Unlock()
			for _, c := range open {
				_ = c.Close()
			}
			time.Sleep(3 * time.Second)
		}
		if now := inst.raft.CurrentTerm(); now != term || !leader.State().Quorum {
			t.Errorf("term %d has become %d", term, now)
		}
	})
}
