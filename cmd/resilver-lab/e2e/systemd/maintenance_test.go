//go:build proof

package systemd

import (
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/e2e/downtime"
	"resilver/watchdog/admin"
)

func TestMaintenanceMariaDB(t *testing.T) {
	s := newSite(t, "bookworm", mariadb)
	for _, m := range []*machine{s.db1, s.db2} { // only the image enables the socket, which would bypass bind-address
		m.sh("systemctl disable --now mariadb.socket 2>&1; systemctl restart mariadb.service")
	}
	m := newMaintenance(s)
	m.plannedStops("mariadb-server")
	m.socketActivatedRestart()
	m.stopsWithoutSwitchover()
}

func TestMaintenanceMySQL(t *testing.T) {
	m := newMaintenance(newSite(t, "mysql", mysql))
	m.plannedStops("mysql-server")
	m.stopsWithoutSwitchover()
}

// maintenance is a new cluster of two servers and an arbiter, under writes. It is the hardest case for a planned stop,
// because the server that stops is the only one that can acknowledge commits.
type maintenance struct {
	*site
	clients          *downtime.Clients
	primary, replica *machine
}

func newMaintenance(s *site) *maintenance {
	s.t.Helper()
	s.arb.sh("systemctl disable --now " + s.engine.unit + " 2>&1") // it would only take CPU time
	s.setup(0, overSSH, "cluster orders is ready")

	m := &maintenance{site: s}
	m.settle()
	m.clients = downtime.Start(s.t, []string{"db1", "db2"}, s.net.Address, func(statements string) { m.primary.sql(statements) })
	m.clients.Calibrate(func() { m.replica.sh("resilver switch") }, m.settle)
	return m
}

func (m *maintenance) settle() {
	m.t.Helper()
	m.primary, m.replica = m.awaitProtection()
}

// handsOver requires that stopping the primary costs about one switchover. start brings it back.
func (m *maintenance) handsOver(name string, stop, start func(*machine)) {
	m.t.Helper()
	old := m.primary
	m.clients.ExpectShortDowntime(name, func() { stop(old) })
	start(old)
	if m.settle(); m.primary == old {
		m.t.Errorf("%s: %s is still the primary", name, old.name)
	}
}

func (m *maintenance) powerOff(host *machine) {
	host.sh("systemctl poweroff --no-block")
	m.must(host.WaitForShutdown(m.t.Context()))
}

func (m *maintenance) boot(host *machine) { m.must(host.Boot(m.t.Context())) }

func (m *maintenance) systemctl(verb string) func(*machine) {
	return func(host *machine) { host.sh("systemctl " + verb + " " + m.engine.unit) }
}

func nothing(*machine) {}

func (m *maintenance) plannedStops(serverPackage string) {
	m.t.Helper()
	m.handsOver("systemctl stop", m.systemctl("stop"), m.systemctl("start"))
	m.handsOver("systemctl restart", m.systemctl("restart"), nothing)
	m.handsOver("a package upgrade", func(host *machine) { host.reinstall(serverPackage) }, nothing)
	m.handsOver("systemctl restart while the sidecar restarts", func(host *machine) {
		host.sh("systemctl kill --kill-who=main resilver; sleep 0.5; systemctl restart " + m.engine.unit)
	}, nothing)
	m.handsOver("systemctl restart of both units", m.systemctl("restart resilver.service"), nothing)
	m.handsOver("a reboot", m.powerOff, m.boot)

	m.clients.ExpectShortDowntime("a reboot of the replica", func() { m.powerOff(m.replica) })
	m.boot(m.replica)
	m.settle()

	m.rollingRestart()

	if status := m.await(m.primary, "a status", func(admin.Status) bool { return true }); len(status.RecentFailovers) > 0 {
		m.t.Errorf("a planned stop has caused a failover: %+v", status.RecentFailovers)
	}
}

// reinstall has dpkg upgrade a package to the same version, from an archive of its installed files.
func (m *machine) reinstall(name string) {
	m.t.Helper()
	m.sh(`name=` + name + `; dir=$(mktemp -d); mkdir $dir/DEBIAN; chmod 755 $dir $dir/DEBIAN
		dpkg --listfiles $name | while read -r file; do
			if [ -d "$file" ]; then mkdir -p "$dir$file"; elif [ -e "$file" ]; then cp --archive "$file" "$dir$file"; fi
		done
		for file in /var/lib/dpkg/info/$name.*; do cp --archive $file $dir/DEBIAN/${file##*.}; done
		rm -f $dir/DEBIAN/list $dir/DEBIAN/md5sums
		dpkg-query --show --showformat 'Package: ${Package}\nVersion: ${Version}\nArchitecture: ${Architecture}\nDepends: ${Depends}\nProvides: ${Provides}\nMaintainer: ${Maintainer}\nDescription: repacked\n' $name |
			grep -v ': $' > $dir/DEBIAN/control
		dpkg-deb -Znone --build $dir /root/server.deb 2>&1
		rm -f /usr/sbin/policy-rc.d
		DEBIAN_FRONTEND=noninteractive dpkg --install --force-confold /root/server.deb 2>&1`)
}

// rollingRestart changes an option on both servers, after a first attempt with a misspelt one.
func (m *maintenance) rollingRestart() {
	m.t.Helper()
	const file = "/etc/mysql/conf.d/maintenance.cnf"
	servers := []*machine{m.db1, m.db2}
	pids := func() string {
		return m.db1.show(m.engine.unit, "MainPID") + " " + m.db2.show(m.engine.unit, "MainPID")
	}

	before := pids()
	m.must(m.primary.WriteFile(m.t.Context(), file, "644", "[mysqld]\nmax_conections=321\n"))
	if out, code := m.replica.try("resilver restart --all"); code == 0 || !strings.Contains(out, "max_conections") || pids() != before {
		m.t.Errorf("with a misspelt option: exit code %d, pids %s, before %s:\n%s", code, pids(), before, out)
	}

	for _, host := range servers {
		m.must(host.WriteFile(m.t.Context(), file, "644", "[mysqld]\nmax_connections=321\n"))
	}
	m.clients.ExpectShortDowntime("resilver restart --all", func() { m.t.Log(m.replica.sh("resilver restart --all 2>&1")) })
	for _, host := range servers {
		if got := host.sql("SELECT @@max_connections"); got != "321" {
			m.t.Errorf("max_connections is %s on %s", got, host.name)
		}
	}
	m.settle()
}

// socketActivatedRestart restarts a server that has a socket unit. The sidecar does not normally connect to such a
// server while it stops.
func (m *maintenance) socketActivatedRestart() {
	m.t.Helper()
	m.replica.sh("systemctl stop mariadb.service; systemctl start mariadb.socket mariadb.service")
	m.settle()
	m.replica.sh("resilver switch")
	m.settle()
	m.handsOver("systemctl restart with mariadb.socket", m.systemctl("restart"), nothing)
}

// stopsWithoutSwitchover checks that a paused primary keeps its role, and a cluster that is shut down at once recovers.
func (m *maintenance) stopsWithoutSwitchover() {
	m.t.Helper()
	paused := m.primary
	paused.sh("resilver pause --reason restart; systemctl restart " + m.engine.unit)
	m.clients.AwaitWrites()
	paused.sh("resilver resume")
	if m.settle(); m.primary != paused {
		m.t.Errorf("the role has moved to %s during a pause", m.primary.name)
	}

	// Stopping mysqld must not start a sidecar that the operator has stopped.
	m.replica.sh("systemctl stop resilver.service; systemctl restart " + m.engine.unit)
	if got := m.replica.show("resilver.service", "ActiveState"); got != "inactive" {
		m.t.Errorf("the stopped sidecar is %s after a restart of mysqld", got)
	}
	m.replica.sh("systemctl start resilver.service")
	m.settle()

	// The second delay aims at stopping the replica while it takes over the role.
	for _, replicaDelay := range []time.Duration{0, 300 * time.Millisecond} {
		began := time.Now()
		m.onAll(func(host *machine) error {
			if host != m.primary {
				time.Sleep(replicaDelay)
			}
			_, _ = host.Run(m.t.Context(), "systemctl", "poweroff", "--no-block") // the machine may end the command
			return host.WaitForShutdown(m.t.Context())
		})
		stopped := time.Now()
		m.onAll(func(host *machine) error { return host.Boot(m.t.Context()) })
		m.clients.AwaitWrites()
		m.t.Logf("all nodes stopped in %.0f s, and writes resumed %.0f s after their start", stopped.Sub(began).Seconds(), time.Since(stopped).Seconds())
		m.settle()
	}
	m.clients.CheckNoLoss()
}

func (m *maintenance) onAll(do func(*machine) error) {
	m.t.Helper()
	var all sync.WaitGroup
	for _, host := range m.machines() {
		all.Go(func() {
			if err := do(host); err != nil {
				m.t.Errorf("%s: %v", host.name, err)
			}
		})
	}
	all.Wait()
}
