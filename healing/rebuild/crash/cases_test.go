package crash

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// crashCase is one way to disturb a rebuild.
type crashCase struct {
	order           string
	layout          layout
	fault           scheduledFault
	reverts         bool   // the server that is to come does not boot, and so it goes back
	secondKillAfter int    // places from the first death to the next one; 0: none
	onResume        string // what the next sidecar does as soon as it has resumed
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

var (
	orderNames = []string{"rebuild", "wait", "give-up", "repair", "rollback", "wipe", "drill", "follow", "rewind"}
	layouts    = []layout{flatLayout, externalLogs, mountPoint, mountPointExternalLogs, externalTablespaces}
)

// baselineRun is a rebuild that nothing happens to.
type baselineRun struct {
	order           string
	layout          layout
	injectionPoints []injectionPoint
}

// runBaselines are all orders on all layouts.
func runBaselines(t *testing.T) (out []baselineRun) {
	for _, order := range orderNames {
		for _, l := range layouts {
			if slices.Contains([]string{"repair", "follow", "rewind"}, order) && l != flatLayout {
				continue // they move no files
			}
			h := runCase(t, crashCase{order: order, layout: l})
			if order == "wait" || order == "give-up" { // how the copy is made is that of any rebuild
				h.injectionPoints = h.injectionPoints[slices.IndexFunc(h.injectionPoints, func(p injectionPoint) bool { return p.name == "rehearse.end" }):]
			}
			if order == "give-up" && len(h.history) == 1 && h.cancelledID == h.history[0].ID || order == "follow" && len(h.history) == 0 {
				out = append(out, baselineRun{order, l, h.injectionPoints})
				continue
			}
			if len(h.history) == 0 || h.history[0].Outcome != successOutcome[h.history[0].Trigger] {
				t.Fatalf("an undisturbed %s, %s, ends as %+v", order, l, h.history)
			}
			out = append(out, baselineRun{order, l, h.injectionPoints})
		}
	}
	return out
}

// casesAtFailpoints are all blows at all points that would do anything there. To follow a primary has
// no points: there it is what the server is asked for.
func casesAtFailpoints(courses []baselineRun) []crashCase {
	return selectCases(courses, func(order string, p injectionPoint, _ faultKind) bool {
		return !strings.Contains(p.name, " ") && !isBetweenRenames(p.name) || order == "follow" && (p.name == "before TryLogin" || strings.HasSuffix(p.name, " Follow"))
	})
}

// casesAtRenames are deaths between any two renames of each order on each layout, forward and on the
// way back: of the sidecar or of the machine, by turns.
func casesAtRenames(t *testing.T, courses []baselineRun, turn int) (out []crashCase) {
	for _, c := range courses {
		if c.order == "wait" { // its swap is that of any rebuild
			continue
		}
		ways := map[bool][]injectionPoint{false: c.injectionPoints}
		if c.order == "rebuild" || c.order == "rollback" {
			ways[true] = runCase(t, crashCase{order: c.order, layout: c.layout, reverts: true}).injectionPoints
		}
		for _, back := range []bool{false, true} {
			for _, p := range ways[back] {
				// The swap that follows a wipe is that of any rebuild.
				if isBetweenRenames(p.name) && strings.Contains(p.name, "-back") == back && (c.order != "wipe" || strings.HasPrefix(p.name, "wipe.")) {
					turn++
					out = append(out, crashCase{order: c.order, layout: c.layout, reverts: back, fault: scheduledFault{[]faultKind{sidecarKilled, hostRebooted}[turn%2], p.name}})
				}
			}
		}
	}
	return out
}

// casesAtMutatingCalls are deaths and promotions right before and after each call that
// changes something.
func casesAtMutatingCalls(courses []baselineRun) []crashCase {
	return selectCases(courses, func(_ string, p injectionPoint, by faultKind) bool {
		_, call, _ := strings.Cut(p.name, " ")
		return slices.Contains(mutatingCalls, call) && (by == sidecarKilled || by == mysqldKilled || by == promoted)
	})
}

// fixedCases are cells that a seed may leave out: something else has happened when the next sidecar
// finishes what was begun.
var fixedCases = []crashCase{
	{order: "follow", layout: flatLayout, fault: scheduledFault{sidecarKilled, "before Follow"}, onResume: string(failover)},
	{order: "follow", layout: flatLayout, fault: scheduledFault{sidecarKilled, "amid Follow"}, onResume: string(failover)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(failover)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(promoted)},
	{order: "rewind", layout: flatLayout, fault: scheduledFault{sidecarKilled, "rewind.undone"}, onResume: string(diskFull)},
}

var mutatingCalls = []string{"Acquire", "Rehearse", "EnterCritical", "CloseToClients", "End", "Hold", "Start", "Attach", "OpenForClients", "StartReplica", "RestoreRows", "ApplyTo", "ReleaseLease", "ResetSource", "Undo", "SetBack", "StartClosed", "Follow"}

func selectCases(courses []baselineRun, wanted func(string, injectionPoint, faultKind) bool) (out []crashCase) {
	for _, c := range courses {
		met := map[string]bool{}
		for _, p := range c.injectionPoints {
			if met[p.name] {
				continue
			}
			met[p.name] = true
			for _, by := range allFaults {
				if wanted(c.order, p, by) && p.isAffectedBy(by) {
					out = append(out, crashCase{order: c.order, layout: c.layout, fault: scheduledFault{by, p.name}})
				}
			}
		}
	}
	return out
}

// pairwise leaves out cells of which every pair is in another one.
func pairwise(all []crashCase) []crashCase {
	return coverPairs(all, func(c crashCase) []string {
		return []string{c.order, string(c.layout), c.fault.at, string(c.fault.kind)}
	})
}

// onePerFaultAndPoint leaves one cell of each blow at each place.
func onePerFaultAndPoint(all []crashCase) []crashCase {
	return coverPairs(all, func(c crashCase) []string { return []string{c.fault.at, string(c.fault.kind)} })
}

// coverPairs leaves the cells that have a new pair of what they are.
func coverPairs(all []crashCase, is func(crashCase) []string) (out []crashCase) {
	met := map[[2]string]bool{}
	for _, c := range all {
		wanted, parts := false, is(c)
		for i := range parts {
			for _, other := range parts[:i] {
				pair := [2]string{other, parts[i]}
				wanted, met[pair] = wanted || !met[pair], true
			}
		}
		if wanted {
			out = append(out, c)
		}
	}
	return out
}

func countPoints(cells []crashCase) int {
	points := map[string]bool{}
	for _, c := range cells {
		points[c.fault.at] = true
	}
	return len(points)
}

// seedFromEnv is the seed of this run.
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
