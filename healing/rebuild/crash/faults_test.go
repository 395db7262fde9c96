package crash

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// faultKind is a fault that can be injected into a rebuild. The values appear in case names and in the run summary.
type faultKind string

const (
	sidecarKilled   faultKind = "sidecar killed"
	sidecarShutDown faultKind = "sidecar told to end"
	hostRebooted    faultKind = "machine rebooted"
	mysqldKilled    faultKind = "mysqld killed"
	leaseLost       faultKind = "lease lost"
	diskFull        faultKind = "disk full"
	promoted        faultKind = "promoted" // the local server is made the primary
	cancelled       faultKind = "cancelled"
	newServerFails  faultKind = "new server dies" // at every start, for faultDuration
	partitioned     faultKind = "network cut"     // for longer than a lease lasts
	failover        faultKind = "primary replaced"
)

var allFaults = []faultKind{
	sidecarKilled, sidecarShutDown, hostRebooted, mysqldKilled, leaseLost, diskFull,
	promoted, cancelled, newServerFails, partitioned, failover,
}

// faultsBetweenSidecars can hit a former primary while no sidecar runs.
var faultsBetweenSidecars = []faultKind{failover, promoted, diskFull}

const (
	// partitionDuration is how long the other nodes are unreachable.
	partitionDuration = 3 * time.Minute

	// faultDuration is how long a disk stays full, or a new server fails to start.
	faultDuration = time.Minute
)

// scheduledFault is a fault and the name of the injection point at which it is due.
type scheduledFault struct {
	kind faultKind
	at   string
}

// injectionPoint is a moment at which a fault can be injected: a failpoint, or right before, during or after a call
// from the sidecar. Its flags describe the state at that moment.
type injectionPoint struct {
	name          string
	serverRunning bool
	promotable    bool // the server runs, and is not about to be stopped
	leased        bool
	leaseCopying  bool // the lease is in the copying phase
	swapAhead     bool // the lease is in the critical phase, and the new server has not started yet
}

// isAffectedBy reports whether a fault would have any effect at this point.
func (p injectionPoint) isAffectedBy(kind faultKind) bool {
	switch kind {
	case mysqldKilled:
		return p.serverRunning
	case promoted:
		return p.promotable
	case sidecarShutDown:
		return p.leased || strings.HasPrefix(p.name, "waited.")
	case leaseLost:
		return p.leaseCopying // a lease in the critical phase does not expire
	case newServerFails:
		return p.swapAhead
	}
	return true
}

// passInjectionPoint records an injection point, and injects the fault that is due there, if any.
func (h *harness) passInjectionPoint(name string) {
	// At these failpoints the last check has passed, so it is too late to promote the server.
	stopping := h.lastFailpoint == "stop.ending" || h.lastFailpoint == "wipe.ending" || h.lastFailpoint == "rewind.ending"
	critical := h.lease != nil && h.lease.Phase == model.PhaseCritical
	point := injectionPoint{
		name:          name,
		serverRunning: h.server != nil,
		promotable:    h.server != nil && !stopping,
		leased:        h.lease != nil,
		leaseCopying:  h.lease != nil && h.lease.Phase == model.PhaseCopying,
		swapAhead:     critical && (h.server == nil || h.server.data == h.initialData),
	}
	h.injectionPoints = append(h.injectionPoints, point)

	var due faultKind
	if h.secondKillCountdown > 0 {
		h.secondKillCountdown--
		if h.secondKillCountdown == 0 {
			due = sidecarKilled
		}
	}
	if h.fault.at == name && point.isAffectedBy(h.fault.kind) {
		due = h.fault.kind
		h.fault = scheduledFault{}
	}

	if due != "" {
		h.trace = append(h.trace, fmt.Sprintf("%s %s", strings.ToUpper(string(due)), name))
		h.inject(due)
	}
}

// inject applies a fault now, and starts the countdown to the second kill if the case has one.
func (h *harness) inject(kind faultKind) {
	h.secondKillCountdown = h.secondKillAfter
	h.secondKillAfter = 0

	switch kind {
	case sidecarKilled, hostRebooted:
		h.sidecarKilled = true
		h.orphanedToken = h.token
		h.must(h.sidecar.Process.Kill())
		if kind == hostRebooted {
			h.manager.hostDown = true
			h.killMysqld()
		}
	case sidecarShutDown:
		h.pendingCommand = commandShutDown
	case mysqldKilled:
		h.killMysqld()
	case partitioned:
		h.partitionedUntil = h.now.Add(partitionDuration)
		h.clonedBeforePartition = slices.Contains(h.trace, "stage.end")
		if h.lease != nil && h.lease.Phase == model.PhaseCopying {
			h.revokeLease()
		}
	case leaseLost:
		h.revokeLease()
	case diskFull:
		h.setDiskSpace(false)
		h.diskFullUntil = h.now.Add(faultDuration)
	case newServerFails:
		h.newServerFailsUntil = h.now.Add(faultDuration)
	case promoted:
		h.promote()
	case cancelled:
		h.pendingCommand = commandCancel
	case failover:
		h.failoverAt = h.now
	}
}

// revokeLease lets the lease expire, and notifies the sidecar.
func (h *harness) revokeLease() {
	h.lease = nil
	h.pendingCommand = commandLoseLease
}

// promote makes the local server writable and removes its source.
func (h *harness) promote() {
	h.promoted = true
	h.server.access = mysql.AccessState{}
	h.server.source = nil
	h.must(h.server.saveSource())

	if h.formerPrimary {
		h.atPromotion = &promotedState{uuid: h.server.uuid, rows: h.server.rowState(), executed: h.server.executed}
	}
}

// bootMachine simulates what happens after a reboot before the sidecar starts: boot.Finish runs, and then mysqld.
func (h *harness) bootMachine() {
	h.manager = fakeManager{boots: h.manager.boots}
	h.now = h.now.Add(time.Minute)

	if err := boot.Finish(h.stateDir, h.logger()); err != nil {
		h.violationf("finish: %v", err)
	}
	h.startMysqld()
}
