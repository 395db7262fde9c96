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

// manager is what starts mysqld, and again where it died, unless it is held or
// the start guard says no.
type manager struct {
	held  bool
	left  bool // the machine is down
	boots uint64
	last  time.Time // of the last try
	said  string
}

// retryEvery is how often the manager tries to start a server.
const retryEvery = time.Second

// tick is what goes on beside the sidecar.
func (w *harness) Tick() error {
	if w.full && w.now.After(w.until) {
		w.room(true)
	}
	if w.server == nil && !w.manager.held && !w.manager.left && w.now.Sub(w.manager.last) >= retryEvery {
		w.start()
	}
	return w.repoint()
}

func (w *harness) start() {
	w.manager.last = w.now
	if err := boot.StartGuard(w.state, w.live); err != nil {
		w.manager.said = err.Error()
		return
	}
	server, err := bootOn(w, w.live, w.logs)
	if err != nil {
		w.manager.said = err.Error()
		return
	}
	w.server, w.id = server, server.uuid
	w.manager.boots++
}

// die is the end of mysqld by itself, or with its machine.
func (w *harness) die() {
	if w.server != nil {
		w.check(w.server.end())
		w.server = nil
	}
	w.manager.last = w.now
}

// The questions of service.Service and healing.Machine.

func (w *harness) Status() (service.Status, error) {
	left := false
	s := service.Status{Managed: "supervise", Running: w.server != nil, StartInhibited: w.manager.held, StoppedByOperator: &left, StartRefusal: w.manager.said}
	if s.Running {
		s.PID = os.Getpid()
	}
	return s, nil
}

func (w *harness) Hold() error {
	w.manager.held = true
	return nil
}

func (w *harness) End(boots uint64) error {
	w.manager.held = true
	if w.server == nil {
		return nil
	}
	if boots != w.manager.boots {
		return service.ErrOtherProcess
	}
	if w.server.open.ReadOnly == false {
		w.wrong("a writable server is ended")
	}
	if wiping := strings.HasPrefix(w.at, "wipe."); w.server.data == w.began && (w.lease == nil || w.lease.Phase != model.PhaseCritical && !wiping) {
		w.wrong("the server in service is ended without a lease for that")
	}
	w.die()
	return nil
}

func (w *harness) Start() error {
	w.manager.held = false
	if w.server == nil {
		if w.start(); w.server == nil {
			return fmt.Errorf("%w: %s", service.ErrRefused, w.manager.said)
		}
	}
	return nil
}

func (w *harness) Find() (uint64, error) {
	if w.server == nil {
		return 0, service.ErrNotRunning
	}
	return w.manager.boots, nil
}

// Rehearse boots the copy once, and makes it fit to be the live one.
func (w *harness) Rehearse(dir string) (string, error) {
	m, err := bootOn(w, dir, dir)
	if err != nil {
		return "", err
	}
	err = errors.Join(os.WriteFile(filepath.Join(dir, "mysqld-auto.cnf"), []byte(`{"offline_mode": {"Value": "ON"}}`), 0o640), m.end())
	return m.executed, err
}
