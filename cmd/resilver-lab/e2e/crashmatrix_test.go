//go:build proof

package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/chaos"
)

// TestInvariant5CrashMatrix kills one of the processes, or cuts the replica's power, at a point of a rebuild, and
// restarts it. Either the rebuild continues and heals the replica, or the old data stays in service until another
// rebuild does. No row may be missing, and no process or file left. Each point runs once, with alternating engines and
// victims. With RESILVER_CHAOS, as in `make chaos`, it runs as many combinations as time allows.
func TestInvariant5CrashMatrix(t *testing.T) {
	c := timeBudget{lasts: 24 * time.Hour}
	if text := os.Getenv("RESILVER_CHAOS_MINUTES"); text != "" {
		minutes, err := strconv.Atoi(text)
		must(t, err)
		c.lasts = time.Duration(minutes) * time.Minute
	}
	onEngines(t, func(t *testing.T, engine string) { crashMatrix(t, engine, &c) })
}

func crashMatrix(t *testing.T, engine string, c *timeBudget) {
	run := matrixRunFromEnv(t, engine)
	for cluster, before := 1, -1; len(run.todo) > 0 && len(run.todo) != before && !c.expired(); cluster++ {
		before = len(run.todo)
		// A cell that has failed has spoilt its cluster for the others.
		t.Run(fmt.Sprintf("cluster-%d", cluster), func(t *testing.T) {
			m := upCrashLab(t, engine)
			for ok := true; ok && len(run.todo) > 0 && !c.expired(); {
				c.start()
				ok = run.runNextCell(t, m)
			}
		})
	}
	if len(run.todo) > 0 {
		t.Logf("%s: %d cells are left to other runs", engine, len(run.todo))
	}
}

// timeBudget is shared by both engines, and starts with the first cell.
type timeBudget struct {
	lasts time.Duration
	end   atomic.Pointer[time.Time]
}

func (c *timeBudget) start() {
	end := time.Now().Add(c.lasts)
	c.end.CompareAndSwap(nil, &end)
}

// expired reports whether it is too late to begin another cell.
func (c *timeBudget) expired() bool {
	end := c.end.Load()
	return end != nil && time.Now().After(*end)
}

// matrixRun is a run through some cells of the crash matrix.
type matrixRun struct {
	todo     []chaos.Cell
	pauses   map[chaos.Cell]time.Duration
	seed     uint64
	file     string // receives the results, if set
	revision string
}

// matrixRunFromEnv returns the run that the environment variables select.
func matrixRunFromEnv(t *testing.T, engine string) *matrixRun {
	t.Helper()
	r := &matrixRun{seed: 1, file: os.Getenv("RESILVER_CHAOS"), revision: os.Getenv("RESILVER_CHAOS_REVISION"), todo: chaos.SampleEachFailpoint(engine)}
	only := os.Getenv("RESILVER_CHAOS_CELLS")
	if r.file != "" || only != "" {
		r.todo = nil
		match, err := regexp.Compile(only)
		must(t, err)
		if !slices.ContainsFunc(chaos.AllCells(), func(c chaos.Cell) bool { return match.MatchString(c.String()) }) {
			t.Fatalf("no cell matches %q; a cell is named like %q", only, chaos.AllCells()[0])
		}
		for _, cell := range chaos.EngineCells(engine) {
			if match.MatchString(cell.String()) {
				r.todo = append(r.todo, cell)
			}
		}
	}
	if text := os.Getenv("RESILVER_CHAOS_SEED"); text != "" {
		var err error
		r.seed, err = strconv.ParseUint(text, 10, 64)
		must(t, err)
	}
	r.todo, r.pauses = chaos.Shuffled(r.todo, r.seed)
	fresh := len(r.todo)
	if r.file != "" {
		done, err := chaos.LoadResults(r.file)
		must(t, err)
		r.todo, fresh = chaos.UntestedFirst(r.todo, done, r.revision)
	}
	t.Logf("%s: %d cells to choose from, %d of them not run at this revision; seed %d", engine, len(r.todo), fresh, r.seed)
	return r
}

// runNextCell runs a cell and records its result.
func (r *matrixRun) runNextCell(t *testing.T, m *crashLab) bool {
	t.Helper()
	cell := r.todo[0]
	r.todo = r.todo[1:]
	result := chaos.Result{Cell: cell, Version: m.c.EngineAndVersion(), Revision: r.revision, Seed: r.seed, RestartDelay: r.pauses[cell], Time: time.Now().UTC(), Leftovers: []string{},
		Reason: "the cell did not come to its end; the log of the run says more"}
	result.Passed = t.Run(strings.ReplaceAll(cell.Point+" "+string(cell.Victim), " ", "-"), func(t *testing.T) {
		result.Reason = errorText(m.runCell(t, &result))
		if result.Reason != "" {
			t.Fatal(result.Reason)
		}
	})
	if r.file != "" {
		must(t, chaos.AppendResult(r.file, &result))
	}
	t.Logf("%s %s: %s, back in service after %.1f s, healed after %.1f s", time.Now().Format("15:04:05"), cell, result.Outcome, result.DowntimeSeconds, result.HealedSeconds)
	return result.Passed
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
