//go:build simulation

package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/mysql/mysqlsim"
)

var traceDir = flag.String("traces", "", "the directory for the whole trace of each scenario, each failed schedule, or the only one")

const (
	// childEnv holds the seed of a process that makes one run.
	childEnv = "RESILVER_SIMULATION_SEED"
	// runTimeout is real time. A run that exceeds it loops without waiting for anything.
	runTimeout = 2 * time.Minute
	// shownLines is how much of a trace a failure prints.
	shownLines = 120
)

// scenario runs a test in a new cluster. All checks of the random schedules apply, and the test fails through c.Failf.
// It must leave the cluster healthy, or call c.SkipDataCheck. A test function may call it only once.
func scenario(t *testing.T, setup Setup, test func(c *Cluster)) {
	t.Helper()
	seed, isChild := childSeed()
	if !isChild {
		t.Parallel()
		if output, err := runChild(t.Name(), max(1, *seedFlag)); err != nil {
			t.Errorf("%v\n%s", err, output)
		}
		return
	}

	result := Run(t, seed, func(*rand.Rand) Setup { return setup }, test)
	where := saveTrace(t, strings.ReplaceAll(t.Name(), "/", "-"), result.Trace)
	if result.Failure != "" {
		t.Errorf("%s%s\n%s", result.Failure, where, summarize(result.Trace))
	}
}

// onBothEngines runs a scenario on each engine.
func onBothEngines(t *testing.T, setup Setup, test func(c *Cluster)) {
	t.Helper()
	inParallel(t)
	for _, setup.Engine = range []mysqlsim.Engine{mysqlsim.MySQL, mysqlsim.MariaDB} {
		setup := setup
		t.Run(string(setup.Engine), func(t *testing.T) { scenario(t, setup, test) })
	}
}

// inParallel is t.Parallel for a test that has scenarios as its subtests.
func inParallel(t *testing.T) {
	if _, isChild := childSeed(); !isChild {
		t.Parallel()
	}
}

func childSeed() (seed uint64, isChild bool) {
	_, err := fmt.Sscan(os.Getenv(childEnv), &seed)
	return seed, err == nil
}

// runChild runs one test in a new process, which makes the run repeatable, and lets it use another core.
func runChild(test string, seed uint64) (output []byte, err error) {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	child := exec.Command(os.Args[0], "-test.run="+pattern, "-test.timeout="+runTimeout.String(), "-traces="+*traceDir, "-family="+*familyFlag,
		"-test.gocoverdir="+flag.Lookup("test.gocoverdir").Value.String())
	child.Env = []string{fmt.Sprint(childEnv, "=", seed), "GOMAXPROCS=1", "GOGC=400", "TZ=UTC"}
	return child.CombinedOutput()
}

// saveTrace writes a trace to the directory of -traces, and returns a phrase that names the file.
func saveTrace(t *testing.T, name, trace string) (where string) {
	t.Helper()
	if *traceDir == "" {
		return ""
	}
	path := filepath.Join(*traceDir, name+".txt")
	if err := os.MkdirAll(*traceDir, 0o755); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(path, []byte(trace), 0o644); err != nil {
		t.Error(err)
	}
	return "; the whole trace is in " + path
}

// summarize returns the faults of a trace, and its last lines in full.
func summarize(trace string) string {
	lines := strings.SplitAfter(trace, "\n")
	var summary strings.Builder
	for i, line := range lines {
		if i >= len(lines)-shownLines || strings.Contains(line, " *** ") {
			summary.WriteString(line)
		}
	}
	return summary.String()
}
