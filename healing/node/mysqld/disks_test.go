package mysqld

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/sys/proc"
)

// Relative paths are relative to the datadir, and tmpdir is a list.
func TestWrittenDirsResolvesRelativePathsAndLists(t *testing.T) {
	last := LastSeen{Datadir: "/d", Paths: map[string]string{"relay_log_basename": "/relay/r", "log_bin_basename": "", "innodb_undo_directory": "./", "tmpdir": "/t1:/t2"}}
	want := []writtenDir{{"/d", "the datadir"}, {"/relay", "relay logs"}, {"/d", "undo logs"}, {"/t1", "temporary files"}, {"/t2", "temporary files"}}
	if got := writtenDirs(&last); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got := writtenDirs(&LastSeen{}); got != nil {
		t.Errorf("of an unknown server: %v", got)
	}
}

// The options of the mount in this namespace do not count.
func TestReadOnlyIsJudgedByFileSystemOptions(t *testing.T) {
	const table = "36 35 8:1 / /srv ro,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro\n" +
		"37 35 8:2 / /data rw,relatime - ext4 /dev/sda2 ro,errors=remount-ro\n" +
		"38 35 8:3 / /more rw - ext4 /dev/sda3 rw,emergency_ro\n"
	mounts, err := proc.ParseMounts(table)
	if err != nil {
		t.Fatal(err)
	}
	for mount, want := range map[string]bool{"36": false, "37": true, "38": true, "39": false} {
		if got := hasReadOnlyOption(mounts, mount); got != want {
			t.Errorf("mount %s: read-only %t", mount, got)
		}
	}
}

// Only one check runs at a time, callers wait for it only briefly, and an outdated result is not returned.
func TestAsyncProbeDoesNotBlockOnHungCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g asyncProbe[int]
		asked, answer := 0, make(chan int)
		ask := func() (int, time.Duration) {
			return g.poll(time.Now().Add(-time.Second), time.Second, func() int { asked++; return <-answer })
		}
		began := time.Now()
		for range 20 {
			if got, open := ask(); got != 0 || open != time.Since(began) {
				t.Fatalf("after %s: %d, open for %s", time.Since(began), got, open)
			}
		}
		synctest.Wait() // until the check blocks
		if took := time.Since(began); asked != 1 || took != 20*asyncProbeWait {
			t.Errorf("asked %d times in %s", asked, took)
		}
		answer <- 7
		synctest.Wait()
		go func() { answer <- 8 }()
		if got, open := ask(); got != 8 || open != 0 || asked != 2 {
			t.Errorf("%d, open for %s, asked %d times", got, open, asked)
		}
	})
}
