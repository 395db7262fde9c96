//go:build proof

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// TestEveryFailoverStateRecovers checks that the cluster recovers from every state between two primaries, automatically
// or by the commands that `status` names. Every lost row must be in an archive.
func TestEveryFailoverStateRecovers(t *testing.T) { onEngines(t, failoverStates) }

func failoverStates(t *testing.T, engine string) {
	for _, state := range lab.FailoverStates() {
		t.Run(state.Name, func(t *testing.T) {
			t.Parallel()
			recoverFromState(t, engine, state.Name)
		})
	}
}

const (
	maxAdvisedCommands = 3
	// operatorPatience is how long advice must stay before the test follows it. That is longer than a new primary
	// waits for its first replica.
	operatorPatience = 25 * time.Second
	// recoveryDeadline leaves room for a clone on a busy machine, and for the replica to catch up afterwards.
	recoveryDeadline = 6 * time.Minute
)

func recoverFromState(t *testing.T, engine, state string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: map[string]string{"policy.cooldown": "1s", "repair.max_rows": "1000",
		"policy.budget.node_per_day": "100", "policy.budget.cluster_per_hour": "100"}})
	stopLoad := startLoad(t, c)
	did, err := c.SetUpFailoverState(t.Context(), state)
	must(t, err)
	t.Log(did)
	begin := time.Now()
	for _, n := range c.Nodes {
		must(t, n.StartServer(t.Context()))
	}
	var taken []hintCommand
	for {
		next := awaitHealthyOrAdvice(t, c, taken)
		if next == nil {
			break
		}
		if len(taken) == maxAdvisedCommands {
			t.Fatalf("%s on %s: not whole after %v; status says %s", state, engine, taken, statusText(t.Context(), c))
		}
		next.run(t, c)
		taken = append(taken, *next)
	}
	t.Logf("%s on %s: whole after %.0f s, by %v", state, engine, time.Since(begin).Seconds(), taken)
	stopLoad()
	requireEqualExceptArchived(t, c)
}

// hintCommand is a command that `status` advises, and the node on which to run it.
type hintCommand struct{ node, command string }

// awaitHealthyOrAdvice waits until the cluster is healthy and returns nil, or until `status` has advised a command for
// as long as an operator would wait.
func awaitHealthyOrAdvice(t *testing.T, c *lab.Cluster, taken []hintCommand) *hintCommand {
	t.Helper()
	var named *hintCommand
	var since time.Time
	err := lab.Poll(t.Context(), recoveryDeadline, time.Second, "the cluster to be whole, or a cure to be named", func(ctx context.Context) (bool, string) {
		s, err := c.Node(1).Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		if hasOnePrimary(ctx, c, &s) {
			named = nil
			return true, ""
		}
		next := nextAdvice(&s, taken)
		if next == nil || named == nil || *next != *named {
			named, since = next, time.Now()
		}
		return named != nil && time.Since(since) > operatorPatience, statusText(ctx, c)
	})
	must(t, err)
	return named
}

// hasOnePrimary reports whether one server is writable, all others replicate from it, and no node reports a problem.
func hasOnePrimary(ctx context.Context, c *lab.Cluster, s *admin.Status) bool {
	primary, err := c.Primary(ctx)
	if err != nil || s.Writes == nil || s.Writes.Node != primary.Name || s.Writes.Reason != "" || len(s.Nodes) != len(c.Nodes) {
		return false
	}
	for _, seen := range s.Nodes {
		n, err := c.NodeNamed(seen.Name)
		if err != nil || seen.Health != state.HealthHealthy || seen.Reason != "" {
			return false
		}
		if n == primary {
			continue
		}
		if ok, _ := n.IsReplicating(ctx); !ok || seen.Source != primary.Name {
			return false
		}
	}
	return true
}

var (
	// commandText matches a command and its host, if named, but not a setting such as `policy.errant: archive`.
	commandText = regexp.MustCompile("`(resilver [^`]+|[A-Z]+ [^`]+)`(?: on (db\\d))?")
	nodeName    = regexp.MustCompile(`\bdb\d\b`)
)

// nextAdvice returns the first advised command that has not been run yet, or else the first one. Commands that override
// a guard come last.
func nextAdvice(s *admin.Status, taken []hintCommand) *hintCommand {
	if slices.ContainsFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Rebuild != nil }) {
		return nil // one after the other
	}
	var all []hintCommand
	add := func(there string, text string) {
		if m := commandText.FindStringSubmatch(text); m != nil {
			all = append(all, hintCommand{cmp.Or(m[2], there), m[1]})
		}
	}
	if w := s.Writes; w != nil {
		add(nodeName.FindString(w.Reason), w.Hint)
	}
	for _, n := range s.Nodes {
		add(n.Name, n.Hint)
	}
	if len(all) == 0 {
		return nil
	}
	last := func(c hintCommand) int {
		switch {
		case strings.Contains(c.command, "--override"):
			return 2
		case slices.Contains(taken, c):
			return 1
		}
		return 0
	}
	first := slices.MinFunc(all, func(a, b hintCommand) int { return cmp.Compare(last(a), last(b)) })
	return &first
}

// run runs the command as an operator would. A refusal is only logged, so that the next command can be tried.
func (cu hintCommand) run(t *testing.T, c *lab.Cluster) {
	t.Helper()
	t.Logf("status says %s", statusText(t.Context(), c))
	n, err := c.NodeNamed(cu.node)
	must(t, err)
	args, ok := strings.CutPrefix(cu.command, "resilver ")
	if !ok {
		must(t, n.ExecSQL(t.Context(), cu.command))
		if strings.HasSuffix(cu.command, "read_only=ON") {
			killLoadSession(t, n)
		}
		return
	}
	code, out := runResilver(t, n, strings.Fields(args)...)
	if m := sequenceTooLowRefusal.FindStringSubmatch(out); code != 0 && m != nil {
		primary, err := c.Primary(t.Context())
		must(t, err)
		lacking, err := strconv.Atoi(m[1])
		must(t, err)
		must(t, primary.ExecSQL(t.Context(), slices.Repeat([]string{"FLUSH QUERY CACHE"}, lacking)...))
		code, out = runResilver(t, n, strings.Fields(args)...)
	}
	if code != 0 {
		t.Logf("%v: exit code %d: %s", cu, code, out)
	}
}

// sequenceTooLowRefusal matches MariaDB's refusal while the primary's sequence number is below this node's, and its
// fix.
var sequenceTooLowRefusal = regexp.MustCompile("once the primary has written (\\d+) more .* run `FLUSH QUERY CACHE`")

// killLoadSession makes the load look for the primary again. It connects as root, which MariaDB's read_only does not
// block.
func killLoadSession(t *testing.T, n *lab.Node) {
	t.Helper()
	sessions, err := n.QueryRows(t.Context(), "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = SUBSTRING_INDEX(USER(), '@', 1) AND ID <> CONNECTION_ID()")
	must(t, err)
	for _, s := range sessions {
		_ = n.ExecSQL(t.Context(), "KILL "+s["ID"]) // it may have ended, or be the one that asks now
	}
}

func (cu hintCommand) String() string { return cu.command + " on " + cu.node }

// statusText returns the problems that `status` reports.
func statusText(ctx context.Context, c *lab.Cluster) string {
	s, err := c.Node(1).Status(ctx)
	if err != nil {
		return err.Error()
	}
	var text strings.Builder
	if w := s.Writes; w != nil {
		fmt.Fprintf(&text, "writes: %s; %s -> %s", w.Node, w.Reason, w.Hint)
	}
	for _, n := range s.Nodes {
		fmt.Fprintf(&text, "\n  %s: %s of %q, %s, %s: %s -> %s", n.Name, n.Role, n.Source, n.Health, n.Reason, n.Detail, n.Hint)
	}
	return text.String()
}

// requireEqualExceptArchived checks that all nodes have the same data, and that every missing acknowledged row is in an
// archive.
func requireEqualExceptArchived(t *testing.T, c *lab.Cluster) {
	t.Helper()
	all, err := c.Node(1).RebuildHistory(t.Context())
	must(t, err)
	archived := 0
	for _, r := range all {
		if r.Archive != nil {
			archived += r.Archive.Transactions
		}
	}
	res, err := c.CheckData(t.Context(), time.Minute)
	must(t, err)
	for _, d := range res.Differences {
		var node string
		var lacks, rows int
		if _, err := fmt.Sscanf(d, "%s lacks %d of %d acknowledged rows", &node, &lacks, &rows); err != nil || lacks > archived {
			t.Errorf("%s; %d transactions are archived", d, archived)
		}
	}
}

// TestReplicaDownDuringRejoin checks that a replica that is down while the former primary rejoins does not remain
// attached to that node.
func TestReplicaDownDuringRejoin(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWith(t, lab.Options{Engine: engine, DataMB: 2})
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		must(t, c.WaitRecordedAsPrimary(t.Context(), db1, time.Minute))
		awaitReplicasCaughtUp(t, c)

		must(t, db3.StopServer(t.Context()))
		must(t, db1.StopServer(t.Context()))
		promoteLikeFailoverTool(t, db2)
		must(t, c.WaitRecordedAsPrimary(t.Context(), db2, time.Minute))

		must(t, db1.StartServer(t.Context()))
		must(t, db1.WaitReplicating(t.Context(), time.Minute))
		must(t, db3.StartServer(t.Context()))

		must(t, lab.WaitFor(t.Context(), time.Minute, "all replicas to replicate from db2", func(ctx context.Context) (bool, string) {
			s, err := db1.Status(ctx)
			return err == nil && hasOnePrimary(ctx, c, &s), statusText(ctx, c)
		}))
		requireEqualData(t, c)
	})
}
