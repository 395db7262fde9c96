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
	t                  *testing.T
	layout             layout
	baseDir            string // a small file system of its own
	stateDir           string // state_dir
	liveDir            string // the datadir
	logDir             string // of the binary log
	externalTablespace string // of a tablespace at a path of its own; empty: there is none
	ownerUID           int

	now                   time.Time   // the sidecar's clock: it runs as fast as nothing is waited for
	server                *fakeMysqld // nil: none runs
	manager               fakeManager
	initialData           string         // which data were in service when the rebuild began
	healthy               bool           // its replication runs
	formerPrimary         bool           // the server was the primary before db1, and follows nobody
	hasErrant             bool           // and has written rows that nobody else has
	errantStatements      []string       // these, as statements
	atPromotion           *promotedState // what it had when it was promoted again
	lastUUID              string         // its server_uuid, when it was last started
	promoted              bool
	failoverAt            time.Time // since when db3 is the primary; zero: it is not
	diskIsFull            bool      // the disk
	diskFullUntil         time.Time
	partitionedUntil      time.Time // until then nobody else is in reach
	sourceUnreachable     bool      // the primary sends nothing
	clonedBeforePartition bool      // there was a finished copy then
	newServerFailsUntil   time.Time // until then only the data that were in service boot
	failNextSwap          bool      // that begins with the next swap

	lease               *model.LeaseInfo
	token               uint64
	orphanedToken       uint64 // the last lease of a sidecar that was killed
	history             []model.Record
	unreportedGrant     model.Record // the last grant, until its holder has told how it went
	purgedGTIDs         string       // by the primary
	loseLeaseAfterClone bool         // the lease is lost when the copy is finished
	cancelPendingClone  bool         // an operator gives it up then

	sidecar             *exec.Cmd
	fault               scheduledFault
	secondKillAfter     int    // places from the blow until the sidecar is killed, too; 0: it is not
	secondKillCountdown int    // what is left of them
	onResume            string // what the next sidecar is to do once it has resumed
	pendingCommand      string // what it is to do now
	sidecarKilled       bool   // it is dead
	cancelledID         string // the rebuild that was cancelled
	injectionPoints     []injectionPoint
	lastFailpoint       string   // the last point that was passed
	trace               []string // all of them, and the blows
	violations          []string
	output              bytes.Buffer // by the sidecars
}

// layout is where a server has its files.
type layout string

const (
	flatLayout             layout = "flat"
	externalLogs           layout = "logs elsewhere"
	mountPoint             layout = "mount point"
	mountPointExternalLogs layout = "mount point and logs elsewhere"
	// The system tablespace lies with the logs, and a table at a path of its own.
	externalTablespaces layout = "tablespaces elsewhere"
)

// newHarness has a broken replica in service.
func newHarness(t *testing.T, dir string, l layout) *harness {
	owner := 4711
	if os.Chown(dir, owner, owner) != nil {
		owner = 0 // an ordinary user's namespace has nobody else
	}
	h := &harness{t: t, layout: l, baseDir: dir, stateDir: filepath.Join(dir, "state"), liveDir: filepath.Join(dir, "mysql"), ownerUID: owner, now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	h.must(syscall.Mount("tmpfs", h.baseDir, "tmpfs", 0, defaultDiskSize), os.Mkdir(h.stateDir, 0o700), os.Mkdir(h.liveDir, 0o750))
	if l == mountPoint || l == mountPointExternalLogs {
		h.must(syscall.Mount("tmpfs", h.liveDir, "tmpfs", 0, defaultDiskSize+",mode=0750"))
	}
	if h.logDir = h.liveDir; l == externalLogs || l == mountPointExternalLogs || l == externalTablespaces {
		h.logDir = filepath.Join(dir, "logs")
		h.must(os.Mkdir(h.logDir, 0o750), os.Chown(h.logDir, h.ownerUID, h.ownerUID))
	}
	h.must(os.Chown(h.liveDir, h.ownerUID, h.ownerUID), initDatadir(h.liveDir, h.logDir, oldData, oldGTIDs, &db1Source, h.ownerUID))
	if l == externalTablespaces {
		h.externalTablespace = filepath.Join(dir, "far", "t.ibd")
		h.must(os.Rename(filepath.Join(h.liveDir, "ibdata1"), filepath.Join(h.logDir, "ibdata1")), os.Mkdir(filepath.Dir(h.externalTablespace), 0o750),
			os.WriteFile(h.externalTablespace, []byte(oldData), 0o640), os.Chown(filepath.Dir(h.externalTablespace), h.ownerUID, h.ownerUID), os.Chown(h.externalTablespace, h.ownerUID, h.ownerUID))
	}
	h.must(h.Tick())
	if h.server == nil {
		t.Fatalf("the server does not start: %s", h.manager.lastError)
	}
	return h
}

func (h *harness) isMountPoint() bool {
	return h.layout == mountPoint || h.layout == mountPointExternalLogs
}

// defaultDiskSize is the size of a file system that is not full.
const defaultDiskSize = "size=1g"

// close unmounts everything.
func (h *harness) close() {
	h.killMysqld()
	if h.isMountPoint() {
		h.must(syscall.Unmount(h.liveDir, syscall.MNT_DETACH))
	}
	h.must(syscall.Unmount(h.baseDir, syscall.MNT_DETACH))
}

func (h *harness) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

// violationf notes what must never be seen, the first time.
func (h *harness) violationf(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	if !slices.ContainsFunc(h.violations, func(f string) bool { return strings.HasSuffix(f, ": "+what) }) {
		h.violations = append(h.violations, fmt.Sprintf("after %s: %s", strings.Join(h.trace[max(0, len(h.trace)-3):], ", "), what))
	}
}

func (h *harness) pathVariables() map[string]string {
	paths := map[string]string{
		"log_bin_basename": filepath.Join(h.logDir, "binlog"), "log_bin_index": filepath.Join(h.logDir, "binlog.index"),
		"innodb_data_file_path": "ibdata1:12M:autoextend", "pid_file": "/run/mysqld/mysqld.pid", "datadir": h.liveDir,
		"socket": "/run/mysqld/mysqld.sock", "tmpdir": "/tmp", "log_error": "stderr", "innodb_log_group_home_dir": "./", "innodb_undo_directory": "./",
	}
	if h.layout == externalTablespaces {
		paths["innodb_data_home_dir"], paths["innodb_directories"] = h.logDir, filepath.Dir(h.externalTablespace)
	}
	return paths
}

// dataHome is where a server on these directories has its system tablespace.
func (h *harness) dataHome(dir, logs string) string {
	if h.layout == externalTablespaces {
		return logs
	}
	return dir
}

// externalTablespaces are those at paths of their own, on every node.
func (h *harness) externalTablespaces() []string {
	if h.externalTablespace == "" {
		return []string{}
	}
	return []string{h.externalTablespace}
}

// setDiskSpace makes the disks full, or gives them back.
func (h *harness) setDiskSpace(is bool) {
	disks := []string{h.baseDir}
	if h.isMountPoint() {
		disks = append(disks, h.liveDir)
	}
	for _, disk := range disks {
		size := defaultDiskSize
		if !is {
			var st syscall.Statfs_t
			h.must(syscall.Statfs(disk, &st))
			size = fmt.Sprintf("size=%d", (st.Blocks-st.Bfree)*uint64(st.Bsize))
		}
		h.must(syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, size))
	}
	h.diskIsFull = !is
}

// At is told of every point that a rebuild passes.
func (h *harness) At(point string) error {
	if isBetweenRenames(point) { // each is a point of its own
		point += "." + strconv.Itoa(1+strings.Count(strings.Join(h.trace, " "), point+"."))
	}
	if point == "swap.begin" && h.failNextSwap {
		h.newServerFailsUntil, h.failNextSwap = h.now.Add(faultDuration), false
	}
	if point == "rehearse.end" && h.loseLeaseAfterClone {
		h.lease, h.pendingCommand = nil, "lose"
	}
	if point == "waited.look" && h.cancelPendingClone {
		h.pendingCommand = "cancel"
	}
	h.lastFailpoint, h.trace = point, append(h.trace, point)
	h.checkFailpointInvariants()
	h.passInjectionPoint(point)
	return nil
}

// isBetweenRenames says that a point lies between two renames.
func isBetweenRenames(point string) bool { return strings.Contains(point, ".moving") }

// GivenUp is told of a rebuild that an operator's cancel was accepted for.
func (h *harness) GivenUp(id string) error {
	h.cancelledID = id
	return nil
}

// checkCallInvariants holds at every call: the start guard lets nobody start on what is no
// whole.
func (h *harness) checkCallInvariants() {
	h.checkRowConsistency()
	h.checkErrantConsistency()
	if h.server != nil {
		return
	}
	if _, err := h.dataVersion(h.liveDir, h.logDir); err != nil && boot.StartGuard(h.stateDir, h.liveDir) == nil {
		h.violationf("the start guard lets mysqld start on %v", err)
	}
}

// checkFailpointInvariants holds at every point. The marker alone keeps mysqld from data that are
// closed, should the state directory be lost; and nobody opens data that are
// exchanged, whatever he was told.
func (h *harness) checkFailpointInvariants() {
	if failpointsWithMarker.MatchString(h.lastFailpoint) && boot.StartGuard(filepath.Join(h.baseDir, "lost"), h.liveDir) == nil {
		h.violationf("without the state directory mysqld may start")
	}
	if !strings.HasPrefix(h.lastFailpoint, "swap.") && !isBetweenRenames(h.lastFailpoint) || h.server != nil {
		return
	}
	unlock, err := datadir.LockSystemTablespace(h.dataHome(h.liveDir, h.logDir))
	if err == nil {
		h.violationf("the data that are exchanged can be opened")
		h.must(unlock())
	}
}

// failpointsWithMarker are the points where the live datadir must have its marker.
var failpointsWithMarker = regexp.MustCompile(`^(swap\..*|(stop|wipe)\.(closed|ending|end)|wipe\.(moving.*|exchanged|removing))$`)
