//go:build proof

package systemd

import (
	"strings"
	"testing"
	"time"

	"resilver/healing/node/service"
)

// TestSystemd runs all single-machine checks on one machine. Each leaves the server running.
func TestSystemd(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	for _, part := range []struct {
		name string
		test func(*machine)
	}{
		{"Units", checkUnitFiles},
		{"StartsReadOnly", checkReadOnlyStart},
		{"SocketUnit", checkSocketUnit},
		{"KilledServerStaysDown", checkKilledServerStaysDown},
		{"Dependents", checkDependentUnits},
		{"Shutdown", checkShutdown},
		{"Hold", checkHold},
		{"OtherProcess", checkOtherUnitsServer},
		{"ExitReports", checkExitReports},
		{"StartGuardRefuses", checkStartGuardRefusal},
		{"OperatorActivity", checkOperatorActivity},
		{"UnitSandbox", checkUnitSandbox},
		{"Daemon", checkDaemon},
		{"RebootDuringSwap", checkRebootDuringSwap},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.test(m.forSubtest(t)) }) {
			return
		}
	}
}

// checkUnitFiles checks that the files of deploy/systemd are valid, and apply under the names of the distribution's
// unit.
func checkUnitFiles(m *machine) {
	if r := m.tryDriver("check"); !strings.Contains(r.Error, "start guard") || !strings.Contains(r.Error, "resilver-finish.service") {
		m.t.Errorf("nothing is in force yet, and the check says %q", r.Error)
	}
	for _, command := range unitCommands(m.t) {
		if strings.HasPrefix(command, "systemctl ") && !strings.Contains(command, "--now") {
			m.sh(command)
		}
	}
	// mariadb.service is the distribution's, and not ours to judge.
	if out, code := m.try("systemd-analyze verify --man=no resilver.service resilver-finish.service mysql.service"); code != 0 || out != "" {
		m.t.Errorf("systemd-analyze verify: %d\n%s", code, out)
	}
	m.runDriver("check")
	for _, name := range []string{"resilver.service", "resilver-finish.service"} {
		out := m.sh("systemd-analyze security --no-pager " + name + " | tail -1")
		_, figure, _ := strings.Cut(out, name+": ")
		figure, _, _ = strings.Cut(figure, " ")
		if !strings.Contains(manual(m.t, "service.md"), "`"+name+"` "+figure) {
			m.t.Errorf("docs/service.md says otherwise: %s", out)
		}
	}
	m.sh("systemctl restart " + unit)
	m.awaitServer()
	if st := m.runDriver("status").Status; !st.Running || st.PID == 0 || st.Crashes != 0 || st.StartRefusal != "" || st.StartInhibited || st.GaveUp {
		m.t.Errorf("a healthy server is %+v", st)
	}
}

// checkReadOnlyStart checks that the distribution's unit starts the server read-only while a rebuild requires that, and
// by its option files afterwards.
func checkReadOnlyStart(m *machine) {
	if !m.runDriver("status").Status.SupportsReadOnlyStart {
		m.t.Error("the unit is not known to start the server closed")
	}
	file := service.ReadOnlyEnvPath(stateDir)
	for _, c := range []struct{ command, readOnly string }{
		{"mkdir -p " + stateDir + " && echo " + strings.TrimSpace(service.ReadOnlyEnv) + " > " + file, "1"},
		{"rm " + file, "0"},
	} {
		m.sh(c.command + " && systemctl reset-failed " + unit + " && systemctl restart " + unit)
		m.awaitServer()
		if got := m.sql("SELECT @@read_only"); got != c.readOnly {
			m.t.Errorf("read_only is %s after %s", got, c.command)
		}
	}
}

// checkSocketUnit checks that the active socket does not restart a stopped server for the next client.
func checkSocketUnit(m *machine) {
	m.sh("systemctl stop mariadb.service && systemctl start mariadb.socket mariadb.service")
	m.awaitServer()
	pid := m.show(unit, "MainPID")
	m.runDriver("kill")
	if got := m.show("mariadb.socket", "ActiveState"); got != "inactive" {
		m.t.Errorf("the socket is %s", got)
	}
	if _, code := m.try("mariadb-admin ping"); code == 0 {
		m.t.Error("a client reached a server")
	}
	m.requireStaysIn(unit, stoppedStates, time.Second)
	if st := m.runDriver("status").Status; !st.StartInhibited || st.Running {
		m.t.Errorf("the ended server is %+v", st)
	}
	// The hold and what was stopped with it outlive the process that did it:
	// every word is a process of its own here.
	m.runDriver("start")
	m.awaitServer()
	if got := m.show("mariadb.socket", "ActiveState"); got != "active" {
		m.t.Errorf("the socket is %s after the start", got)
	}
	if got := m.show(unit, "MainPID"); got == pid || got == "0" {
		m.t.Errorf("the process is %s, it was %s", got, pid)
	}
	if st := m.runDriver("status").Status; st.StartInhibited {
		m.t.Error("still held")
	}
	m.sh("systemctl disable --now mariadb.socket; systemctl restart " + unit)
	m.awaitServer()
}

// checkKilledServerStaysDown checks that a killed server stays down regardless of Restart=, and that repeated starts
// never hit the start limit.
func checkKilledServerStaysDown(m *machine) {
	m.setServerDropIn("[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=5\n[Service]\nRestart=always\nRestartSec=0\n")
	m.runDriver("kill")
	m.requireStaysIn(unit, stoppedStates, 2*time.Second)
	begun := time.Now()
	const rounds = 9
	for range rounds {
		m.runDriver("start", "kill")
	}
	took := time.Since(begun)
	m.requireStaysIn(unit, stoppedStates, time.Second)
	m.runDriver("start")
	m.awaitServer()
	kill := m.runDriver("kill")
	start := m.runDriver("start")
	m.t.Logf("%d rounds in %s; kill %.0f ms, start %.0f ms", rounds, took.Round(time.Millisecond), kill.Seconds*1000, start.Seconds*1000)
	m.awaitServer()
	if got := m.show(unit, "NRestarts"); got != "0" {
		m.t.Errorf("systemd restarted it %s times", got)
	}
	m.setServerDropIn("")
}

// checkDependentUnits checks that running units that require the server's are stopped and started with it, whoever
// starts it, and that stopped ones stay stopped. A sidecar that would be stopped with it reports that in advance.
func checkDependentUnits(m *machine) {
	const service = "\n[Service]\nExecStart=/bin/sleep infinity\n"
	for name, needs := range map[string]string{
		"bound": "BindsTo=" + unit + "\nAfter=" + unit, "requires": "Requires=" + unit, "part": "PartOf=" + unit,
		"further": "Requires=bound.service\nAfter=bound.service", "idle": "Requires=" + unit,
	} {
		m.must(m.WriteFile(m.t.Context(), "/etc/systemd/system/"+name+".service", "644", "[Unit]\n"+needs+service))
	}
	m.sh("systemctl daemon-reload && systemctl start bound requires part further")
	m.runDriver("kill")
	m.requireStaysIn(unit, stoppedStates, time.Second)
	running := func(name string) bool { return m.show(name+".service", "ActiveState") == "active" }
	for _, name := range []string{"bound", "requires", "part", "further"} {
		m.wait(name+" to be stopped", func() bool { return m.show(name+".service", "ActiveState") == "inactive" })
	}
	m.runDriver("start")
	m.awaitServer()
	for _, name := range []string{"bound", "requires", "part", "further"} {
		m.wait(name+" to run again", func() bool { return running(name) })
	}
	if running("idle") {
		m.t.Error("a unit that did not run was started")
	}
	if out := m.sh("systemd-run --quiet --wait --pipe --unit own --property PartOf=" + unit + " driver check"); !strings.Contains(out, "systemd would stop own.service") {
		m.t.Errorf("a sidecar that is stopped with the server: %s", out)
	}
	m.sh("cd /etc/systemd/system && systemctl stop bound requires part further && rm bound.service requires.service part.service further.service idle.service")
	m.sh("systemctl daemon-reload")
}

func checkShutdown(m *machine) {
	m.runDriver("shutdown")
	if got := m.show(unit, "ActiveState --property Result"); got != "inactive success" && got != "success inactive" {
		m.t.Errorf("after a shutdown the unit is %s", got)
	}
	if r := m.runDriver("person"); r.Person != "" {
		m.t.Errorf("our own stop is taken for a person's: %s", r.Person)
	}
	// Nothing runs: ending what is gone is no error, and changes nothing.
	m.runDriver("start", "status")
	m.awaitServer()
}

// checkHold checks that a hold cancels a pending restart, and leaves a running server alone.
func checkHold(m *machine) {
	m.runDriver("hold")
	m.requireStaysIn(unit, "active", 500*time.Millisecond)
	m.sh("kill -9 $(systemctl show --value --property MainPID " + unit + ")")
	m.wait("a restart is pending", func() bool { return m.show(unit, "SubState") == "auto-restart" })
	m.runDriver("hold")
	if got := m.show(unit, "ActiveState"); got != "inactive" && got != "failed" {
		m.t.Errorf("held while it waited for its restart, the unit is %s", got)
	}
	m.runDriver("start")
	m.awaitServer()
}

// checkOtherUnitsServer checks that the service does not stop a server that belongs to another unit.
func checkOtherUnitsServer(m *machine) {
	m.sh("cp -a " + live + " /var/lib/other && install -d -o mysql /run/other")
	m.sh("systemd-run --unit=other --uid=mysql mariadbd --no-defaults --datadir=/var/lib/other --socket=/run/other/s --pid-file=/run/other/pid --skip-networking")
	m.wait("the other server answers", func() bool { _, code := m.try("mariadb-admin -S /run/other/s ping"); return code == 0 })
	r := m.tryDriver("-datadir", "/var/lib/other", "-socket", "/run/other/s", "-pid-file", "/run/other/pid", "kill")
	if !r.Other {
		m.t.Errorf("got %q", r.Error)
	}
	if got := m.show(unit, "ActiveState") + m.show("other", "ActiveState"); got != "activeactive" {
		m.t.Errorf("the units are %s", got)
	}
	m.sh("systemctl stop other; rm -r /var/lib/other")
}

// checkExitReports checks how the Service reports the unit's exits and restarts.
func checkExitReports(m *machine) {
	m.sh("kill -9 $(systemctl show --value --property MainPID " + unit + ")")
	m.wait("a restart is pending", func() bool { return m.show(unit, "SubState") == "auto-restart" })
	if st := m.runDriver("status").Status; st.Running || st.Crashes != 1 || st.GaveUp || st.LastExit != "signal: killed" {
		m.t.Errorf("before the restart: %+v", st)
	}
	m.wait("it was restarted", func() bool { return m.show(unit, "ActiveState") == "active" })
	if st := m.runDriver("status").Status; !st.Running || st.Crashes != 1 || st.GaveUp {
		m.t.Errorf("after the restart: %+v", st)
	}
	m.must(m.WriteFile(m.t.Context(), "/etc/mysql/mariadb.conf.d/99-test.cnf", "644", "[mariadbd]\nno_such_option=1\n"))
	m.runDriver("kill")
	m.tryDriver("start") // the process exists for a moment, which may be missed
	m.wait("it gave up", func() bool { return m.show(unit, "ActiveState") == "failed" })
	if st := m.runDriver("status").Status; st.Running || !st.GaveUp || st.Crashes != 1 || !strings.HasPrefix(st.LastExit, "exit status ") {
		m.t.Errorf("with an option that it does not know: %+v", st)
	}
	m.sh("rm /etc/mysql/mariadb.conf.d/99-test.cnf")
	m.runDriver("start")
	m.awaitServer()
	if st := m.runDriver("status").Status; st.Crashes != 0 || st.GaveUp {
		m.t.Errorf("well again: %+v", st)
	}
}

// checkOperatorActivity checks that a masked unit, a clean stop and a package upgrade count as an operator at work.
func checkOperatorActivity(m *machine) {
	says := func(want string) {
		m.t.Helper()
		if r := m.runDriver("person"); want == "" && r.Person != "" || !strings.Contains(r.Person, want) {
			m.t.Errorf("it says %q, want %q", r.Person, want)
		}
	}
	says("")
	m.sh("systemctl stop " + unit)
	says("was stopped")
	m.sh("systemctl mask " + unit)
	says("masked")
	if r := m.tryDriver("start"); r.Error == "" {
		m.t.Error("a masked unit was started")
	}
	m.sh("systemctl unmask " + unit)
	// What package scripts do: new unit files, and the server is down for a while.
	m.must(m.WriteFile(m.t.Context(), "/etc/systemd/system/mariadb.service.d/new.conf", "644", "[Service]\nNice=0\n"))
	says("changed on disk")
	m.sh("rm /etc/systemd/system/mariadb.service.d/new.conf; systemctl daemon-reload; systemctl start " + unit)
	m.awaitServer()
	says("")
	done := m.startPackageInstall()
	says("a package manager is running")
	done()
	says("")
}

// startPackageInstall starts a package installation that lasts until done is called.
func (m *machine) startPackageInstall() (done func()) {
	m.t.Helper()
	m.sh(`mkdir -p /root/p/DEBIAN; cd /root/p
printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: a test\nDescription: installs as long as it is let\n' > DEBIAN/control
printf '#!/bin/sh\ntouch /run/slow; while test -e /run/slow; do sleep 0.1; done\n' > DEBIAN/postinst
chmod 755 DEBIAN/postinst; dpkg-deb --build /root/p /root/slow.deb; systemd-run --unit=dpkg dpkg -i /root/slow.deb`)
	m.wait("dpkg is at work", func() bool { _, code := m.try("test -e /run/slow"); return code == 0 })
	return func() {
		m.t.Helper()
		m.sh("rm /run/slow")
		m.wait("dpkg is done", func() bool { return m.show("dpkg", "ActiveState") == "inactive" })
	}
}

// checkUnitSandbox repeats the operations, including the swap, under the restrictions of resilver.service.
func checkUnitSandbox(m *machine) {
	const dropIn = "/etc/systemd/system/resilver.service.d/test.conf"
	m.must(m.WriteFile(m.t.Context(), dropIn, "644", "[Unit]\nConditionPathExists=\n[Service]\nType=oneshot\nRestart=no\nWatchdogSec=0\nExecStart=\n"+
		"ExecStart=/usr/bin/driver check prove status kill status start status\nStandardOutput=truncate:/run/driver.json\n"))
	pid := m.show(unit, "MainPID")
	m.sh("rm -rf " + staging + "; install -d -o mysql -g mysql " + staging)
	m.sh("systemctl daemon-reload && systemctl start resilver.service")
	if out := m.sh("cat /run/driver.json"); !strings.Contains(out, `"Error":""`) {
		m.t.Errorf("in the sandbox: %s", out)
	}
	if got := m.show(unit, "MainPID"); got == pid || got == "0" {
		m.t.Errorf("the process is %s, it was %s", got, pid)
	}
	m.sh("rm -r /etc/systemd/system/resilver.service.d && systemctl daemon-reload")
	m.awaitServer()
}
