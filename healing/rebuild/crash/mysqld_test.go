package crash

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// What a server of the model is, by the files in its datadir. Old data lack what
// the primary has executed since, and their replication is broken.
const (
	oldData = "old"
	newData = "new"

	localUUID    = "7583e806-e72e-11f1-8eee-02fc00000001" // that of the logs in package binlog
	db1UUID      = "11111111-1111-4111-8111-111111111111" // of db1
	oldGTIDs     = db1UUID + ":1-3," + localUUID + ":1-16"
	primaryGTIDs = db1UUID + ":1-6," + localUUID + ":1-16"
)

var db1Source = mysql.SourceConfig{Host: "db1", Port: 3306, User: "repl", AutoPosition: true}

// initDatadir makes a datadir with such data; its binary log lies in logs.
func initDatadir(dir, logs, data, executed string, source *mysql.SourceConfig, owner int) error {
	files := map[string]string{"ibdata1": data, "mysql.ibd": data, "gtids": executed, "auto.cnf": "[auto]\nserver-uuid=" + localUUID + "\n"}
	if data == oldData {
		files[rowsFile] = rowMissing
	}
	if source != nil {
		text, err := json.Marshal(source)
		if err != nil {
			return err
		}
		files["source"] = string(text)
	}
	var errs []error
	for name, text := range files {
		errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o640), os.Chown(filepath.Join(dir, name), owner, owner))
	}
	for name, text := range map[string]string{"binlog.000001": data, "binlog.index": "./binlog.000001\n"} {
		errs = append(errs, os.WriteFile(filepath.Join(logs, name), []byte(text), 0o640), os.Chown(filepath.Join(logs, name), owner, owner))
	}
	return errors.Join(errs...)
}

// fakeMysqld is a running server. What it is asked for while none runs is
// mysql.ErrDown.
type fakeMysqld struct {
	h              *harness
	lock           *os.File // on the system tablespace
	startedAt      time.Time
	data           string // which it runs on
	executed       string
	access         mysql.AccessState
	uuid           string
	readLocked     bool // somebody holds the global read lock
	source         *mysql.SourceConfig
	applierStarted bool // its applier was started
}

// bootMysqld is what mysqld does with a datadir: it locks the system tablespace, and
// wants all files to be of one kind, and room for its temporary tablespace.
func bootMysqld(h *harness, dir, logs string) (*fakeMysqld, error) {
	if h.diskIsFull {
		return nil, errors.New("could not create ibtmp1: no space left on device")
	}
	f, err := os.OpenFile(filepath.Join(h.dataHome(dir, logs), "ibdata1"), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(fmt.Errorf("unable to lock ./ibdata1: %h", err), f.Close())
	}
	m := &fakeMysqld{h: h, lock: f, startedAt: h.now, access: mysql.AccessState{ReadOnly: true, SuperReadOnly: true}}
	if m.data, err = h.dataVersion(dir, logs); err != nil {
		h.violationf("a server booted on what is no whole: %v", err)
		return nil, errors.Join(err, m.shutDown())
	}
	set, err := os.ReadFile(filepath.Join(dir, "gtids"))
	if err != nil {
		return nil, errors.Join(err, m.shutDown())
	}
	m.executed = string(set)
	id, err := os.ReadFile(filepath.Join(dir, "auto.cnf"))
	if err != nil {
		return nil, errors.Join(err, m.shutDown())
	}
	_, text, _ := strings.Cut(string(id), "server-uuid=")
	m.uuid = strings.TrimSpace(text)
	if index := filepath.Join(logs, "binlog.index"); dir == h.liveDir && !h.formerPrimary { // it is another file after each start
		if err := errors.Join(os.WriteFile(index+"_crash_safe", []byte("./binlog.000001\n"), 0o640), os.Chown(index+"_crash_safe", h.ownerUID, h.ownerUID), os.Rename(index+"_crash_safe", index)); err != nil {
			return nil, errors.Join(err, m.shutDown())
		}
	}
	if dir == h.liveDir && (m.data != h.initialData || m.uuid != localUUID) && h.now.Before(h.newServerFailsUntil) {
		return nil, errors.Join(errors.New("assertion failure"), m.shutDown())
	}
	if dir == h.liveDir && h.formerPrimary && m.data == oldData {
		if err := m.rotateBinlog(); err != nil {
			return nil, errors.Join(err, m.shutDown())
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "mysqld-auto.cnf")); err == nil {
		m.access.OfflineMode = true
	}
	if text, err := os.ReadFile(filepath.Join(dir, "source")); err == nil {
		m.source = new(mysql.SourceConfig)
		if err := json.Unmarshal(text, m.source); err != nil {
			return nil, errors.Join(err, m.shutDown())
		}
		m.access.ReceiverRunning = true
		if dir == h.liveDir {
			return m, m.replicate()
		}
	}
	return m, nil
}

// dataVersion is which data lie there; files of both are an error.
func (h *harness) dataVersion(dir, logs string) (string, error) {
	found := ""
	paths := []string{filepath.Join(h.dataHome(dir, logs), "ibdata1"), filepath.Join(dir, "mysql.ibd"), filepath.Join(logs, "binlog.000001")}
	if dir == h.liveDir {
		paths = append(paths, h.externalTablespaces()...)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) && filepath.Base(path) == "binlog.000001" && found == newData {
			continue // a copy need not bring any
		}
		if err != nil {
			return found, err
		}
		of := dataVersionOf(text)
		if found != "" && of != found {
			return found, fmt.Errorf("%s is %s beside %s data", path, of, found)
		}
		found = of
	}
	return found, nil
}

// dataVersionOf is which data a file is of: a real log is that of a former primary.
func dataVersionOf(text []byte) string {
	if bytes.HasPrefix(text, []byte(rowlog.Magic)) {
		return oldData
	}
	return string(text)
}

// shutDown gives the lock back by name: a process that is being started beside may
// have the file for a moment, too.
func (m *fakeMysqld) shutDown() error {
	return errors.Join(unix.FcntlFlock(m.lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK}), m.lock.Close())
}

// saveSource writes its source down, as mysql.slave_master_info has it.
func (m *fakeMysqld) saveSource() error {
	file := filepath.Join(m.h.liveDir, "source")
	if m.source == nil {
		return statedir.Remove(file)
	}
	text, err := json.Marshal(m.source)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o640)
}

// The questions of healing.Server.

func (m *fakeMysqld) Observe() state.Observation {
	source := ""
	if m.source != nil {
		source = m.source.Host
	}
	obs := modeltest.Server("db2", source, m.executed).Observation
	obs.ServerUUID, obs.Datadir, obs.StartedAt = m.uuid, m.h.liveDir, m.startedAt
	obs.ReadOnly, obs.SuperReadOnly, obs.OfflineMode, obs.MadeWritable = m.access.ReadOnly, m.access.SuperReadOnly, m.access.OfflineMode, !m.access.ReadOnly
	if src := obs.Source(); src != nil {
		if src.Port, src.User = m.source.Port, m.source.User; !m.access.ReceiverRunning {
			src.Receiver.Running = state.ThreadStopped
		}
		if m.h.sourceUnreachable {
			src.Receiver.Running = state.ThreadConnecting
		}
		if m.data == oldData && !m.h.healthy {
			switch {
			case m.applierStuck():
				src.Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1062, GTID: failingGTID}
			case !m.applierStarted:
				src.Applier = state.ThreadStatus{Running: state.ThreadStopped}
			}
		}
	}
	return obs
}

func (m *fakeMysqld) Paths() (map[string]string, error)    { return m.h.pathVariables(), nil }
func (m *fakeMysqld) Scattered() ([]string, error)         { return m.h.externalTablespaces(), nil }
func (m *fakeMysqld) Answer() error                        { return nil }
func (m *fakeMysqld) Openness() (mysql.AccessState, error) { return m.access, nil }
func (m *fakeMysqld) TryLogin(mysql.SourceConfig) error    { return nil }
func (m *fakeMysqld) SourceConfig() (mysql.SourceConfig, error) {
	if m.source == nil {
		return mysql.SourceConfig{}, mysql.ErrNotReplica
	}
	return *m.source, nil
}

// CloseToClients leaves a server alone that was promoted since somebody looked.
func (m *fakeMysqld) CloseToClients(_ mysql.AccessState) error {
	if !m.access.ReadOnly {
		return errors.New("somebody opened it again")
	}
	m.access, m.readLocked = mysql.AccessState{ReadOnly: true, SuperReadOnly: true, OfflineMode: true}, true
	return nil
}

func (m *fakeMysqld) CheckClosed() error {
	if !m.readLocked || !m.access.OfflineMode || !m.access.ReadOnly {
		return errors.New("somebody opened it again")
	}
	return nil
}

func (m *fakeMysqld) Release() error {
	m.readLocked = false
	return nil
}

func (m *fakeMysqld) Reopen(before mysql.AccessState) error {
	m.access.ReadOnly = m.access.ReadOnly && before.ReadOnly
	m.access.SuperReadOnly = m.access.SuperReadOnly && before.SuperReadOnly
	m.access.OfflineMode = m.access.OfflineMode && before.OfflineMode
	m.access.ReceiverRunning = m.source != nil && (m.access.ReceiverRunning || before.ReceiverRunning && m.access.ReadOnly)
	return nil
}

func (m *fakeMysqld) OpenForClients(before mysql.Persisted, wasOffline bool) error {
	m.access.OfflineMode = wasOffline
	var err error
	if before["offline_mode"] == nil { // else it starts closed, as it did
		err = statedir.Remove(filepath.Join(m.h.liveDir, "mysqld-auto.cnf"))
	}
	if !m.access.ReadOnly {
		err = errors.Join(err, errors.New("somebody has made it writable"))
	}
	return err
}

func (m *fakeMysqld) Attach(source mysql.SourceConfig) error {
	if !m.h.failoverAt.IsZero() && m.h.now.Sub(m.h.failoverAt) > time.Second && source.Host != "db3" && !m.h.oldPrimaryRejoined() {
		m.h.violationf("the new server is attached to %s, and the primary is db3", source.Host)
	}
	m.source, m.access.ReceiverRunning = &source, true
	if m.h.diskIsFull {
		return mysql.ErrStatementTimeout // MySQL waits for somebody to free some space
	}
	return errors.Join(m.saveSource(), m.replicate())
}

func (m *fakeMysqld) StartReplica() error {
	m.access.ReceiverRunning = m.source != nil
	return m.replicate()
}
