//go:build proof

package systemd

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// fakeInterruptedRebuild creates the state of a rebuild at a step: two labelled datadirs, the marker and a journal. It
// stops the server.
func (m *machine) fakeInterruptedRebuild(step state.Step, done bool) {
	m.t.Helper()
	m.sql("CREATE DATABASE IF NOT EXISTS t; CREATE OR REPLACE TABLE t.w (w TEXT) ENGINE=InnoDB; INSERT INTO t.w VALUES ('copy')")
	m.runDriver("shutdown")
	m.sh(fmt.Sprintf("rm -rf %[1]s && install -d -o mysql -g mysql %[1]s && cp -a %[2]s %[1]s/new", staging, live))
	m.runDriver("start")
	m.awaitServer()
	m.sql("UPDATE t.w SET w = 'old'")
	m.runDriver("kill")
	m.mark(live)
	j := journal.Journal{Version: 1, Step: step, Done: done, CopyInfo: journal.CopyInfo{Staged: m.ref(staging + "/new"), Record: model.Record{ID: "r1", Node: "db1", Started: state.StampOf(time.Now())}, OldServer: journal.OldServer{Live: m.ref(live)}}}
	j.DatadirInfo = datadir.Dir{Ref: j.Live}
	m.save(j)
}

func (m *machine) mark(dir string) {
	m.t.Helper()
	m.sh("echo rebuild r1 > " + dir + "/" + datadir.NoStartMarkerName)
}

func (m *machine) ref(dir string) datadir.Ref {
	m.t.Helper()
	r := datadir.Ref{Path: dir}
	_, err := fmt.Sscan(m.sh("stat -c '%d %i' "+dir), &r.Dev, &r.Ino)
	m.must(err)
	return r
}

func (m *machine) save(j journal.Journal) {
	m.t.Helper()
	text, err := json.Marshal(j)
	m.must(err)
	m.must(m.WriteFile(m.t.Context(), stateDir+"/journal.json", "600", string(text)))
}

func (m *machine) journal() journal.Journal {
	m.t.Helper()
	var j journal.Journal
	m.must(json.Unmarshal([]byte(m.sh("cat "+stateDir+"/journal.json")), &j))
	return j
}

// removeFakeRebuild cleans up after fakeInterruptedRebuild.
func (m *machine) removeFakeRebuild() {
	m.t.Helper()
	m.sh(fmt.Sprintf("rm -rf %s/journal.json %s %s/%s", stateDir, staging, live, datadir.NoStartMarkerName))
}

// checkRebootDuringSwap cuts the power between `stop` and `swap`. The server must start automatically on the new data.
// TestHeal cuts the power at other points.
func checkRebootDuringSwap(m *machine) {
	m.fakeInterruptedRebuild(state.StepStop, true)
	m.sh("sync")
	m.must(m.CutPower(m.t.Context()))
	m.must(m.Boot(m.t.Context()))
	m.awaitServer()
	if got := m.sql("SELECT w FROM t.w"); got != "copy" {
		m.t.Errorf("the server came up with the %s data", got)
	}
	if j := m.journal(); j.Step != state.StepStart || j.Done {
		m.t.Errorf("the journal stands in %s", j.Step)
	}
	m.removeFakeRebuild()
	m.finishBeforeStart()
	m.finishFails()
}

// finishBeforeStart checks that starting mysqld completes the swap if no sidecar runs, also without a reboot, and
// leaves it to a sidecar that does.
func (m *machine) finishBeforeStart() {
	m.fakeInterruptedRebuild(state.StepSwap, false)
	m.sh("systemd-run --unit=sidecar driver lock")
	m.wait("the sidecar has its lock", func() bool { _, code := m.try("flock -n " + stateDir + "/lock true"); return code != 0 })
	if out, code := m.try("systemctl start " + unit); code == 0 || !strings.Contains(out, "dependency") {
		m.t.Errorf("started beside the sidecar that swaps: %d %s", code, out)
	}
	if r := m.tryDriver("start"); r.Error == "" || m.show(unit, "ActiveState") == "active" {
		m.t.Errorf("our own start: %q", r.Error)
	}
	if got := m.journal(); got.Step != state.StepSwap {
		m.t.Errorf("the journal stands in %s", got.Step)
	}
	m.sh("systemctl stop sidecar; systemctl start " + unit)
	m.awaitServer()
	if got := m.sql("SELECT w FROM t.w"); got != "copy" {
		m.t.Errorf("the server came up with the %s data", got)
	}
	m.removeFakeRebuild()
}

// finishFails checks that mysqld does not start if the clone is missing.
func (m *machine) finishFails() {
	m.fakeInterruptedRebuild(state.StepSwap, false)
	m.sh("mv " + staging + " " + staging + ".gone")
	if _, code := m.try("systemctl start " + unit); code == 0 {
		m.t.Error("started although the swap cannot be finished")
	}
	m.requireStaysIn(unit, stoppedStates, time.Second)
	m.removeFakeRebuild()
	m.runDriver("start")
	m.awaitServer()
}

// checkStartGuardRefusal reads the unit's state, because ExecCondition makes a refused start look like a success.
func checkStartGuardRefusal(m *machine) {
	// finish would complete the swap: here it is not installed.
	m.sh("systemctl disable resilver-finish.service")
	defer m.sh("systemctl enable resilver-finish.service")
	m.fakeInterruptedRebuild(state.StepSwap, false)
	out, code := m.try("systemctl start " + unit)
	if code != 0 {
		m.t.Errorf("systemctl start: %d %s", code, out)
	}
	r := m.tryDriver("start")
	if !r.Refused {
		m.t.Errorf("our own start: %q", r.Error)
	}
	if st := m.runDriver("status").Status; st.Running || st.StartRefusal == "" || st.GaveUp {
		m.t.Errorf("refused, the server is %+v", st)
	}
	if got := m.show(unit, "ActiveState"); got != "inactive" {
		m.t.Errorf("the unit is %s", got)
	}
	if r := m.runDriver("person"); r.Person != "" {
		m.t.Errorf("our own guard is taken for a person: %s", r.Person)
	}
	if out := m.sh("journalctl --no-pager --unit " + unit + " --lines 20"); !strings.Contains(out, "mysqld must not start until the sidecar has finished it") {
		m.t.Errorf("the reason is not in the unit's journal:\n%s", out)
	}
	// The socket: its clients are refused one by one, and it stays.
	m.sh("systemctl start mariadb.socket")
	for range 3 {
		if out, code := m.try("timeout 10 mariadb-admin ping"); code == 0 || code == 124 {
			m.t.Errorf("a client is not refused: %d %s", code, out)
		}
	}
	m.removeFakeRebuild()
	m.runDriver("start")
	m.awaitServer()
	if got := m.show("mariadb.socket", "ActiveState"); got != "active" {
		m.t.Errorf("the socket is %s", got)
	}
	m.sh("systemctl stop mariadb.socket mariadb.service; systemctl start " + unit)
	m.awaitServer()
}
