package crash

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// TestCrash injects faults into every order. The cases cover:
//   - every pair of order, layout, failpoint and fault; the seed selects the remaining combinations;
//   - every gap between two renames;
//   - the moments right before and after every mutating call.
//
// If the sidecar or its host dies, the next sidecar may be killed again at any point, or an operator may cancel the
// rebuild as soon as it has resumed.
func TestCrash(t *testing.T) {
	testtier.Integration(t)
	summary := runSummary{
		Time:     time.Now().UTC(),
		Revision: os.Getenv("RESILVER_REVISION"),
		Seed:     seedFromEnv(t),
		Orders:   orderNames,
		Layouts:  layouts,
		Faults:   allFaults,
	}
	rng := rand.New(rand.NewPCG(summary.Seed, 0))

	baselines := runBaselines(t)
	atFailpoints := casesAtFailpoints(baselines)
	atCalls := casesAtMutatingCalls(baselines)
	shuffle(rng, atFailpoints)
	shuffle(rng, atCalls)
	atRenames := casesAtRenames(t, baselines, rng.IntN(2))

	all := slices.Concat(atFailpoints, atRenames)
	chosen := slices.Concat(pairwise(atFailpoints), atRenames)
	chosenCalls := onePerFaultAndPoint(atCalls)

	summary.All = len(all)
	summary.Cases = len(chosen)
	summary.Calls = len(chosenCalls)
	summary.Points = countPoints(all)
	t.Logf("%d of %d cells, and %d at calls: RESILVER_SEED=%d", summary.Cases, summary.All, summary.Calls, summary.Seed)

	var failed atomic.Int32
	t.Run("cells", func(t *testing.T) {
		for _, c := range slices.Concat(chosen, chosenCalls, fixedCases) {
			c = withFollowUpFaults(rng, c)
			t.Run(c.String(), func(t *testing.T) {
				t.Parallel()
				t.Cleanup(func() {
					if t.Failed() {
						failed.Add(1)
					}
				})
				runCase(t, c)
			})
		}
	})

	summary.Failed = failed.Load()
	summary.Seconds = time.Since(summary.Time).Seconds()
	if err := summary.write(); err != nil {
		t.Error(err)
	}
}

// TestCloneIsChargedAfterAKillButNotAfterAShutdown interrupts a clone. A sidecar that shuts down gracefully records
// the rebuild as not attempted. After a kill, the next sidecar does not know the cause, and must count the attempt.
func TestCloneIsChargedAfterAKillButNotAfterAShutdown(t *testing.T) {
	testtier.Integration(t)
	for kind, notAttempted := range map[faultKind]bool{sidecarShutDown: true, sidecarKilled: false, hostRebooted: false} {
		h := runCase(t, crashCase{order: "rebuild", layout: flatLayout, fault: scheduledFault{kind, "stage.begin"}})
		if len(h.history) != 1 || h.history[0].Outcome != model.Cancelled || h.history[0].NotAttempted != notAttempted {
			t.Errorf("%s: %+v", kind, h.history)
		}
	}
}

// runCase runs one case until the node has recovered, and fails the test for every violated invariant.
func runCase(t *testing.T, c crashCase) *harness {
	h := newHarness(t, t.TempDir(), c.layout)
	t.Cleanup(h.close)
	h.prepareCase(c)

	h.runToCompletion(c.order, c)
	h.rebuildWhileWiped()
	if h.fault.kind != "" {
		h.violationf("the fault was never injected")
	}
	h.repeatInterruptedRepair(c.order)
	h.repeatInterruptedRejoin(c.order)

	if c.order == "repair" && !h.promoted && h.server != nil && h.server.data == oldData && !h.server.applierStarted {
		h.violationf("the applier was left stopped")
	}
	if c.order == "repair" && c.fault.kind == "" && h.history[0].Method != "repair" {
		h.violationf("a row repair without a fault ended as %+v", h.history[0])
	}

	h.fault = scheduledFault{}
	h.secondKillCountdown = 0
	h.checkFinalState(c)
	h.checkRestartChangesNothing()

	for _, violation := range h.violations {
		t.Errorf("%s: %s", c, violation)
	}
	if t.Failed() {
		t.Logf("repeat it: RESILVER_SEED=%d go test ./healing/rebuild/crash -run '%s'\nsteps: %s\n%s\n%s",
			seedFromEnv(t), t.Name(), strings.Join(h.trace, ", "), h.output.String(), strings.Join(h.describeFiles(), "\n"))
	}
	return h
}

// prepareCase brings the node into the state that the order starts from, and schedules the faults.
func (h *harness) prepareCase(c crashCase) {
	if c.order == "rollback" { // a rollback needs an earlier rebuild
		h.runSidecar("rebuild")
		h.trace = nil
		h.history = nil
		h.injectionPoints = nil
	}
	if isRejoinOrder(c.order) {
		h.makeFormerPrimary(c.order)
	}

	h.initialData = h.server.data
	h.healthy = c.order == "drill"
	h.fault = c.fault
	h.secondKillAfter = c.secondKillAfter
	h.failNextSwap = c.reverts
	h.loseLeaseAfterClone = c.order == "wait" || c.order == "give-up"
	h.cancelPendingClone = c.order == "give-up"
}

// rebuildWhileWiped rebuilds a node whose data was wiped until it has data again, at most three times.
func (h *harness) rebuildWhileWiped() {
	for range 3 {
		if !h.hasStateFile("wiped.json") {
			return
		}
		h.advanceClock(faultDuration)
		h.runToCompletion("rebuild", crashCase{})
	}
}

// repeatInterruptedRepair waits for mysqld to run and, for order repair, repeats the repair while the applier is
// stuck. It tries several times, because the second kill may interrupt a repetition.
func (h *harness) repeatInterruptedRepair(order string) {
	for range 3 {
		if h.server == nil {
			h.advanceClock(faultDuration) // the service manager restarts it
		}
		if order != "repair" || h.promoted || !h.server.applierStuck() {
			return
		}
		h.advanceClock(faultDuration)
		h.runToCompletion("repair", crashCase{})
	}
}

// repeatInterruptedRejoin repeats the order of a former primary, as the watchdog would, until the server replicates
// from the current primary. It does nothing for other orders.
func (h *harness) repeatInterruptedRejoin(order string) {
	for range 5 {
		if !isRejoinOrder(order) || h.promoted || h.replicatesFromPrimary() {
			return
		}
		h.advanceClock(faultDuration)
		h.runToCompletion(order, crashCase{})
	}
}

// checkRestartChangesNothing runs one more sidecar without an order, which must find nothing to do.
func (h *harness) checkRestartChangesNothing() {
	filesBefore := h.describeFiles()
	stateBefore := h.serviceState()

	if !h.runSidecar("") {
		h.violationf("an idle sidecar died without a fault")
	}
	if !slices.Equal(filesBefore, h.describeFiles()) || h.serviceState() != stateBefore {
		h.violationf("an idle sidecar changed the files or the state: %s, before: %s", h.serviceState(), stateBefore)
	}
}

// runToCompletion starts sidecars until one exits normally. Only the first one gets the order, and c.onResume applies
// only after its death.
func (h *harness) runToCompletion(order string, c crashCase) {
	onResume := c.onResume
	for !h.runSidecar(order) {
		h.onResume = onResume
		if h.manager.hostDown {
			h.bootMachine()
		}
		h.advanceClock(3 * time.Second)

		kind := faultKind(onResume)
		if slices.Contains(faultsBetweenSidecars, kind) && (kind != promoted || h.server != nil) {
			countdown := h.secondKillCountdown // inject would reset it
			h.inject(kind)
			h.secondKillCountdown = countdown
		}

		order = ""
		onResume = ""
	}
}

// advanceClock lets time pass while no sidecar runs. If d is faultDuration, the lease of a killed sidecar expires,
// provided that it is still in the copying phase.
func (h *harness) advanceClock(d time.Duration) {
	end := h.now.Add(d)
	for h.now.Before(end) {
		h.now = h.now.Add(restartInterval)
		h.must(h.Tick())
	}

	if d == faultDuration && h.isLeaseHeld(h.orphanedToken) && h.lease.Phase == model.PhaseCopying {
		h.lease = nil
	}
}
