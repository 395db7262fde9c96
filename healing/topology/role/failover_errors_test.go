package role

import (
	"context"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// failSteps makes every step fail whose name begins with the prefix.
func (w *world) failSteps(prefix string) {
	w.withLock(func() {
		w.faultAtStep = func(*node) injectedFault { return injectedFault{lost: strings.HasPrefix(w.currentStep, prefix)} }
	})
}

func TestFailingFailoverIsReportedAndRetried(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.failSteps("proposes")
		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		time.Sleep(2*testFailoverAfter + suspectInterval/2)
		if c := w.failoverBlocker("db2"); !strings.Contains(c.Detail(), errLost.Error()) || c.Hint() == "" {
			t.Errorf("the error is not shown: %+v", c)
		}

		w.withLock(func() { w.faultAtStep = nil })
		if w.awaitNewPrimaryCommit(testFailoverAfter) == "" {
			t.Error("the failover is not retried")
		}
	})
}

func TestRepointIsRetriedAfterSemiSyncStatementFails(t *testing.T) {
	withUnfitReplica(t, "stopped", func(w *world) {
		w.failSteps("sets its replica side to false")
		w.withLock(func() { w.nodes[0].killHost(time.Minute) })
		time.Sleep(2 * testFailoverAfter)

		w.withLock(func() { w.faultAtStep = nil })
		w.expectRepointed(w.nodes[1:])
	})

	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.failSteps("enables its replica side")
		w.withLock(func() { w.nodes[0].killHost(time.Minute) })
		time.Sleep(2 * testFailoverAfter)

		w.withLock(func() { w.faultAtStep = nil })
		w.expectRepointed(w.nodes[1:])
	})
}

// expectRepointed checks that, a few seconds later, each node is the primary or receives from it.
func (w *world) expectRepointed(nodes []*node) {
	time.Sleep(5 * time.Second)
	w.withLock(func() {
		primary := w.nodeNamed(w.record.Node)
		for _, n := range nodes {
			if n != primary && (n.source != primary || !n.isReceiving()) {
				w.fail("%s does not receive from %s", n.name, primary.name)
			}
		}
	})
}

// truncatingPeers are sidecars whose GTID sets cannot be compared.
type truncatingPeers struct{ Peers }

func (p truncatingPeers) Peer(node string) model.Peer { return truncatingPeer{p.Peers.Peer(node)} }

type truncatingPeer struct{ model.Peer }

func (p truncatingPeer) FailoverStatus(ctx context.Context) (model.FailoverStatus, error) {
	status, err := p.Peer.FailoverStatus(ctx)
	status.Observation.Executed = modeltest.UUID("db1")
	return status, err
}

func TestFailedForecastIsNotReady(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		opts := w.reconcilerOf("db1").opts
		opts.Peers = truncatingPeers{opts.Peers}

		if r, err := New(opts).Readiness(w.ctx); err == nil || r == nil || r.Ready || r.Fix == "" {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestUnreadableSettingsAreNotAMissingPlugin(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		w.failSteps("reads its primary settings")

		if r, err := w.reconcilerOf("db1").Readiness(w.ctx); err != nil || !strings.Contains(r.Reason, "cannot read") {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestUnrecordedAbortIsReported(t *testing.T) {
	withSwitchoverWorld(t, true, true, func(t *testing.T, w *world) {
		w.withLock(func() {
			w.faultAtStep = func(*node) injectedFault {
				aborts := w.currentStep == "proposes db1 "+string(state.StagePromoting)
				return injectedFault{lost: aborts || w.currentStep == "reads its last position"}
			}
		})

		if _, err := w.switchover(model.SwitchoverRequest{To: "db2"}); err == nil || !strings.Contains(err.Error(), "not recorded") {
			t.Error(err)
		}
	})
}

func TestForecastWithoutReplicasNamesAFix(t *testing.T) {
	plan := &failoverPlan{record: &state.PrimaryRecord{Node: "db1"}}

	if found := plan.forecastCandidate(); found.Reason == "" || found.Fix == "" {
		t.Errorf("%+v", found)
	}
}
