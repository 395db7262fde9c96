//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// siteLossRunbook has the code blocks of "Loss of the main site" in docs/failover.md.
type siteLossRunbook struct{ remove, failOver, promoteBySQL, releaseCommits, acknowledge string }

func readSiteLossRunbook(t *testing.T) siteLossRunbook {
	t.Helper()
	page, err := os.ReadFile("../../../docs/failover.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "# Loss of the main site\n")
	section, _, _ = strings.Cut(section, "\n#")

	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```[a-z]+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.TrimPrefix(strings.Trim(match[1], " \n;"), "sudo "))
	}
	if len(blocks) != 5 {
		t.Fatalf("the runbook has the commands %q, and this test knows five", blocks)
	}
	return siteLossRunbook{blocks[0], blocks[1], blocks[2], blocks[3], blocks[4]}
}

// db1 and db2 are lost under writes, and db3 has node.candidate: never.
func TestLossOfTheMainSite(t *testing.T) {
	t.Parallel()
	book := readSiteLossRunbook(t)

	for _, c := range []struct {
		incident
		steps []string
	}{
		{incident{name: "automatic-failover"}, []string{book.remove, book.failOver, book.acknowledge}},
		{incident{name: "strict", managed: state.SemiSyncStrict}, []string{book.remove, book.failOver, book.releaseCommits, book.acknowledge}},
		{incident{name: "manual-failover", async: true, policy: map[string]string{"policy.failover": "never"}}, []string{book.remove, book.promoteBySQL}},
	} {
		c.loopback, c.clients = true, 2
		policy := map[string]string{"lease.ttl": "20s"} // no clone starts for that long after the removal
		maps.Copy(policy, c.policy)
		c.policy = policy
		for _, engine := range lab.Engines() {
			t.Run(c.name+"/"+engine, func(t *testing.T) {
				t.Parallel()
				loseMainSite(c.start(t, engine), c.steps)
			})
		}
	}
}

func loseMainSite(r *incidentRun, steps []string) {
	r.configure(r.db3, "node.candidate", "never")
	r.awaitHealthyCluster()
	r.awaitCommits(false)

	// Later commits may have been acknowledged by db2 alone.
	replicated := r.clients.Commits()
	executed, err := r.db1.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	must(r.t, r.db3.WaitExecuted(r.ctx, executed, time.Minute))
	r.pause(3 * time.Second) // db3's new sidecar sees the primary
	must(r.t, r.db1.KillAll())
	must(r.t, r.db2.KillAll())

	for i, step := range steps {
		r.awaitNextStep(step, i > 0)
		if args, isCommand := strings.CutPrefix(step, "resilver "); isCommand {
			r.t.Log(r.command(r.db3, strings.Fields(args)...))
		} else {
			r.pause(time.Second) // the relay log is applied
			r.sql(r.db3, strings.Split(step, "; ")...)
		}
	}

	r.awaitCommits(true)
	must(r.t, r.WaitRecordedAsPrimary(r.ctx, r.db3, time.Minute))
	r.awaitNextStep("resilver setup --cluster NAME --add NODE=ADDRESS --ssh --provision", true)

	missing, err := r.db3.MissingRows(r.ctx, replicated)
	must(r.t, err)
	if len(missing) > 0 || len(replicated) == 0 {
		r.t.Errorf("db3 lacks %d of the %d rows that it had replicated", len(missing), len(replicated))
	}
	getBackToThreeNodes(r)
}

// getBackToThreeNodes adds two empty servers and moves the role to one of them. A lab has no SSH and no systemd, so it
// takes the steps of `resilver setup --add --provision` itself, and it reuses the names of the lost nodes.
func getBackToThreeNodes(r *incidentRun) {
	for _, n := range []*lab.Node{r.db1, r.db2} {
		must(r.t, n.ReinstallSidecar(r.ctx, r.db3))
		must(r.t, n.ResetToEmptyServer(r.ctx))
		must(r.t, n.StartSidecar())
		must(r.t, lab.Poll(r.ctx, 90*time.Second, 2*time.Second, n.Name+" to be provisioned", func(context.Context) (bool, string) {
			code, said := runResilver(r.t, n, "rebuild", "--provision", "--follow")
			return code == 0, said
		}))
		must(r.t, n.WaitReplicating(r.ctx, time.Minute))
	}

	if r.managed != "" {
		r.awaitFullProtection()
	}
	must(r.t, r.WaitAllHealthy(r.ctx, time.Minute))
	r.command(r.db3, "switch", r.db1.Name)
	must(r.t, r.WaitRecordedAsPrimary(r.ctx, r.db1, time.Minute))
	r.awaitCommits(false)

	r.clients.Stop()
	requireEqualData(r.t, r.Cluster)
}

// adviceAboutLostNodes matches a line of `status` that tells the operator to do something with db1 or db2, or that
// says that commits wait for them.
var adviceAboutLostNodes = regexp.MustCompile(`(Fix:|semi-sync:).*(\bdb[12]\b|unreachable sidecars|--majority-lost)`)

// awaitNextStep waits until `status` on db3 names a command. Once db1 and db2 are removed, no advice on the way may be
// about them.
func (r *incidentRun) awaitNextStep(command string, removed bool) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 90*time.Second, "status to name "+command, func(ctx context.Context) (bool, string) {
		status, stderr, _, err := r.db3.RunResilverOutput(ctx, "status")
		if advice := adviceAboutLostNodes.FindString(status); removed && advice != "" {
			r.t.Fatalf("status has advice about a removed node (%s):\n%s", advice, status)
		}
		return strings.Contains(status, "`"+command+"`"), fmt.Sprint(status, stderr, err)
	}))
}
