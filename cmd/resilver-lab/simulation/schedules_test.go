//go:build simulation

package simulation

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

var (
	seedFlag   = flag.Uint64("seed", 0, "the first seed; 0 chooses one")
	runsFlag   = flag.Uint64("runs", 0, "how many seeds to run; 0 runs them for -for")
	forFlag    = flag.Duration("for", time.Minute, "how long to start new runs")
	familyFlag = flag.String("family", "all", "the kind of schedules")
	keepGoing  = flag.Bool("keep-going", false, "go on after a failure")
	untilFlag  = flag.String("until", "", "with -keep-going, stop at a failure that matches this regular expression")
)

// TestSchedules runs random schedules on all cores. Each has a process of its own, which makes it repeatable.
func TestSchedules(t *testing.T) {
	family, known := families[*familyFlag]
	if !known {
		t.Fatalf("there is no family %q", *familyFlag)
	}
	if seed, isChild := childSeed(); isChild {
		result := Run(t, seed, family.setup, func(c *Cluster) { runSchedule(c, family.episodes) })
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			t.Fatal(err)
		}
		return
	}

	first := *seedFlag
	if first == 0 {
		first = 1 + uint64(time.Now().Nanosecond()) //nolint:gosec // not negative; the overlay makes math/rand predictable
	}
	began := time.Now()
	var mu sync.Mutex
	var total Result
	var runs, failures uint64
	until, found := regexp.MustCompile(*untilFlag), false
	leftToOperator := map[string]uint64{}
	next := func() (seed uint64, more bool) {
		mu.Lock()
		defer mu.Unlock()
		done := runs == *runsFlag
		if *runsFlag == 0 {
			done = time.Since(began) > *forFlag
		}
		if done || found {
			return 0, false
		}
		runs++
		return first + runs - 1, true
	}

	var workers sync.WaitGroup
	for range runtime.NumCPU() {
		workers.Go(func() {
			for seed, more := next(); more; seed, more = next() {
				result := runInChild(seed)
				mu.Lock()
				total.Simulated += result.Simulated
				total.Writes += result.Writes
				if result.LeftToOperator != "" {
					leftToOperator[result.LeftToOperator]++
				}
				if report(t, result) {
					failures++
					found = found || !*keepGoing || *untilFlag != "" && until.MatchString(result.Failure)
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	for guard, count := range leftToOperator {
		if count > 2+runs/20 {
			t.Errorf("the safety check %s has ended %d runs early, so it may block without a cause", guard, count)
		}
	}
	t.Logf("simulated %s in %s: %d runs from seed %d, %d failed, %d acknowledged writes; left to an operator: %v",
		total.Simulated.Round(time.Second), time.Since(began).Round(time.Second), runs, first, failures, total.Writes, leftToOperator)
}

func TestSameSeedGivesSameRun(t *testing.T) {
	for seed := range uint64(3) {
		if first, again := runInChild(seed+1), runInChild(seed+1); first != again {
			t.Errorf("seed %d took %d turns and then %d. The traces differ at:\n%s", seed+1, first.Turns, again.Turns,
				firstDifference(first.Trace, again.Trace))
		}
	}
}

func firstDifference(a, b string) string {
	linesA, linesB := strings.Split(a, "\n"), strings.Split(b, "\n")
	for i := range min(len(linesA), len(linesB)) {
		if linesA[i] != linesB[i] {
			return linesA[i] + "\n" + linesB[i]
		}
	}
	return "no line"
}

// runInChild runs one schedule in a new process. If that panics or hangs, its output is the trace.
func runInChild(seed uint64) (result Result) {
	output, err := runChild("TestSchedules", seed)
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(output)).Decode(&result)
	}
	if err != nil {
		lines := strings.SplitAfter(string(output), "\n")
		return Result{Seed: seed, Failure: fmt.Sprintf("%v: %s", err, lines[0]), Trace: strings.Join(lines[:min(len(lines), 5000)], "")}
	}
	return result
}

// report fails the test if the run has failed, and returns whether it has.
func report(t *testing.T, result Result) bool {
	t.Helper()
	where := ""
	if result.Failure != "" || *runsFlag == 1 {
		where = saveTrace(t, fmt.Sprint(result.Seed), result.Trace)
	}

	switch {
	case result.Failure == "":
		return false
	case *keepGoing:
		t.Errorf("seed %d: %s", result.Seed, result.Failure)
	default:
		t.Errorf("seed %d: %s\n%srepeat it by adding SEED=%[1]d RUNS=1 to the make command%[4]s",
			result.Seed, result.Failure, summarize(result.Trace), where)
	}
	return true
}
