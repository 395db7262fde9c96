package crash

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
)

// fakeManager is the state of mysqld's service manager. It restarts a stopped mysqld, unless it is held or the start
// guard refuses.
type fakeManager struct {
	held        bool // the sidecar has inhibited starts
	hostDown    bool
	boots       uint64 // successful starts; also identifies the mysqld process
	lastAttempt time.Time
	lastError   string // why the last failed start failed
}

// restartInterval is how often the manager tries to start mysqld.
const restartInterval = time.Second

// Tick simulates what happens independently of the sidecar: a full disk recovers, the manager restarts mysqld, and a
// failover tool repoints it.
func (h *harness) Tick() error {
	if h.diskIsFull && h.now.After(h.diskFullUntil) {
		h.setDiskSpace(true)
	}

	restartDue := h.now.Sub(h.manager.lastAttempt) >= restartInterval
	if h.server == nil && !h.manager.held && !h.manager.hostDown && restartDue {
		h.startMysqld()
	}
	return h.repointAfterFailover()
}

// startMysqld runs the start guard and then mysqld. If either fails, h.server is left unchanged.
func (h *harness) startMysqld() {
	h.manager.lastAttempt = h.now
	if err := boot.StartGuard(h.stateDir, h.liveDir); err != nil {
		h.manager.lastError = err.Error()
		return
	}

	server, err := bootMysqld(h, h.liveDir, h.logDir)
	if err != nil {
		h.manager.lastError = err.Error()
		return
	}

	h.server = server
	h.lastUUID = server.uuid
	h.manager.boots++
}

// killMysqld stops mysqld if it runs. The manager waits for restartInterval before it starts mysqld again.
func (h *harness) killMysqld() {
	if h.server != nil {
		h.must(h.server.shutDown())
		h.server = nil
	}
	h.manager.lastAttempt = h.now
}

// The following methods serve serviceClient and machineClient.

func (h *harness) Status() (service.Status, error) {
	status := service.Status{
		Managed:           "supervise",
		Running:           h.server != nil,
		StartInhibited:    h.manager.held,
		StoppedByOperator: new(false),
		StartRefusal:      h.manager.lastError,
	}
	if status.Running {
		status.PID = os.Getpid()
	}
	return status, nil
}

// Hold keeps the manager from starting mysqld.
func (h *harness) Hold() error {
	h.manager.held = true
	return nil
}

// End stops the mysqld process that boots identifies, and keeps it stopped. The server must be read-only. Stopping
// the original server also requires a lease, which must be in the critical phase except during a wipe.
func (h *harness) End(boots uint64) error {
	h.manager.held = true
	if h.server == nil {
		return nil
	}
	if boots != h.manager.boots {
		return service.ErrOtherProcess
	}

	if !h.server.access.ReadOnly {
		h.violationf("a writable server is stopped")
	}
	wiping := strings.HasPrefix(h.lastFailpoint, "wipe.")
	leaseAllowsStop := h.lease != nil && (h.lease.Phase == model.PhaseCritical || wiping)
	if h.server.data == h.initialData && !leaseAllowsStop {
		h.violationf("the original server is stopped without a lease that allows it")
	}

	h.killMysqld()
	return nil
}

// Start releases the hold, and starts mysqld unless it runs.
func (h *harness) Start() error {
	h.manager.held = false
	if h.server != nil {
		return nil
	}

	h.startMysqld()
	if h.server == nil {
		return fmt.Errorf("%w: %s", service.ErrRefused, h.manager.lastError)
	}
	return nil
}

// Find returns the number that identifies the running mysqld process.
func (h *harness) Find() (uint64, error) {
	if h.server == nil {
		return 0, service.ErrNotRunning
	}
	return h.manager.boots, nil
}

// Rehearse test-starts the clone in dir, configures it to start in offline_mode, and returns its executed GTID set.
func (h *harness) Rehearse(dir string) (string, error) {
	m, err := bootMysqld(h, dir, dir)
	if err != nil {
		return "", err
	}

	err = errors.Join(persistOfflineMode(dir), m.shutDown())
	return m.executed, err
}
