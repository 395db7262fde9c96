//go:build proof

package systemd

import (
	"database/sql"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// servesVirtualIP checks that the sandboxed units keep the address on the primary, and setup can remove it and add it again.
func (s *site) servesVirtualIP(w *writer) {
	s.t.Helper()
	began := time.Now()
	primary, replica := s.awaitProtection()
	s.checkCapabilities(true)
	s.commitsAtVirtualIP(w, primary)

	primary.sh("resilver switch " + replica.name)
	primary, replica = s.awaitProtection()
	s.commitsAtVirtualIP(w, primary)
	if s.holdsVirtualIP(replica) {
		s.t.Errorf("%s still has the virtual IP after the switchover", replica.name)
	}

	// Fencing would end this session.
	direct := s.session(w, s.net.Address(primary.name))
	s.setVirtualIP("none")
	s.checkCapabilities(false)
	if s.holdsVirtualIP(primary) {
		s.t.Errorf("%s still has the virtual IP after its removal", primary.name)
	}
	s.setVirtualIP(s.virtualIP)
	s.checkCapabilities(true)
	s.must(direct.PingContext(s.t.Context()))

	s.awaitProtection()
	s.keepsVirtualIPWithoutSidecar(w, primary)
	s.restoresFenceDropIn(replica)
	if out, _ := primary.try("resilver doctor --all"); !strings.Contains(out, "node.virtual_ip is "+s.virtualIP+" on db1 and db2") {
		s.t.Errorf("doctor:\n%s", out)
	}
	s.awaitProtection()
	s.t.Logf("the checks of the virtual IP took %.0f s", time.Since(began).Seconds())
}

func (s *site) setVirtualIP(value string) {
	s.t.Helper()
	out, err := s.command(s.t.Context(), "setup", "--cluster", "orders", "--renew", "--ssh", "--virtual-ip", value).CombinedOutput()
	s.t.Logf("setup --virtual-ip %s:\n%s", value, out)
	s.must(err)
}

// holdsVirtualIP reads the routing table, because the image has no `ip` command.
func (s *site) holdsVirtualIP(m *machine) bool {
	s.t.Helper()
	return strings.Contains(m.sh("cat /proc/net/fib_trie")+"\n", " "+s.virtualIP+"\n")
}

// session returns one connection of the application, which does not reconnect.
func (s *site) session(w *writer, address string) *sql.Conn {
	s.t.Helper()
	db := s.open(w.password, address)

	var conn *sql.Conn
	s.db1.wait("a client connects to "+address, func() bool {
		var err error
		conn, err = db.Conn(s.t.Context())
		return err == nil
	})
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// commitsAtVirtualIP requires that a new client of the address reaches this node and commits. It returns the session.
func (s *site) commitsAtVirtualIP(w *writer, primary *machine) *sql.Conn {
	s.t.Helper()
	conn := s.session(w, s.virtualIP)

	var host string
	s.must(conn.QueryRowContext(s.t.Context(), "SELECT @@hostname").Scan(&host))
	if host != primary.name {
		s.t.Fatalf("the virtual IP leads to %s, but %s is the primary", host, primary.name)
	}
	s.must(w.Insert(s.t.Context(), conn))
	return conn
}

// keepsVirtualIPWithoutSidecar stops the sidecar for longer than the address's lifetime, so the fence unit must renew it.
func (s *site) keepsVirtualIPWithoutSidecar(w *writer, primary *machine) {
	s.t.Helper()
	conn := s.commitsAtVirtualIP(w, primary)

	primary.sh("systemctl stop resilver")
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		s.must(w.Insert(s.t.Context(), conn))
	}

	if out, _ := primary.try("resilver uninstall --dry-run"); !strings.Contains(out, "warning: this node holds the virtual IP") {
		s.t.Errorf("uninstall does not warn:\n%s", out)
	}
	primary.sh("systemctl start resilver")
}

// restoresFenceDropIn checks that doctor notices a missing drop-in, and the command that it names fixes that.
func (s *site) restoresFenceDropIn(m *machine) {
	s.t.Helper()
	const warning = "resilver-fence.service lacks CAP_NET_ADMIN"
	m.sh("rm /etc/systemd/system/resilver-fence.service.d/virtual-ip.conf; systemctl daemon-reload; systemctl restart resilver-fence")
	if out, _ := m.try("resilver doctor"); !strings.Contains(out, warning) {
		s.t.Errorf("doctor does not warn:\n%s", out)
	}

	if out := m.sh("resilver install"); strings.Contains(out, warning) {
		s.t.Errorf("doctor still warns:\n%s", out)
	}
	if out := m.sh("resilver install --no-doctor"); !strings.Contains(out, "nothing to change") {
		s.t.Errorf("a second installation:\n%s", out)
	}
}

// checkCapabilities looks at the running processes. The arbiter never has the network capabilities.
func (s *site) checkCapabilities(granted bool) {
	s.t.Helper()
	const admin, raw = 1 << unix.CAP_NET_ADMIN, 1 << unix.CAP_NET_RAW
	check := func(m *machine, unit string, want uint64) {
		mask := m.sh("sed -n 's/^CapBnd:\\s*//p' /proc/" + m.show(unit, "MainPID") + "/status")
		got, err := strconv.ParseUint(mask, 16, 64)
		s.must(err)
		if got &= admin | raw; got != want {
			s.t.Errorf("%s on %s has the network capabilities %#x, want %#x", unit, m.name, got, want)
		}
	}

	var sidecar, fence uint64
	if granted {
		sidecar, fence = admin|raw, admin
	}
	for _, m := range []*machine{s.db1, s.db2} {
		check(m, "resilver.service", sidecar)
		check(m, "resilver-fence.service", fence)
	}
	check(s.arb, "resilver.service", 0)
}
