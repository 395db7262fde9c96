//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// buildRelease builds resilver at a commit.
func buildRelease(t *testing.T, commit string) string {
	t.Helper()
	dir := filepath.Join(filepath.Dir(binary), commit)
	program := filepath.Join(dir, "resilver")
	must(t, os.MkdirAll(dir, 0o755))
	build := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c",
		`git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2" && cd "$2" && go build -o resilver ./cmd/resilver`, "build", commit, dir)
	if said, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v: %s", commit, err, said)
	}
	return program
}

// restartWithBinary restarts a sidecar with another binary.
func restartWithBinary(t *testing.T, n *lab.Node, program string) {
	t.Helper()
	must(t, n.StopSidecar(t.Context()))
	n.UseResilverBinary(program)
	must(t, n.StartSidecar())
}

// renewSupervisor checks that no rebuild begins until an earlier release's supervisor is restarted. It cannot read the
// journal, and would not start the server after the swap.
func renewSupervisor(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to refuse", func(ctx context.Context) (bool, string) {
		out, said, code, err := n.RunResilverOutput(ctx, "rebuild")
		if err == nil && code == 0 {
			t.Fatal("a rebuild has begun under the earlier supervisor")
		}
		return strings.Contains(said, "`resilver supervise` runs an older release"), out + said
	}))
	must(t, n.StopServer(t.Context()))
	must(t, n.StartServer(t.Context()))
}

// awaitStatusText waits until `status`, run with the node's own binary, prints the text.
func awaitStatusText(t *testing.T, n *lab.Node, want string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to say "+want, func(ctx context.Context) (bool, string) {
		out, said, _, err := n.RunResilverOutput(ctx, "status")
		if i := slices.IndexFunc(strings.Split(out, "\n"), func(line string) bool { return strings.Contains(line, want) }); i >= 0 {
			t.Logf("%s: %s", n.Name, strings.Split(out, "\n")[i])
			return true, ""
		}
		return false, fmt.Sprint(out, said, err)
	}))
}

// requirePrimaryEndpoint checks that the node tells load balancers that it accepts writes.
func requirePrimaryEndpoint(t *testing.T, n *lab.Node) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.HTTPAddress()+"/primary", nil)
	must(t, err)
	answer, err := http.DefaultClient.Do(request)
	must(t, err)
	body, err := io.ReadAll(answer.Body)
	if must(t, errors.Join(err, answer.Body.Close())); answer.StatusCode != http.StatusOK {
		t.Errorf("/primary of %s: %s: %s", n.Name, answer.Status, body)
	}
}

// consensusState is a node's copy of the Raft state.
type consensusState struct {
	History []string
	Lease   struct {
		ClusterID string `json:"cluster_id"`
		Pauses    []model.Pause
		Breaker   model.Breaker
	}
}

func readConsensusState(ctx context.Context, n *lab.Node) (a consensusState, err error) {
	history, err := n.RebuildHistory(ctx)
	if err != nil {
		return a, err
	}
	for _, r := range history {
		a.History = append(a.History, fmt.Sprint(r.ID, r.Node, r.Donor, r.Token, r.Outcome, r.Cause.Reason, r.Started, r.Ended, r.Bytes, len(r.Steps), len(r.Guards)))
	}
	return a, n.RunResilverJSON(ctx, &a.Lease, "lease")
}

// awaitSameConsensusState waits until all nodes have the state that the first one has now, and returns it.
func awaitSameConsensusState(t *testing.T, c *lab.Cluster, want *consensusState) *consensusState {
	t.Helper()
	if want == nil {
		a, err := readConsensusState(t.Context(), c.Node(2))
		must(t, err)
		want = &a
	}
	for _, n := range c.Nodes {
		must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to have what was agreed on", func(ctx context.Context) (bool, string) {
			got, err := readConsensusState(ctx, n)
			return err == nil && reflect.DeepEqual(&got, want), fmt.Sprintf("%+v, %v; want %+v", got, err, want)
		}))
	}
	return want
}

// hasMigratedFormat reports whether the sidecars have logged the migration of the Raft format.
func hasMigratedFormat(t *testing.T, c *lab.Cluster) bool {
	t.Helper()
	return slices.ContainsFunc(c.Nodes, func(n *lab.Node) bool {
		log, err := os.ReadFile(n.SidecarLog())
		must(t, err)
		return strings.Contains(string(log), "upgraded the Raft log format")
	})
}

func awaitFormatMigration(t *testing.T, c *lab.Cluster) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the change-over", func(context.Context) (bool, string) { return hasMigratedFormat(t, c), "no sidecar has logged it" }))
}

// TestUpgradeUnderRebuilds upgrades a cluster of release 9dedbcf node by node, each while another one clones. One node
// is downgraded before the Raft format is migrated, which happens during a rebuild. Afterwards the primary and a
// replica are downgraded.
func TestUpgradeUnderRebuilds(t *testing.T) {
	before := buildRelease(t, "9dedbcf")
	onEngines(t, func(t *testing.T, engine string) {
		c := upWith(t, lab.Options{Engine: engine, Binary: before, SidecarConfig: map[string]string{"policy.cooldown": "1s", "donor.max_rate": "4MiB"}})
		stopLoad := startLoad(t, c)
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		requireExitCode(t, db1, 0, "pause", "--node", "db1", "--reason", "racks")
		requireExitCode(t, db1, 0, "config", "set", "scan.max_rate=77MiB")
		count := map[*lab.Node]int{}
		rebuild := func(n, from *lab.Node, meanwhile func()) {
			t.Helper()
			awaitMembership(t, c)
			must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to begin", func(ctx context.Context) (bool, string) {
				out, said, code, err := n.RunResilverOutput(ctx, "rebuild", "--from", from.Name)
				return err == nil && code == 0, out + said
			}))
			awaitCloneProgress(t, n)
			meanwhile()
			if self, err := n.OwnStatus(t.Context()); err != nil || self.Rebuild == nil {
				t.Fatalf("the rebuild has ended too soon to show anything: %v", err)
			}
			count[n]++
			awaitHealed(t, n, count[n])
			awaitSameConsensusState(t, c, nil)
		}
		rebuild(db2, db3, func() { restartWithBinary(t, db1, binary) })
		rebuild(db3, db1, func() { restartWithBinary(t, db2, binary) })
		awaitStatusText(t, db2, "waiting for db3: start or upgrade")
		renewSupervisor(t, db2)
		rebuild(db2, db3, func() { restartWithBinary(t, db1, before) })
		awaitStatusText(t, db2, "waiting for db1, db3")
		rebuild(db3, db2, func() { restartWithBinary(t, db1, binary) })
		if hasMigratedFormat(t, c) {
			t.Fatal("changed over without db3")
		}
		rebuild(db2, db1, func() {
			restartWithBinary(t, db3, binary)
			awaitFormatMigration(t, c)
		})

		const says = "the sidecar of db3 runs an older release that cannot read the cluster's Raft log: upgrade it"
		restartWithBinary(t, db1, before)
		awaitStatusText(t, db1, "no leader of the group answers; nothing can be rebuilt; reached: db2, db3") // the older release's wording
		awaitStatusText(t, db2, strings.Replace(says, "db3", "db1", 1))
		requirePrimaryEndpoint(t, db1)
		restartWithBinary(t, db1, binary)
		restartWithBinary(t, db3, before)
		awaitStatusText(t, db2, says)
		if code, said := runResilver(t, db3, "pause", "--reason", "racks"); code == 0 || !strings.Contains(said, says) {
			t.Errorf("a pause there: %d, %s", code, said)
		}
		if code, said := runResilver(t, db3, "rebuild"); code == 0 || !strings.Contains(said, "lease") {
			t.Errorf("a rebuild there: %d, %s", code, said)
		}
		injectFault(t, c, db2, "row-missing")
		if count[db2]++; awaitHealed(t, db2, count[db2]).Donor != db1.Name {
			t.Error("not copied from the one donor that is left")
		}
		restartWithBinary(t, db3, binary)
		renewSupervisor(t, db3)
		rebuild(db3, db2, func() {})

		if a := awaitSameConsensusState(t, c, nil); len(a.History) != 7 || len(a.Lease.Pauses) != 1 || a.Lease.Breaker.Open {
			t.Errorf("%+v", a)
		}
		if _, out := runResilver(t, db3, "config", "scan.max_rate"); !strings.Contains(out, "77MiB") {
			t.Errorf("what was set for all nodes: %s", out)
		}
		must(t, c.WaitRecordedAsPrimary(t.Context(), db1, time.Minute))
		requireNoOverlappingRebuilds(t, db3)
		stopLoad()
		requireEqualData(t, c)
	})
}

// laterKeys matches the keys in the lab's configuration that the first releases do not know.
var laterKeys = regexp.MustCompile(`(?m)^(scan|repair):\n( .*\n)*|^ +former_primary:.*\n`)

// TestUpgradeOpensStoredState stops all sidecars of an earlier release, and starts this release on their files.
func TestUpgradeOpensStoredState(t *testing.T) {
	t.Parallel()
	for _, commit := range []string{"6f51567", "04993f3"} {
		t.Run(commit, func(t *testing.T) {
			c := upWith(t, lab.Options{Engine: lab.MySQL, SidecarConfig: map[string]string{"policy.cooldown": "1s"}})
			stopAll := func(next string) {
				for _, n := range c.Nodes {
					must(t, n.StopSidecar(t.Context()))
					n.UseResilverBinary(next)
				}
			}
			stopAll(buildRelease(t, commit))
			for _, n := range c.Nodes {
				must(t, os.RemoveAll(filepath.Join(n.StateDir(), "raft")))
				must(t, os.Truncate(n.SidecarLog(), 0))
				conf, err := os.ReadFile(n.Config)
				must(t, err)
				must(t, os.WriteFile(n.Config, laterKeys.ReplaceAll(conf, nil), 0o644))
				must(t, n.StartSidecar())
			}
			injectFault(t, c, c.Node(2), "row-missing")
			awaitHealed(t, c.Node(2), 1)
			requireExitCode(t, c.Node(2), 0, "pause", "--node", "db1", "--reason", "racks")
			stored := awaitSameConsensusState(t, c, nil)
			stopAll(binary)
			for _, n := range c.Nodes {
				must(t, n.StartSidecar())
			}
			awaitFormatMigration(t, c)
			awaitSameConsensusState(t, c, stored)
			injectFault(t, c, c.Node(2), "row-missing")
			awaitHealed(t, c.Node(2), 2)
			requireEqualData(t, c)
		})
	}
}
