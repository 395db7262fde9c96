package watchdog

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/sys/testtier"
)

// TestEveryFailoverEndsWhole: whatever short sequence of deaths, returns, promotions and moves
// befalls three servers, one of them is the primary in the end, and the others follow it; else
// status has a sentence whose command leads there. Clients are never sent to two servers, and
// nothing that they wrote is lost.
func TestEveryFailoverEndsWhole(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	runs, asked := 0, map[string]int{}
	var through func(so []step)
	through = func(so []step) {
		for _, next := range stepsOf(3) {
			if len(so) == 0 && next.node == "db3" { // which is as db2 until then
				continue
			}
			now := append(so[:len(so):len(so)], next)
			could := false
			for i, pause := range []time.Duration{time.Second, 25 * time.Second} {
				could = befalls(t, 3, now, runs+i, pause, asked) || could
			}
			if could {
				if runs++; len(now) < successionDepth {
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

// TestFailoversOfFive: long ones, at random.
func TestFailoversOfFive(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	steps, asked := stepsOf(5), map[string]int{}
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 5)) //nolint:gosec // cases to try, no secret
		var some []step
		for range 40 {
			some = append(some, steps[r.IntN(len(steps))])
		}
		befalls(t, 5, some, int(seed), time.Duration(r.IntN(30))*time.Second, asked)
	}
	t.Logf("commands that were needed: %v", asked)
}

// successionDepth is how long the sequences are.
const successionDepth = 3

// stepsOf is all that can befall so many servers.
func stepsOf(nodes int) (out []step) {
	kinds := []string{"dies", "returns", "promoted", "detached"}
	if nodes > 3 {
		kinds = append(kinds, "silent", "heard")
	}
	for i := range nodes {
		name := fmt.Sprintf("db%d", i+1)
		for _, what := range kinds {
			out = append(out, step{what: what, node: name})
		}
		for j := range nodes {
			if i != j {
				out = append(out, step{"moved", name, fmt.Sprintf("db%d", j+1)})
			}
		}
	}
	return out
}

// befalls runs one sequence, in one of four kinds of groups; false where it cannot be.
func befalls(t *testing.T, nodes int, steps []step, kind int, pause time.Duration, asked map[string]int) (runs bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSuccession(nodes, kind%2 == 0, kind/2%2 == 0)
		s.t = t
		for range 3 {
			s.pass(t.Context())
		}
		for _, e := range steps {
			if done := s.do(e); !done && nodes == 3 {
				return
			} else if !done {
				continue
			}
			s.story = append(s.story, e.String())
			for end := time.Now().Add(pause); !time.Now().After(end); {
				s.pass(t.Context())
			}
		}
		runs = true
		s.settle(asked)
		if s.wrong == "" && !s.whole() {
			s.wrong = "it does not end"
		}
		if s.wrong == "" && s.lost() != "" {
			s.wrong = "lost: " + s.lost()
		}
		if s.wrong != "" {
			t.Errorf("%s (machines %t, archives %t, pauses of %s): %s:%s", s.story, s.machines, s.archives, pause, s.wrong, s.picture())
		}
	})
	return runs
}

// stillFor is for how many looks nothing changes where nothing will.
const stillFor = 25

// describe is what changes on the way to an end.
func (s *succession) describe() (out string) {
	for _, n := range s.nodes {
		out += fmt.Sprint(n.down, n.open, n.source, n.runs, n.id, n.ahead, " ")
	}
	return out + fmt.Sprint(s.record)
}

// settle waits until all is whole, and does what status says where it is not.
func (s *succession) settle(asked map[string]int) {
	for cures := 0; s.wrong == ""; cures++ {
		for still, was := 0, ""; still < stillFor && (still < 4 || !s.whole()); still++ {
			s.pass(s.t.Context())
			if now := s.describe(); now != was {
				still, was = 0, now
			}
		}
		if s.whole() || cures == 4*len(s.nodes) {
			return
		}
		did := ""
		for _, c := range s.sentences() {
			if did = s.obey(c); did != "" {
				break
			}
		}
		if did == "" {
			for _, n := range s.nodes { // whoever is dead is started, which status says, too
				if !n.down && did == "" && s.do(step{what: "heard", node: n.name}) {
					did = "start the sidecar of " + n.name
				}
				if n.down && did == "" && s.do(step{what: "returns", node: n.name}) {
					did = "start " + n.name
				}
			}
		}
		if did == "" {
			return
		}
		s.story = append(s.story, "<"+did+">")
		asked[did]++
	}
}

// picture is how the servers stand, and what is said of them.
func (s *succession) picture() (out string) {
	out = fmt.Sprintf("\nrecord %+v, former %s", s.record, s.former)
	for _, n := range s.nodes {
		r := s.reports[n.name]
		out += fmt.Sprintf("\n%s down %t open %t opened %t below %q runs %t ahead %t has %s\n    %s %s: %s -> %s", n.name, n.down, n.open, n.opened, n.source, n.runs, n.ahead, setText(n.set), r.Class, r.Reason, r.Describe().Detail, r.Describe().Hint)
	}
	for _, c := range s.sentences() {
		out += fmt.Sprintf("\n  says: %s", c.text)
	}
	return out
}
