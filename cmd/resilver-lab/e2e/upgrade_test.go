//go:build proof

package e2e

import (
	"context"
	"fmt"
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

// released builds resilver as it was at a commit.
func released(t *testing.T, commit string) string {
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

// update restarts a sidecar as another program.
func update(t *testing.T, n *lab.Node, program string) {
	t.Helper()
	must(t, n.StopSidecar(t.Context()))
	n.Install(program)
	must(t, n.StartSidecar())
}

// renewSupervisor: one of an earlier release cannot read the journal, and would start no server
// after the swap. So no rebuild begins until it is restarted.
func renewSupervisor(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to refuse", func(ctx context.Context) (bool, string) {
		out, said, code, err := n.Resilver(ctx, "rebuild")
		if err == nil && code == 0 {
			t.Fatal("a rebuild has begun under the earlier supervisor")
		}
		return strings.Contains(said, "`resilver supervise` runs an older release"), out + said
	}))
	must(t, n.StopServer(t.Context()))
	must(t, n.StartServer(t.Context()))
}

// statusSays waits until a node's own program prints that.
func statusSays(t *testing.T, n *lab.Node, want string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to say "+want, func(ctx context.Context) (bool, string) {
		out, said, _, err := n.Resilver(ctx, "status")
		if i := slices.IndexFunc(strings.Split(out, "\n"), func(line string) bool { return strings.Contains(line, want) }); i >= 0 {
			t.Logf("%s: %s", n.Name, strings.Split(out, "\n")[i])
			return true, ""
		}
		return false, fmt.Sprint(out, said, err)
	}))
}

// takesWrites: a load balancer is told so.
func takesWrites(t *testing.T, n *lab.Node) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.HTTPAddress()+"/primary", nil)
	must(t, err)
	answer, err := http.DefaultClient.Do(request)
	must(t, err)
	if must(t, answer.Body.Close()); answer.StatusCode != http.StatusOK {
		t.Errorf("/primary of %s: %s", n.Name, answer.Status)
	}
}

// consensusState is what a node has of the group's.
type consensusState struct {
	History []string
	Lease   struct {
		ClusterID string `json:"cluster_id"`
		Pauses    []model.Pause
		Breaker   model.Breaker
	}
}

func agreedAt(ctx context.Context, n *lab.Node) (a consensusState, err error) {
	history, err := n.History(ctx)
	if err != nil {
		return a, err
	}
	for _, r := range history {
		a.History = append(a.History, fmt.Sprint(r.ID, r.Node, r.Donor, r.Token, r.Outcome, r.Cause.Reason, r.Started, r.Ended, r.Bytes, len(r.Steps), len(r.Guards)))
	}
	return a, n.Ask(ctx, &a.Lease, "lease")
}

// allHave waits until all nodes have what the first one has now, and returns that.
func allHave(t *testing.T, c *lab.Cluster, want *consensusState) *consensusState {
	t.Helper()
	if want == nil {
		a, err := agreedAt(t.Context(), c.Node(2))
		must(t, err)
		want = &a
	}
	for _, n := range c.Nodes {
		must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to have what was agreed on", func(ctx context.Context) (bool, string) {
			got, err := agreedAt(ctx, n)
			return err == nil && reflect.DeepEqual(&got, want), fmt.Sprintf("%+v, %v; want %+v", got, err, want)
		}))
	}
	return want
}

// hasChangedOver reads the sidecars' logs.
func hasChangedOver(t *testing.T, c *lab.Cluster) bool {
	t.Helper()
	return slices.ContainsFunc(c.Nodes, func(n *lab.Node) bool {
		log, err := os.ReadFile(n.SidecarLog())
		must(t, err)
		return strings.Contains(string(log), "upgraded the Raft log format")
	})
}

func awaitChangeOver(t *testing.T, c *lab.Cluster) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the change-over", func(context.Context) (bool, string) { return hasChangedOver(t, c), "no sidecar has logged it" }))
}

// TestUpgradeUnderRebuilds: a group of 9dedbcf is updated node by node, each time while another
// copies. One goes back before the change-over, which comes in the middle of a
// rebuild; after it the primary's does, and a replica's.
func TestUpgradeUnderRebuilds(t *testing.T) {
	before := released(t, "9dedbcf")
	onEngines(t, func(t *testing.T, engine string) {
		c := upWith(t, lab.Options{Engine: engine, Binary: before, Set: map[string]string{"policy.cooldown": "1s", "donor.max_rate": "4MiB"}})
		stopLoad := underLoad(t, c)
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		cli(t, db1, 0, "pause", "--node", "db1", "--reason", "racks")
		cli(t, db1, 0, "config", "set", "scan.max_rate=77MiB")
		count := map[*lab.Node]int{}
		rebuild := func(n, from *lab.Node, meanwhile func()) {
			t.Helper()
			together(t, c)
			must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to begin", func(ctx context.Context) (bool, string) {
				out, said, code, err := n.Resilver(ctx, "rebuild", "--from", from.Name)
				return err == nil && code == 0, out + said
			}))
			copying(t, n)
			meanwhile()
			if self, err := n.Self(t.Context()); err != nil || self.Rebuild == nil {
				t.Fatalf("the rebuild has ended too soon to show anything: %v", err)
			}
			count[n]++
			healed(t, n, count[n])
			allHave(t, c, nil)
		}
		rebuild(db2, db3, func() { update(t, db1, binary) })
		rebuild(db3, db1, func() { update(t, db2, binary) })
		statusSays(t, db2, "waiting for db3: start or upgrade")
		renewSupervisor(t, db2)
		rebuild(db2, db3, func() { update(t, db1, before) })
		statusSays(t, db2, "waiting for db1, db3")
		rebuild(db3, db2, func() { update(t, db1, binary) })
		if hasChangedOver(t, c) {
			t.Fatal("changed over without db3")
		}
		rebuild(db2, db1, func() {
			update(t, db3, binary)
			awaitChangeOver(t, c)
		})

		const says = "the sidecar of db3 runs an older release that cannot read the cluster's Raft log: upgrade it"
		update(t, db1, before)
		statusSays(t, db1, "no leader of the group answers; nothing can be rebuilt; reached: db2, db3") // the older release's wording
		statusSays(t, db2, strings.Replace(says, "db3", "db1", 1))
		takesWrites(t, db1)
		update(t, db1, binary)
		update(t, db3, before)
		statusSays(t, db2, says)
		if code, said := resilver(t, db3, "pause", "--reason", "racks"); code == 0 || !strings.Contains(said, says) {
			t.Errorf("a pause there: %d, %s", code, said)
		}
		if code, said := resilver(t, db3, "rebuild"); code == 0 || !strings.Contains(said, "lease") {
			t.Errorf("a rebuild there: %d, %s", code, said)
		}
		breakIt(t, c, db2, "row-missing")
		if count[db2]++; healed(t, db2, count[db2]).Donor != db1.Name {
			t.Error("not copied from the one donor that is left")
		}
		update(t, db3, binary)
		renewSupervisor(t, db3)
		rebuild(db3, db2, func() {})

		if a := allHave(t, c, nil); len(a.History) != 7 || len(a.Lease.Pauses) != 1 || a.Lease.Breaker.Open {
			t.Errorf("%+v", a)
		}
		if _, out := resilver(t, db3, "config", "scan.max_rate"); !strings.Contains(out, "77MiB") {
			t.Errorf("what was set for all nodes: %s", out)
		}
		must(t, c.WaitRecorded(t.Context(), db1, time.Minute))
		oneAtATime(t, db3)
		stopLoad()
		equal(t, c)
	})
}

// laterKeys are those of the lab's configuration that the first releases do not know.
var laterKeys = regexp.MustCompile(`(?m)^(scan|repair):\n( .*\n)*|^ +former_primary:.*\n`)

// TestUpgradeOfWhatWasStored: all sidecars of a release are stopped, and this one starts on their files.
func TestUpgradeOfWhatWasStored(t *testing.T) {
	t.Parallel()
	for _, commit := range []string{"6f51567", "04993f3"} {
		t.Run(commit, func(t *testing.T) {
			c := upWith(t, lab.Options{Engine: lab.MySQL, Set: map[string]string{"policy.cooldown": "1s"}})
			stopAll := func(next string) {
				for _, n := range c.Nodes {
					must(t, n.StopSidecar(t.Context()))
					n.Install(next)
				}
			}
			stopAll(released(t, commit))
			for _, n := range c.Nodes {
				must(t, os.RemoveAll(filepath.Join(n.StateDir(), "raft")))
				must(t, os.Truncate(n.SidecarLog(), 0))
				conf, err := os.ReadFile(n.Config)
				must(t, err)
				must(t, os.WriteFile(n.Config, laterKeys.ReplaceAll(conf, nil), 0o644))
				must(t, n.StartSidecar())
			}
			breakIt(t, c, c.Node(2), "row-missing")
			healed(t, c.Node(2), 1)
			cli(t, c.Node(2), 0, "pause", "--node", "db1", "--reason", "racks")
			stored := allHave(t, c, nil)
			stopAll(binary)
			for _, n := range c.Nodes {
				must(t, n.StartSidecar())
			}
			awaitChangeOver(t, c)
			allHave(t, c, stored)
			breakIt(t, c, c.Node(2), "row-missing")
			healed(t, c.Node(2), 2)
			equal(t, c)
		})
	}
}
