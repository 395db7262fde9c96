package vip

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// fakeNode is a host whose kernel removes an expired address as late as it may.
type fakeNode struct {
	expires       time.Time
	announcements int
	beforeHold    func()
	err           error

	role     Role
	leaseEnd time.Time // zero: no lease
}

func (n *fakeNode) hasAddress() bool       { return time.Now().Before(n.expires) }
func (n *fakeNode) Present() (bool, error) { return n.hasAddress(), n.err }
func (n *fakeNode) Announce() error        { n.announcements++; return nil }
func (n *fakeNode) Remove() error          { n.expires = time.Time{}; return nil }

func (n *fakeNode) Hold(lifetime time.Duration) error {
	if n.beforeHold != nil {
		n.beforeHold()
	}
	n.expires = time.Now().Add(lifetime + expiryDelay)
	return nil
}

func (n *fakeNode) observe(writablePrimary state.Eligibility) {
	time.Sleep(time.Millisecond)
	n.role = Role{WritablePrimary: writablePrimary, ObservedAt: time.Now()}
}

func withManager(t *testing.T, test func(*testing.T, *fakeNode, *Manager)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{}
		test(t, n, NewManager(Options{
			Address: n,
			Role:    func() Role { return n.role },
			Lease:   func() (time.Duration, bool) { return max(time.Until(n.leaseEnd), 0), !n.leaseEnd.IsZero() },
			Logger:  slog.New(slog.DiscardHandler),
		}))
	})
}

func TestAddressFollowsTheRole(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		for i, step := range []struct {
			role state.Eligibility
			want bool
		}{
			{state.NotKnown, false}, {state.No, false}, {state.Yes, true}, {state.NotKnown, true}, {state.No, false}, {state.NotKnown, false},
		} {
			n.observe(step.role)
			m.Sync()
			time.Sleep(time.Hour) // without a lease nothing expires
			if n.hasAddress() != step.want || m.Held() != step.want {
				t.Errorf("step %d: the host has the address: %v, want %v", i, n.hasAddress(), step.want)
			}
		}
	})
}

func TestAddressNeverOutlivesTheLease(t *testing.T) {
	for remaining := time.Duration(0); remaining <= 8*time.Second; remaining += 70 * time.Millisecond {
		withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
			n.observe(state.Yes)
			n.leaseEnd = time.Now().Add(remaining)
			m.Sync()
			if n.expires.After(n.leaseEnd) || remaining >= 2*time.Second && !n.hasAddress() {
				t.Errorf("with %s of the lease left, the address lasts for %s", remaining, time.Until(n.expires))
			}
		})
	}
}

func TestAddressIsRemovedWhenTheLeaseEnds(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		n.observe(state.Yes)
		m.Sync()
		n.leaseEnd = time.Now()
		m.Sync()
		if n.hasAddress() {
			t.Error("the address has stayed")
		}
	})
}

func TestFrozenProcessRemovesTheAddressAgain(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		n.observe(state.Yes)
		n.leaseEnd = time.Now().Add(7 * time.Second)
		n.beforeHold = func() { time.Sleep(time.Minute) }
		m.Sync()
		if n.hasAddress() || n.announcements > 0 {
			t.Errorf("the host has the address: %v, and announced it %d times", n.hasAddress(), n.announcements)
		}
	})
}

func TestOnlyALaterProbeUndoesRelease(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		n.observe(state.Yes)
		m.Sync()
		m.Release()
		m.Sync()
		if n.hasAddress() {
			t.Error("an outdated probe has brought the address back")
		}

		n.observe(state.Yes)
		m.Sync()
		if !n.hasAddress() {
			t.Error("the address is not back after an aborted switchover")
		}
	})
}

func TestAddressIsAnnouncedInABurstAndThenPeriodically(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		announcementsIn := func(d time.Duration) int {
			n.announcements = 0
			for range d / SyncInterval {
				m.Sync()
				time.Sleep(SyncInterval)
			}
			return n.announcements
		}

		n.observe(state.Yes)
		if first, later := announcementsIn(announceBurst), announcementsIn(time.Minute); first != 4 || later != 6 {
			t.Errorf("%d announcements at first, and %d in the next minute", first, later)
		}
		_ = n.Remove() // by a network manager
		if again := announcementsIn(announceBurst); !n.hasAddress() || again != 4 {
			t.Errorf("the address is back: %v, with %d announcements", n.hasAddress(), again)
		}
		n.observe(state.NotKnown)
		if unsure := announcementsIn(time.Minute); unsure != 0 {
			t.Errorf("%d announcements although the role is not known", unsure)
		}
	})
}

func TestFailureIsReportedUntilItEnds(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		n.observe(state.No)
		n.err = ErrNoInterface
		m.Sync()
		if !errors.Is(m.Failure(), ErrNoInterface) {
			t.Errorf("a replica reports %v", m.Failure())
		}
		n.err = nil
		m.Sync()
		if m.Failure() != nil {
			t.Errorf("it still reports %v", m.Failure())
		}
	})
}

func TestOnHostFollowsTheKernel(t *testing.T) {
	withManager(t, func(t *testing.T, n *fakeNode, m *Manager) {
		expect := func(when string, wantPresent, wantKnown bool) {
			t.Helper()
			if present, known := m.OnHost(); known != wantKnown || known && present != wantPresent {
				t.Errorf("%s: present %t, known %t", when, present, known)
			}
		}
		expect("before the first check", false, false)

		n.observe(state.Yes)
		m.Sync()
		expect("on the primary", true, true)

		n.expires, n.err = time.Time{}, ErrNoInterface
		m.Sync()
		expect("without its interface", false, true)

		n.err = ErrNotOurs
		m.Sync()
		expect("added by something else", true, true)

		n.err = ErrNotAllowed
		m.Sync()
		expect("after a failed check", false, false)
	})
}
