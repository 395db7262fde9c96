package rebuild

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// trio is a cluster of three: db1 is the primary, db2 this node, db3 the donor.
type trio struct {
	watchdog.Cluster
	watchdog.Leases
	cut, dead atomic.Bool // this node is cut off; db3 has died
	parted    atomic.Bool // the way between db1 and this node is cut, and no other
	moved     atomic.Bool // db3 is the primary now, and db1 is dead
	back      atomic.Bool // and db1 is back, and accepts writes
	record    atomic.Pointer[state.PrimaryRecord]
	phase     watchdog.Phase // of the lease in force
	class     state.Class    // of db3
	refuses   atomic.Pointer[watchdog.Refusal]
	grants    int
	released  []watchdog.Record
	lease     context.CancelCauseFunc
}

func (n *trio) View() state.View {
	node := func(name string, alive, writable bool, class state.Class) state.NodeView {
		return state.NodeView{Alive: alive, Heard: true, Report: state.Report{Node: name, Writable: writable, Class: class}}
	}
	return state.View{Self: "db2", Primary: n.record.Load(), Nodes: map[string]state.NodeView{
		"db1": node("db1", !n.cut.Load() && (!n.moved.Load() || n.back.Load()), true, state.ClassHealthy), "db2": node("db2", true, false, state.ClassDivergent), "db3": node("db3", !n.cut.Load() && !n.dead.Load(), n.moved.Load(), n.class),
	}}
}

func (n *trio) State() watchdog.LeaseState {
	return watchdog.LeaseState{Quorum: !n.cut.Load(), Lease: &watchdog.Holding{ID: "r1", Phase: n.phase}}
}

// primary is asked by this node.
type primary struct {
	watchdog.Peers
	*trio
}

func (p primary) State(_ context.Context, node string) (watchdog.PeerState, error) {
	if p.cut.Load() || p.parted.Load() || node == "db1" && p.moved.Load() && !p.back.Load() {
		return watchdog.PeerState{}, errors.New("i/o timeout")
	}
	return watchdog.PeerState{Report: state.Report{Node: node}, Observation: state.Observation{Reachable: true, Executed: "a:1-9", Purged: "a:1-5"}}, nil
}

func (p primary) GTIDSubtract(_ context.Context, _, a, b string) (string, error) {
	return strings.TrimPrefix(a, b), nil
}

func (n *trio) Acquire(context.Context, watchdog.Request) (watchdog.Lease, error) {
	if n.cut.Load() {
		return nil, watchdog.ErrNoQuorum
	}
	if no := n.refuses.Load(); no != nil {
		return nil, no
	}
	n.grants++
	ctx, cancel := context.WithCancelCause(context.Background())
	n.lease = cancel
	return holding{n, ctx}, nil
}

type holding struct {
	*trio
	ctx context.Context
}

func (h holding) Token() uint64                       { return uint64(h.grants) }
func (h holding) ClusterID() string                   { return "c" }
func (h holding) Context() context.Context            { return h.ctx }
func (h holding) EnterCritical(context.Context) error { return nil }
func (h holding) Release(ctx context.Context, rec watchdog.Record) error {
	if h.cut.Load() { // it is tried until the context ends
		<-ctx.Done()
		return watchdog.ErrNoQuorum
	}
	if slices.ContainsFunc(h.released, func(r watchdog.Record) bool { return r.Token == rec.Token }) {
		return nil // idempotent, as the real one
	}
	h.released = append(h.released, rec)
	h.lease(watchdog.ErrLeaseLost)
	return nil
}

// copied is a rebuild of db2 from db3 whose copy is finished, and that holds the lease.
func copied(t *testing.T, n *trio) *Rebuild {
	t.Helper()
	r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}, Policy: anyPolicy},
		Cluster: n, Leases: n}}
	r.o.Peers, r.o.MinFree, r.place.Root = primary{trio: n}, func(int64) int64 { return 0 }, t.TempDir()
	r.j.Record, r.j.Primary = watchdog.Record{ID: "r1", Donor: "db3", Node: "db2"}, "db1"
	r.Bind(t.Context())
	lease, err := n.Acquire(t.Context(), r.request())
	if err != nil {
		t.Fatal(err)
	}
	r.hold(lease)
	return r
}

// TestACopyOutlastsACut: what fails because the network is cut is tried again, however
// long that takes, and says what it waits for; what fails for another reason is not.
func TestACopyOutlastsACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{}
		r := copied(t, n)
		other := errors.New("another server answers on its socket")
		if err := r.outlast(t.Context(), func(context.Context) error { return other }); !errors.Is(err, other) {
			t.Errorf("ended with %v", err)
		}
		n.cut.Store(true)
		n.lease(watchdog.ErrLeaseLost)
		time.AfterFunc(3*time.Hour, func() { n.cut.Store(false) })
		began, waited := time.Now(), ""
		time.AfterFunc(time.Hour, func() { waited = waits(r) })
		if err := r.outlast(t.Context(), func(context.Context) error { return r.regain(t.Context()) }); err != nil {
			t.Errorf("ended with %v", err)
		}
		if took := time.Since(began); took < 3*time.Hour || took > 3*time.Hour+time.Minute || n.grants != 2 || r.j.Token != 2 {
			t.Errorf("after %s it has lease %d, token %d", took, n.grants, r.j.Token)
		}
		if !strings.Contains(waited, "no leader") || r.Progress().Waits != "" {
			t.Errorf("it said that it waits for %q, and then for %q", waited, r.Progress().Waits)
		}
		if rec := n.released[0]; !rec.Untouched || rec.Outcome != watchdog.Cancelled {
			t.Errorf("the lost lease ended with %+v", rec)
		}
	})
}

// waits is what a rebuild waits for, and what ends that.
func waits(r *Rebuild) string { return r.Progress().Waits + " -> " + r.Progress().Cure }

// TestWaitingCopyLendsTheLease: where the primary is away and another replica needs
// the lease, it gets it, and the copy goes on when it is free again.
func TestWaitingCopyLendsTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{class: state.ClassPurged}
		r := copied(t, n)
		var back atomic.Bool
		time.AfterFunc(10*time.Minute, func() {
			n.refuses.Store(&watchdog.Refusal{Guard: "lease", Reason: "held by db3"})
			back.Store(true)
		})
		time.AfterFunc(20*time.Minute, func() { n.refuses.Store(nil) })
		waited := make(chan string, 1)
		time.AfterFunc(15*time.Minute, func() { waited <- waits(r) })
		err := r.outlast(t.Context(), func(context.Context) error {
			if !back.Load() {
				return watchdog.ErrNoQuorum
			}
			return r.regain(t.Context())
		})
		if err != nil || len(n.released) != 1 || n.grants != 2 {
			t.Errorf("ended with %v, after %d grants and %d releases", err, n.grants, len(n.released))
		}
		if got, want := <-waited, "lease: held by db3 -> "+watchdog.CureOf("lease"); !strings.HasPrefix(got, want) {
			t.Errorf("it said that it waits for %q, want %q", got, want)
		}
	})
}

// TestACopyOutlastsAPartedPrimary: where gossip still hears of the primary by way of
// others, this node alone can tell that it is out of reach. Meanwhile no lease is taken.
func TestACopyOutlastsAPartedPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{class: state.ClassPurged}
		n.parted.Store(true)
		r := copied(t, n)
		r.j.Executed = "a:1-5"
		time.AfterFunc(time.Hour, func() { n.parted.Store(false) })
		began, waited := time.Now(), ""
		time.AfterFunc(30*time.Minute, func() { waited = waits(r) })
		err := r.outlast(t.Context(), func(ctx context.Context) error {
			if err := r.logsAreThere(ctx); err != nil {
				return err
			}
			return r.regain(ctx)
		})
		if waited != "the primary db1 does not answer this node -> `resilver cancel` gives the copy up" {
			t.Errorf("it waited for %q", waited)
		}
		if took := time.Since(began); err != nil || took < time.Hour || took > time.Hour+time.Minute || n.grants != 2 {
			t.Errorf("ended after %s with %v, %d grants", took, err, n.grants)
		}
	})
}

// TestAQuestionThatOutlastsTheCut: one that hangs until the primary is back, and fails
// then, does not cost the copy; one that always takes too long does.
func TestAQuestionThatOutlastsTheCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, cut := range []bool{true, false} {
			n := &trio{}
			n.parted.Store(cut)
			r := copied(t, n)
			time.AfterFunc(2*time.Minute, func() { n.parted.Store(false) })
			tries := 0
			err := r.outlast(t.Context(), func(context.Context) error {
				if tries++; tries > 1 && cut {
					return nil
				}
				time.Sleep(2*time.Minute + 5*time.Second)
				return context.DeadlineExceeded
			})
			if cut != (err == nil) {
				t.Errorf("cut %t: ended with %v after %d tries", cut, err, tries)
			}
		}
	})
}

// TestNoCopyWaitsForAPrimaryThatWasReplaced: it would wait for ever.
func TestNoCopyWaitsForAPrimaryThatWasReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{}
		n.parted.Store(true)
		r := copied(t, n)
		time.AfterFunc(10*time.Minute, func() { n.moved.Store(true) })
		if err := r.outlast(t.Context(), r.logsAreThere); !errors.Is(err, errChanged) || !strings.Contains(err.Error(), "the primary is db3, it was db1") {
			t.Errorf("ended with %v", err)
		}
	})
}

// TestPurgedLogsEndTheWait: a copy that lacks what the primary has purged meanwhile is of
// no use any more.
func TestPurgedLogsEndTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{}
		n.parted.Store(true)
		r := copied(t, n)
		r.j.Executed = "a:1-4"
		time.AfterFunc(10*time.Minute, func() { n.parted.Store(false) })
		began := time.Now()
		err := r.outlast(t.Context(), r.logsAreThere)
		if took := time.Since(began); !errors.Is(err, errCancelled) || !strings.Contains(err.Error(), "db1 has purged logs that the new server would need") || took > 11*time.Minute {
			t.Errorf("ended after %s with %v", took, err)
		}
	})
}

// TestNoLeaseStaysCriticalWhileACopyWaits: else the breaker opens over a server that is
// open, and no other is healed.
func TestNoLeaseStaysCriticalWhileACopyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{phase: watchdog.PhaseCritical}
		n.parted.Store(true)
		r := copied(t, n)
		r.j.Executed = "a:1-5"
		time.AfterFunc(10*time.Minute, func() { n.parted.Store(false) })
		if err := r.outlast(t.Context(), r.logsAreThere); err != nil || len(n.released) != 1 || !n.released[0].Untouched {
			t.Errorf("ended with %v, released %+v", err, n.released)
		}
	})
}

// TestDeadDonorIsGivenUp: within seconds, but not where nobody else answers either.
func TestDeadDonorIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, cut := range []bool{true, false} {
			n := &trio{}
			r := copied(t, n)
			n.cut.Store(cut)
			n.dead.Store(true)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			giving, giveUp := context.WithCancelCause(ctx)
			began := time.Now()
			r.watchDonor(giving, giveUp)
			why, passes := donorsFault(context.Cause(giving))
			if took, blamed := time.Since(began), why != "" && passes; blamed == cut || !cut && took > 5*time.Second {
				t.Errorf("cut off %t: ended after %s with %v", cut, took, context.Cause(giving))
			}
			cancel()
		}
	})
}

func anyPolicy() watchdog.Policy { return watchdog.Policy{Fresh: time.Minute} }

// TestAFullStateDirIsNoCut: raft ends on it, too, but no network that comes back ends it.
func TestAFullStateDirIsNoCut(t *testing.T) {
	r := copied(t, &trio{})
	r.cut.Store(new(time.Now()))
	r.j.Step, r.j.Back = state.StepStop, true
	for why, again := range map[error]bool{context.DeadlineExceeded: true, syscall.ENOSPC: false} {
		if got := r.cutWhileClosed(endf(errCancelled, "stop: %w", why)); got != again {
			t.Errorf("%v is tried again: %t", why, got)
		}
	}
}
