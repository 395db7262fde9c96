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
	order    string
	layout   layout
	strike   scheduledFault
	turns    bool   // the server that is to come does not boot, and so it goes back
	second   int    // places from the first death to the next one; 0: none
	onResume string // what the next sidecar does as soon as it has resumed
}

func (c crashCase) String() string {
	s := fmt.Sprintf("%s, %s, %s at %s", c.order, c.layout, c.strike.by, c.strike.at)
	if c.turns {
		s += " on the way back"
	}
	if c.onResume != "" {
		s += ", then " + c.onResume
	}
	if c.second > 0 {
		s += fmt.Sprintf(", again %d places later", c.second)
	}
	return s
}

var (
	orderNames = []string{"rebuild", "wait", "give-up", "repair", "rollback", "wipe", "drill", "follow", "rewind"}
	layouts    = []layout{flat, logsAway, mounted, apart, scattered}
)

// baselineRun is a rebuild that nothing happens to.
type baselineRun struct {
	order  string
	layout layout
	places []injectionPoint
}

// undisturbed are all orders on all layouts.
func undisturbed(t *testing.T) (out []baselineRun) {
	for _, order := range orderNames {
		for _, l := range layouts {
			if slices.Contains([]string{"repair", "follow", "rewind"}, order) && l != flat {
				continue // they move no files
			}
			w := runCell(t, crashCase{order: order, layout: l})
			if order == "wait" || order == "give-up" { // how the copy is made is that of any rebuild
				w.places = w.places[slices.IndexFunc(w.places, func(p injectionPoint) bool { return p.name == "rehearse.end" }):]
			}
			if order == "give-up" && len(w.history) == 1 && w.givenUp == w.history[0].ID || order == "follow" && len(w.history) == 0 {
				out = append(out, baselineRun{order, l, w.places})
				continue
			}
			if len(w.history) == 0 || w.history[0].Outcome != success[w.history[0].Trigger] {
				t.Fatalf("an undisturbed %s, %s, ends as %+v", order, l, w.history)
			}
			out = append(out, baselineRun{order, l, w.places})
		}
	}
	return out
}

// atPoints are all blows at all points that would do anything there. To follow a primary has
// no points: there it is what the server is asked for.
func atPoints(courses []baselineRun) []crashCase {
	return cells(courses, func(order string, p injectionPoint, _ faultKind) bool {
		return !strings.Contains(p.name, " ") && !amid(p.name) || order == "follow" && (p.name == "before TryLogin" || strings.HasSuffix(p.name, " Follow"))
	})
}

// atRenames are deaths between any two renames of each order on each layout, forward and on the
// way back: of the sidecar or of the machine, by turns.
func atRenames(t *testing.T, courses []baselineRun, turn int) (out []crashCase) {
	for _, c := range courses {
		if c.order == "wait" { // its swap is that of any rebuild
			continue
		}
		ways := map[bool][]injectionPoint{false: c.places}
		if c.order == "rebuild" || c.order == "rollback" {
			ways[true] = runCell(t, crashCase{order: c.order, layout: c.layout, turns: true}).places
		}
		for _, back := range []bool{false, true} {
			for _, p := range ways[back] {
				// The swap that follows a wipe is that of any rebuild.
				if amid(p.name) && strings.Contains(p.name, "-back") == back && (c.order != "wipe" || strings.HasPrefix(p.name, "wipe.")) {
					turn++
					out = append(out, crashCase{order: c.order, layout: c.layout, turns: back, strike: scheduledFault{[]faultKind{killed, rebooted}[turn%2], p.name}})
				}
			}
		}
	}
	return out
}

// atChanges are deaths and promotions right before and after each call that
// changes something.
func atChanges(courses []baselineRun) []crashCase {
	return cells(courses, func(_ string, p injectionPoint, by faultKind) bool {
		_, call, _ := strings.Cut(p.name, " ")
		return slices.Contains(changes, call) && (by == killed || by == crashed || by == promoted)
	})
}

// always are cells that a seed may leave out: something else has happened when the next sidecar
// finishes what was begun.
var always = []crashCase{
	{order: "follow", layout: flat, strike: scheduledFault{killed, "before Follow"}, onResume: string(failover)},
	{order: "follow", layout: flat, strike: scheduledFault{killed, "amid Follow"}, onResume: string(failover)},
	{order: "rewind", layout: flat, strike: scheduledFault{killed, "rewind.undone"}, onResume: string(failover)},
	{order: "rewind", layout: flat, strike: scheduledFault{killed, "rewind.undone"}, onResume: string(promoted)},
	{order: "rewind", layout: flat, strike: scheduledFault{killed, "rewind.undone"}, onResume: string(diskFull)},
}

var changes = []string{"Acquire", "Rehearse", "EnterCritical", "CloseToClients", "End", "Hold", "Start", "Attach", "OpenForClients", "StartReplica", "RestoreRows", "ApplyTo", "ReleaseLease", "ResetSource", "Undo", "SetBack", "StartClosed", "Follow"}

func cells(courses []baselineRun, wanted func(string, injectionPoint, faultKind) bool) (out []crashCase) {
	for _, c := range courses {
		met := map[string]bool{}
		for _, p := range c.places {
			if met[p.name] {
				continue
			}
			met[p.name] = true
			for _, by := range blows {
				if wanted(c.order, p, by) && p.struckBy(by) {
					out = append(out, crashCase{order: c.order, layout: c.layout, strike: scheduledFault{by, p.name}})
				}
			}
		}
	}
	return out
}

// pairwise leaves out cells of which every pair is in another one.
func pairwise(all []crashCase) []crashCase {
	return fresh(all, func(c crashCase) []string {
		return []string{c.order, string(c.layout), c.strike.at, string(c.strike.by)}
	})
}

// once leaves one cell of each blow at each place.
func once(all []crashCase) []crashCase {
	return fresh(all, func(c crashCase) []string { return []string{c.strike.at, string(c.strike.by)} })
}

// fresh leaves the cells that have a new pair of what they are.
func fresh(all []crashCase, is func(crashCase) []string) (out []crashCase) {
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
		points[c.strike.at] = true
	}
	return len(points)
}

// seeded is the seed of this run.
func seeded(t *testing.T) uint64 {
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
