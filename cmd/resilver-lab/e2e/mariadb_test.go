//go:build proof

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestMariaDBDonorWithPartialBackupOptionsIsSkipped gives the best donor an option group for nightly backups that
// excludes a database. It is skipped with a reason, and the clone from another donor is complete.
func TestMariaDBDonorWithPartialBackupOptionsIsSkipped(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"policy.mode": "observe"})
	n, donor := c.Node(2), c.Node(3)
	before := identityOf(t, n)
	text, err := os.ReadFile(donor.OptionFile())
	must(t, err)
	must(t, os.WriteFile(donor.OptionFile(), append(text, "\n[mariabackup]\ndatabases-exclude=lab\n"...), 0o644))
	injectFault(t, c, n, "row-missing")
	awaitRefusal(t, n, "mode", time.Minute)
	plan, err := n.Plan(t.Context())
	must(t, err)
	for _, d := range plan.Donors {
		if fit := d.Name != donor.Name; d.Eligible != fit || !fit && !strings.Contains(strings.Join(d.Reasons, " "), "--databases-exclude") {
			t.Errorf("donor %s fits: %t, because %v", d.Name, d.Eligible, d.Reasons)
		}
	}
	if code, said := runResilver(t, n, "rebuild", "--from", donor.Name); code != 3 || !strings.Contains(said, "--databases-exclude") {
		t.Errorf("rebuild --from %s: exit code %d: %s", donor.Name, code, said)
	}
	must(t, n.SetConfig(map[string]string{"policy.mode": "heal"}))
	restartSidecar(t, c, n)
	if r := awaitHealed(t, n, 1); r.Donor != "db1" {
		t.Errorf("healed from %s, want db1", r.Donor)
	}
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}

// TestMariaDBTwoDomains lets the primary write in two GTID domains. Clones of a replica and of the primary must resume
// in both.
func TestMariaDBTwoDomains(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"policy.mode": "observe", "policy.cooldown": "1s"})
	primary, n := c.Node(1), c.Node(2)
	inDomain := func(id string) {
		t.Helper()
		must(t, primary.ExecSQL(t.Context(), "SET SESSION gtid_domain_id="+id, "INSERT INTO lab.faults (note) VALUES ('domain "+id+"')"))
	}
	stopLoad := startLoad(t, c)
	inDomain("7")
	for i, donor := range []string{"db3", "db1"} {
		before := identityOf(t, n)
		inDomain("7")
		injectFault(t, c, n, "row-missing")
		awaitClass(t, n, state.ClassDivergent)
		inDomain("7")
		requireExitCode(t, n, 0, "rebuild", "--from", donor)
		if r := awaitHealed(t, n, i+1); r.Donor != donor {
			t.Errorf("healed from %s, want %s", r.Donor, donor)
		}
		before.requirePreserved(t, n)
		inDomain("7")
		inDomain("8")
		executed, err := primary.ExecutedGTIDs(t.Context())
		must(t, err)
		if strings.Count(executed, ",") != 2 {
			t.Errorf("the primary is at %s: want three domains", executed)
		}
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
	}
	stopLoad()
	requireEqualData(t, c)
}
