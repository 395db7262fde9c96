package role

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const drainTimeout = 2 * time.Second

func (s *sidecar) ClientTransactions(context.Context) (open []model.Transaction, err error) {
	err = s.sqlStep("lists transactions", func() error {
		if s.transactions != nil {
			open = s.transactions()
		}
		return nil
	})
	return open, err
}

// TestDrainDelaysTheDemotion measures how long after the announcement the primary is set read-only.
func TestDrainDelaysTheDemotion(t *testing.T) {
	openFor := func(d time.Duration, transaction model.Transaction) func(*node) {
		return func(n *node) {
			end := time.Now().Add(d)
			n.transactions = func() []model.Transaction {
				if time.Now().After(end) {
					return nil
				}
				return []model.Transaction{transaction}
			}
		}
	}
	balancer := func(kind drain.Kind, doneAfter time.Duration) func(*node) {
		return func(n *node) {
			coordinator, b := &n.sidecar.drain, drain.Balancer{Kind: kind, Name: "lb"}
			coordinator.Report(b, false)
			n.w.schedule(doneAfter/2, func() { coordinator.Report(b, false) })
			n.w.schedule(doneAfter, func() { coordinator.Report(b, true) })
		}
	}

	for name, test := range map[string]struct {
		atAnnouncement func(*node)
		want           time.Duration
	}{
		"an idle server":               {func(*node) {}, 0},
		"a write that finishes":        {openFor(time.Second, model.Transaction{HasWritten: true, Age: time.Hour}), time.Second},
		"a write that does not finish": {openFor(time.Hour, model.Transaction{HasWritten: true}), drainTimeout},
		"a recent read":                {openFor(time.Second, model.Transaction{}), time.Second},
		"a backup":                     {openFor(time.Hour, model.Transaction{Age: time.Minute}), 0},
		"ProxySQL":                     {balancer(drain.TransactionAware, time.Second), time.Second},
		"ProxySQL that is not done":    {balancer(drain.TransactionAware, 3*time.Second), drainTimeout},
		"HAProxy":                      {balancer(drain.ConnectionBased, 250*time.Millisecond), 250 * time.Millisecond},
		"HAProxy that does not react":  {balancer(drain.ConnectionBased, 3*time.Second), markDownTimeout},
		"one transaction after another": {func(n *node) {
			n.transactions = func() []model.Transaction {
				return []model.Transaction{{ID: time.Now().String(), HasWritten: true}}
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
				db1 := w.nodes[0]
				var lastStepBefore, demotedAt time.Time
				w.withLock(func() {
					w.faultAtStep = func(n *node) injectedFault {
						switch {
						case n != db1 || !demotedAt.IsZero():
						case w.currentStep == "sets read_only":
							demotedAt = time.Now()
						case w.currentStep == "reads its primary settings" && w.record.Stage() == state.StageDemoting:
							// This verifies that the events are disabled, and the announcement follows.
							lastStepBefore = time.Now()
							test.atAnnouncement(db1)
						}
						return injectedFault{}
					}
				})

				if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil {
					t.Fatal(err)
				}
				w.awaitHealthy()
				w.withLock(func() {
					if took := demotedAt.Sub(lastStepBefore); took < test.want-50*time.Millisecond || took > test.want+200*time.Millisecond {
						t.Errorf("db1 was set read-only after %s, want %s", took, test.want)
					}
					if db1.disconnects != 1 || db1.sidecar.drain.Announced() {
						t.Errorf("clients were disconnected %d times; still announced: %v", db1.disconnects, db1.sidecar.drain.Announced())
					}
				})
			})
		})
	}
}

func TestSwitchoverWithALeaseDisconnectsOnce(t *testing.T) {
	// The lease holder probes once a second, so try each phase of that.
	for delay := time.Duration(0); delay < time.Second; delay += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, worldOptions{semiSync: true, failoverAfter: 10 * time.Second})
			time.Sleep(delay)
			if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err != nil {
				t.Fatal(err)
			}
			if _, err := w.reconcilerOf("db1").Reconcile(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.awaitHealthy()
			w.withLock(func() {
				if disconnects := w.nodes[0].disconnects; disconnects != 1 || !w.nodes[1].hasVirtualIP() {
					t.Errorf("db1 disconnected its clients %d times; db2 has the virtual IP: %v", disconnects, w.nodes[1].hasVirtualIP())
				}
			})
		})
	}
}

func TestAbortedSwitchoverWithdrawsTheDrainAndKeepsSessions(t *testing.T) {
	withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
		db1 := w.nodes[0]
		announced := false
		w.withLock(func() {
			w.faultAtStep = func(n *node) injectedFault {
				if n == db1 && w.currentStep == "sets read_only" {
					announced = db1.sidecar.drain.Announced()
					return injectedFault{name: "is lost", lost: true}
				}
				return injectedFault{}
			}
		})

		if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err == nil {
			t.Fatal("the switchover was not aborted")
		}
		w.withLock(func() {
			if !announced || db1.sidecar.drain.Announced() || db1.disconnects != 0 {
				t.Errorf("announced: %v, still announced: %v, disconnects: %d", announced, db1.sidecar.drain.Announced(), db1.disconnects)
			}
		})
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}
