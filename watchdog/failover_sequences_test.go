package watchdog

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/sys/testtier"
)

// TestEveryFailoverSequenceConverges tries all short sequences of crashes, restarts, promotions and repoints on three
// servers. The cluster must end with one primary from which all others replicate, automatically or through the commands
// that status suggests. Clients must never be sent to two servers, and none of their writes may be lost.
func TestEveryFailoverSequenceConverges(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	runs, asked := 0, map[string]int{}
	var through func(so []step)
	through = func(so []step) {
		for _, next := range possibleSteps(3) {
			if len(so) == 0 && next.node == "db3" { // db2 and db3 are interchangeable at first
				continue
			}
			now := append(so[:len(so):len(so)], next)
			could := false
			for i, pause := range []time.Duration{time.Second, 25 * time.Second} {
				could = runSequence(t, 3, now, runs+i, pause, asked) || could
			}
			if could {
				if runs++; len(now) < maxSequenceLength {
					through(now)
				}
			}
		}
	}
	through(nil)
	t.Logf("%d sequences; commands that were needed: %v", runs, asked)
	if runs < 200 {
		t.Errorf("only %d sequences: that shows little", runs)
	}
}

func TestRandomFailoverSequencesOnFiveNodes(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	steps, asked := possibleSteps(5), map[string]int{}
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 5)) //nolint:gosec // cases to try, no secret
		var some []step
		for range 40 {
			some = append(some, steps[r.IntN(len(steps))])
		}
		runSequence(t, 5, some, int(seed), time.Duration(r.IntN(30))*time.Second, asked)
	}
	t.Logf("commands that were needed: %v", asked)
}

const maxSequenceLength = 3

// possibleSteps returns all steps for a cluster of the given size.
func possibleSteps(nodes int) (out []step) {
	kinds := []string{"dies", "returns", "promoted", "detached"}
	if nodes > 3 {
		kinds = append(kinds, "silent", "heard")
	}
	for i := range nodes {
		name := fmt.Sprintf("db%d", i+1)
		for _, what := range kinds {
			out = append(out, step{action: what, node: name})
		}
		for j := range nodes {
			if i != j {
				out = append(out, step{"moved", name, fmt.Sprintf("db%d", j+1)})
			}
		}
	}
	return out
}

// runSequence runs the steps, lets the cluster converge, and checks the result. kind selects one of four
// configurations. It returns false if the sequence is impossible.
func runSequence(t *testing.T, nodes int, steps []step, kind int, pause time.Duration, asked map[string]int) (runs bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverCluster(nodes, kind%2 == 0, kind/2%2 == 0)
		s.t = t
		for range 3 {
			s.tick(t.Context())
		}
		for _, e := range steps {
			if done := s.apply(e); !done && nodes == 3 {
				return
			} else if !done {
				continue
			}
			s.trace = append(s.trace, e.String())
			for end := time.Now().Add(pause); !time.Now().After(end); {
				s.tick(t.Context())
			}
		}
		runs = true
		s.converge(asked)
		if s.violation == "" && !s.isConverged() {
			s.violation = "it does not end"
		}
		if s.violation == "" && s.lostTransactions() != "" {
			s.violation = "lost: " + s.lostTransactions()
		}
		if s.violation != "" {
			t.Errorf("%s (machines %t, archives %t, pauses of %s): %s:%s", s.trace, s.hostsFail, s.archives, pause, s.violation, s.describe())
		}
	})
	return runs
}

// stableTicks is the number of ticks without a change after which the cluster counts as stuck.
const stableTicks = 25

// fingerprint returns a text that changes whenever the cluster makes progress.
func (s *failoverCluster) fingerprint() (out string) {
	for _, n := range s.nodes {
		out += fmt.Sprint(n.down, n.writable, n.source, n.threadsRunning, n.uuid, n.aheadOfSource, " ")
	}
	return out + fmt.Sprint(s.record)
}

// converge runs until the cluster has converged. Whenever it is stuck, it follows a hint from status, and counts that
// in asked.
func (s *failoverCluster) converge(asked map[string]int) {
	for cures := 0; s.violation == ""; cures++ {
		for still, was := 0, ""; still < stableTicks && (still < 4 || !s.isConverged()); still++ {
			s.tick(s.t.Context())
			if now := s.fingerprint(); now != was {
				still, was = 0, now
			}
		}
		if s.isConverged() || cures == 4*len(s.nodes) {
			return
		}
		did := ""
		for _, c := range s.statusHints() {
			if did = s.followHint(c); did != "" {
				break
			}
		}
		if did == "" {
			for _, n := range s.nodes { // status also says to start nodes that are down
				if !n.down && did == "" && s.apply(step{action: "heard", node: n.name}) {
					did = "start the sidecar of " + n.name
				}
				if n.down && did == "" && s.apply(step{action: "returns", node: n.name}) {
					did = "start " + n.name
				}
			}
		}
		if did == "" {
			return
		}
		s.trace = append(s.trace, "<"+did+">")
		asked[did]++
	}
}

// describe formats the servers' states and the status hints for a failure message.
func (s *failoverCluster) describe() (out string) {
	out = fmt.Sprintf("\nrecord %+v, former %s", s.record, s.former)
	for _, n := range s.nodes {
		r := s.reports[n.name]
		out += fmt.Sprintf("\n%s down %t open %t opened %t below %q runs %t ahead %t has %s\n    %s %s: %s -> %s", n.name, n.down, n.writable, n.madeWritable, n.source, n.threadsRunning, n.aheadOfSource, formatGTIDs(n.executed), r.Class, r.Reason, r.Describe().Detail, r.Describe().Hint)
	}
	for _, c := range s.statusHints() {
		out += fmt.Sprintf("\n  says: %s", c.text)
	}
	return out
}
