//go:build proof

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// TestFaultAndDeath is `make deaths`: each replica fault of the lab on db2, and then the death of a
// semi-sync primary under 16 clients. Commits must resume, automatically or by the first fix that
// `status` names, and no acknowledged row may be missing. Faults alternate between the engines.
func TestFaultAndDeath(t *testing.T) {
	for i, fault := range lab.Faults() {
		engine := fault.OnlyEngine
		if engine == "" {
			engine = lab.Engines()[i%len(lab.Engines())]
		}
		t.Run(fault.Name+"/"+engine, func(t *testing.T) {
			t.Parallel()
			// No rebuild begins before the failover.
			r := incident{fastLab: true, semiSync: true, policy: map[string]string{"policy.broken_for": "45s"}}.start(t, engine)
			must(t, r.InjectFault(r.ctx, r.db2, fault.Name))
			r.pause(3 * time.Second) // the sidecars see the fault

			r.began = time.Now()
			primaryDies(r)
			primary, fixes := r.fixUntilCommitsResume()
			downtime := r.clients.Commits().LongestGap(r.began)
			if len(fixes) == 0 && downtime > promptDowntime {
				t.Errorf("the write downtime was %s, want at most %s", downtime, promptDowntime)
			}
			r.checkRows(primary, outcome{})
			must(t, r.clients.Commits().CheckSingleWriter())
			t.Logf("%s: commits resumed on %s after %.1f s, fixes: %q", t.Name(), primary.Name, downtime.Seconds(), fixes)
		})
	}
}

// firstFix finds the first thing that an advice asks for: to start a node, or a command.
var firstFix = regexp.MustCompile("start (?:mysqld on )?(db\\d)\\b|`((?:resilver|START|SET|STOP) [^`]+)`")

const (
	maxFixes = 4
	// fixPatience is how long an operator waits for a fix, or for the failover, to take effect. A new
	// primary first waits for an acknowledger, and reports blocked commits a few seconds later.
	fixPatience = promptDowntime + 7*time.Second
)

// fixUntilCommitsResume does what `status` on db2 advises, for as long as no commit is acknowledged.
func (r *incidentRun) fixUntilCommitsResume() (primary *lab.Node, fixes []string) {
	r.t.Helper()
	for since := time.Now(); ; {
		var last ledger.Commit
		err := lab.WaitFor(r.ctx, fixPatience, "commits to resume", func(context.Context) (bool, string) {
			commits := r.clients.Commits()
			last = commits[len(commits)-1]
			return last.Sent.After(since), fmt.Sprintf("%+v", last)
		})
		if err == nil {
			primary, err = r.NodeNamed(last.Node)
			must(r.t, err)
			return primary, fixes
		}

		said := r.writesStatus(r.ctx)
		r.t.Logf("status says: %s -> %s", said.reason, said.fix)
		fix := firstFix.FindStringSubmatch(said.fix)
		if fix == nil || len(fixes) == maxFixes {
			r.t.Fatalf("commits do not resume after %q: %s", fixes, statusText(r.ctx, r.Cluster))
		}

		fixes = append(fixes, fix[0])
		switch {
		case fix[1] != "":
			r.startStoppedPrograms()
		case fix[2] == "resilver rejoin" && strings.Contains(said.fix, fix[0]+" on db2"):
			fixes = append(fixes, r.rejoinOrReleaseCommits(said.fix)...)
		default:
			r.runAdvice(said.fix, fix[2])
		}
	}
}

// rejoinOrReleaseCommits rejoins db2. If the waiting commits block the clone that this needs, it follows the advice
// for that case: it runs the last resort, which it returns, and the rejoin must then be accepted.
func (r *incidentRun) rejoinOrReleaseCommits(advice string) (furtherFixes []string) {
	r.t.Helper()
	code, out := runResilver(r.t, r.db2, "rejoin")
	if code == 0 {
		return nil
	}

	// If db2 was lagging at the fault, it applied its relay log after the errant transaction, which rules out a flashback.
	needsClone := strings.Contains(out, "may depend on it")
	if !needsClone || !strings.Contains(out, "would block a clone") || !strings.Contains(advice, "if the rejoin needs a clone") {
		r.t.Fatalf("resilver rejoin on db2: exit code %d: %s", code, out)
	}

	offered := firstFix.FindAllStringSubmatch(advice, -1)
	lastResort := offered[len(offered)-1]
	r.runAdvice(advice, lastResort[2])
	must(r.t, lab.Poll(r.ctx, fixPatience, time.Second, "the rejoin to be accepted", func(context.Context) (bool, string) {
		code, out := runResilver(r.t, r.db2, "rejoin")
		return code == 0, out
	}))
	return []string{lastResort[0]}
}
