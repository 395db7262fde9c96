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

// checkDoctor checks that `doctor` finds nothing in a healthy cluster, that it finds a missing privilege of the
// sidecar's account, and that its statements fix that.
func checkDoctor(t *testing.T, c *lab.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		if found := doctorProblems(t, n, 0); len(found) > 0 {
			t.Errorf("%s is healthy, and found are %+v", n.Name, found)
		}
		awaitAccountAccepted(t, n)
	}
	must(t, c.Node(1).ExecSQL(t.Context(), "REVOKE TRIGGER ON *.* FROM resilver@localhost"))
	executed, err := c.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
		found := doctorProblems(t, n, 1)
		i := slices.IndexFunc(found, func(f admin.Finding) bool { return f.ID == "rights" })
		if i < 0 || !strings.Contains(found[i].Text, "lacks TRIGGER on *.*") {
			t.Fatalf("%s lacks a right, and found are %+v", n.Name, found)
		}
		_, cure, _ := strings.Cut(strings.TrimSuffix(found[i].Hint, ";"), "run as the database root user on "+n.Name+": ")
		must(t, n.ExecSQL(t.Context(), strings.Split(cure, "; ")...))
	}
	for _, n := range c.Nodes {
		if found := doctorProblems(t, n, 0); len(found) > 0 {
			t.Errorf("after the cure found are %+v", found)
		}
	}
}

// checkDoctorFindsDifferingAccounts checks that one run names a replica whose replication account was changed locally,
// although it still replicates, and one that has lost the account. The advised fix must correct both.
func checkDoctorFindsDifferingAccounts(t *testing.T, c *lab.Cluster) {
	t.Helper()
	const account = "repl@'%'"
	must(t, c.Node(2).ExecUnlogged(t.Context(), "ALTER USER "+account+" IDENTIFIED BY 'another'"))
	must(t, c.Node(3).ExecUnlogged(t.Context(), "DROP USER "+account))
	found := slices.DeleteFunc(accountFindings(t, c.Node(2)), func(f admin.Finding) bool { return f.Verdict != admin.Warn })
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
	must(t, c.Node(1).ExecSQL(t.Context(), strings.Split(cure, "; ")...))
	executed, err := c.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
	}
	awaitAccountAccepted(t, c.Node(2))
}

func awaitAccountAccepted(t *testing.T, n *lab.Node) {
	t.Helper()
	if found := accountFindings(t, n); len(found) != 1 || !strings.HasSuffix(found[0].Text, "can log in to db1, db2 and db3") {
		t.Errorf("%s finds %+v", n.Name, found)
	}
}

// accountFindings returns the findings of `doctor` about the replication account.
func accountFindings(t *testing.T, n *lab.Node) []admin.Finding {
	t.Helper()
	stdout, _, _, err := n.RunResilverOutput(t.Context(), "doctor", "-o", "json")
	must(t, err)
	var said admin.Doctor
	must(t, json.Unmarshal([]byte(stdout), &said))
	return slices.DeleteFunc(said.Findings, func(f admin.Finding) bool { return f.ID != "replication-account" })
}

// doctorProblems returns the findings of `doctor` that need a fix.
func doctorProblems(t *testing.T, n *lab.Node, code int) []admin.Finding {
	t.Helper()
	stdout, stderr, got, err := n.RunResilverOutput(t.Context(), "doctor", "-o", "json")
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
