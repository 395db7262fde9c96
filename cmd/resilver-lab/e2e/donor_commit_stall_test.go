//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// longestCommit returns the longest time that a client on the node waited for a commit while the function ran.
func longestCommit(t *testing.T, n *lab.Node, something func()) time.Duration {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	insert := func(int) string { return "INSERT INTO lab.timed (body) VALUES (REPEAT('x', 200))" }

	var commits ledger.Commits
	var client errgroup.Group
	client.Go(func() (err error) {
		commits, err = n.TimeCommits(ctx, time.Minute, insert)
		return err
	})
	func() {
		defer cancel()
		something()
	}()
	must(t, client.Wait())

	if len(commits) < 20 {
		t.Fatalf("only %d commits were timed", len(commits))
	}
	t.Logf("%d commits, the longest %s", len(commits), commits.LongestLatency().Round(time.Millisecond))
	return commits.LongestLatency()
}

// TestCloneBarelyDelaysDonorCommits clones the primary while a client commits on it. With its default options, the
// backup tool blocks commits for a second at its end; resilver's options must stay far below that. The best of several
// runs is compared, so that a busy machine does not decide the result.
func TestCloneBarelyDelaysDonorCommits(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"policy.cooldown": "1s", "donor.primary": "allowed"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db3.SetConfig(map[string]string{"node.donor": "false"}))
	restartSidecar(t, c, db3)
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE lab.timed (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, body CHAR(200) NOT NULL)"))

	byHand := longestCommit(t, db1, func() { runBackupToolWithDefaults(t, db1) })
	byHand = min(byHand, longestCommit(t, db1, func() { runBackupToolWithDefaults(t, db1) }))
	const most = 3
	for i := 1; ; i++ {
		injectFault(t, c, db2, "row-missing")
		ours := longestCommit(t, db1, func() {
			if r := awaitHealed(t, db2, i); r.Donor != db1.Name {
				t.Fatalf("healed from %s, want the primary", r.Donor)
			}
		})
		if 2*ours < byHand {
			t.Logf("longest commit %s in a rebuild, %s with the tool's own defaults", ours, byHand)
			break
		}
		if i == most {
			t.Fatalf("longest commit %s in a rebuild, %s with the tool's own defaults: want less than half", ours, byHand)
		}
	}
	requireEqualData(t, c)
}

// runBackupToolWithDefaults runs the backup tool as an operator would, and discards its output.
func runBackupToolWithDefaults(t *testing.T, n *lab.Node) {
	t.Helper()
	server, err := lab.FindOrDownloadServer(t.Context(), n.Engine(), "", logWriter{t})
	must(t, err)
	me, err := user.Current()
	must(t, err)
	var said strings.Builder
	cmd := exec.CommandContext(t.Context(), filepath.Join(filepath.Dir(server.Mysqld), "mariadb-backup"), "--defaults-file="+n.OptionFile(),
		"--backup", "--stream=mbstream", "--socket="+n.Socket, "--user="+me.Username, "--target-dir="+t.TempDir())
	cmd.Stderr = &said // its output goes to /dev/null
	if err := cmd.Run(); err != nil || !strings.Contains(said.String(), "completed OK!") {
		t.Fatal(fmt.Errorf("mariadb-backup by hand: %w\n%s", err, said.String()))
	}
}
