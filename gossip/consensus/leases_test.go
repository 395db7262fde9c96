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

func TestAcquireRenewRelease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		for _, holder := range []string{lead, tc.otherNode(lead)} {
			donor := tc.otherNode(holder)
			l := tc.mustAcquire(holder, "rebuild-"+holder, donor)
			time.Sleep(time.Minute) // ten times the ttl
			if err := l.Context().Err(); err != nil {
				t.Fatalf("lease lost while renewed: %v", err)
			}
			var refusal *model.Refusal
			if _, err := tc.acquire(donor, "second", holder); !errors.As(err, &refusal) || refusal.Guard != "lease" {
				t.Fatalf("second acquire: %v", err)
			}
			if again := tc.mustAcquire(holder, "rebuild-"+holder, donor); again.Token() != l.Token() {
				t.Error("a repeat got another grant")
			}
			tc.waitUntil("donor accepts", func() bool { return tc.node(donor).Check(l.ClusterID(), l.Token(), holder) == nil })
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Fatal(err)
			}
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Fatalf("second release: %v", err)
			}
			tc.waitUntil("donor refuses", func() bool {
				return errors.Is(tc.node(donor).Check(l.ClusterID(), l.Token(), holder), model.ErrTokenStale)
			})
			tc.waitUntil("history everywhere", func() bool {
				for _, n := range threeNodes() {
					s := tc.node(n).State()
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
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		l := tc.mustAcquire("db2", "a", "db1")
		for _, at := range threeNodes() { // Acquire waits only for the leader, not even for the holder's own copy
			tc.waitUntil("applied on "+at, func() bool { return tc.node(at).State().LastToken == l.Token() })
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
			if err := tc.node(c.at).Check(c.cluster, c.token, c.holder); !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", name, err, c.want)
			}
		}
		// CheckHolder succeeds on any node, not only on the donor.
		for _, at := range threeNodes() {
			n := tc.node(at)
			if err := n.CheckHolder(l.ClusterID(), l.Token(), "db2"); err != nil {
				t.Errorf("the holder at %s: %v", at, err)
			}
			if err := n.CheckHolder(l.ClusterID(), l.Token(), at); at != "db2" && !errors.Is(err, model.ErrTokenStale) {
				t.Errorf("another at %s: %v", at, err)
			}
		}
		// A donor without contact with a leader does not trust its state.
		tc.net.cut("db1", "db2")
		tc.net.cut("db1", "db3")
		time.Sleep(maxLeaderSilence + 2*time.Second)
		if err := tc.node("db1").Check(l.ClusterID(), l.Token(), "db2"); !errors.Is(err, model.ErrTokenAhead) {
			t.Errorf("cut off donor: %v", err)
		}
	})
}

func TestPartitionedHolderLosesItsLease(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		l := tc.mustAcquire(holder, "a", lead)
		for _, n := range threeNodes() {
			if n != holder {
				tc.net.cut(holder, n)
			}
		}
		select {
		case <-l.Context().Done():
		case <-time.After(time.Minute):
			t.Fatal("a holder without quorum keeps its lease")
		}
		next := tc.mustAcquireEventually(tc.otherNode(holder, lead), "b", lead)
		if next.Token() <= l.Token() {
			t.Errorf("token %d after %d", next.Token(), l.Token())
		}
		tc.net.healPartitions()
		if err := l.EnterCritical(t.Context()); !errors.Is(err, model.ErrLeaseLost) {
			t.Errorf("enter critical with a lost lease: %v", err)
		}
		if err := l.Release(t.Context(), model.Record{Outcome: model.Failed}); err != nil {
			t.Errorf("release of a lost lease: %v", err)
		}
		if err := next.Context().Err(); err != nil {
			t.Errorf("the new holder lost its lease: %v", err)
		}
		h := tc.node(lead).State().History
		if len(h) != 2 || h[1].Outcome != model.Failed { // as reported by its holder
			t.Errorf("history %+v", h)
		}
	})
}

func TestRenewalsOutliveALeader(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		for range 3 {
			lead := tc.leader()
			holder := tc.otherNode(lead)
			l := tc.mustAcquireEventually(holder, "r"+randomHex(4), tc.otherNode(lead, holder))
			tc.stop(lead)
			time.Sleep(20 * time.Second)
			if err := l.Context().Err(); err != nil {
				t.Errorf("lease lost by a change of leader: %v", err)
			}
			if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
				t.Error(err)
			}
			tc.start(lead)
			tc.waitUntil("back", func() bool { return tc.node(lead).State().Quorum })
		}
	})
}

// A clone that is abandoned for a sidecar shutdown is not an attempt, even if only the next start reports that and the
// lease has expired by then. A clone that a crash interrupts is an attempt.
func TestCloneIsChargedAfterACrashButNotAfterAShutdown(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		charged := 0
		for i, c := range []struct {
			untouched bool
			after     time.Duration
		}{{true, 0}, {true, time.Minute}, {false, 0}, {false, time.Minute}} {
			l := tc.mustAcquire("db2", fmt.Sprint(i), "db1")
			tc.stop("db2")
			if l.Context().Err() == nil {
				t.Error("a stopped node keeps a lease that is copying")
			}
			time.Sleep(c.after)
			rec := model.Record{Outcome: model.Cancelled, NotAttempted: c.untouched, Error: "ended"}
			if err := tc.start("db2").ReleaseByToken(t.Context(), l.Token(), rec); err != nil {
				t.Fatal(err)
			}
			if !c.untouched {
				charged++
			}
			s := tc.node(tc.leader()).State()
			if s.Lease != nil || s.History[0].Error != "ended" || len(s.Attempts.Charges) != charged {
				t.Errorf("%+v: lease %+v, record %+v, %d charges, want %d", c, s.Lease, s.History[0], len(s.Attempts.Charges), charged)
			}
		}
	})
}

// The restarted sidecar releases the lease.
func TestCriticalLeaseOutlivesItsSidecar(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		l := tc.mustAcquire("db2", "b", "db1")
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.stop("db2")
		if l.Context().Err() != nil {
			t.Error("stopping cancelled the context of a critical lease")
		}
		time.Sleep(30 * time.Second)
		if s := tc.node(tc.leader()).State(); s.Lease == nil {
			t.Error("it has expired")
		}
		if err := tc.start("db2").ReleaseByToken(t.Context(), l.Token(), model.Record{Outcome: model.Healed}); err != nil {
			t.Fatal(err)
		}
		if s := tc.node(tc.leader()).State(); s.Lease != nil || s.History[0].Outcome != model.Healed {
			t.Errorf("lease %+v, record %+v", s.Lease, s.History[0])
		}
	})
}

func TestCommandsFailWithoutQuorum(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.stop("db2")
		tc.stop("db3")
		tc.waitUntil("no quorum", func() bool { return !tc.node("db1").State().Quorum })
		began := time.Now()
		if _, err := tc.acquire("db1", "a", "db2"); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("acquire: %v", err)
		}
		if d := time.Since(began); d > 3*time.Second {
			t.Errorf("it took %s to give up", d)
		}
		if err := tc.node("db1").Pause(t.Context(), model.Pause{By: "ann"}); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("pause: %v", err)
		}
	})
}

func TestPauseResumeBreakerAck(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		for _, n := range threeNodes() { // through the leader, and through the others
			node := tc.node(n)
			if err := node.Pause(t.Context(), model.Pause{By: "ann", Reason: "upgrade"}); err != nil {
				t.Fatal(err)
			}
			wantRefusal(t, tc, "paused")
			if err := node.Resume(t.Context(), ""); err != nil {
				t.Fatal(err)
			}
			rollBack(t, tc.mustAcquire("db2", "r"+n, "db1"))
			wantRefusal(t, tc, "breaker")
			if err := node.Ack(t.Context(), "ann"); err != nil {
				t.Fatal(err)
			}
			l := tc.mustAcquire("db2", "x"+n, "db1")
			if err := l.Release(t.Context(), model.Record{Outcome: model.Cancelled, NotAttempted: true}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// rollBack ends a rebuild as rolled back, which opens the breaker.
func rollBack(t *testing.T, l model.Lease) {
	t.Helper()
	if err := l.EnterCritical(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Release(t.Context(), model.Record{Outcome: model.RolledBack}); err != nil {
		t.Fatal(err)
	}
}

func wantRefusal(t *testing.T, tc *testCluster, guard string) {
	t.Helper()
	var r *model.Refusal
	if _, err := tc.acquire("db2", "refused", "db1"); !errors.As(err, &r) || r.Guard != guard {
		t.Fatalf("acquire: %v, want refusal by %s", err, guard)
	}
}

func TestLeadershipGoesOnlyToAHealthyVoter(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		if err := tc.node(tc.otherNode(lead)).YieldLeadership(t.Context()); err != nil {
			t.Errorf("a follower: %v", err)
		}
		a, b := tc.otherNode(lead), tc.otherNode(lead, tc.otherNode(lead))
		tc.mu.Lock()
		tc.hosts[a].unhealthy = true
		tc.mu.Unlock()
		if err := tc.node(lead).YieldLeadership(t.Context()); err != nil {
			t.Fatalf("yield: %v", err)
		}
		if now := tc.leader(); now != b {
			t.Errorf("%s leads, want the healthy %s", now, b)
		}
		tc.mu.Lock()
		for _, s := range tc.hosts {
			s.unhealthy = true
		}
		tc.mu.Unlock()
		if err := tc.node(b).YieldLeadership(t.Context()); err != nil {
			t.Errorf("no node fit to take over: %v", err)
		}
		if now := tc.leader(); now != b {
			t.Errorf("%s leads, want still %s", now, b)
		}
	})
}

// A node that is being rebuilt and a primary with a primary lease both try to give up leadership.
func TestLeadershipIsNotTransferredBackAndForth(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		inst, done := tc.node(tc.leader()).instance()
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
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		n := tc.node(tc.leader())
		for name, c := range map[string]struct{ caller, body string }{
			"no name":         {"", `{"edition":8,"ask":"status","cluster":"orders"}`},
			"not json":        {"db2", `{`},
			"other cluster":   {"db2", `{"edition":8,"ask":"status","cluster":"x"}`},
			"unknown":         {"db2", `{"edition":8,"ask":"x","cluster":"orders"}`},
			"for another":     {"db2", `{"edition":8,"ask":"command","cluster":"orders","command":{"v":1,"req":"q","op":"renew","node":"db3"}}`},
			"leader-only op":  {"db2", `{"edition":8,"ask":"command","cluster":"orders","command":{"v":1,"req":"q","op":"expire","node":"db2"}}`},
			"joins as other":  {"db2", `{"edition":8,"ask":"join","cluster":"orders","join":{"raft_id":"db9#00000000","peer_address":"x:1"}}`},
			"without command": {"db2", `{"edition":8,"ask":"command","cluster":"orders"}`},
		} {
			if b, err := n.Handle(t.Context(), c.caller, []byte(c.body)); err == nil {
				t.Errorf("%s: answered %s", name, b)
			}
		}
	})
}

// With only one follower left, a single failed heartbeat would depose the leader.
func TestLeaderOutlastsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, threeNodes()...)
		defer tc.stopAll()
		for _, s := range tc.hosts {
			s.tune = func(o *Options) { o.TTL = time.Minute } // a long TTL gives the longest heartbeat interval
		}
		tc.startAll()
		tc.stop(tc.otherNode(tc.leader()))
		leader := tc.node(tc.leader())
		inst, done := leader.instance()
		defer done()
		term := inst.raft.CurrentTerm()
		for range 30 {
			tc.net.mu.Lock()
			open := slices.Collect(maps.Keys(tc.net.conns))
			tc.net.mu.Unlock()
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
