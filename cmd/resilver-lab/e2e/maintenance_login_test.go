//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestMaintenanceLogin gives db2 its own debian.cnf. Doctor's command fixes a denied login, and every kind of rebuild
// keeps the login. The final comparison of the nodes proves that none of this created a GTID.
func TestMaintenanceLogin(t *testing.T) { onEngines(t, maintenanceLogin) }

const maintenancePassword = "Zq7hostXw2Lk9Tb4"

func maintenanceLogin(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.mode": "observe"})
	primary, n := c.Node(1), c.Node(2)
	configureReplicationAccount(t, c, n)
	restartSidecar(t, c, n)
	if found := maintenanceFindings(t, n); len(found) > 0 {
		t.Errorf("without a debian.cnf: %+v", found)
	}
	text := "[client]\nhost     = localhost\nuser     = debian-sys-maint\npassword = " + maintenancePassword + "\nsocket   = " + n.Socket + "\n"
	must(t, os.WriteFile(n.DebianConfig(), []byte(text), 0o600))

	rebuilds := 0
	rebuild := func(args ...string) model.Record {
		t.Helper()
		requireExitCode(t, n, 0, append([]string{"rebuild", "--override", "cooldown", "--override", "budget-node", "--override", "budget-cluster"}, args...)...)
		rebuilds++
		return awaitHealed(t, n, rebuilds)
	}
	keepsLogin := func(args ...string) {
		t.Helper()
		if r := rebuild(args...); r.Archive != nil || r.Extensions != nil && r.Extensions.Replaced != "" {
			t.Errorf("rebuild %v: archive %+v, from the donor %+v", args, r.Archive, r.Extensions)
		}
		checkMaintenanceLogin(t, n)
	}

	t.Log("only db2 has the account")
	runDoctorsFix(t, n)

	t.Log("the donors have another password")
	must(t, primary.ExecSQL(t.Context(), "CREATE USER IF NOT EXISTS "+debianAccount+" IDENTIFIED BY 'of the donor'", "GRANT ALL ON *.* TO "+debianAccount))
	awaitReplicas(t, c)
	keepsLogin("--wipe-first")

	t.Log("db2 is dead")
	awaitServerFactsSaved(t, n)
	damageAndKill(t, n)
	awaitDeadServerPlan(t, n)
	keepsLogin()

	t.Log("db2 is empty except for the package's account")
	must(t, n.ResetToEmptyServer(t.Context()))
	must(t, n.ExecUnlogged(t.Context(), "CREATE USER "+debianAccount))
	awaitProvisionable(t, n)
	keepsLogin("--provision")

	t.Log("the login cannot be kept, and the server validates passwords")
	must(t, primary.ExecSQL(t.Context(), "ALTER USER "+debianAccount+" ACCOUNT LOCK"))
	awaitReplicas(t, c)
	if r := rebuild(); r.Extensions == nil || !strings.Contains(r.Extensions.Replaced, "could not keep the login in "+n.DebianConfig()) {
		t.Errorf("the history does not report the locked account: %+v", r.Extensions)
	}
	must(t, n.ExecUnlogged(t.Context(), map[string]string{
		lab.MySQL: "INSTALL COMPONENT 'file://component_validate_password'", lab.MariaDB: "INSTALL SONAME 'simple_password_check'",
	}[engine]))
	runDoctorsFix(t, n)

	stateFiles, err := filepath.Glob(filepath.Join(n.StateDir(), "*.json"))
	must(t, err)
	for _, path := range append(stateFiles, n.SidecarLog(), n.SuperviseLog()) {
		if content, _ := os.ReadFile(path); strings.Contains(string(content), maintenancePassword) {
			t.Errorf("the password is in %s", path)
		}
	}
	must(t, primary.ExecSQL(t.Context(), "DROP USER "+debianAccount)) // the comparison includes accounts
	requireEqualData(t, c)
}

func awaitReplicas(t *testing.T, c *lab.Cluster) {
	t.Helper()
	executed, err := c.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes[1:] {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
	}
}

// awaitDeadServerPlan waits until only the lack of an operator's command, and the rate limits, block a rebuild.
func awaitDeadServerPlan(t *testing.T, n *lab.Node) {
	t.Helper()
	awaitClass(t, n, state.ClassUnreachable)
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to be found dead", func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		blocking := slices.DeleteFunc(model.Failing(plan.Guards), func(g model.Guard) bool {
			return slices.Contains([]string{"fixable-by-rebuild", "mode", "cooldown", "budget-node", "budget-cluster"}, g.ID)
		})
		return err == nil && len(blocking) == 0, fmt.Sprint(blocking, err)
	}))
}

func maintenanceFindings(t *testing.T, n *lab.Node) []admin.Finding {
	t.Helper()
	stdout, _, _, err := n.RunResilverOutput(t.Context(), "doctor", "-o", "json")
	must(t, err)
	if strings.Contains(stdout, maintenancePassword) {
		t.Error("doctor prints the password")
	}

	var output struct{ Findings []admin.Finding }
	must(t, json.Unmarshal([]byte(stdout), &output))
	return slices.DeleteFunc(output.Findings, func(f admin.Finding) bool { return f.ID != "maintenance-login" })
}

// serverClient returns a command for the server's command-line client. args[0] is its name, as an operator types it.
func serverClient(t *testing.T, n *lab.Node, args ...string) *exec.Cmd {
	t.Helper()
	server, err := lab.FindOrDownloadServer(t.Context(), n.Engine(), n.Series(), logWriter{t})
	must(t, err)
	return exec.CommandContext(t.Context(), filepath.Join(filepath.Dir(server.Client), args[0]), args[1:]...)
}

// checkMaintenanceLogin runs what logrotate runs, and checks that doctor agrees.
func checkMaintenanceLogin(t *testing.T, n *lab.Node) {
	t.Helper()
	if out, err := serverClient(t, n, n.Engine(), "--defaults-file="+n.DebianConfig(), "-e", "FLUSH LOCAL ERROR LOGS").CombinedOutput(); err != nil {
		t.Fatalf("the login in debian.cnf: %v: %s", err, out)
	}
	if found := maintenanceFindings(t, n); len(found) != 1 || !strings.Contains(found[0].Text, "can log in") {
		t.Errorf("doctor: %+v", found)
	}
}

// runDoctorsFix expects doctor's warning, and runs the pipeline that it prints.
func runDoctorsFix(t *testing.T, n *lab.Node) {
	t.Helper()
	found := maintenanceFindings(t, n)
	if len(found) != 1 || found[0].Verdict != admin.Warn {
		t.Fatalf("doctor does not warn: %+v", found)
	}
	t.Logf("%s: %s", found[0].Text, found[0].Hint)
	settings := func() map[string]string {
		rows, err := n.QueryRows(t.Context(), "SHOW GLOBAL VARIABLES WHERE Variable_name IN "+
			"('read_only', 'super_read_only', 'strict_password_validation', 'gtid_executed', 'gtid_binlog_state')")
		must(t, err)
		values := map[string]string{}
		for _, row := range rows {
			values[row["Variable_name"]] = row["Value"]
		}
		return values
	}
	before := settings()

	grants, client, _ := strings.Cut(strings.Split(found[0].Hint, "`")[1], " | ")
	script, stderr, code, err := n.RunResilverOutput(t.Context(), strings.Fields(grants)[1:]...)
	if err != nil || code != 0 || strings.Contains(script, maintenancePassword) {
		t.Fatalf("%s: exit code %d, %v: %s%s", grants, code, err, script, stderr)
	}
	cmd := serverClient(t, n, slices.Insert(strings.Fields(client), 1, "--no-defaults")...)
	cmd.Stdin = strings.NewReader(script)
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "ERROR") {
		t.Fatalf("%s: %v: %s", client, err, out)
	}

	if after := settings(); !maps.Equal(before, after) || after["read_only"] != "ON" {
		t.Errorf("the fix changed %v to %v", before, after)
	}
	checkMaintenanceLogin(t, n)
}
