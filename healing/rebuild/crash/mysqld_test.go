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
	old  = "old"
	anew = "new"

	uuid   = "7583e806-e72e-11f1-8eee-02fc00000001" // that of the logs in package binlog
	first  = "11111111-1111-4111-8111-111111111111" // of db1
	oldSet = first + ":1-3," + uuid + ":1-16"
	allSet = first + ":1-6," + uuid + ":1-16"
)

var primary = mysql.SourceConfig{Host: "db1", Port: 3306, User: "repl", AutoPosition: true}

// initialise makes a datadir with such data; its binary log lies in logs.
func initialise(dir, logs, data, executed string, source *mysql.SourceConfig, owner int) error {
	files := map[string]string{"ibdata1": data, "mysql.ibd": data, "gtids": executed, "auto.cnf": "[auto]\nserver-uuid=" + uuid + "\n"}
	if data == old {
		files[rowsFile] = lacking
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
	w        *harness
	lock     *os.File // on the system tablespace
	began    time.Time
	data     string // which it runs on
	executed string
	open     mysql.AccessState
	uuid     string
	locked   bool // somebody holds the global read lock
	source   *mysql.SourceConfig
	applies  bool // its applier was started
}

// bootOn is what mysqld does with a datadir: it locks the system tablespace, and
// wants all files to be of one kind, and room for its temporary tablespace.
func bootOn(w *harness, dir, logs string) (*fakeMysqld, error) {
	if w.full {
		return nil, errors.New("could not create ibtmp1: no space left on device")
	}
	f, err := os.OpenFile(filepath.Join(w.home(dir, logs), "ibdata1"), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(fmt.Errorf("unable to lock ./ibdata1: %w", err), f.Close())
	}
	m := &fakeMysqld{w: w, lock: f, began: w.now, open: mysql.AccessState{ReadOnly: true, SuperReadOnly: true}}
	if m.data, err = w.kind(dir, logs); err != nil {
		w.wrong("a server booted on what is no whole: %v", err)
		return nil, errors.Join(err, m.end())
	}
	set, err := os.ReadFile(filepath.Join(dir, "gtids"))
	if err != nil {
		return nil, errors.Join(err, m.end())
	}
	m.executed = string(set)
	id, err := os.ReadFile(filepath.Join(dir, "auto.cnf"))
	if err != nil {
		return nil, errors.Join(err, m.end())
	}
	_, text, _ := strings.Cut(string(id), "server-uuid=")
	m.uuid = strings.TrimSpace(text)
	if index := filepath.Join(logs, "binlog.index"); dir == w.live && !w.former { // it is another file after each start
		if err := errors.Join(os.WriteFile(index+"_crash_safe", []byte("./binlog.000001\n"), 0o640), os.Chown(index+"_crash_safe", w.owner, w.owner), os.Rename(index+"_crash_safe", index)); err != nil {
			return nil, errors.Join(err, m.end())
		}
	}
	if dir == w.live && (m.data != w.began || m.uuid != uuid) && w.now.Before(w.doomed) {
		return nil, errors.Join(errors.New("assertion failure"), m.end())
	}
	if dir == w.live && w.former && m.data == old {
		if err := m.log(); err != nil {
			return nil, errors.Join(err, m.end())
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "mysqld-auto.cnf")); err == nil {
		m.open.OfflineMode = true
	}
	if text, err := os.ReadFile(filepath.Join(dir, "source")); err == nil {
		m.source = new(mysql.SourceConfig)
		if err := json.Unmarshal(text, m.source); err != nil {
			return nil, errors.Join(err, m.end())
		}
		m.open.ReceiverRunning = true
		if dir == w.live {
			return m, m.replicate()
		}
	}
	return m, nil
}

// kind is which data lie there; files of both are an error.
func (w *harness) kind(dir, logs string) (string, error) {
	found := ""
	paths := []string{filepath.Join(w.home(dir, logs), "ibdata1"), filepath.Join(dir, "mysql.ibd"), filepath.Join(logs, "binlog.000001")}
	if dir == w.live {
		paths = append(paths, w.tablespaces()...)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) && filepath.Base(path) == "binlog.000001" && found == anew {
			continue // a copy need not bring any
		}
		if err != nil {
			return found, err
		}
		of := dataOf(text)
		if found != "" && of != found {
			return found, fmt.Errorf("%s is %s beside %s data", path, of, found)
		}
		found = of
	}
	return found, nil
}

// dataOf is which data a file is of: a real log is that of a former primary.
func dataOf(text []byte) string {
	if bytes.HasPrefix(text, []byte(rowlog.Magic)) {
		return old
	}
	return string(text)
}

// end gives the lock back by name: a process that is being started beside may
// have the file for a moment, too.
func (m *fakeMysqld) end() error {
	return errors.Join(unix.FcntlFlock(m.lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK}), m.lock.Close())
}

// keep writes its source down, as mysql.slave_master_info has it.
func (m *fakeMysqld) keep() error {
	file := filepath.Join(m.w.live, "source")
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
	obs.ServerUUID, obs.Datadir, obs.StartedAt = m.uuid, m.w.live, m.began
	obs.ReadOnly, obs.SuperReadOnly, obs.OfflineMode, obs.MadeWritable = m.open.ReadOnly, m.open.SuperReadOnly, m.open.OfflineMode, !m.open.ReadOnly
	if src := obs.Source(); src != nil {
		if src.Port, src.User = m.source.Port, m.source.User; !m.open.ReceiverRunning {
			src.Receiver.Running = state.ThreadStopped
		}
		if m.w.mute {
			src.Receiver.Running = state.ThreadConnecting
		}
		if m.data == old && !m.w.sound {
			switch {
			case m.applierStuck():
				src.Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1062, GTID: changes1}
			case !m.applies:
				src.Applier = state.ThreadStatus{Running: state.ThreadStopped}
			}
		}
	}
	return obs
}

func (m *fakeMysqld) Paths() (map[string]string, error)    { return m.w.paths(), nil }
func (m *fakeMysqld) Scattered() ([]string, error)         { return m.w.tablespaces(), nil }
func (m *fakeMysqld) Answer() error                        { return nil }
func (m *fakeMysqld) Openness() (mysql.AccessState, error) { return m.open, nil }
func (m *fakeMysqld) TryLogin(mysql.SourceConfig) error    { return nil }
func (m *fakeMysqld) SourceConfig() (mysql.SourceConfig, error) {
	if m.source == nil {
		return mysql.SourceConfig{}, mysql.ErrNotReplica
	}
	return *m.source, nil
}

// CloseToClients leaves a server alone that was promoted since somebody looked.
func (m *fakeMysqld) CloseToClients(_ mysql.AccessState) error {
	if !m.open.ReadOnly {
		return errors.New("somebody opened it again")
	}
	m.open, m.locked = mysql.AccessState{ReadOnly: true, SuperReadOnly: true, OfflineMode: true}, true
	return nil
}

func (m *fakeMysqld) CheckClosed() error {
	if !m.locked || !m.open.OfflineMode || !m.open.ReadOnly {
		return errors.New("somebody opened it again")
	}
	return nil
}

func (m *fakeMysqld) Release() error {
	m.locked = false
	return nil
}

func (m *fakeMysqld) Reopen(before mysql.AccessState) error {
	m.open.ReadOnly = m.open.ReadOnly && before.ReadOnly
	m.open.SuperReadOnly = m.open.SuperReadOnly && before.SuperReadOnly
	m.open.OfflineMode = m.open.OfflineMode && before.OfflineMode
	m.open.ReceiverRunning = m.source != nil && (m.open.ReceiverRunning || before.ReceiverRunning && m.open.ReadOnly)
	return nil
}

func (m *fakeMysqld) OpenForClients(before mysql.Persisted, wasOffline bool) error {
	m.open.OfflineMode = wasOffline
	var err error
	if before["offline_mode"] == nil { // else it starts closed, as it did
		err = statedir.Remove(filepath.Join(m.w.live, "mysqld-auto.cnf"))
	}
	if !m.open.ReadOnly {
		err = errors.Join(err, errors.New("somebody has made it writable"))
	}
	return err
}

func (m *fakeMysqld) Attach(source mysql.SourceConfig) error {
	if !m.w.moved.IsZero() && m.w.now.Sub(m.w.moved) > time.Second && source.Host != "db3" && !m.w.rejoined() {
		m.w.wrong("the new server is attached to %s, and the primary is db3", source.Host)
	}
	m.source, m.open.ReceiverRunning = &source, true
	if m.w.full {
		return mysql.ErrStatementTimeout // MySQL waits for somebody to free some space
	}
	return errors.Join(m.keep(), m.replicate())
}

func (m *fakeMysqld) StartReplica() error {
	m.open.ReceiverRunning = m.source != nil
	return m.replicate()
}
