package crash

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
)

// fakeManager is what starts mysqld, and again where it died, unless it is held or
// the start guard says no.
type fakeManager struct {
	held        bool
	hostDown    bool // the machine is down
	boots       uint64
	lastAttempt time.Time // of the last try
	lastError   string
}

// restartInterval is how often the manager tries to start a server.
const restartInterval = time.Second

// tick is what goes on beside the sidecar.
func (h *harness) Tick() error {
	if h.diskIsFull && h.now.After(h.diskFullUntil) {
		h.setDiskSpace(true)
	}
	if h.server == nil && !h.manager.held && !h.manager.hostDown && h.now.Sub(h.manager.lastAttempt) >= restartInterval {
		h.startMysqld()
	}
	return h.repointAfterFailover()
}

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
	h.server, h.lastUUID = server, server.uuid
	h.manager.boots++
}

// killMysqld is the end of mysqld by itself, or with its machine.
func (h *harness) killMysqld() {
	if h.server != nil {
		h.must(h.server.shutDown())
		h.server = nil
	}
	h.manager.lastAttempt = h.now
}

// The questions of service.Service and healing.Machine.

func (h *harness) Status() (service.Status, error) {
	left := false
	s := service.Status{Managed: "supervise", Running: h.server != nil, StartInhibited: h.manager.held, StoppedByOperator: &left, StartRefusal: h.manager.lastError}
	if s.Running {
		s.PID = os.Getpid()
	}
	return s, nil
}

func (h *harness) Hold() error {
	h.manager.held = true
	return nil
}

func (h *harness) End(boots uint64) error {
	h.manager.held = true
	if h.server == nil {
		return nil
	}
	if boots != h.manager.boots {
		return service.ErrOtherProcess
	}
	if h.server.access.ReadOnly == false {
		h.violationf("a writable server is ended")
	}
	if wiping := strings.HasPrefix(h.lastFailpoint, "wipe."); h.server.data == h.initialData && (h.lease == nil || h.lease.Phase != model.PhaseCritical && !wiping) {
		h.violationf("the server in service is ended without a lease for that")
	}
	h.killMysqld()
	return nil
}

func (h *harness) Start() error {
	h.manager.held = false
	if h.server == nil {
		if h.startMysqld(); h.server == nil {
			return fmt.Errorf("%h: %s", service.ErrRefused, h.manager.lastError)
		}
	}
	return nil
}

func (h *harness) Find() (uint64, error) {
	if h.server == nil {
		return 0, service.ErrNotRunning
	}
	return h.manager.boots, nil
}

// Rehearse boots the copy once, and makes it fit to be the live one.
func (h *harness) Rehearse(dir string) (string, error) {
	m, err := bootMysqld(h, dir, dir)
	if err != nil {
		return "", err
	}
	err = errors.Join(os.WriteFile(filepath.Join(dir, "mysqld-auto.cnf"), []byte(`{"offline_mode": {"Value": "ON"}}`), 0o640), m.shutDown())
	return m.executed, err
}
