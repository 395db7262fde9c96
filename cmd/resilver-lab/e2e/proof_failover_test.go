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

// TestFailoverStates: every state between two primaries ends. The cluster is whole again by
// itself, or by the commands that `status` names, and no row is lost that is in no archive.
func TestFailoverStates(t *testing.T) { onEngines(t, failoverStates) }

func failoverStates(t *testing.T, engine string) {
	for _, state := range lab.FailoverStates() {
		t.Run(state.Name, func(t *testing.T) {
			t.Parallel()
			stateEnds(t, engine, state.Name)
		})
	}
}

const (
	mostCures = 3
	// patience is how long a person lets a cure stand there before taking it: longer than a
	// new primary without a replica is waited for.
	patience = 25 * time.Second
)

func stateEnds(t *testing.T, engine, state string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, Set: map[string]string{"policy.cooldown": "1s", "repair.max_rows": "1000",
		"policy.budget.node_per_day": "100", "policy.budget.cluster_per_hour": "100"}})
	stopLoad := underLoad(t, c)
	did, err := c.Failover(t.Context(), state)
	must(t, err)
	t.Log(did)
	begin := time.Now()
	for _, n := range c.Nodes {
		must(t, n.StartServer(t.Context()))
	}
	var taken []hintCommand
	for {
		next := wholeOrCure(t, c, taken)
		if next == nil {
			break
		}
		if len(taken) == mostCures {
			t.Fatalf("%s on %s: not whole after %v; status says %s", state, engine, taken, statusText(t.Context(), c))
		}
		next.take(t, c)
		taken = append(taken, *next)
	}
	t.Logf("%s on %s: whole after %.0f s, by %v", state, engine, time.Since(begin).Seconds(), taken)
	stopLoad()
	equalButArchived(t, c)
}

// hintCommand is a command that `status` names, and the node that it is for.
type hintCommand struct{ node, command string }

// wholeOrCure waits until the cluster is whole, or until a command has stood in `status`
// for as long as a person's patience.
func wholeOrCure(t *testing.T, c *lab.Cluster, taken []hintCommand) *hintCommand {
	t.Helper()
	var named *hintCommand
	var since time.Time
	err := lab.Poll(t.Context(), 2*time.Minute, time.Second, "the cluster to be whole, or a cure to be named", func(ctx context.Context) (bool, string) {
		s, err := c.Node(1).Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		if oneLeads(ctx, c, &s) {
			named = nil
			return true, ""
		}
		next := cureIn(&s, taken)
		if next == nil || named == nil || *next != *named {
			named, since = next, time.Now()
		}
		return named != nil && time.Since(since) > patience, statusText(ctx, c)
	})
	must(t, err)
	return named
}

// oneLeads: one server is open, all others replicate from it, and nobody has anything to say.
func oneLeads(ctx context.Context, c *lab.Cluster, s *admin.Status) bool {
	primary, err := c.Primary(ctx)
	if err != nil || s.Writes == nil || s.Writes.Node != primary.Name || s.Writes.Reason != "" || len(s.Nodes) != len(c.Nodes) {
		return false
	}
	for _, seen := range s.Nodes {
		n, err := c.Named(seen.Name)
		if err != nil || seen.Health != state.HealthHealthy || seen.Reason != "" {
			return false
		}
		if n == primary {
			continue
		}
		if ok, _ := n.Replicating(ctx); !ok || seen.Source != primary.Name {
			return false
		}
	}
	return true
}

var (
	// Not a setting, as `policy.errant: archive`. It is for the node that the text is about, or names one.
	commandText = regexp.MustCompile("`(resilver [^`]+|[A-Z]+ [^`]+)`(?: on (db\\d))?")
	nodeName    = regexp.MustCompile(`\bdb\d\b`)
)

// cureIn is the first command of a status that was not taken yet, or else the first. One
// that overrides a guard comes last.
func cureIn(s *admin.Status, taken []hintCommand) *hintCommand {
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

// take runs it as a person would. What is refused is told, and the next one taken.
func (cu hintCommand) take(t *testing.T, c *lab.Cluster) {
	t.Helper()
	t.Logf("status says %s", statusText(t.Context(), c))
	n, err := c.Named(cu.node)
	must(t, err)
	args, ok := strings.CutPrefix(cu.command, "resilver ")
	if !ok {
		must(t, n.SQL(t.Context(), cu.command))
		if strings.HasSuffix(cu.command, "read_only=ON") {
			endLoadSession(t, n)
		}
		return
	}
	code, out := resilver(t, n, strings.Fields(args)...)
	if m := numbersLacking.FindStringSubmatch(out); code != 0 && m != nil {
		primary, err := c.Primary(t.Context())
		must(t, err)
		lacking, err := strconv.Atoi(m[1])
		must(t, err)
		must(t, primary.SQL(t.Context(), slices.Repeat([]string{"FLUSH QUERY CACHE"}, lacking)...))
		code, out = resilver(t, n, strings.Fields(args)...)
	}
	if code != 0 {
		t.Logf("%v: exit code %d: %s", cu, code, out)
	}
}

// numbersLacking is MariaDB's refusal until the primary has numbered as far as this node, with its cure.
var numbersLacking = regexp.MustCompile("once the primary has written (\\d+) more .* run `FLUSH QUERY CACHE`")

// endLoadSession has the load look for the primary anew. It is root, whom MariaDB's read_only does
// not refuse as it does an application.
func endLoadSession(t *testing.T, n *lab.Node) {
	t.Helper()
	sessions, err := n.Rows(t.Context(), "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = SUBSTRING_INDEX(USER(), '@', 1) AND ID <> CONNECTION_ID()")
	must(t, err)
	for _, s := range sessions {
		_ = n.SQL(t.Context(), "KILL "+s["ID"]) // it may have ended, or be the one that asks now
	}
}

func (cu hintCommand) String() string { return cu.command + " on " + cu.node }

// statusText is what `status` has to say of the cluster.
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

// equalButArchived: all nodes hold the same, and every acknowledged row that they lack is
// in an archive.
func equalButArchived(t *testing.T, c *lab.Cluster) {
	t.Helper()
	all, err := c.Node(1).History(t.Context())
	must(t, err)
	archived := 0
	for _, r := range all {
		if r.Archive != nil {
			archived += r.Archive.Transactions
		}
	}
	res, err := c.Check(t.Context(), time.Minute)
	must(t, err)
	for _, d := range res.Differences {
		var node string
		var lacks, rows int
		if _, err := fmt.Sscanf(d, "%s lacks %d of %d acknowledged rows", &node, &lacks, &rows); err != nil || lacks > archived {
			t.Errorf("%s; %d transactions are archived", d, archived)
		}
	}
}

// TestReplicaDownDuringRejoin: a replica whose server is down while the old primary rejoins must not
// stay behind as a replica of that one.
func TestReplicaDownDuringRejoin(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWith(t, lab.Options{Engine: engine, DataMB: 2})
		db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
		must(t, c.WaitRecorded(t.Context(), db1, time.Minute))
		caughtUp(t, c)

		must(t, db3.StopServer(t.Context()))
		must(t, db1.StopServer(t.Context()))
		takeOver(t, db2)
		must(t, c.WaitRecorded(t.Context(), db2, time.Minute))

		must(t, db1.StartServer(t.Context()))
		must(t, db1.WaitReplicating(t.Context(), time.Minute))
		must(t, db3.StartServer(t.Context()))

		must(t, lab.WaitFor(t.Context(), time.Minute, "all replicas to replicate from db2", func(ctx context.Context) (bool, string) {
			s, err := db1.Status(ctx)
			return err == nil && oneLeads(ctx, c, &s), statusText(ctx, c)
		}))
		equal(t, c)
	})
}
