//go:build proof

package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
)

func TestProceduresMariaDB(t *testing.T) {
	s := newSite(t, "bookworm", mariadb)
	for _, m := range []*machine{s.db1, s.db2} { // only the image enables the socket, which would bypass bind-address
		m.sh("systemctl disable --now mariadb.socket 2>&1; systemctl restart mariadb.service")
	}
	followProcedures(s)
}

func TestProceduresMySQL(t *testing.T) { followProcedures(newSite(t, "mysql", mysql)) }

// procedures is a cluster under writes, on which an operator follows docs/certificates.md and docs/nodes.md.
type procedures struct {
	*site
	writer     *writer
	newAddress string // for db1
}

// followProcedures checks that no procedure causes a failover or loses an acknowledged row. Each builds on the CA directory that
// the previous one has left.
func followProcedures(s *site) {
	s.arb.sh("systemctl disable --now " + s.engine.unit + " 2>&1") // it would only take CPU time
	s.setup(0, overSSH, "cluster orders is ready")
	primary, _ := s.awaitProtection()

	p := &procedures{site: s, writer: s.startWriter(primary), newAddress: s.subnet() + "40"}
	p.replacesLostCA()
	p.recoversFromExpiredCertificates()
	p.recoversFromExpiredPasswords()
	p.changesReplicationPassword()
	p.movesPrimary()
	p.changesReplicationPasswordManually()
	s.checkNoLoss(p.writer)
}

// subnet returns the machines' addresses without their last number.
func (s *site) subnet() string {
	address := s.net.Address("db1")
	return address[:strings.LastIndex(address, ".")+1]
}

// follow runs the first setup command under a heading of the manual, with this site's addresses.
func (p *procedures) follow(page, heading string) {
	p.t.Helper()
	_, section, _ := strings.Cut(manual(p.t, page), "# "+heading+"\n")
	_, block, _ := strings.Cut(section, "```\n")
	line, _, _ := strings.Cut(block, "\n")

	addresses := strings.NewReplacer("10.0.0.11", p.net.Address("db1"), "10.0.0.12", p.net.Address("db2"),
		"10.0.0.13", p.net.Address("arb"), "10.0.0.21", p.newAddress)
	args, found := strings.CutPrefix(addresses.Replace(strings.TrimSpace(line)), "bin/resilver setup ")
	if !found {
		p.t.Fatalf("%q has no setup command: %q", heading, line)
	}
	p.run("setup " + args)
}

// run runs a resilver command on the operator's host.
func (p *procedures) run(args string) {
	p.t.Helper()
	began := time.Now()
	out, err := p.command(p.t.Context(), strings.Fields(args)...).CombinedOutput()
	p.t.Logf("%s took %.0f s:\n%s", args, time.Since(began).Seconds(), out)
	p.must(err)
}

// refuses requires that a setup command fails with this message.
func (p *procedures) refuses(args, want string) {
	p.t.Helper()
	out, err := p.command(p.t.Context(), strings.Fields("setup --cluster orders "+args)...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) {
		p.t.Fatalf("setup %s: %v, want %q:\n%s", args, err, want, out)
	}
}

// requirePrimary waits for a protected cluster that accepts writes, and has never failed over.
func (p *procedures) requirePrimary(want *machine) {
	p.t.Helper()
	primary, _ := p.awaitProtection()
	p.awaitWrites(p.writer)

	status := p.await(primary, "a status", func(admin.Status) bool { return true })
	if primary != want || len(status.RecentFailovers) > 0 {
		p.t.Fatalf("the primary is %s, want %s; failovers: %+v", primary.name, want.name, status.RecentFailovers)
	}
	p.t.Logf("%s is the primary, and %d rows are acknowledged", primary.name, p.writer.Totals().Acknowledged)
}

func (p *procedures) switchTo(m *machine) {
	p.t.Helper()
	m.sh("resilver switch " + m.name)
	p.requirePrimary(m)
}

// onEach returns the output of a command on all machines.
func (p *procedures) onEach(command string) string {
	p.t.Helper()
	var outputs []string
	for _, m := range p.machines() {
		outputs = append(outputs, m.sh(command))
	}
	return strings.Join(outputs, "\n")
}

func (p *procedures) replacesLostCA() {
	p.t.Helper()
	const allFiles = "md5sum /etc/resilver/*"
	const unchanged = "md5sum /etc/resilver/* | grep -vE '[.]crt|(db1|db2|arb)[.]key'; systemctl show --property MainPID resilver"
	p.db1.sh("resilver node key --new") // the key in use then differs from that in the file
	files, before := p.onEach(allFiles), p.onEach(unchanged)
	p.must(os.RemoveAll(filepath.Join(p.dir, "orders.ca")))

	p.refuses("--renew --ssh", "--replace-ca")
	p.setup(1, overSSH, "db1 is already installed and shares no CA", "arb is already installed", "no node was changed")
	p.refuses("--replace-ca --ssh db1="+p.net.Address("db1")+" db2="+p.net.Address("db2"), "arb is a member of the cluster")
	if after := p.onEach(allFiles); after != files {
		p.t.Fatalf("a refused command has changed files:\n%s\nbefore:\n%s", after, files)
	}

	p.follow("certificates.md", "Replace a lost CA")
	p.requirePrimary(p.db1)

	if after := p.onEach(unchanged); after != before {
		p.t.Errorf("a secret or a sidecar has changed:\n%s\nbefore:\n%s", after, before)
	}
	for _, name := range []string{"ca.crt", "gossip.key", "replication.password"} {
		text, err := os.ReadFile(filepath.Join(p.dir, "orders.ca", name))
		p.must(err)
		if p.db2.sh("cat /etc/resilver/"+name) != strings.TrimSpace(string(text)) {
			p.t.Errorf("%s differs between db2 and the new directory", name)
		}
	}
}

// changesReplicationPassword uses a primary that is a former replica, has stored the old password, and is not the first
// node in the list. The switchover afterwards needs the new password on both servers.
func (p *procedures) changesReplicationPassword() {
	p.t.Helper()
	const read = "cat /etc/resilver/replication.password"
	p.switchTo(p.db2)
	old := p.db1.sh(read)

	p.db2.sh("resilver config set policy.semi_sync=strict")
	p.interruptPasswordChange()
	pending := p.db2.sh(read)

	p.follow("certificates.md", "Change the replication password")
	p.db2.sh("resilver config set policy.semi_sync=auto")
	p.requirePrimary(p.db2)
	if p.db1.sh(read) != pending {
		p.t.Error("the resumed change has generated another password")
	}

	login := p.engine.client + " --host " + p.net.Address("db2") + " --user resilver_replica -e 'SELECT 1' --password="
	if out, code := p.db1.try(login + old); code == 0 || !strings.Contains(out, "Access denied") {
		p.t.Errorf("a login with the old password: exit code %d\n%s", code, out)
	}
	p.db1.sh(login + `"$(` + read + `)"`)
	p.switchTo(p.db1)
}

// interruptPasswordChange stops the change after the primary db2, and makes db1 reconnect with the old password.
func (p *procedures) interruptPasswordChange() {
	p.t.Helper()
	cmd := p.command(p.t.Context(), strings.Fields("setup --cluster orders --renew --ssh --new-replication-password")...)
	p.interrupt(cmd, "installing on db1", 0)

	p.db1.sql("STOP REPLICA IO_THREAD; START REPLICA IO_THREAD")
	p.db2.wait("no replica is connected", func() bool {
		threads := strings.Fields(p.db2.sql("SELECT ID FROM information_schema.PROCESSLIST WHERE USER='resilver_replica'"))
		for _, id := range threads {
			p.db2.try(p.engine.client + " -e 'KILL " + id + "'") // it may have ended meanwhile
		}
		return len(threads) == 0
	})
}

// movesPrimary gives db1 an address that the replication account does not admit, and then makes it the primary again.
func (p *procedures) movesPrimary() {
	p.t.Helper()
	host := p.db1.sql("SELECT Host FROM mysql.user WHERE User='resilver_replica'")
	p.db1.sql("RENAME USER resilver_replica@'" + host + "' TO resilver_replica@'" + p.subnet() + "0/255.255.255.240'")

	p.db1.sh("resilver switch")
	p.requirePrimary(p.db2)
	p.db1.sh("systemctl stop " + p.engine.unit + " resilver")
	p.must(p.net.ChangeAddress(p.t.Context(), p.db1.Machine, p.newAddress))
	p.db1.sh("systemctl start " + p.engine.unit)
	p.awaitWrites(p.writer)
	p.interrupt(p.command(p.t.Context(), strings.Fields("setup --cluster orders --renew --ssh --restart db1="+p.newAddress)...), "installing on", 0)
	p.follow("nodes.md", "Change a node's address")
	for _, m := range p.machines() {
		m.sh("grep 'join:.*" + p.newAddress + "' /etc/resilver/resilver.yaml")
	}
	p.requirePrimary(p.db2)

	if got := p.db1.sql("SELECT @@report_host"); got != p.newAddress {
		p.t.Errorf("report_host is %s, want %s", got, p.newAddress)
	}

	// The writer knows only the old address, so a marker shows that db2 replicates from the new one.
	p.db1.sh("resilver switch db1")
	p.awaitProtection()
	p.db1.sql("INSERT INTO app.faults VALUES (1, 'moved')")
	p.db2.wait("db2 replicates from the new address", func() bool { return p.db2.sql("SELECT note FROM app.faults") == "moved" })
	p.switchTo(p.db2)
}

// changesReplicationPasswordManually treats the account as the operator's own, with the manual's statements.
func (p *procedures) changesReplicationPasswordManually() {
	p.t.Helper()
	const password = "Another-pass9"
	primary, replica := p.db2, p.db1
	page, err := os.ReadFile("../../../../docs/certificates.md")
	p.must(err)
	statement := func(pattern string) string {
		found := regexp.MustCompile(pattern).FindString(string(page))
		return strings.NewReplacer("'repl'", "'resilver_replica'", "NEW", password).Replace(found)
	}

	alter, reconnect := statement(`ALTER USER .{1,40} BY 'NEW'`), statement(`STOP REPLICA IO_THREAD; CHANGE.*`)
	if p.engine.client == mariadb.client {
		hash := primary.sql(statement(`SELECT PASSWORD\('NEW'\)`))
		alter, reconnect = strings.Replace(statement(`ALTER USER .{1,40} BY PASSWORD 'HASH'`), "HASH", hash, 1), statement(`STOP SLAVE; CHANGE.*`)
	}
	for _, host := range strings.Fields(primary.sql(statement(`SELECT Host FROM mysql.user WHERE User='repl'`))) {
		primary.sql(strings.Replace(alter, "HOST", host, 1))
	}
	replica.sql(reconnect)

	for _, m := range []*machine{replica, primary} {
		m.sh("echo " + password + " > /etc/resilver/replication.password && systemctl restart resilver")
		p.requirePrimary(primary)
	}

	replica.sh("resilver switch db1")
	p.awaitProtection()
	p.switchTo(primary)
}
