package crash

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// TestCrash disturbs each order at each point in each way, so that every pair of
// order, layout, point and blow is met, and the rest by seed; between any two renames;
// and right before and after each call that changes something. What dies with its machine or its
// sidecar may die once more, anywhere, or an operator cancels it as soon as it is
// back.
func TestCrash(t *testing.T) {
	testtier.Integration(t)
	res := runSummary{Time: time.Now().UTC(), Revision: os.Getenv("RESILVER_REVISION"), Seed: seedFromEnv(t), Orders: orderNames, Layouts: layouts, Blows: allFaults}
	r := rand.New(rand.NewPCG(res.Seed, 0))
	courses := runBaselines(t)
	all, changing := casesAtFailpoints(courses), casesAtMutatingCalls(courses)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	r.Shuffle(len(changing), func(i, j int) { changing[i], changing[j] = changing[j], changing[i] })
	chosen, calls := pairwise(all), onePerFaultAndPoint(changing)
	renames := casesAtRenames(t, courses, r.IntN(2))
	all, chosen = append(all, renames...), append(chosen, renames...)
	res.All, res.Cells, res.Calls, res.Points = len(all), len(chosen), len(calls), countPoints(all)
	t.Logf("%d of %d cells, and %d at calls: RESILVER_SEED=%d", res.Cells, res.All, res.Calls, res.Seed)
	var failed atomic.Int32
	t.Run("cells", func(t *testing.T) {
		for _, c := range slices.Concat(chosen, calls, fixedCases) {
			if c.fault.kind == sidecarKilled || c.fault.kind == hostRebooted || c.fault.kind == newServerFails {
				c.secondKillAfter = 1 + r.IntN(60)
			}
			switch n := r.IntN(3); {
			case c.onResume != "":
			case c.secondKillAfter > 0 && n == 0:
				c.onResume = "cancel"
			case c.secondKillAfter > 0 && n == 1 && isRejoinOrder(c.order):
				c.onResume = string(faultsBetweenSidecars[r.IntN(len(faultsBetweenSidecars))])
			}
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
	res.Failed, res.Seconds = failed.Load(), time.Since(res.Time).Seconds()
	if err := res.write(); err != nil {
		t.Error(err)
	}
}

// TestCloneIsChargedAfterAKillButNotAfterAShutdown: a sidecar that is told to end in the middle of a copy says so
// itself; of one that dies the next one knows no better than to count it.
func TestCloneIsChargedAfterAKillButNotAfterAShutdown(t *testing.T) {
	testtier.Integration(t)
	for by, untouched := range map[faultKind]bool{sidecarShutDown: true, sidecarKilled: false, hostRebooted: false} {
		h := runCase(t, crashCase{order: "rebuild", layout: flatLayout, fault: scheduledFault{by, "stage.begin"}})
		if len(h.history) != 1 || h.history[0].Outcome != model.Cancelled || h.history[0].NotAttempted != untouched {
			t.Errorf("%s: %+v", by, h.history)
		}
	}
}

// runCase goes from beginning to end, and judges what is left.
func runCase(t *testing.T, c crashCase) *harness {
	h := newHarness(t, t.TempDir(), c.layout)
	t.Cleanup(func() { h.close() })
	if c.order == "rollback" {
		h.runSidecar("rebuild")
		h.trace, h.history, h.injectionPoints = nil, nil, nil
	}
	if isRejoinOrder(c.order) {
		h.makeFormerPrimary(c.order)
	}
	h.initialData, h.fault, h.secondKillAfter, h.failNextSwap, h.healthy = h.server.data, c.fault, c.secondKillAfter, c.reverts, c.order == "drill"
	h.loseLeaseAfterClone, h.cancelPendingClone = c.order == "wait" || c.order == "give-up", c.order == "give-up"
	h.runToCompletion(c.order, c)
	for range 3 { // a node without data is rebuilt until it has some
		if _, err := os.Stat(filepath.Join(h.stateDir, "wiped.json")); err != nil {
			break
		}
		h.advanceClock(faultDuration)
		h.runToCompletion("rebuild", crashCase{})
	}
	if h.fault.kind != "" {
		h.violationf("nothing has struck")
	}
	for range 3 { // a repair that was broken off is done again, unless the sidecar dies once more
		if h.server == nil { // its manager starts it
			h.advanceClock(faultDuration)
		}
		if c.order != "repair" || h.promoted || !h.server.applierStuck() {
			break
		}
		h.advanceClock(faultDuration)
		h.runToCompletion("repair", crashCase{})
	}
	for range 5 { // the watchdog tries until the present primary is followed
		if h.advanceClock(0); !isRejoinOrder(c.order) || h.promoted || h.replicatesFromPrimary() {
			break
		}
		h.advanceClock(faultDuration)
		h.runToCompletion(c.order, crashCase{})
	}
	if c.order == "repair" && !h.promoted && h.server != nil && h.server.data == oldData && !h.server.applierStarted {
		h.violationf("the applier stands, and nobody starts it")
	}
	if c.order == "repair" && c.fault.kind == "" && h.history[0].Method != "repair" {
		h.violationf("an undisturbed row repair has ended as %+v", h.history[0])
	}
	h.fault, h.secondKillCountdown = scheduledFault{}, 0
	h.checkFinalState(c)
	before, state := h.describeFiles(), h.serviceState()
	if !h.runSidecar("") {
		h.violationf("one more sidecar dies by itself")
	}
	if after := h.describeFiles(); !slices.Equal(before, after) || h.serviceState() != state {
		h.violationf("one more resume changes something: %s, it was %s", h.serviceState(), state)
	}
	for _, f := range h.violations {
		t.Errorf("%s: %s", c, f)
	}
	if t.Failed() {
		t.Logf("repeat it: RESILVER_SEED=%d go test ./healing/rebuild/crash -run '%s'\nsteps: %s\n%s\n%s", seedFromEnv(t), t.Name(), strings.Join(h.trace, ", "), h.output.String(), strings.Join(h.describeFiles(), "\n"))
	}
	return h
}

// runToCompletion has sidecars go on until one is done.
func (h *harness) runToCompletion(order string, c crashCase) {
	for ; !h.runSidecar(order); order, c = "", (crashCase{}) {
		h.onResume = c.onResume
		if h.manager.hostDown {
			h.bootMachine()
		}
		h.advanceClock(3 * time.Second)
		if by := faultKind(c.onResume); slices.Contains(faultsBetweenSidecars, by) && (by != promoted || h.server != nil) {
			second := h.secondKillCountdown
			h.inject(by)
			h.secondKillCountdown = second
		}
	}
}

// advanceClock lets time go by without a sidecar: what a killed one was copying under
// expires.
func (h *harness) advanceClock(d time.Duration) {
	for end := h.now.Add(d); h.now.Before(end); h.must(h.Tick()) {
		h.now = h.now.Add(restartInterval)
	}
	if d == faultDuration && h.isLeaseHeld(h.orphanedToken) && h.lease.Phase == model.PhaseCopying {
		h.lease = nil
	}
}
