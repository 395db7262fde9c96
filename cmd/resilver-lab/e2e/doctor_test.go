package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// examined: `doctor` finds nothing to mend in a healthy cluster. A right that the
// sidecar's account lacks is found, and ended by the very statements that it names.
func examined(t *testing.T, c *lab.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		if found := doctor(t, n, 0); len(found) > 0 {
			t.Errorf("%s is healthy, and found are %+v", n.Name, found)
		}
		letInEverywhere(t, n)
	}
	must(t, c.Node(1).SQL(t.Context(), "REVOKE TRIGGER ON *.* FROM resilver@localhost"))
	executed, err := c.Node(1).Executed(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
		found := doctor(t, n, 1)
		i := slices.IndexFunc(found, func(f admin.Finding) bool { return f.ID == "rights" })
		if i < 0 || !strings.Contains(found[i].Text, "lacks TRIGGER on *.*") {
			t.Fatalf("%s lacks a right, and found are %+v", n.Name, found)
		}
		_, cure, _ := strings.Cut(strings.TrimSuffix(found[i].Hint, ";"), "run as the database root user on "+n.Name+": ")
		must(t, n.SQL(t.Context(), strings.Split(cure, "; ")...))
	}
	for _, n := range c.Nodes {
		if found := doctor(t, n, 0); len(found) > 0 {
			t.Errorf("after the cure found are %+v", found)
		}
	}
}

// accountsDiffer: one run of `doctor` names a replica whose replication account was changed
// alone, though it runs there, and one that has lost it. The cure that it names ends both.
func accountsDiffer(t *testing.T, c *lab.Cluster) {
	t.Helper()
	const account = "repl@'%'"
	must(t, c.Node(2).Alone(t.Context(), "ALTER USER "+account+" IDENTIFIED BY 'another'"))
	must(t, c.Node(3).Alone(t.Context(), "DROP USER "+account))
	found := slices.DeleteFunc(ofAccount(t, c.Node(2)), func(f admin.Finding) bool { return f.Verdict != admin.Warn })
	if len(found) != 2 || found[0].Node != "db2" || found[1].Node != "db3" {
		t.Fatalf("found are %+v", found)
	}
	for _, f := range found {
		if t.Log(f.Text); !strings.Contains(f.Text, "refuses the account repl") {
			t.Errorf("found is %+v", f)
		}
	}
	password, err := os.ReadFile(filepath.Join(c.Dir, "repl.password"))
	must(t, err)
	_, cure, _ := strings.Cut(found[0].Hint, "(the change replicates): ")
	cure = strings.NewReplacer("BY …", "BY '"+strings.TrimSpace(string(password))+"'", "…", account).Replace(cure)
	must(t, c.Node(1).SQL(t.Context(), strings.Split(cure, "; ")...))
	executed, err := c.Node(1).Executed(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
	}
	letInEverywhere(t, c.Node(2))
}

func letInEverywhere(t *testing.T, n *lab.Node) {
	t.Helper()
	if found := ofAccount(t, n); len(found) != 1 || !strings.HasSuffix(found[0].Text, "can log in to db1, db2 and db3") {
		t.Errorf("%s finds %+v", n.Name, found)
	}
}

// ofAccount is what `doctor` says of the replication account, whatever else it finds.
func ofAccount(t *testing.T, n *lab.Node) []admin.Finding {
	t.Helper()
	stdout, _, _, err := n.Resilver(t.Context(), "doctor", "-o", "json")
	must(t, err)
	var said admin.Doctor
	must(t, json.Unmarshal([]byte(stdout), &said))
	return slices.DeleteFunc(said.Findings, func(f admin.Finding) bool { return f.ID != "replication-account" })
}

// doctor is what `doctor` finds to mend.
func doctor(t *testing.T, n *lab.Node, code int) []admin.Finding {
	t.Helper()
	stdout, stderr, got, err := n.Resilver(t.Context(), "doctor", "-o", "json")
	must(t, err)
	var said struct {
		Node     string
		OK       bool
		Findings []admin.Finding
	}
	must(t, json.Unmarshal([]byte(stdout), &said))
	if got != code || said.OK != (code == 0) || said.Node != n.Name || len(said.Findings) < 10 {
		t.Errorf("%s: exit code %d, want %d: %s%s", n.Name, got, code, stdout, stderr)
	}
	return slices.DeleteFunc(said.Findings, func(f admin.Finding) bool { return f.Verdict != model.Fail })
}
