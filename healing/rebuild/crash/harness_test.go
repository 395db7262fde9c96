package crash

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
)

// harness is all that a sidecar has around it. It lives in the test's process,
// and outlives every sidecar.
type harness struct {
	t      *testing.T
	layout layout
	base   string // a small file system of its own
	state  string // state_dir
	live   string // the datadir
	logs   string // of the binary log
	far    string // of a tablespace at a path of its own; empty: there is none
	owner  int

	now      time.Time   // the sidecar's clock: it runs as fast as nothing is waited for
	server   *fakeMysqld // nil: none runs
	manager  manager
	began    string         // which data were in service when the rebuild began
	sound    bool           // its replication runs
	former   bool           // the server was the primary before db1, and follows nobody
	own      bool           // and has written rows that nobody else has
	wrote    []string       // these, as statements
	made     *promotedState // what it had when it was promoted again
	id       string         // its server_uuid, when it was last started
	promoted bool
	moved    time.Time // since when db3 is the primary; zero: it is not
	full     bool      // the disk
	until    time.Time
	cut      time.Time // until then nobody else is in reach
	mute     bool      // the primary sends nothing
	copied   bool      // there was a finished copy then
	doomed   time.Time // until then only the data that were in service boot
	turns    bool      // that begins with the next swap

	lease   *model.LeaseInfo
	token   uint64
	orphan  uint64 // the last lease of a sidecar that was killed
	history []model.Record
	untold  model.Record // the last grant, until its holder has told how it went
	purged  string       // by the primary
	waits   bool         // the lease is lost when the copy is finished
	gives   bool         // an operator gives it up then

	sidecar  *exec.Cmd
	strike   scheduledFault
	next     int    // places from the blow until the sidecar is killed, too; 0: it is not
	second   int    // what is left of them
	onResume string // what the next sidecar is to do once it has resumed
	do       string // what it is to do now
	killed   bool   // it is dead
	givenUp  string // the rebuild that was cancelled
	places   []injectionPoint
	at       string   // the last point that was passed
	path     []string // all of them, and the blows
	faults   []string
	said     bytes.Buffer // by the sidecars
}

// layout is where a server has its files.
type layout string

const (
	flat     layout = "flat"
	logsAway layout = "logs elsewhere"
	mounted  layout = "mount point"
	apart    layout = "mount point and logs elsewhere"
	// The system tablespace lies with the logs, and a table at a path of its own.
	scattered layout = "tablespaces elsewhere"
)

// newWorld has a broken replica in service.
func newWorld(t *testing.T, dir string, l layout) *harness {
	owner := 4711
	if os.Chown(dir, owner, owner) != nil {
		owner = 0 // an ordinary user's namespace has nobody else
	}
	w := &harness{t: t, layout: l, base: dir, state: filepath.Join(dir, "state"), live: filepath.Join(dir, "mysql"), owner: owner, now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.check(syscall.Mount("tmpfs", w.base, "tmpfs", 0, roomy), os.Mkdir(w.state, 0o700), os.Mkdir(w.live, 0o750))
	if l == mounted || l == apart {
		w.check(syscall.Mount("tmpfs", w.live, "tmpfs", 0, roomy+",mode=0750"))
	}
	if w.logs = w.live; l == logsAway || l == apart || l == scattered {
		w.logs = filepath.Join(dir, "logs")
		w.check(os.Mkdir(w.logs, 0o750), os.Chown(w.logs, w.owner, w.owner))
	}
	w.check(os.Chown(w.live, w.owner, w.owner), initialise(w.live, w.logs, old, oldSet, &primary, w.owner))
	if l == scattered {
		w.far = filepath.Join(dir, "far", "t.ibd")
		w.check(os.Rename(filepath.Join(w.live, "ibdata1"), filepath.Join(w.logs, "ibdata1")), os.Mkdir(filepath.Dir(w.far), 0o750),
			os.WriteFile(w.far, []byte(old), 0o640), os.Chown(filepath.Dir(w.far), w.owner, w.owner), os.Chown(w.far, w.owner, w.owner))
	}
	w.check(w.Tick())
	if w.server == nil {
		t.Fatalf("the server does not start: %s", w.manager.said)
	}
	return w
}

func (w *harness) mounted() bool { return w.layout == mounted || w.layout == apart }

// roomy is the size of a file system that is not full.
const roomy = "size=1g"

// close unmounts everything.
func (w *harness) close() {
	w.die()
	if w.mounted() {
		w.check(syscall.Unmount(w.live, syscall.MNT_DETACH))
	}
	w.check(syscall.Unmount(w.base, syscall.MNT_DETACH))
}

func (w *harness) check(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

// wrong notes what must never be seen, the first time.
func (w *harness) wrong(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	if !slices.ContainsFunc(w.faults, func(f string) bool { return strings.HasSuffix(f, ": "+what) }) {
		w.faults = append(w.faults, fmt.Sprintf("after %s: %s", strings.Join(w.path[max(0, len(w.path)-3):], ", "), what))
	}
}

func (w *harness) paths() map[string]string {
	paths := map[string]string{
		"log_bin_basename": filepath.Join(w.logs, "binlog"), "log_bin_index": filepath.Join(w.logs, "binlog.index"),
		"innodb_data_file_path": "ibdata1:12M:autoextend", "pid_file": "/run/mysqld/mysqld.pid", "datadir": w.live,
		"socket": "/run/mysqld/mysqld.sock", "tmpdir": "/tmp", "log_error": "stderr", "innodb_log_group_home_dir": "./", "innodb_undo_directory": "./",
	}
	if w.layout == scattered {
		paths["innodb_data_home_dir"], paths["innodb_directories"] = w.logs, filepath.Dir(w.far)
	}
	return paths
}

// home is where a server on these directories has its system tablespace.
func (w *harness) home(dir, logs string) string {
	if w.layout == scattered {
		return logs
	}
	return dir
}

// tablespaces are those at paths of their own, on every node.
func (w *harness) tablespaces() []string {
	if w.far == "" {
		return []string{}
	}
	return []string{w.far}
}

// room makes the disks full, or gives them back.
func (w *harness) room(is bool) {
	disks := []string{w.base}
	if w.mounted() {
		disks = append(disks, w.live)
	}
	for _, disk := range disks {
		size := roomy
		if !is {
			var st syscall.Statfs_t
			w.check(syscall.Statfs(disk, &st))
			size = fmt.Sprintf("size=%d", (st.Blocks-st.Bfree)*uint64(st.Bsize))
		}
		w.check(syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, size))
	}
	w.full = !is
}

// At is told of every point that a rebuild passes.
func (w *harness) At(point string) error {
	if amid(point) { // each is a point of its own
		point += "." + strconv.Itoa(1+strings.Count(strings.Join(w.path, " "), point+"."))
	}
	if point == "swap.begin" && w.turns {
		w.doomed, w.turns = w.now.Add(fullFor), false
	}
	if point == "rehearse.end" && w.waits {
		w.lease, w.do = nil, "lose"
	}
	if point == "waited.look" && w.gives {
		w.do = "cancel"
	}
	w.at, w.path = point, append(w.path, point)
	w.inspect()
	w.reach(point)
	return nil
}

// amid says that a point lies between two renames.
func amid(point string) bool { return strings.Contains(point, ".moving") }

// GivenUp is told of a rebuild that an operator's cancel was accepted for.
func (w *harness) GivenUp(id string) error {
	w.givenUp = id
	return nil
}

// guarded holds at every call: the start guard lets nobody start on what is no
// whole.
func (w *harness) guarded() {
	w.believed()
	w.honest()
	if w.server != nil {
		return
	}
	if _, err := w.kind(w.live, w.logs); err != nil && boot.StartGuard(w.state, w.live) == nil {
		w.wrong("the start guard lets mysqld start on %v", err)
	}
}

// inspect holds at every point. The marker alone keeps mysqld from data that are
// closed, should the state directory be lost; and nobody opens data that are
// exchanged, whatever he was told.
func (w *harness) inspect() {
	if marked.MatchString(w.at) && boot.StartGuard(filepath.Join(w.base, "lost"), w.live) == nil {
		w.wrong("without the state directory mysqld may start")
	}
	if !strings.HasPrefix(w.at, "swap.") && !amid(w.at) || w.server != nil {
		return
	}
	unlock, err := datadir.LockSystemTablespace(w.home(w.live, w.logs))
	if err == nil {
		w.wrong("the data that are exchanged can be opened")
		w.check(unlock())
	}
}

// marked are the points where the live datadir must have its marker.
var marked = regexp.MustCompile(`^(swap\..*|(stop|wipe)\.(closed|ending|end)|wipe\.(moving.*|exchanged|removing))$`)
