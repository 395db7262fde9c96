package swap

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// During a whole rebuild, mysqld's user keeps exchanging a path with a link to another user's directory, as fast as
// the kernel allows.
func TestConcurrentlyExchangedLinksAreNotFollowed(t *testing.T) {
	for _, name := range []string{
		"mysql", "mysql/db", "mysql.resilver", "mysql.resilver/new", "mysql.resilver/new/db", "mysql.resilver/new/#redo", "mysql.resilver/new/ibdata1",
		"mysql.resilver/new/bin.1", "mysql.resilver/old", "mysql.resilver/old/r1", "mysql.resilver/old/r1.archive", "mysql.resilver/scratch",
		"ext", "ext/.resilver", "ext/.resilver/new", "ext/.resilver/old", "ext/.resilver/old/r1", "ext/#redo", "ext/bin.1",
	} {
		t.Run(name, func(t *testing.T) {
			swaps, rounds := 0, 0
			for ; (rounds < 5 || swaps == 0 && rounds < 500) && !t.Failed(); rounds++ {
				swaps += rebuildWhileExchanging(t, name)
			}
			if swaps == 0 {
				t.Error("nothing was exchanged: this proves nothing")
			}
			t.Logf("%d exchanges in %d rounds", swaps, rounds)
		})
	}
}

// rebuildWhileExchanging runs all rebuild steps while a goroutine keeps exchanging name with a link to the canary. It
// checks that the canary is unchanged, and returns the number of exchanges.
func rebuildWhileExchanging(t *testing.T, name string) (swaps int) {
	t.Helper()
	base := tempDirInMemory(t)
	defer func() { must(t, os.RemoveAll(base)) }()
	newDatadir(t, filepath.Join(base, "mysql"), "old")
	c := newCanary(t, base)
	steps := rebuildSteps(t, base)
	before := c.snapshot(t)

	var ended atomic.Bool
	var done sync.WaitGroup
	done.Go(func() {
		path, link := filepath.Join(base, name), filepath.Join(base, "link")
		if err := os.Symlink(c.dir, link); err != nil {
			t.Error(err)
		}
		for !ended.Load() {
			if unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, link, unix.RENAME_EXCHANGE) == nil {
				swaps++
			}
		}
	})

	for _, step := range steps {
		_ = step()
	}
	ended.Store(true)
	done.Wait()

	if now := c.snapshot(t); now != before {
		t.Errorf("the canary was\n%s\nand is\n%s", before, now)
	}
	return swaps
}
