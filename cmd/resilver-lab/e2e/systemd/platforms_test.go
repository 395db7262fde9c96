//go:build proof

package systemd

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// These tests imitate other vendors' packages with Debian's MySQL 9.7. The scripts in testdata say how.

var landlockSyscalls = []string{"landlock_create_ruleset", "landlock_add_rule", "landlock_restrict_self"}

// TestUbuntuPackage imitates MySQL 8.0 on Ubuntu 22.04. The first primary holds data, and has a past.
func TestUbuntuPackage(t *testing.T) {
	s := newSite(t, "mysql", mysql, landlockSyscalls...)
	buildForMySQL80(t, filepath.Join(s.bin, "resilver"))
	s.imitate("ubuntu.sh", "8.0.43", "/etc/mysql/conf.d/00-builtin.cnf")
	s.db1.sql("CREATE DATABASE old; CREATE TABLE old.t (id INT PRIMARY KEY) ENGINE=MyISAM; INSERT INTO old.t VALUES (7); SET PERSIST enforce_gtid_consistency=WARN")
	s.db2.sh("echo 'innodb_bufer_pool_size=1G' >> /etc/mysql/mysql.conf.d/mysqld.cnf")

	s.refusesUnchanged("old.t (MyISAM)", "RESET PERSIST enforce_gtid_consistency", "add --restart",
		"db1: MySQL 8.0.43 can be", "db2: MySQL 8.0.43 can be", "add --grant-sys-admin", "db2: mysqld would not start again: mysqld does not know the option innodb_bufer_pool_size")

	// The operator also tests the application, as the manual advises.
	s.db1.sql("ALTER TABLE old.t ENGINE=InnoDB; RESET PERSIST enforce_gtid_consistency; SET GLOBAL enforce_gtid_consistency=ON")
	s.db2.sh("sed -i /bufer/d /etc/mysql/mysql.conf.d/mysqld.cnf")
	s.setup(0, []string{"--ssh", "--restart", "--grant-sys-admin"}, "root's password becomes the primary's", "cluster orders is ready")
	if got := s.db2.sql("SELECT id FROM old.t"); got != "7" {
		t.Errorf("db2 has %q", got)
	}

	const rules, parse = "cat /etc/apparmor.d/local/usr.sbin.mysqld", "apparmor_parser --skip-kernel-load --skip-cache /etc/apparmor.d/usr.sbin.mysqld"
	s.db2.sh(parse + " && " + rules + " | grep -F '/var/lib/mysql.resilver/{,**} rwk,'")
	s.readsStatusAsUser(s.db1)
	s.noticesLostSettings(s.db2)

	s.rebuildsAndFailsOver()
	for _, m := range []*machine{s.db1, s.db2} {
		m.sh("logrotate --force /etc/logrotate.d/mysql-server")
	}
	s.awaitProtection()

	s.db1.sh("resilver uninstall --purge")
	if left := s.db1.sh(parse + " && " + rules + "; ls /etc/systemd/system"); strings.Contains(left, "resilver") {
		t.Errorf("uninstall has left:\n%s", left)
	}
}

// TestOracleRPM imitates MySQL 8.4 on RHEL 8, with freshly installed servers.
func TestOracleRPM(t *testing.T) {
	s := newSite(t, "mysql", mysql, append(slices.Clone(landlockSyscalls), "mount_setattr")...)
	s.imitate("oracle-rpm.sh", "8.4.6", "/etc/my.cnf")
	s.db1.engine.unit, s.db2.engine.unit = "mysqld.service", "mysqld.service"

	problems := s.refusesUnchanged("temporary root password", "add --grant-sys-admin", "db1: db2, arb cannot reach", "db2: db1, arb cannot reach")
	for _, m := range []*machine{s.db1, s.db2} {
		password := "Root-of-" + m.name
		temporary := m.sh(suggested(t, problems, m.name, "grep") + " | sed 's/.*localhost: //'")
		change := strings.NewReplacer(" -p ", " "+quote.Shell("-p"+temporary)+" ", "NEW", password)
		m.sh(change.Replace(suggested(t, problems, m.name, "ALTER USER")))
		m.must(m.WriteFile(t.Context(), "/root/.my.cnf", "600", "[client]\npassword="+password+"\n"))
		m.sh(suggested(t, problems, m.name, "firewall-cmd"))
	}
	s.setup(0, []string{"--ssh", "--grant-sys-admin"}, "root's password becomes the primary's", "cluster orders is ready")

	urlFile, posted := s.startSlackReceiver()
	out, err := s.command(t.Context(), "setup", "--cluster", "orders", "--renew", "--ssh", "--webhook-file", urlFile, "--webhook-format", "slack").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "db2: root cannot log in") {
		t.Errorf("renewing without db2's root password: %v\n%s", err, out)
	}
	for _, m := range s.machines() {
		before := posted.Load()
		if m.sh("resilver webhook test"); posted.Load() == before {
			t.Errorf("%s has posted nothing in Slack's format", m.name)
		}
	}

	s.db2.sh("sed -i s/db2/db1/ /root/.my.cnf")
	s.rebuildsAndFailsOver()
}

// startSlackReceiver listens on the test's end of the machines' network. It returns a file with its URL, and the number
// of messages in Slack's format.
func (s *site) startSlackReceiver() (urlFile string, posted *atomic.Int64) {
	s.t.Helper()
	posted = new(atomic.Int64)
	receiver := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Blocks []any }
		if json.NewDecoder(r.Body).Decode(&message) == nil && len(message.Blocks) > 0 {
			posted.Add(1)
		}
	}))

	var err error
	s.must(receiver.Listener.Close())
	receiver.Listener, err = (&net.ListenConfig{}).Listen(s.t.Context(), "tcp", s.subnet()+"1:0")
	s.must(err)
	receiver.Start()
	s.t.Cleanup(receiver.Close)

	urlFile = filepath.Join(s.dir, "webhook.url")
	s.must(os.WriteFile(urlFile, []byte(receiver.URL), 0o600))
	return urlFile, posted
}

// imitate turns both servers into those of another package, with GTIDs off.
func (s *site) imitate(script, version, firstOptionFile string) {
	s.t.Helper()
	s.arb.sh("systemctl disable --now mysql 2>&1") // it would only take CPU time

	var text string
	for _, name := range []string{"mysql8.sh", script} {
		part, err := os.ReadFile("testdata/" + name)
		s.must(err)
		text += string(part)
	}

	var both sync.WaitGroup
	for _, m := range []*machine{s.db1, s.db2} {
		both.Go(func() {
			if _, err := m.Run(s.t.Context(), "sh", "-ec", text, "sh", version, firstOptionFile); err != nil {
				s.t.Error(err)
			}
		})
	}
	if both.Wait(); s.t.Failed() {
		s.t.FailNow()
	}
}

// refusesUnchanged requires that setup stops with all of these problems, and changes no node. It returns the output.
func (s *site) refusesUnchanged(problems ...string) string {
	s.t.Helper()
	fingerprints := func() (all string) {
		for _, m := range s.machines() {
			all += m.sh("find /etc/my* /etc/systemd/system /etc/apparmor.d -type f -exec md5sum {} + 2>&1 || true; pidof mysqld mariadbd || true; " +
				"ls -d /home/admin/.resilver* /usr/bin/resilver /etc/resilver /var/lib/resilver 2>/dev/null || true")
		}
		return all
	}

	before := fingerprints()
	out := s.setup(1, overSSH, append(problems, "no node was changed")...)
	if after := fingerprints(); after != before {
		s.t.Errorf("a node was changed:\n%s\nbefore:\n%s", after, before)
	}
	return out
}

// suggested returns the command with this word from the problems of a node.
func suggested(t *testing.T, problems, node, word string) string {
	t.Helper()
	match := regexp.MustCompile("(?m)^resilver: " + node + ": .*`([^`]*" + word + "[^`]*)`(?:[ ,.]|$)").FindStringSubmatch(problems)
	if match == nil {
		t.Fatalf("no command with %q for %s", word, node)
	}
	return match[1]
}

// rebuildsAndFailsOver clones db2 again, cuts db1's power, and brings it back, all under writes.
func (s *site) rebuildsAndFailsOver() {
	s.t.Helper()
	s.awaitProtection()
	w := s.startWriter(s.db1)
	s.awaitWrites(w)

	s.db1.sh("resilver config set policy.broken_for=3s")
	s.db2.sql("STOP REPLICA")
	s.db1.sql("CREATE DATABASE missed; FLUSH BINARY LOGS")
	s.db1.wait("db1 has purged what db2 needs", func() bool {
		s.db1.sql("PURGE BINARY LOGS BEFORE NOW()")
		return len(strings.Split(s.db1.sql("SHOW BINARY LOGS"), "\n")) == 1
	})
	s.db2.sql("START REPLICA")
	s.db2.wait("db2 is rebuilt", func() bool {
		out, _ := s.db2.try("mysql -Ne 'SHOW DATABASES'")
		return strings.Contains(out, "missed")
	})
	s.awaitProtection()

	s.db1.must(s.db1.CutPower(s.t.Context()))
	s.await(s.db2, "db2 is promoted", func(status admin.Status) bool { return status.Writes != nil && status.Writes.Node == "db2" })
	s.awaitWrites(w)
	s.db1.must(s.db1.Boot(s.t.Context()))
	s.awaitProtection()
	s.checkNoLoss(w)
}

// readsStatusAsUser checks that a reader needs no group of root's to reach the admin socket.
func (s *site) readsStatusAsUser(m *machine) {
	s.t.Helper()
	const status = "sudo -u admin resilver status"
	if out, _ := m.try(status); strings.Contains(out, "HEALTH") {
		s.t.Errorf("any user may read the status:\n%s", out)
	}

	m.sh("echo 'admin.readers: [admin]' >> /etc/resilver/resilver.yaml && systemctl restart resilver")
	m.wait("a reader gets the status", func() bool {
		out, _ := m.try(status)
		return strings.Contains(out, "HEALTH")
	})
}

// noticesLostSettings checks that doctor and restart go by the values of the next start.
func (s *site) noticesLostSettings(m *machine) {
	s.t.Helper()
	s.awaitProtection()
	m.sql("SET PERSIST_ONLY enforce_gtid_consistency=WARN")
	for _, command := range []string{"resilver doctor", "resilver restart"} {
		if out, code := m.try(command); code == 0 || !strings.Contains(out, "RESET PERSIST enforce_gtid_consistency") {
			s.t.Errorf("%s: exit code %d\n%s", command, code, out)
		}
	}
	m.sql("RESET PERSIST enforce_gtid_consistency")
}

func TestFailedRestartMySQL(t *testing.T) { survivesFailedRestart(newSite(t, "mysql", mysql)) }

func TestFailedRestartMariaDB(t *testing.T) {
	s := newSite(t, "bookworm", mariadb)
	for _, m := range []*machine{s.db1, s.db2} { // only the image enables the socket, which would bypass bind-address
		m.sh("systemctl disable --now mariadb.socket 2>&1; echo '[mariadbd]\nlog_bin' > " + m.engine.file + "; systemctl restart mariadb.service")
	}
	survivesFailedRestart(s)
}

// survivesFailedRestart lets another program take the port on db1's external address, which no check can foresee. db2 is
// empty although root's password has left a GTID there.
func survivesFailedRestart(s *site) {
	s.arb.sh("systemctl disable --now " + s.engine.unit + " 2>&1")
	s.db1.sql("CREATE DATABASE precious")
	s.db1.sh("systemd-run --unit other /usr/sbin/sshd -D -o ListenAddress=" + s.net.Address("db1") + ":3306 2>&1")
	s.db2.sql("ALTER USER root@localhost IDENTIFIED BY 'Secret-1'; FLUSH PRIVILEGES")
	s.db2.must(s.db2.WriteFile(s.t.Context(), "/root/.my.cnf", "600", "[client]\npassword=Secret-1\n"))
	s.db1.wait("the other program listens", func() bool {
		return strings.Contains(s.db1.sh("journalctl --unit other"), "port 3306")
	})

	flags := []string{"--ssh", "--restart"}
	s.setup(1, flags, "Address already in use", "mysqld is running again")
	s.db1.sql("CREATE TABLE precious.t (id INT PRIMARY KEY)")
	if got := s.db1.sql("SELECT @@read_only"); got != "0" {
		s.t.Errorf("db1 has read_only=%s", got)
	}

	s.db1.sh("systemctl stop other")
	s.setup(0, flags, "cluster orders is ready")
	s.awaitProtection()
}
