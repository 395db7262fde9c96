//go:build proof

package systemd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// fleetStep is one stage that a fleet goes through under load.
type fleetStep struct {
	name string
	test func(*fleet, *ledger.Writer)
}

// TestHeal installs resilver manually on stock machines under steady load. A replica breaks repeatedly, and must heal
// despite other failures.
func TestHeal(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "bookworm", mariadb)
	f.installManually()
	l := f.startLoad()
	for _, part := range []fleetStep{
		{"StoppedServerStaysDown", stoppedServerStaysDown},
		{"NoDebianUpgradeAfterSwap", healsAsShipped},
		{"OperatorAtWorkThenSocketClients", operatorThenSocketClients},
		{"SidecarInterruptedDuringClone", interruptSidecarDuringClone},
		{"PowerCutBeforeSwap", powerCutBeforeSwap},
		{"ShutDownAfterSwap", shutDownAfterSwap},
		{"PowerCutAfterSwap", powerCutAfterSwap},
		{"DeadServer", deadServer},
		{"ManualUninstall", uninstallManually},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.test(f.forSubtest(t), l) }) {
			return
		}
	}
}

// checkAfterHeal checks the state that every heal must leave.
func (f *fleet) checkAfterHeal(m *machine, r model.Record, old string, l *ledger.Writer) {
	m.t.Helper()
	m.awaitSettled()
	for property, want := range map[string]string{"ActiveState": "active", "Result": "success", "NRestarts": "0"} {
		if got := m.show(m.engine.unit, property); got != want {
			m.t.Errorf("after the heal %s of %s is %s", property, m.engine.unit, got)
		}
	}
	if out := m.sh("journalctl --no-pager --boot --unit " + m.engine.unit + " --unit mariadb.socket"); strings.Contains(out, "start-limit") || strings.Contains(out, "too quickly") {
		m.t.Errorf("a start limit was met:\n%s", out)
	}
	if got := m.sh("stat -c %i " + m.staging + "/old/" + r.ID); got != old {
		m.t.Errorf("in quarantine lies directory %s, the old one was %s", got, old)
	}
	if out := m.sh("ls -d " + m.staging + "/new " + m.staging + "/scratch " + m.live + "/resilver.no-start 2>/dev/null || true"); out != "" {
		m.t.Errorf("left behind: %s", out)
	}
	// The package's own files are root's, before and after.
	if out := m.sh("find " + m.live + " ! -name 'm*_upgrade_info' ! -name 'debian-*.flag' '(' ! -user mysql -o ! -group mysql ')'"); out != "" {
		m.t.Errorf("not mysql's: %s", out)
	}
	if got := m.sh("stat -c '%U:%G %a' " + m.live); got != m.sh("stat -c '%U:%G %a' "+m.staging+"/old/"+r.ID) {
		m.t.Errorf("the datadir is %s", got)
	}
	if out := m.cloneProcesses(); out != "" {
		m.t.Errorf("still running: %s", out)
	}
	if got := m.sql("SELECT @@read_only"); got != "1" {
		m.t.Error("the replica is writable")
	}
	f.requireEqualData(l)
}

// awaitSettled waits until the sidecar has finished cleaning up after a rebuild.
func (m *machine) awaitSettled() {
	m.t.Helper()
	m.wait("the rebuild has ended", func() bool { _, code := m.try("test -e " + stateDir + "/journal.json"); return code == 1 })
}

func (m *machine) inode() string { m.t.Helper(); return m.sh("stat -c %i " + m.live) }

// stoppedServerStaysDown checks that the sidecar does not start a server that an operator has stopped, although Debian
// 12 activates it by socket.
func stoppedServerStaysDown(f *fleet, _ *ledger.Writer) {
	m := f.nodes[1]
	m.sh("systemctl stop " + m.engine.unit)
	if got := m.show("mariadb.socket", "ActiveState"); got != "active" && f.suite == "bookworm" {
		m.t.Errorf("the socket is %s: this could not be noticed", got)
	}
	awaitRefusal(m, "", "was stopped")
	m.requireStaysIn(m.engine.unit, stoppedStates, 5*time.Second)
	m.sh("systemctl start " + m.engine.unit)
	m.awaitServer()
	f.awaitMembership()
}

// deadServer overwrites the system tablespace so that mysqld cannot start, and rebuilds the node manually.
func deadServer(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(endedRebuilds(m))
	m.sh("dd if=/dev/urandom of=" + m.live + "/ibdata1 bs=1M count=4 conv=notrunc 2>&1; kill -9 $(systemctl show --value --property MainPID " + m.engine.unit + ")")
	// Where the socket is active, systemd starts it again and again.
	m.wait("its sidecar has noticed", func() bool {
		p, _ := queryJSON[planResult](m, "plan")
		return p.Diagnosis.Class == string(state.ClassUnreachable)
	})
	// While it does so, nobody can tell whether the server is dead, and a rebuild is refused.
	m.wait("the dead server is rebuilt", func() bool {
		out, code := m.try("resilver rebuild --follow")
		m.t.Log(out)
		return code == 0
	})
	r := f.awaitHealed(m, began)
	if r.Trigger != state.TriggerManual || r.Cause.Class != state.ClassUnreachable {
		m.t.Errorf("healed by %s, for %+v", r.Trigger, r.Cause)
	}
	f.checkAfterHeal(m, r, old, l)
}

// uninstallManually removes resilver as the manual describes. The server and its replication are unaffected, and it can
// be restarted.
func uninstallManually(f *fleet, l *ledger.Writer) {
	m := f.nodes[2]
	pid := m.show(unit, "MainPID")
	m.sh(readManualCommands(f.t).block(f.t, "rm /usr/bin/resilver"))
	if got := m.show(unit, "MainPID"); got != pid {
		m.t.Errorf("the server is process %s, it was %s", got, pid)
	}
	f.requireEqualData(l)
	m.sh("systemctl restart " + unit)
	m.awaitServer()
	f.requireEqualData(l)
}

// healsAsShipped heals with the unmodified files of deploy/systemd. Debian's start script would run an upgrade if the
// datadir did not record the last one.
func healsAsShipped(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	m.sh("rm " + m.live + "/m*_upgrade_info && systemctl restart " + unit)
	if !m.ranDebianUpgrade() {
		m.t.Error("no upgrade was seen where there should be one: this could not be noticed")
	}
	m.requireUnitLimits()
	old, began := m.inode(), len(endedRebuilds(m))
	f.breakReplica(1)
	r := f.awaitHealed(m, began)
	if m.ranDebianUpgrade() {
		m.t.Error("Debian's start script has run an upgrade beside the new server")
	}
	if r.Trigger != "auto" || r.Method != "mariabackup" || r.Cause.Reason != "row-missing" {
		m.t.Errorf("healed by %s, %s, for %+v", r.Trigger, r.Method, r.Cause)
	}
	if out := m.sh("journalctl --no-pager --unit=resilver.service | grep 'temporary mysqld started'"); strings.Contains(out, "confined=false") {
		m.t.Errorf("the kernel did not seal the private servers:\n%s", out)
	}
	m.sh("ls " + m.live + "/debian-*.flag")
	f.checkAfterHeal(m, r, old, l)
	if got := m.show("resilver.service", "NRestarts"); got != "0" {
		m.t.Errorf("the sidecar was restarted %s times", got)
	}
}

// ranDebianUpgrade reports whether Debian's start script has run an upgrade since the server started. Nothing else
// checks tables here.
func (m *machine) ranDebianUpgrade() bool {
	m.t.Helper()
	m.awaitServer()
	m.wait("the start script has ended", func() bool {
		out := m.sh(`journalctl --no-pager --identifier=/etc/mysql/debian-start --since="$(systemctl show --timestamp=us --value --property ExecMainStartTimestamp ` + unit + `)"`)
		_, code := m.try("pgrep --full /etc/mysql/debian-star[t]")
		return strings.Contains(out, " tables if necessary") && code == 1
	})
	return m.sql("SHOW GLOBAL STATUS LIKE 'Com_check'") != "Com_check\t0"
}

// requireUnitLimits checks that the process has the limits that its unit file sets.
func (m *machine) requireUnitLimits() {
	m.t.Helper()
	if got := m.show("resilver.service", "DropInPaths"); got != "" {
		m.t.Errorf("the unit is not as shipped: %s", got)
	}
	pid := m.show("resilver.service", "MainPID")
	var rights uint64 // of the machine, which may lack the last of these
	if _, err := fmt.Sscanf(m.sh("grep CapBnd /proc/1/status"), "CapBnd: %x", &rights); err != nil {
		m.t.Fatal(err)
	}
	rights &= 1<<0 | 1<<1 | 1<<3 | 1<<5 | 1<<6 | 1<<7 | 1<<14 | 1<<24 // CHOWN DAC_OVERRIDE FOWNER KILL SETGID SETUID IPC_LOCK SYS_RESOURCE
	for _, line := range []string{fmt.Sprintf("CapBnd:\t%016x", rights), fmt.Sprintf("CapEff:\t%016x", rights), "NoNewPrivs:\t1", "Seccomp:\t2"} {
		if out := m.sh("cat /proc/" + pid + "/status"); !strings.Contains(out, line) {
			m.t.Errorf("not %q in\n%s", line, out)
		}
	}
	if got := m.sh("cat /proc/" + pid + "/oom_score_adj"); strings.TrimSpace(got) != "1000" || m.show("resilver.service", "OOMScoreAdjust") != "1000" {
		m.t.Errorf("the kernel may end mysqld before the sidecar, which has %s", got)
	}
	if got := m.show("resilver.service", "LimitNOFILESoft"); got != "100000" {
		m.t.Errorf("backup tools may open %s files", got)
	}
	for dir, writable := range map[string]bool{"/etc": false, "/usr": false, "/var/lib": true, "/var/lib/dpkg": false, "/run/resilver": true} {
		if out, code := m.try(fmt.Sprintf("nsenter --target %s --mount sh -c 'touch %[2]s/try && rm %[2]s/try'", pid, dir)); (code == 0) != writable {
			m.t.Errorf("%s: writable %v, want %v: %s", dir, code == 0, writable, out)
		}
	}
	before := m.show("resilver.service", "WatchdogTimestampMonotonic")
	m.wait("the watchdog is fed", func() bool { return m.show("resilver.service", "WatchdogTimestampMonotonic") != before })
}
