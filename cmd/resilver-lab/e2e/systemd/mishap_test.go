//go:build proof

package systemd

import (
	"strconv"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/ledger"
)

// personThenSocket: nothing is done to a server that a person is at work on.
// Left alone it heals, although its socket is active and clients knock all
// the time.
func personThenSocket(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	began := len(records(m))
	done := m.installs()
	f.breaks(1)
	refused(m, "service", "a package manager is running")
	m.sh("systemctl mask " + unit)
	refused(m, "service", "is masked")
	done()
	refused(m, "service", "is masked")
	m.sh("systemctl stop " + unit + "; systemctl unmask " + unit)
	refused(m, "", "was stopped")
	m.stays(unit, down, 5*time.Second)
	if all := records(m); len(all) > began {
		m.t.Errorf("a rebuild was begun: %+v", all[0])
	}

	m.sh("systemd-run --unit=clients sh -c 'while :; do mariadb -e \"SELECT 1\"; done'")
	m.sh("systemctl start mariadb.socket " + unit)
	m.answers()
	old := m.inode()
	r := f.healed(m, began)
	if got := m.show("mariadb.socket", "ActiveState"); got != "active" {
		m.t.Errorf("the socket is %s", got)
	}
	m.sh("systemctl stop clients mariadb.socket 2>&1")
	f.whole(m, r, old, l)
}

// sidecarEnds: restarted by a person, killed, and the power cut, each in the
// middle of a copy. The server does not notice the first two.
func sidecarEnds(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began, pid := m.inode(), len(records(m)), m.show(unit, "MainPID")
	// Nothing new may begin before all has been looked at.
	ends := func(how string) {
		m.t.Helper()
		m.copying()
		if m.tools() == "" {
			m.t.Error("no tool was seen: this could not be noticed")
		}
		f.nodes[0].sh("resilver pause --reason 'a test looks'")
		m.sh(how)
		for _, n := range f.nodes {
			n.wait("nothing of the copy runs on "+n.name, func() bool { return n.tools() == "" })
		}
		if got := m.show(unit, "MainPID"); got != pid {
			m.t.Errorf("the server is process %s, it was %s", got, pid)
		}
		m.settles()
		f.nodes[0].sh("resilver resume")
	}
	f.breaks(1)
	ends("systemctl restart resilver.service")
	ends("kill -9 $(systemctl show --value --property MainPID resilver.service)")
	m.wait("systemd has restarted the sidecar", func() bool { return m.show("resilver.service", "NRestarts") == "1" })
	m.copying()
	m.cut()
	if got := m.inode(); got != old {
		m.t.Error("other data is in service after the boot")
	}
	r := f.healed(m, began)
	if n := len(records(m)) - began; n != 4 {
		m.t.Errorf("%d rebuilds, want three that were cut short and one that healed", n)
	}
	f.whole(m, r, old, l)
}

// cut cuts the power and boots again; the server comes up by itself.
func (m *machine) cut() {
	m.t.Helper()
	m.sh("sync")
	m.must(m.Cut(m.t.Context()))
	m.must(m.Boot(m.t.Context()))
	m.answers()
}

const failpoint = "/etc/systemd/system/resilver.service.d/failpoint.conf"

// stopsAt writes a drop-in by which the next sidecar waits at a point; an
// empty one removes it.
func (m *machine) stopsAt(point string) {
	m.t.Helper()
	if point == "" {
		m.sh("rm -r " + failpoint[:strings.LastIndex(failpoint, "/")])
		return
	}
	m.must(m.Write(m.t.Context(), failpoint, "644", "[Service]\nEnvironment=RESILVER_FAILPOINT="+point+"=wait:/run/resilver/go\n"))
}

// reaches waits until the sidecar stands at its point.
func (m *machine) reaches() {
	m.t.Helper()
	m.sh("for i in $(seq 1200); do if test -e /run/resilver/go.reached; then exit; fi; sleep 0.05; done; echo not reached; exit 1")
}

// finished: the exchange was completed before the server came up.
func (m *machine) finished(copied string) {
	m.t.Helper()
	if got := m.inode(); got != copied {
		m.t.Errorf("directory %s is in service, the copy is %s", got, copied)
	}
	done, begun := m.clock("resilver-finish.service", "ExecMainExitTimestampMonotonic"), m.clock(unit, "ExecMainStartTimestampMonotonic")
	if got := m.show("resilver-finish.service", "Result"); got != "success" || done == 0 || done > begun {
		m.t.Errorf("resilver-finish.service: %s at %d, the server began at %d", got, done, begun)
	}
}

// clock reads a time that systemd notes of a unit, 0 where it was not.
func (m *machine) clock(unit, property string) int64 {
	m.t.Helper()
	at, err := strconv.ParseInt(m.show(unit, property), 10, 64)
	m.must(err)
	return at
}

// cutBeforeTheExchange: twice while the old server is not ended: it comes back
// open; then when it was ended, and nothing exchanged.
func cutBeforeTheExchange(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(records(m))
	m.stopsAt("stop.begin")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.together()
	f.breaks(1)
	for _, next := range []string{"stop.closed", "swap.begin"} {
		m.reaches()
		m.stopsAt(next)
		m.cut()
		if got := m.inode(); got != old {
			m.t.Errorf("other data is in service after the cut before %s", next)
		}
	}
	m.reaches()
	copied := m.sh("stat -c %i " + staging + "/new")
	if got := m.inode(); got != old {
		m.t.Error("already exchanged")
	}
	m.stopsAt("")
	m.cut()
	m.finished(copied)
	r := f.healed(m, began)
	f.whole(m, r, old, l)
}

// shutDown: the machine is shut down by the book while the replica is away.
// systemd starts nothing any more; that is no fault of the copy.
func shutDown(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(records(m))
	m.stopsAt("swap.exchanged")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.together()
	f.breaks(1)
	m.reaches()
	m.stopsAt("")
	m.sh("systemctl poweroff --no-block")
	m.wait("systemd shuts down", func() bool { out, _ := m.try("systemctl is-system-running"); return out == "stopping" })
	m.sh("touch /run/resilver/go")
	m.must(m.Wait(m.t.Context()))
	m.must(m.Boot(m.t.Context()))
	m.answers()
	if got := m.inode(); got == old {
		m.t.Error("the old data is in service")
	}
	r := f.healed(m, began)
	f.whole(m, r, old, l)
}

// cutAfterTheExchange also heals without what keeps Debian's upgrade away.
func cutAfterTheExchange(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(records(m))
	changed := map[string]any{"rebuild": map[string]any{"preserve": []string{"debian-*.flag"}}}
	merge(changed, quick)
	f.set(m, changed, readRecipe(f.t))
	m.stopsAt("swap.exchanged")
	m.sh("systemctl daemon-reload && systemctl restart resilver.service")
	f.together()
	f.breaks(1)
	m.reaches()
	copied := m.inode()
	if copied == old {
		m.t.Error("not exchanged yet")
	}
	m.stopsAt("")
	m.cut()
	m.finished(copied)
	if !m.upgraded() {
		m.t.Error("without mysql_upgrade_info no upgrade was run: is it still needed?")
	}
	r := f.healed(m, began)
	f.whole(m, r, old, l)
}
