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

// faultKind is what happens to a rebuild.
type faultKind string

const (
	sidecarKilled   faultKind = "sidecar killed"
	sidecarShutDown faultKind = "sidecar told to end"
	hostRebooted    faultKind = "machine rebooted"
	mysqldKilled    faultKind = "mysqld killed"
	leaseLost       faultKind = "lease lost"
	diskFull        faultKind = "disk full"
	promoted        faultKind = "promoted"
	cancelled       faultKind = "cancelled"
	newServerFails  faultKind = "new server dies" // at each boot, for a while
	partitioned     faultKind = "network cut"     // for longer than a lease lasts
	failover        faultKind = "primary replaced"
)

var allFaults = []faultKind{sidecarKilled, sidecarShutDown, hostRebooted, mysqldKilled, leaseLost, diskFull, promoted, cancelled, newServerFails, partitioned, failover}

// faultsBetweenSidecars is what may happen to a former primary while no sidecar runs.
var faultsBetweenSidecars = []faultKind{failover, promoted, diskFull}

// scheduledFault is a blow that waits for its place.
type scheduledFault struct {
	kind faultKind
	at   string
}

// injectionPoint is where a blow may fall: a point of the rebuild, or right before or
// after a call, and what there is to be struck.
type injectionPoint struct {
	name          string
	serverRunning bool // one runs,
	promotable    bool // and somebody may promote it
	leased        bool
	leaseCopying  bool // the lease
	swapAhead     bool // another server is about to take its place
}

// isAffectedBy says whether a blow would do anything there.
func (p injectionPoint) isAffectedBy(by faultKind) bool {
	switch by {
	case mysqldKilled:
		return p.serverRunning
	case promoted:
		return p.promotable
	case sidecarShutDown:
		return p.leased || strings.HasPrefix(p.name, "waited.")
	case leaseLost:
		return p.leaseCopying // a critical one does not expire
	case newServerFails:
		return p.swapAhead
	}
	return true
}

// passInjectionPoint is told of every place, and strikes where that is due.
func (h *harness) passInjectionPoint(name string) {
	ending := h.lastFailpoint == "stop.ending" || h.lastFailpoint == "wipe.ending" || h.lastFailpoint == "rewind.ending" // every check has passed: whoever comes now finds a server that goes
	here := injectionPoint{
		name: name, serverRunning: h.server != nil, promotable: h.server != nil && !ending,
		leased:       h.lease != nil,
		leaseCopying: h.lease != nil && h.lease.Phase == model.PhaseCopying,
		swapAhead:    h.lease != nil && h.lease.Phase == model.PhaseCritical && (h.server == nil || h.server.data == h.initialData),
	}
	h.injectionPoints = append(h.injectionPoints, here)
	by := faultKind("")
	if h.secondKillCountdown > 0 {
		if h.secondKillCountdown--; h.secondKillCountdown == 0 {
			by = sidecarKilled
		}
	}
	if h.fault.at == name && here.isAffectedBy(h.fault.kind) {
		by, h.fault = h.fault.kind, scheduledFault{}
	}
	if by != "" {
		h.trace = append(h.trace, fmt.Sprintf("%s %s", strings.ToUpper(string(by)), name))
		h.inject(by)
	}
}

// partitionDuration is how long the others are out of reach.
const partitionDuration = 3 * time.Minute

// faultDuration is how long a disk stays full, or a new server does not come up.
const faultDuration = time.Minute

func (h *harness) inject(by faultKind) {
	h.secondKillCountdown, h.secondKillAfter = h.secondKillAfter, 0
	switch by {
	case sidecarKilled, hostRebooted:
		h.sidecarKilled, h.orphanedToken = true, h.token
		h.must(h.sidecar.Process.Kill())
		if by == hostRebooted {
			h.manager.hostDown = true
			h.killMysqld()
		}
	case sidecarShutDown:
		h.pendingCommand = "end"
	case mysqldKilled:
		h.killMysqld()
	case partitioned:
		h.partitionedUntil, h.clonedBeforePartition = h.now.Add(partitionDuration), slices.Contains(h.trace, "stage.end")
		if h.lease != nil && h.lease.Phase == model.PhaseCopying {
			h.lease, h.pendingCommand = nil, "lose"
		}
	case leaseLost:
		h.lease, h.pendingCommand = nil, "lose"
	case diskFull:
		h.setDiskSpace(false)
		h.diskFullUntil = h.now.Add(faultDuration)
	case newServerFails:
		h.newServerFailsUntil = h.now.Add(faultDuration)
	case promoted:
		h.server.access, h.server.source, h.promoted = mysql.AccessState{}, nil, true
		h.must(h.server.saveSource())
		if h.formerPrimary {
			h.atPromotion = &promotedState{h.server.uuid, h.server.rowState(), h.server.executed}
		}
	case cancelled:
		h.pendingCommand = "cancel"
	case failover:
		h.failoverAt = h.now
	}
}

// bootMachine is what happens after a reboot before the sidecar runs.
func (h *harness) bootMachine() {
	h.manager = fakeManager{boots: h.manager.boots}
	h.now = h.now.Add(time.Minute)
	if err := boot.Finish(h.stateDir, h.logger()); err != nil {
		h.violationf("finish: %v", err)
	}
	h.startMysqld()
}
