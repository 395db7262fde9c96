//go:build proof

package systemd

import (
	"strconv"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/ledger"
)

// operatorThenSocketClients checks that a server is left alone while an operator works on it. Afterwards it heals,
// although its socket is active and clients keep connecting.
func operatorThenSocketClients(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	began := len(endedRebuilds(m))
	done := m.startPackageInstall()
	f.breakReplica(1)
	awaitRefusal(m, "service", "a package manager is running")
	m.sh("systemctl mask " + unit)
	awaitRefusal(m, "service", "is masked")
	done()
	m.requireStaysIn(unit, "active", 3*time.Second) // several probes must still reach the masked server
	awaitRefusal(m, "service", "is masked")
	m.sh("systemctl stop " + unit + "; systemctl unmask " + unit)
	awaitRefusal(m, "", "was stopped")
	m.requireStaysIn(unit, stoppedStates, 5*time.Second)
	if all := endedRebuilds(m); len(all) > began {
		m.t.Errorf("a rebuild was begun: %+v", all[0])
	}

	m.sh("systemd-run --unit=clients sh -c 'while :; do mariadb -e \"SELECT 1\"; done'")
	m.sh("systemctl start mariadb.socket " + unit)
	m.awaitServer()
	old := m.inode()
	r := f.awaitHealed(m, began)
	if got := m.show("mariadb.socket", "ActiveState"); got != "active" {
		m.t.Errorf("the socket is %s", got)
	}
	m.sh("systemctl stop clients mariadb.socket 2>&1")
	f.checkAfterHeal(m, r, old, l)
}

// interruptSidecarDuringClone restarts the sidecar, kills it, and cuts the power, each during a clone. The first two
// must not affect the server.
func interruptSidecarDuringClone(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began, pid := m.inode(), len(endedRebuilds(m)), m.show(unit, "MainPID")
	// Nothing new may begin before all has been looked at.
	ends := func(how string) {
		m.t.Helper()
		m.awaitCloning()
		if m.cloneProcesses() == "" {
			m.t.Error("no tool was seen: this could not be noticed")
		}
		f.nodes[0].sh("resilver pause --reason 'a test looks'")
		m.sh(how)
		for _, n := range f.nodes {
			n.wait("nothing of the copy runs on "+n.name, func() bool { return n.cloneProcesses() == "" })
		}
		if got := m.show(unit, "MainPID"); got != pid {
			m.t.Errorf("the server is process %s, it was %s", got, pid)
		}
		m.awaitSettled()
		f.nodes[0].sh("resilver resume")
	}
	f.breakReplica(1)
	ends("systemctl restart resilver.service")
	ends("kill -9 $(systemctl show --value --property MainPID resilver.service)")
	m.wait("systemd has restarted the sidecar", func() bool { return m.show("resilver.service", "NRestarts") == "1" })
	m.awaitCloning()
	m.powerCycle()
	if got := m.inode(); got != old {
		m.t.Error("other data is in service after the boot")
	}
	r := f.awaitHealed(m, began)
	if n := len(endedRebuilds(m)) - began; n != 4 {
		m.t.Errorf("%d rebuilds, want three that were cut short and one that healed", n)
	}
	f.checkAfterHeal(m, r, old, l)
}

// powerCycle cuts the power and boots again. The server must start automatically.
func (m *machine) powerCycle() {
	m.t.Helper()
	m.sh("sync")
	m.must(m.CutPower(m.t.Context()))
	m.must(m.Boot(m.t.Context()))
	m.awaitServer()
}

const failpoint = "/etc/systemd/system/resilver.service.d/failpoint.conf"

// setFailpoint writes a drop-in that makes the next sidecar wait at a point. An empty point removes it.
func (m *machine) setFailpoint(point string) {
	m.t.Helper()
	if point == "" {
		m.sh("rm -r " + failpoint[:strings.LastIndex(failpoint, "/")])
		return
	}
	m.must(m.WriteFile(m.t.Context(), failpoint, "644", "[Service]\nEnvironment=RESILVER_FAILPOINT="+point+"=wait:/run/resilver/go\n"))
}

// awaitFailpoint waits until the sidecar has reached its failpoint.
func (m *machine) awaitFailpoint() {
	m.t.Helper()
	m.sh("for i in $(seq 1200); do if test -e /run/resilver/go.reached; then exit; fi; sleep 0.05; done; echo not reached; exit 1")
}

// requireSwapFinishedFirst checks that the swap was completed before the server started.
func (m *machine) requireSwapFinishedFirst(copied string) {
	m.t.Helper()
	if got := m.inode(); got != copied {
		m.t.Errorf("directory %s is in service, the copy is %s", got, copied)
	}
	done, begun := m.unitTimestamp("resilver-finish.service", "ExecMainExitTimestampMonotonic"), m.unitTimestamp(unit, "ExecMainStartTimestampMonotonic")
	if got := m.show("resilver-finish.service", "Result"); got != "success" || done == 0 || done > begun {
		m.t.Errorf("resilver-finish.service: %s at %d, the server began at %d", got, done, begun)
	}
}

// unitTimestamp returns a timestamp property of a unit, or 0 if it is not set.
func (m *machine) unitTimestamp(unit, property string) int64 {
	m.t.Helper()
	at, err := strconv.ParseInt(m.show(unit, property), 10, 64)
	m.must(err)
	return at
}

// powerCutBeforeSwap cuts the power twice while the old server still runs, which must then return to service, and once
// after it has stopped but before the swap.
func powerCutBeforeSwap(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(endedRebuilds(m))
	m.setFailpoint("stop.begin")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.awaitMembership()
	f.breakReplica(1)
	for _, next := range []string{"stop.closed", "swap.begin"} {
		m.awaitFailpoint()
		m.setFailpoint(next)
		m.powerCycle()
		if got := m.inode(); got != old {
			m.t.Errorf("other data is in service after the cut before %s", next)
		}
	}
	m.awaitFailpoint()
	copied := m.sh("stat -c %i " + staging + "/new")
	if got := m.inode(); got != old {
		m.t.Error("already exchanged")
	}
	m.setFailpoint("")
	m.powerCycle()
	m.requireSwapFinishedFirst(copied)
	r := f.awaitHealed(m, began)
	f.checkAfterHeal(m, r, old, l)
}

// shutDownAfterSwap shuts the machine down cleanly while the replica is offline. systemd refuses further starts, which
// must not count as a bad clone.
func shutDownAfterSwap(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(endedRebuilds(m))
	m.setFailpoint("swap.exchanged")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.awaitMembership()
	f.breakReplica(1)
	m.awaitFailpoint()
	m.setFailpoint("")
	m.sh("systemctl poweroff --no-block")
	m.wait("systemd shuts down", func() bool { out, _ := m.try("systemctl is-system-running"); return out == "stopping" })
	m.sh("touch /run/resilver/go")
	m.must(m.WaitForShutdown(m.t.Context()))
	m.must(m.Boot(m.t.Context()))
	m.awaitServer()
	if got := m.inode(); got == old {
		m.t.Error("the old data is in service")
	}
	r := f.awaitHealed(m, began)
	f.checkAfterHeal(m, r, old, l)
}

// powerCutAfterSwap also checks that the clone has the file that suppresses Debian's upgrade, whatever rebuild.preserve
// lists.
func powerCutAfterSwap(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(endedRebuilds(m))
	changed := map[string]any{"rebuild": map[string]any{"preserve": []string{"debian-*.flag"}}}
	merge(changed, fastSettings)
	f.set(m, changed, readManualCommands(f.t))
	m.setFailpoint("swap.exchanged")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.awaitMembership()
	f.breakReplica(1)
	m.awaitFailpoint()
	copied := m.inode()
	if copied == old {
		m.t.Error("not exchanged yet")
	}
	m.setFailpoint("")
	m.powerCycle()
	m.requireSwapFinishedFirst(copied)
	if m.ranDebianUpgrade() {
		m.t.Error("Debian's start script has run an upgrade on the clone")
	}
	r := f.awaitHealed(m, began)
	f.checkAfterHeal(m, r, old, l)
}
