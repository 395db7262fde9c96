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

// The state of a simulated server is stored in the files of its datadir. Each data file contains the version of the
// data that it belongs to. The old data lacks the primary's latest transactions, and its replication is broken.
const (
	oldData = "old"
	newData = "new"

	localUUID    = "7583e806-e72e-11f1-8eee-02fc00000001" // the server_uuid in sampleBinlog
	db1UUID      = "11111111-1111-4111-8111-111111111111"
	oldGTIDs     = db1UUID + ":1-3," + localUUID + ":1-16"
	primaryGTIDs = db1UUID + ":1-6," + localUUID + ":1-16"
)

var db1Source = mysql.SourceConfig{Host: "db1", Port: 3306, User: "repl", AutoPosition: true}

// initDatadir fills dir with the given version of the data, and logDir with a binary log. source may be nil.
func initDatadir(dir, logDir, data, executed string, source *mysql.SourceConfig, owner int) error {
	files := map[string]string{
		"ibdata1":   data,
		"mysql.ibd": data,
		"gtids":     executed,
		"auto.cnf":  "[auto]\nserver-uuid=" + localUUID + "\n",
	}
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
		errs = append(errs, writeOwnedFile(filepath.Join(dir, name), text, owner))
	}
	for name, text := range map[string]string{"binlog.000001": data, "binlog.index": "./binlog.000001\n"} {
		errs = append(errs, writeOwnedFile(filepath.Join(logDir, name), text, owner))
	}
	return errors.Join(errs...)
}

// writeOwnedFile writes a file, and sets its user and group to owner.
func writeOwnedFile(path, text string, owner int) error {
	return errors.Join(os.WriteFile(path, []byte(text), 0o640), os.Chown(path, owner, owner))
}

// persistOfflineMode makes a server on dir start in offline_mode.
func persistOfflineMode(dir string) error {
	return os.WriteFile(filepath.Join(dir, "mysqld-auto.cnf"), []byte(`{"offline_mode": {"Value": "ON"}}`), 0o640)
}

// fakeMysqld is a running server. The sidecar calls its exported methods by name; see harness.
type fakeMysqld struct {
	h              *harness
	lock           *os.File // the locked system tablespace
	startedAt      time.Time
	data           string // oldData or newData
	executed       string
	access         mysql.AccessState
	uuid           string
	readLocked     bool // a session holds the global read lock
	source         *mysql.SourceConfig
	applierStarted bool
}

// bootMysqld starts a server on dir. Like the real mysqld, it needs disk space for its temporary tablespace, locks
// the system tablespace, and fails on files that belong to different data.
func bootMysqld(h *harness, dir, logDir string) (*fakeMysqld, error) {
	if h.diskIsFull {
		return nil, errors.New("could not create ibtmp1: no space left on device")
	}

	f, err := os.OpenFile(filepath.Join(h.dataHome(dir, logDir), "ibdata1"), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(fmt.Errorf("unable to lock ./ibdata1: %w", err), f.Close())
	}

	m := &fakeMysqld{
		h:         h,
		lock:      f,
		startedAt: h.now,
		access:    mysql.AccessState{ReadOnly: true, SuperReadOnly: true},
	}
	if err := m.loadData(dir, logDir); err != nil {
		return nil, errors.Join(err, m.shutDown())
	}
	if dir == h.liveDir {
		if err := m.startAsLiveServer(logDir); err != nil {
			return nil, errors.Join(err, m.shutDown())
		}
	}
	if err := m.loadSettings(dir); err != nil {
		return nil, errors.Join(err, m.shutDown())
	}

	if dir == h.liveDir && m.source != nil {
		return m, m.replicate()
	}
	return m, nil
}

// loadData reads the version of the data, the executed GTID set and the server_uuid.
func (m *fakeMysqld) loadData(dir, logDir string) error {
	data, err := m.h.dataVersion(dir, logDir)
	if err != nil {
		m.h.violationf("a server started on incomplete or mixed data: %v", err)
		return err
	}
	m.data = data

	executed, err := os.ReadFile(filepath.Join(dir, "gtids"))
	if err != nil {
		return err
	}
	m.executed = string(executed)

	autoCnf, err := os.ReadFile(filepath.Join(dir, "auto.cnf"))
	if err != nil {
		return err
	}
	_, uuid, _ := strings.Cut(string(autoCnf), "server-uuid=")
	m.uuid = strings.TrimSpace(uuid)
	return nil
}

// startAsLiveServer does the part of a start that a test start omits: it updates the binary logs, and fails while
// the fault newServerFails is active.
func (m *fakeMysqld) startAsLiveServer(logDir string) error {
	h := m.h
	if !h.formerPrimary { // mysqld replaces the index with a new file at every start
		index := filepath.Join(logDir, "binlog.index")
		temp := index + "_crash_safe"
		if err := errors.Join(writeOwnedFile(temp, "./binlog.000001\n", h.ownerUID), os.Rename(temp, index)); err != nil {
			return err
		}
	}

	isNewServer := m.data != h.initialData || m.uuid != localUUID
	if isNewServer && h.now.Before(h.newServerFailsUntil) {
		return errors.New("assertion failure")
	}

	if h.formerPrimary && m.data == oldData {
		return m.rotateBinlog()
	}
	return nil
}

// loadSettings reads the persisted offline_mode and the replication source. Both files are optional.
func (m *fakeMysqld) loadSettings(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "mysqld-auto.cnf")); err == nil {
		m.access.OfflineMode = true
	}

	if text, err := os.ReadFile(filepath.Join(dir, "source")); err == nil {
		m.source = new(mysql.SourceConfig)
		if err := json.Unmarshal(text, m.source); err != nil {
			return err
		}
		m.access.ReceiverRunning = true
	}
	return nil
}

// dataVersion returns whether dir and logDir hold oldData or newData. It fails if a file is missing, or if there are
// files of both versions.
func (h *harness) dataVersion(dir, logDir string) (string, error) {
	paths := []string{
		filepath.Join(h.dataHome(dir, logDir), "ibdata1"),
		filepath.Join(dir, "mysql.ibd"),
		filepath.Join(logDir, "binlog.000001"),
	}
	if dir == h.liveDir {
		paths = append(paths, h.externalTablespaces()...)
	}

	found := ""
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) && filepath.Base(path) == "binlog.000001" && found == newData {
			continue // a clone need not include binary logs
		}
		if err != nil {
			return found, err
		}

		version := dataVersionOf(text)
		if found != "" && version != found {
			return found, fmt.Errorf("%s is %s beside %s data", path, version, found)
		}
		found = version
	}
	return found, nil
}

// dataVersionOf returns the version of the data that a file with this content belongs to. Only the old data of a
// former primary has real binary logs.
func dataVersionOf(text []byte) string {
	if bytes.HasPrefix(text, []byte(rowlog.Magic)) {
		return oldData
	}
	return string(text)
}

// shutDown releases the system tablespace. It unlocks the file explicitly, because a process that another test is
// starting may briefly share the descriptor.
func (m *fakeMysqld) shutDown() error {
	err := unix.FcntlFlock(m.lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	return errors.Join(err, m.lock.Close())
}

// saveSource stores the replication source in the datadir, as mysql.slave_master_info does.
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

// The following methods serve serverClient.

func (m *fakeMysqld) Observe() state.Observation {
	sourceHost := ""
	if m.source != nil {
		sourceHost = m.source.Host
	}

	obs := modeltest.Server("db2", sourceHost, m.executed).Observation
	obs.ServerUUID = m.uuid
	obs.Datadir = m.h.liveDir
	obs.StartedAt = m.startedAt
	obs.ReadOnly = m.access.ReadOnly
	obs.SuperReadOnly = m.access.SuperReadOnly
	obs.OfflineMode = m.access.OfflineMode
	obs.MadeWritable = !m.access.ReadOnly

	src := obs.Source()
	if src == nil {
		return obs
	}
	src.Port = m.source.Port
	src.User = m.source.User

	if !m.access.ReceiverRunning {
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
	return obs
}

func (m *fakeMysqld) Paths() (map[string]string, error) { return m.h.pathVariables(), nil }

// Scattered returns the paths of the external tablespaces.
func (m *fakeMysqld) Scattered() ([]string, error) { return m.h.externalTablespaces(), nil }

// Answer stands for any query whose result does not matter. Like every method, it fails while mysqld is down.
func (m *fakeMysqld) Answer() error { return nil }

// Openness returns the access state: read-only, offline_mode and whether the receiver runs.
func (m *fakeMysqld) Openness() (mysql.AccessState, error) { return m.access, nil }

func (m *fakeMysqld) TryLogin(mysql.SourceConfig) error { return nil }

func (m *fakeMysqld) SourceConfig() (mysql.SourceConfig, error) {
	if m.source == nil {
		return mysql.SourceConfig{}, mysql.ErrNotReplica
	}
	return *m.source, nil
}

// CloseToClients sets offline_mode and takes the global read lock. It refuses if the receiver runs, or the server was
// promoted since the sidecar last checked.
func (m *fakeMysqld) CloseToClients(_ mysql.AccessState) error {
	if !m.access.ReadOnly || m.access.ReceiverRunning {
		return errors.New("somebody opened it again")
	}

	m.access = mysql.AccessState{ReadOnly: true, SuperReadOnly: true, OfflineMode: true}
	m.readLocked = true
	return nil
}

// CheckClosed fails unless the server is still locked, offline and read-only.
func (m *fakeMysqld) CheckClosed() error {
	if !m.readLocked || !m.access.OfflineMode || !m.access.ReadOnly {
		return errors.New("somebody opened it again")
	}
	return nil
}

// Release releases the global read lock.
func (m *fakeMysqld) Release() error {
	m.readLocked = false
	return nil
}

// Reopen lifts the restrictions that CloseToClients added to before. It never adds one, so a promotion stays in force.
func (m *fakeMysqld) Reopen(before mysql.AccessState) error {
	m.access.ReadOnly = m.access.ReadOnly && before.ReadOnly
	m.access.SuperReadOnly = m.access.SuperReadOnly && before.SuperReadOnly
	m.access.OfflineMode = m.access.OfflineMode && before.OfflineMode
	return nil
}

// OpenForClients restores the running and the persisted offline_mode from before the rebuild.
func (m *fakeMysqld) OpenForClients(before mysql.Persisted, wasOffline bool) error {
	m.access.OfflineMode = wasOffline

	var err error
	if before["offline_mode"] == nil { // otherwise the server keeps starting offline, as it did before
		err = statedir.Remove(filepath.Join(m.h.liveDir, "mysqld-auto.cnf"))
	}
	if !m.access.ReadOnly {
		err = errors.Join(err, errors.New("somebody has made it writable"))
	}
	return err
}

// Attach configures and starts replication. After a failover, source must be the new primary or a replica of it.
func (m *fakeMysqld) Attach(source mysql.SourceConfig) error {
	h := m.h
	failoverIsKnown := !h.failoverAt.IsZero() && h.now.Sub(h.failoverAt) > time.Second
	if failoverIsKnown && source.Host != "db3" && !h.oldPrimaryRejoined() {
		h.violationf("the new server is attached to %s, and the primary is db3", source.Host)
	}

	m.source = &source
	m.access.ReceiverRunning = true
	if h.diskIsFull {
		return mysql.ErrStatementTimeout // MySQL blocks until space is freed
	}
	return errors.Join(m.saveSource(), m.replicate())
}

func (m *fakeMysqld) StopReceiver() error {
	m.access.ReceiverRunning = false
	return nil
}

func (m *fakeMysqld) StartReplica() error {
	m.access.ReceiverRunning = m.source != nil
	return m.replicate()
}
