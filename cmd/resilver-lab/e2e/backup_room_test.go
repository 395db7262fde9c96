//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
)

// TestOldDatadirInTheWayOfBackups has a replica rebuilt on a disk with room for two copies of the data. The status must
// name the old datadir before the next backup is due, with a command after which that backup works.
func TestOldDatadirInTheWayOfBackups(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Fatal("only root can mount a small file system to fill")
	}
	for keepLast, says := range map[bool]string{true: "set `quarantine.keep_last: false`", false: "resilver removes it"} {
		t.Run("keep_last="+strconv.FormatBool(keepLast), func(t *testing.T) { oldDatadirInTheWay(t, keepLast, says) })
	}
}

func oldDatadirInTheWay(t *testing.T, keepLast bool, says string) {
	disk := mountSmallDisk(t, "1g")
	inHalfADay := time.Now().UTC().Add(12*time.Hour).Format("4 15") + " * * *"
	c := upOn(t, lab.MariaDB, map[string]string{
		"backup.store": t.TempDir(), "backup.schedule": inHalfADay, "quarantine.keep_last": strconv.FormatBool(keepLast),
	})
	n := c.Node(2)
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	moveToDisk(t, n.Datadir, disk)
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	awaitHealthyStatus(t, n)
	leaveRoomForOneClone(t, n, disk)

	injectFault(t, c, n, "purged")
	old := filepath.Join(disk, "data.resilver", "old", awaitHealed(t, n, 1).ID)
	var notice string
	awaitBackupStatus(t, c, "the old datadir to be named", func(s *admin.BackupStatus) bool {
		if len(s.Notices) > 0 {
			notice = s.Notices[0].Text
		}
		return len(s.Notices) == 1 && strings.HasPrefix(notice, n.Name+": ") && strings.Contains(notice, old)
	})
	requireOutput(t, c.Node(1), says, "status")
	requireOutput(t, c.Node(1), "HEALTHY", "status") // db3 can take the backup

	command := regexp.MustCompile("`rm -rf ([^`]+)`").FindStringSubmatch(notice)
	if command == nil || command[1] != old {
		t.Fatalf("the notice has no command that deletes %s: %s", old, notice)
	}
	must(t, os.RemoveAll(old))
	awaitBackupStatus(t, c, "the notice to disappear", func(s *admin.BackupStatus) bool { return len(s.Notices) == 0 })
	requireExitCode(t, n, 0, "backup", "--follow")
}

// leaveRoomForOneClone fills the disk up to a little more than what the safety check asks for.
func leaveRoomForOneClone(t *testing.T, n *lab.Node, disk string) {
	t.Helper()
	stdout, _, _, err := n.RunResilverOutput(t.Context(), "plan", "--all")
	must(t, err)
	match := regexp.MustCompile(`at least ([\d.]+) MiB`).FindStringSubmatch(stdout)
	if match == nil {
		t.Fatalf("the plan does not say how much space a clone needs: %s", stdout)
	}
	needed, err := strconv.ParseFloat(match[1], 64)
	must(t, err)
	fillDisk(t, disk, int64(needed+16)<<20)
}
