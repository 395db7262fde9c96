//go:build proof

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
)

// TestNodeWithoutRecipientsWritesNoPlainText takes backup.age.recipients from one node, then from all, and then turns
// encryption off on purpose.
func TestNodeWithoutRecipientsWritesNoPlainText(t *testing.T) {
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // the kind that distributions' age-keygen makes
	must(t, err)
	c := upWithArchive(t, lab.Options{Engine: lab.MariaDB}, map[string]string{
		"backup.age.recipients": "[" + identity.Recipient().String() + "]",
		"policy.failover":       "never", // the primary's sidecar is restarted
	})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	c.createNotes(t)

	configure := func(key, value string, nodes ...*lab.Node) {
		for _, n := range nodes {
			must(t, n.SetConfig(map[string]string{key: value}))
			restartSidecar(t, c.Cluster, n)
		}
	}
	plainFiles := func() []string {
		files, err := filepath.Glob(c.store + "/*/*.zst")
		must(t, err)
		return files
	}
	awaitVerdict := func(want string) {
		t.Helper()
		must(t, lab.WaitFor(t.Context(), 45*time.Second, "the verdict "+want, func(ctx context.Context) (bool, string) {
			s, err := db1.Status(ctx)
			return strings.Contains(s.Verdict.Summary, want), fmt.Sprint(s.Verdict.Summary, err)
		}))
	}

	configure("backup.age.recipients", "[]", db3)
	requireOutput(t, db3, "backup.age.recipients is not set on db3", "backup", "--follow")
	awaitVerdict("backup.age.recipients differs")
	for _, command := range []string{"status", "doctor"} {
		requireOutput(t, db1, "set on db1, db2; not set on db3", command)
	}

	// Only the store still shows that the cluster encrypts.
	configure("backup.age.recipients", "[]", db1, db2)
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (1, 'secret')"))
	awaitArchive(t, db1, "the refusal to archive", hasNotice("has encrypted"))
	requireOutput(t, db3, "has encrypted", "backup", "--follow")
	requireOutput(t, db3, "backup.age.allow_plaintext", "doctor")
	if files := plainFiles(); len(files) > 0 {
		t.Fatalf("the store has plain text: %v", files)
	}

	configure("backup.age.allow_plaintext", "true", db1, db2, db3)
	requireFirstTimeline(t, c.awaitArchived(t))
	awaitVerdict(strings.ToUpper(string(admin.ClusterHealthy)))
	requireExitCode(t, db3, 0, "backup", "--follow")
	if files := strings.Join(plainFiles(), " "); !strings.Contains(files, "data.tar.zst") || !strings.Contains(files, ".binlog.zst") {
		t.Errorf("the plain files are %s", files)
	}
}
