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

// harness simulates everything around a sidecar: mysqld, its service manager, the disks and the other nodes. It
// lives in the test process and outlives every sidecar.
//
// The sidecar calls the exported methods of harness and fakeMysqld by name (rpc_test.go). Those names also identify
// injection points, such as "before Start", in case names and in the recordings in testdata. Do not rename them.
type harness struct {
	t *testing.T

	// The files.
	layout             layout
	baseDir            string // the root of a small tmpfs that holds all other directories
	stateDir           string
	liveDir            string // the datadir
	logDir             string // the directory of the binary logs
	externalTablespace string // the path of a tablespace outside the datadir, or empty
	ownerUID           int    // the owner of mysqld's files

	// The local server.
	now              time.Time   // the sidecar's clock, which skips all waits
	server           *fakeMysqld // nil if mysqld is not running
	manager          fakeManager
	initialData      string   // oldData or newData: what was live when the rebuild began
	healthy          bool     // replication works, even on the old data
	formerPrimary    bool     // the server was the primary before db1, and began without a source
	hasErrant        bool     // the former primary wrote rows that no other node has
	errantStatements []string // those rows, as statements
	lastUUID         string   // the server_uuid at the last start

	// The effects of faults.
	promoted              bool           // the local server was made the primary
	atPromotion           *promotedState // what a former primary had when it was promoted again
	failoverAt            time.Time      // when db3 became the primary; zero if it has not
	diskIsFull            bool
	diskFullUntil         time.Time
	partitionedUntil      time.Time // no other node is reachable until then
	clonedBeforePartition bool      // the clone was complete when the partition began
	sourceUnreachable     bool      // the receiver never gets connected
	newServerFailsUntil   time.Time // until then mysqld starts only on initialData
	failNextSwap          bool      // the next swap sets newServerFailsUntil

	// The cluster.
	lease               *model.LeaseInfo
	token               uint64 // the token of the most recent lease
	orphanedToken       uint64 // the token of the most recent lease when a sidecar was killed
	history             []model.Record
	unreportedGrant     model.Record // the most recent grant, until its holder reports an outcome
	purgedGTIDs         string       // what the primary has purged from its binary logs
	loseLeaseAfterClone bool         // the lease is lost after the test start, which leaves a pending clone
	cancelPendingClone  bool         // an operator cancels the pending clone

	// The sidecar, and the faults that are scheduled for it.
	sidecar             *exec.Cmd
	sidecarKilled       bool
	fault               scheduledFault // reset once it has been injected
	secondKillAfter     int            // injection points between the fault and a kill of the sidecar; 0 for no kill
	secondKillCountdown int            // injection points left until that kill
	onResume            string         // a command for the next sidecar, executed once it has resumed
	pendingCommand      string         // a command for the running sidecar, sent with the next response

	// What has happened so far.
	cancelledID     string // the rebuild that an operator cancelled successfully
	injectionPoints []injectionPoint
	lastFailpoint   string
	trace           []string     // all failpoints and injected faults, in order
	violations      []string     // violated invariants
	output          bytes.Buffer // the logs of all sidecars
}

// layout says where a server keeps its files.
type layout string

const (
	flatLayout             layout = "flat"
	externalLogs           layout = "logs elsewhere"
	mountPoint             layout = "mount point"
	mountPointExternalLogs layout = "mount point and logs elsewhere"

	// The system tablespace is stored with the logs, and one table in a directory of its own.
	externalTablespaces layout = "tablespaces elsewhere"
)

// defaultDiskSize is the mount option of a file system that is not full.
const defaultDiskSize = "size=1g"

// newHarness mounts a file system on dir, and starts a broken replica there. The caller must call close.
func newHarness(t *testing.T, dir string, l layout) *harness {
	owner := 4711
	if os.Chown(dir, owner, owner) != nil {
		owner = 0 // the namespace of an ordinary user has no other users
	}

	h := &harness{
		t:        t,
		layout:   l,
		baseDir:  dir,
		stateDir: filepath.Join(dir, "state"),
		liveDir:  filepath.Join(dir, "mysql"),
		ownerUID: owner,
		now:      time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC),
	}
	h.createFiles()

	h.must(h.Tick())
	if h.server == nil {
		t.Fatalf("the server does not start: %s", h.manager.lastError)
	}
	return h
}

// createFiles mounts the file systems of the layout, and fills them with the old data.
func (h *harness) createFiles() {
	h.must(syscall.Mount("tmpfs", h.baseDir, "tmpfs", 0, defaultDiskSize))
	h.must(os.Mkdir(h.stateDir, 0o700))
	h.must(os.Mkdir(h.liveDir, 0o750))
	if h.isMountPoint() {
		h.must(syscall.Mount("tmpfs", h.liveDir, "tmpfs", 0, defaultDiskSize+",mode=0750"))
	}

	h.logDir = h.liveDir
	if h.layout == externalLogs || h.layout == mountPointExternalLogs || h.layout == externalTablespaces {
		h.logDir = filepath.Join(h.baseDir, "logs")
		h.must(os.Mkdir(h.logDir, 0o750))
		h.must(os.Chown(h.logDir, h.ownerUID, h.ownerUID))
	}

	h.must(os.Chown(h.liveDir, h.ownerUID, h.ownerUID))
	h.must(initDatadir(h.liveDir, h.logDir, oldData, oldGTIDs, &db1Source, h.ownerUID))

	if h.layout == externalTablespaces {
		h.must(os.Rename(filepath.Join(h.liveDir, "ibdata1"), filepath.Join(h.logDir, "ibdata1")))

		dir := filepath.Join(h.baseDir, "far")
		h.externalTablespace = filepath.Join(dir, "t.ibd")
		h.must(os.Mkdir(dir, 0o750))
		h.must(os.Chown(dir, h.ownerUID, h.ownerUID))
		h.must(writeOwnedFile(h.externalTablespace, oldData, h.ownerUID))
	}
}

// isMountPoint reports whether the datadir is the root of its own file system.
func (h *harness) isMountPoint() bool {
	return h.layout == mountPoint || h.layout == mountPointExternalLogs
}

// close stops mysqld and unmounts all file systems.
func (h *harness) close() {
	h.killMysqld()
	if h.isMountPoint() {
		h.must(syscall.Unmount(h.liveDir, syscall.MNT_DETACH))
	}
	h.must(syscall.Unmount(h.baseDir, syscall.MNT_DETACH))
}

// must stops the test if any of errs is not nil.
func (h *harness) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

// violationf records a violated invariant with the last three entries of the trace. It ignores repetitions.
func (h *harness) violationf(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	if slices.ContainsFunc(h.violations, func(v string) bool { return strings.HasSuffix(v, ": "+message) }) {
		return
	}

	recent := h.trace[max(0, len(h.trace)-3):]
	h.violations = append(h.violations, fmt.Sprintf("after %s: %s", strings.Join(recent, ", "), message))
}

// pathVariables returns the server variables that name files and directories.
func (h *harness) pathVariables() map[string]string {
	paths := map[string]string{
		"datadir":                   h.liveDir,
		"log_bin_basename":          filepath.Join(h.logDir, "binlog"),
		"log_bin_index":             filepath.Join(h.logDir, "binlog.index"),
		"innodb_data_file_path":     "ibdata1:12M:autoextend",
		"innodb_log_group_home_dir": "./",
		"innodb_undo_directory":     "./",
		"pid_file":                  "/run/mysqld/mysqld.pid",
		"socket":                    "/run/mysqld/mysqld.sock",
		"tmpdir":                    "/tmp",
		"log_error":                 "stderr",
	}
	if h.layout == externalTablespaces {
		paths["innodb_data_home_dir"] = h.logDir
		paths["innodb_directories"] = filepath.Dir(h.externalTablespace)
	}
	return paths
}

// dataHome returns the directory of the system tablespace, for a server with the given datadir and log directory.
func (h *harness) dataHome(dir, logDir string) string {
	if h.layout == externalTablespaces {
		return logDir
	}
	return dir
}

// externalTablespaces returns the paths of the tablespaces outside the datadir. They are the same on every node.
func (h *harness) externalTablespaces() []string {
	if h.externalTablespace == "" {
		return []string{}
	}
	return []string{h.externalTablespace}
}

// setDiskSpace shrinks the file systems to the space in use if available is false, and restores their size otherwise.
func (h *harness) setDiskSpace(available bool) {
	disks := []string{h.baseDir}
	if h.isMountPoint() {
		disks = append(disks, h.liveDir)
	}

	for _, disk := range disks {
		size := defaultDiskSize
		if !available {
			var st syscall.Statfs_t
			h.must(syscall.Statfs(disk, &st))
			size = fmt.Sprintf("size=%d", (st.Blocks-st.Bfree)*uint64(st.Bsize))
		}
		h.must(syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, size))
	}
	h.diskIsFull = !available
}

// At is called by the sidecar at every failpoint. It checks the invariants, and injects a fault if one is due.
func (h *harness) At(point string) error {
	if isBetweenRenames(point) { // number the renames, so that each has its own failpoint
		earlier := strings.Count(strings.Join(h.trace, " "), point+".")
		point += "." + strconv.Itoa(earlier+1)
	}

	if point == "swap.begin" && h.failNextSwap {
		h.newServerFailsUntil = h.now.Add(faultDuration)
		h.failNextSwap = false
	}
	if point == "rehearse.end" && h.loseLeaseAfterClone {
		h.revokeLease()
	}
	if point == "waited.look" && h.cancelPendingClone {
		h.pendingCommand = commandCancel
	}

	h.lastFailpoint = point
	h.trace = append(h.trace, point)
	h.checkFailpointInvariants()
	h.passInjectionPoint(point)
	return nil
}

// isBetweenRenames reports whether a failpoint is between two renames of a swap.
func isBetweenRenames(point string) bool { return strings.Contains(point, ".moving") }

// GivenUp is called by the sidecar when it has accepted an operator's cancel of rebuild id.
func (h *harness) GivenUp(id string) error {
	h.cancelledID = id
	return nil
}

// checkCallInvariants runs before every call from the sidecar. Besides checking the rows, it checks that the start
// guard never lets mysqld start on incomplete or mixed data.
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

// checkFailpointInvariants runs at every failpoint. While the server is offline for a swap or wipe, the marker in the
// datadir must keep mysqld from starting even if the state directory is lost. While data is being exchanged, its
// system tablespace must be locked, which also stops a mysqld that bypasses the start guard.
func (h *harness) checkFailpointInvariants() {
	lostStateDir := filepath.Join(h.baseDir, "lost")
	if failpointsWithMarker.MatchString(h.lastFailpoint) && boot.StartGuard(lostStateDir, h.liveDir) == nil {
		h.violationf("without the state directory mysqld may start")
	}

	exchanging := strings.HasPrefix(h.lastFailpoint, "swap.") || isBetweenRenames(h.lastFailpoint)
	if !exchanging || h.server != nil {
		return
	}
	unlock, err := datadir.LockSystemTablespace(h.dataHome(h.liveDir, h.logDir))
	if err == nil {
		h.violationf("the system tablespace is not locked during the exchange")
		h.must(unlock())
	}
}

// failpointsWithMarker matches the failpoints at which the live datadir must contain the no-start marker.
var failpointsWithMarker = regexp.MustCompile(`^(swap\..*|(stop|wipe)\.(closed|ending|end)|wipe\.(moving.*|exchanged|removing))$`)
