package crash

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// crashCase is one combination of an order, a layout and faults.
type crashCase struct {
	order           string
	layout          layout
	fault           scheduledFault
	reverts         bool   // the new server does not start, so the swap is reverted
	secondKillAfter int    // injection points between the fault and a kill of the sidecar; 0 for no kill
	onResume        string // a command for the next sidecar, or a fault to inject before it starts
}

func (c crashCase) String() string {
	s := fmt.Sprintf("%s, %s, %s at %s", c.order, c.layout, c.fault.kind, c.fault.at)
	if c.reverts {
		s += " on the way back"
	}
	if c.onResume != "" {
		s += ", then " + c.onResume
	}
	if c.secondKillAfter > 0 {
		s += fmt.Sprintf(", again %d places later", c.secondKillAfter)
	}
	return s
}

// orderNames lists the orders. An order is the operation that a sidecar is started to perform.
var orderNames = []string{
	"rebuild",  // an automatic rebuild
	"wait",     // the same, but the lease is lost after the test start, so the clone is pending for a while
	"give-up",  // the same, and an operator cancels the pending clone
	"repair",   // a row repair
	"rollback", // a return to the data from before a rebuild
	"wipe",     // a rebuild that removes the live data first
	"drill",    // a test rebuild of a healthy replica
	"follow",   // a former primary rejoins as a replica
	"rewind",   // the same, after a flashback of its errant transactions
}

var layouts = []layout{flatLayout, externalLogs, mountPoint, mountPointExternalLogs, externalTablespaces}

// baselineRun holds the injection points that an order passes on a layout if no fault is injected.
type baselineRun struct {
	order           string
	layout          layout
	injectionPoints []injectionPoint
}

// runBaselines runs every order on every layout without a fault. Each run must end as its order intends.
func runBaselines(t *testing.T) (baselines []baselineRun) {
	for _, order := range orderNames {
		for _, l := range layouts {
			if slices.Contains([]string{"repair", "follow", "rewind"}, order) && l != flatLayout {
				continue // these orders move no files
			}

			h := runCase(t, crashCase{order: order, layout: l})
			points := h.injectionPoints
			if order == "wait" || order == "give-up" { // order rebuild covers the making of the clone
				cloned := slices.IndexFunc(points, func(p injectionPoint) bool { return p.name == "rehearse.end" })
				points = points[cloned:]
			}

			if !h.endedAsOrdered(order) {
				t.Fatalf("%s, %s, without a fault ended as %+v", order, l, h.history)
			}
			baselines = append(baselines, baselineRun{order, l, points})
		}
	}
	return baselines
}

// endedAsOrdered reports whether the history is that of a successful order.
func (h *harness) endedAsOrdered(order string) bool {
	if order == "give-up" && len(h.history) == 1 && h.cancelledID == h.history[0].ID {
		return true
	}
	if len(h.history) == 0 {
		return order == "follow" // which needs no rebuild
	}
	return h.history[0].Outcome == successOutcome[h.history[0].Trigger]
}

// casesAtFailpoints returns a case for every fault at every failpoint at which it has an effect, except between
// renames. Order follow has no failpoints, so its calls to the server are used instead.
func casesAtFailpoints(baselines []baselineRun) []crashCase {
	return selectCases(baselines, func(order string, p injectionPoint, _ faultKind) bool {
		isFailpoint := !strings.Contains(p.name, " ")
		isFollowCall := p.name == "before TryLogin" || strings.HasSuffix(p.name, " Follow")
		return isFailpoint && !isBetweenRenames(p.name) || order == "follow" && isFollowCall
	})
}

// casesAtRenames returns a case for every gap between two renames, in the swap and in its revert. The cases
// alternate between killing the sidecar and rebooting the host; turn selects which comes first.
func casesAtRenames(t *testing.T, baselines []baselineRun, turn int) (cases []crashCase) {
	deaths := []faultKind{sidecarKilled, hostRebooted}
	add := func(run baselineRun, points []injectionPoint, reverts bool) {
		for _, p := range points {
			if !isBetweenRenames(p.name) || strings.Contains(p.name, "-back") != reverts {
				continue
			}
			if run.order == "wipe" && !strings.HasPrefix(p.name, "wipe.") {
				continue // order rebuild covers the swap that follows a wipe
			}

			turn++
			fault := scheduledFault{deaths[turn%2], p.name}
			cases = append(cases, crashCase{order: run.order, layout: run.layout, reverts: reverts, fault: fault})
		}
	}

	for _, run := range baselines {
		if run.order == "wait" {
			continue // order rebuild covers its swap
		}

		add(run, run.injectionPoints, false)
		if run.order == "rebuild" || run.order == "rollback" {
			reverted := runCase(t, crashCase{order: run.order, layout: run.layout, reverts: true})
			add(run, reverted.injectionPoints, true)
		}
	}
	return cases
}

// casesAtMutatingCalls returns the cases that kill the sidecar, kill mysqld or promote it at each mutating call.
func casesAtMutatingCalls(baselines []baselineRun) []crashCase {
	return selectCases(baselines, func(_ string, p injectionPoint, kind faultKind) bool {
		_, method, _ := strings.Cut(p.name, " ")
		return slices.Contains(mutatingCalls, method) && (kind == sidecarKilled || kind == mysqldKilled || kind == promoted)
	})
}

// fixedCases run with every seed. In each, a second fault occurs before the next sidecar resumes the work.
var fixedCases = []crashCase{
	{order: "follow", layout: flatLayout, fault: scheduledFault{sidecarKilled, "before Follow"}, onResume: string(failover)},
	{order: "follow", layout: flatLayout, fault: scheduledFault{sidecarKilled, "amid Follow"}, onResume: string(failover)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(failover)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(promoted)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(diskFull)},
}

// mutatingCalls are the methods that change the server, its manager or the lease.
var mutatingCalls = []string{
	"Acquire", "Rehearse", "EnterCritical", "CloseToClients", "End", "Hold", "Start", "Attach", "OpenForClients",
	"StartReplica", "RestoreRows", "ApplyTo", "ReleaseLease", "ResetSource", "Undo", "SetBack", "StartClosed", "Follow",
}

// selectCases returns a case for each wanted fault that has an effect at an injection point of a baseline. If a
// point is passed repeatedly, only the first time counts.
func selectCases(baselines []baselineRun, wanted func(order string, p injectionPoint, kind faultKind) bool) (cases []crashCase) {
	for _, run := range baselines {
		seen := map[string]bool{}
		for _, p := range run.injectionPoints {
			if seen[p.name] {
				continue
			}
			seen[p.name] = true

			for _, kind := range allFaults {
				if wanted(run.order, p, kind) && p.isAffectedBy(kind) {
					cases = append(cases, crashCase{order: run.order, layout: run.layout, fault: scheduledFault{kind, p.name}})
				}
			}
		}
	}
	return cases
}

// withFollowUpFaults adds a second kill at a random distance to a case in which the sidecar, the host or the new
// server dies. It may also add a cancel, or a fault between two sidecars.
func withFollowUpFaults(rng *rand.Rand, c crashCase) crashCase {
	if c.fault.kind == sidecarKilled || c.fault.kind == hostRebooted || c.fault.kind == newServerFails {
		c.secondKillAfter = 1 + rng.IntN(60)
	}

	choice := rng.IntN(3)
	if c.onResume != "" || c.secondKillAfter == 0 {
		return c
	}
	switch {
	case choice == 0:
		c.onResume = commandCancel
	case choice == 1 && isRejoinOrder(c.order):
		c.onResume = string(faultsBetweenSidecars[rng.IntN(len(faultsBetweenSidecars))])
	}
	return c
}

func shuffle(rng *rand.Rand, cases []crashCase) {
	rng.Shuffle(len(cases), func(i, j int) { cases[i], cases[j] = cases[j], cases[i] })
}

// pairwise reduces the cases to a subset that still covers every pair of order, layout, injection point and fault.
func pairwise(all []crashCase) []crashCase {
	return coverPairs(all, func(c crashCase) []string {
		return []string{c.order, string(c.layout), c.fault.at, string(c.fault.kind)}
	})
}

// onePerFaultAndPoint keeps one case for each fault at each injection point.
func onePerFaultAndPoint(all []crashCase) []crashCase {
	return coverPairs(all, func(c crashCase) []string { return []string{c.fault.at, string(c.fault.kind)} })
}

// coverPairs keeps each case that has a pair of attributes which no earlier case has.
func coverPairs(all []crashCase, attributesOf func(crashCase) []string) (kept []crashCase) {
	covered := map[[2]string]bool{}
	for _, c := range all {
		hasNewPair := false
		attributes := attributesOf(c)
		for i, attribute := range attributes {
			for _, other := range attributes[:i] {
				pair := [2]string{other, attribute}
				hasNewPair = hasNewPair || !covered[pair]
				covered[pair] = true
			}
		}

		if hasNewPair {
			kept = append(kept, c)
		}
	}
	return kept
}

// countPoints returns the number of distinct injection points that the cases use.
func countPoints(cases []crashCase) int {
	points := map[string]bool{}
	for _, c := range cases {
		points[c.fault.at] = true
	}
	return len(points)
}

// seedFromEnv returns RESILVER_SEED, or 1 if it is not set.
func seedFromEnv(t *testing.T) uint64 {
	text := os.Getenv("RESILVER_SEED")
	if text == "" {
		return 1
	}

	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return seed
}
