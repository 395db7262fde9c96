package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
)

// identity is what a rebuild must not change.
type identity struct {
	uuid, serverID, source string // MariaDB has no uuid
	attempts               string // the I/O thread's retry count; MariaDB does not report it
	uid, gid               uint32
	mode                   os.FileMode
	data                   uint64 // see dataIdentity
}

func identityOf(t *testing.T, n *lab.Node) identity {
	t.Helper()
	ctx := t.Context()
	var id identity
	var err error
	if n.Engine() == lab.MySQL {
		id.uuid, err = n.QueryValue(ctx, "SELECT @@server_uuid")
		must(t, err)
	}
	id.serverID, err = n.QueryValue(ctx, "SELECT @@server_id")
	must(t, err)
	status, err := n.ReplicaStatus(ctx)
	must(t, err)
	id.source = fmt.Sprint(status["Source_Host"], status["Source_Port"], status["Source_User"], status["Connect_Retry"],
		status["Get_Source_public_key"], status["Source_SSL_Allowed"], status["Auto_Position"], status["Channel_Name"], status["Using_Gtid"])
	id.attempts = status["Source_Retry_Count"]
	info, err := os.Stat(n.Datadir)
	must(t, err)
	st := info.Sys().(*syscall.Stat_t)
	id.uid, id.gid, id.mode = st.Uid, st.Gid, info.Mode()
	id.data = dataIdentity(t, n)
	return id
}

// dataIdentity identifies a node's data on disk by the mysql schema, which is swapped with the data in every layout.
func dataIdentity(t *testing.T, n *lab.Node) uint64 {
	t.Helper()
	return identityOfDir(t, filepath.Join(n.Datadir, "mysql"))
}

// requirePreserved checks that the rebuilt node has kept its identity, on a new directory.
func (id identity) requirePreserved(t *testing.T, n *lab.Node) {
	t.Helper()
	now := identityOf(t, n)
	if now.data == id.data {
		t.Errorf("%s: the data are still the old ones", n.Name)
	}
	now.data = id.data
	if id.attempts == "10" { // nobody has chosen that: in a lab one each second, for twelve hours
		id.attempts = "43200"
	}
	if now != id {
		t.Errorf("%s: it was %+v, it is %+v", n.Name, id, now)
	}
	real, err := filepath.EvalSymlinks(n.Datadir)
	must(t, err)
	requireOwner(t, real, id.uid, id.gid)
	if _, err := os.Stat(filepath.Join(n.Datadir, "resilver.no-start")); err == nil {
		t.Errorf("%s: the start guard's marker is still there", n.Name)
	}
}

// requireUntouched checks that the node's datadir has not been replaced or changed.
func (id identity) requireUntouched(t *testing.T, n *lab.Node) {
	t.Helper()
	if now := identityOf(t, n); now.data != id.data || now.uuid != id.uuid {
		t.Errorf("%s: its data were replaced", n.Name)
	}
}

// requireOwner checks the owner of each file below dir.
func requireOwner(t *testing.T, dir string, uid, gid uint32) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return nil // a running server removes files
		}
		if name := e.Name(); name == "lost+found" || name == ".resilver" {
			return filepath.SkipDir // not the server's
		}
		info, err := os.Lstat(path)
		if err != nil {
			return nil
		}
		if st := info.Sys().(*syscall.Stat_t); st.Uid != uid || st.Gid != gid {
			t.Errorf("%s belongs to %d:%d, want %d:%d", path, st.Uid, st.Gid, uid, gid)
		}
		return nil
	}))
}

// essentialFiles are files that every datadir of the engine has.
var essentialFiles = map[string][]string{
	lab.MySQL:   {"ibdata1", "mysql.ibd", "auto.cnf"},
	lab.MariaDB: {"ibdata1", "aria_log_control", "mysql/global_priv.MAD", "mysql/gtid_slave_pos.ibd", "*_upgrade_info"},
}

// anyFileMatches reports whether a file matches the pattern.
func anyFileMatches(t *testing.T, pattern string) bool {
	t.Helper()
	found, err := filepath.Glob(pattern)
	must(t, err)
	return len(found) > 0
}

// requireQuarantined checks that the old datadir is kept, by its inode and its system tablespace.
func requireQuarantined(t *testing.T, n *lab.Node, id identity, rebuild string) {
	t.Helper()
	area := stagingArea(t, n)
	old := filepath.Join(area, "old", rebuild)
	if ino := identityOfDir(t, filepath.Join(old, "mysql")); ino != id.data {
		t.Errorf("mysql in %s is directory %d, the old one was %d", old, ino, id.data)
	}
	for _, name := range essentialFiles[n.Engine()] {
		there := anyFileMatches(t, filepath.Join(old, name)) || anyFileMatches(t, filepath.Join(n.InnoDBDir(), ".resilver", "old", rebuild, name))
		if !there {
			t.Errorf("the old datadir is not whole: there is no %s", name)
		}
	}
	if n.Engine() == lab.MariaDB && !anyFileMatches(t, filepath.Join(n.Datadir, "*_upgrade_info")) { // Debian's start script would upgrade without it
		t.Error("Debian would run an upgrade beside the new server")
	}
	if _, err := os.Stat(filepath.Join(area, "new")); err == nil {
		t.Error("a staging directory was left behind")
	}
}

// stagingArea returns the staging area beside a node's resolved datadir, or inside it if that is a mount point.
func stagingArea(t *testing.T, n *lab.Node) string {
	t.Helper()
	real, err := filepath.EvalSymlinks(n.Datadir)
	must(t, err)
	if n.Layout() == lab.LayoutMount {
		return filepath.Join(real, ".resilver")
	}
	return real + ".resilver"
}

// watchNeverWritable polls read_only as a proxy would, until stop is called. The server must never be writable. If the
// data was replaced meanwhile, the new server must have answered too.
func watchNeverWritable(t *testing.T, n *lab.Node) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	var byOld, byNew, open int
	before := dataIdentity(t, n)
	done.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			answers := &byOld
			// Looked at first: the old server has ended before its data go.
			if data, err := identityAt(filepath.Join(n.Datadir, "mysql")); err == nil && data != before {
				answers = &byNew
			}
			// One under way is not broken off, which the server would log.
			asking, answered := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			v, err := n.QueryValue(asking, "SELECT @@global.read_only")
			answered()
			if err != nil {
				continue
			}
			*answers++
			if v != "1" {
				open++
			}
		}
	})
	var once sync.Once
	stop = func() {
		once.Do(func() {
			cancel()
			done.Wait()
			t.Logf("%s: the old server answered %d polls of read_only, the new one %d", n.Name, byOld, byNew)
			const least = 10
			if open > 0 {
				t.Errorf("%s: %d of %d polls saw read_only=0", n.Name, open, byOld+byNew)
			}
			if replaced := dataIdentity(t, n) != before; byOld < least || replaced && byNew < least {
				t.Errorf("%s: too few polls were answered for a proof", n.Name)
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

func identityOfDir(t *testing.T, dir string) uint64 {
	t.Helper()
	id, err := identityAt(dir)
	must(t, err)
	return id
}

// identityAt combines inode number and birth time, because inode numbers are reused.
func identityAt(path string) (uint64, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return 0, err
	}
	return st.Ino ^ uint64(st.Btime.Sec*1e9+int64(st.Btime.Nsec))<<8, nil
}

func ownerOf(info os.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }
