//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/store/storetest"
)

// TestFailoverWhileTheStoreHangs promotes a replica that has an upload open on a hung mount.
func TestFailoverWhileTheStoreHangs(t *testing.T) {
	t.Parallel()
	mount := storetest.StartMount(t)
	calls := filepath.Join(t.TempDir(), "hook.log")
	r := incident{clients: 1, loopback: true, policy: map[string]string{
		"backup.store": mount.Dir,
		"node.on_role": fmt.Sprintf(`[/bin/sh, -c, 'echo "$RESILVER_NODE $1" >> %s', hook]`, calls),
	}}.start(t, lab.MariaDB)
	defer mount.Resume()

	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, r.db2, "keep.uploading=wait:"+gate)
	awaitMembership(t, r.Cluster)
	r.awaitFullProtection()
	r.command(r.db2, "backup")
	awaitGateReached(t, gate)
	r.awaitFullProtection()
	mount.Hang()
	must(t, os.WriteFile(gate, nil, 0o644))

	must(t, r.db1.KillAll())
	primary := r.awaitCommits(true)
	r.awaitLease(primary)
	t.Logf("%s was promoted", primary.Name)

	want := r.db2.Name + " primary"
	if primary != r.db2 { // both replicas were candidates
		r.command(r.db2, "switch", r.db2.Name)
		r.awaitLease(r.db2)
	}
	must(t, lab.WaitFor(r.ctx, time.Minute, "the hook on "+r.db2.Name, func(context.Context) (bool, string) {
		text, _ := os.ReadFile(calls)
		return strings.Contains(string(text), want), string(text)
	}))
}
