//go:build proof

package systemd

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
)

func TestRestoreMariaDB(t *testing.T) { followRestorePages(t, "bookworm", mariadb) }

func TestRestoreMySQL(t *testing.T) { followRestorePages(t, "mysql", mysql) }

const (
	backupsPage = "backups.md"
	restorePage = "restore.md"
	configFile  = "/etc/resilver/resilver.yaml"
	// storeMount is the mount point above the manual's backup.store.
	storeMount = "/mnt/backups"
	// ordersDigest summarizes the table that is dropped and restored.
	ordersDigest = "SELECT COUNT(*), SUM(CRC32(CONCAT(id, body))) FROM shop.orders"
)

// recovery is a site on which an operator follows docs/backups.md and docs/restore.md.
type recovery struct {
	*site
	store string // backup.store, as the test's host sees it
}

// lastBackup is what the operator knows of the backup that outlives the machines.
type lastBackup struct {
	id       string
	orders   string // the result of ordersDigest
	identity string // age's private key
}

// followRestorePages drops a database, and gets it back from a scheduled backup in both ways. It then recovers from the
// loss of every machine, with nothing but the store and an age identity.
func followRestorePages(t *testing.T, suite string, e engine) {
	mount := t.TempDir()
	var last lastBackup

	// The end of a subtest destroys its machines, its network and its CA directory.
	if t.Run("dropped-database", func(t *testing.T) { last = newRecovery(t, suite, e, mount).recoversDroppedDatabase() }) {
		t.Run("loss-of-every-machine", func(t *testing.T) { newRecovery(t, suite, e, mount).recoversOntoFreshMachines(last) })
	}
}

// newRecovery starts stock machines that share the host's directory mount.
func newRecovery(t *testing.T, suite string, e engine, mount string) *recovery {
	t.Helper()
	r := &recovery{site: newEmptySite(t, suite, e), store: filepath.Join(mount, "orders")}
	r.net.SharedDirs = map[string]string{storeMount: mount}
	r.startMachines()

	r.arb.sh("systemctl disable --now " + e.unit + " 2>&1") // it would only take CPU time
	if e.client == mariadb.client {
		for _, m := range r.dataNodes() { // only the image enables the socket, which would bypass bind-address
			m.sh("systemctl disable --now mariadb.socket 2>&1; systemctl restart mariadb.service")
		}
	}
	return r
}

// setUpCluster creates an empty cluster with the primary db1.
func (r *recovery) setUpCluster() {
	r.t.Helper()
	r.setup(0, overSSH, "cluster orders is ready")
	r.awaitProtection()
}

func (r *recovery) dataNodes() []*machine { return []*machine{r.db1, r.db2} }

// setMaintenancePassword gives MySQL's debian-sys-maint a password that only this machine has, as older packages do. The
// image's package authenticates it by the socket, which works with any backup.
func (m *machine) setMaintenancePassword() {
	m.t.Helper()
	password := rand.Text()
	m.sql("SET sql_log_bin=0; ALTER USER 'debian-sys-maint'@localhost IDENTIFIED WITH caching_sha2_password BY '" + password + "'")
	m.sh("sed -i '/^user/a password = " + password + "' /etc/mysql/debian.cnf")
}

// recoversDroppedDatabase returns a backup from after the restore and the failover, which is encrypted with age.
func (r *recovery) recoversDroppedDatabase() lastBackup {
	r.setUpCluster()
	r.db1.sql("CREATE DATABASE shop; CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT);" +
		"INSERT INTO shop.orders (body) VALUES (UUID());" +
		strings.Repeat("INSERT INTO shop.orders (body) SELECT REPEAT(UUID(), 10) FROM shop.orders;", 12))
	orders := r.db1.sql(ordersDigest)
	scheduled := r.awaitScheduledBackup()

	r.dropShop()
	r.restoreTable(scheduled)
	r.requireOrders(orders)

	r.dropShop()
	r.db1.sql("CREATE DATABASE later")
	r.restoreCluster(scheduled, "that the backup lacks")
	r.requireRestored(r.db2, orders)
	r.restartPrimary(r.db2)
	r.requireRestored(r.db2, orders)

	r.failOver(r.db2, r.db1)
	r.requireRestored(r.db1, orders)

	r.db1.sql("INSERT INTO shop.orders (body) VALUES ('after the failover')")
	orders = r.db1.sql(ordersDigest)
	r.requireOrders(orders)

	identity := r.encryptBackups()
	r.enter(r.db2, manualCommand(r.t, restorePage, "- Take a new backup"))
	id := r.awaitBackupAfter(scheduled)
	if !r.readManifest(id).Archive.Encrypted {
		r.t.Errorf("backup %s is not encrypted", id)
	}
	return lastBackup{id: id, orders: orders, identity: identity}
}

func (r *recovery) recoversOntoFreshMachines(last lastBackup) {
	if r.engine.client == mysql.client {
		r.db1.setMaintenancePassword()
		r.db2.setMaintenancePassword()
	}
	r.addAgedBackups()
	before := r.storedFiles()

	r.setUpCluster()
	r.configureBackups(time.Now().Add(12 * time.Hour))
	r.addIdentity(r.db2, last.identity)
	r.restoreCluster(last.id, "all the data that this cluster has now")
	r.requireRestored(r.db2, last.orders)

	// Backups expire only after a scheduled one.
	r.awaitScheduledBackup()
	r.restartPrimary(r.db2)
	r.requireRestored(r.db2, last.orders)

	after := r.storedFiles()
	for _, file := range before {
		if !slices.Contains(after, file) {
			r.t.Errorf("the fresh cluster has deleted %s", file)
		}
	}
}

func (r *recovery) dropShop() {
	r.t.Helper()
	r.db1.sql("DROP DATABASE shop")
	r.db2.wait("the replica has lost the database too", func() bool { return r.db2.sql("SHOW DATABASES LIKE 'shop'") == "" })
}

// restoreTable follows "Restore into a directory" on the primary db1.
func (r *recovery) restoreTable(id string) {
	r.t.Helper()
	blocks := manualBlocks(r.t, restorePage, "Restore into a directory")
	list, serve, dump, load := blocks[0][0], blocks[0][1], blocks[1][0], blocks[1][1]

	r.enter(r.db1, list, id)
	server := r.openTerminal(r.db1, strings.Replace(serve, " ID ", " "+id+" ", 1))
	server.await("Press Ctrl-C")

	// The manual shows MySQL's commands, with an example of the temporary path.
	printed := regexp.MustCompile(`For a dropped table:\n +(.*)`).FindStringSubmatch(server.output())
	if printed == nil {
		r.t.Fatalf("no command dumps a table:\n%s", server.output())
	}
	printedDump := strings.Replace(printed[1], "DATABASE TABLE", "shop orders", 1)
	if path := regexp.MustCompile(`restore-\d+`); r.engine.client == mysql.client && path.ReplaceAllString(printedDump, "") != path.ReplaceAllString(dump, "") {
		r.t.Errorf("resilver prints %q, but the manual shows %q", printedDump, dump)
	}

	r.enter(r.db1, printedDump)
	r.db1.sql("CREATE DATABASE shop")
	r.enter(r.db1, "sudo "+strings.Replace(load, mysql.client, r.engine.client, 1)) // the operator's own login is root's

	server.press(ctrlC)
	server.await("stays until you delete it")
	server.finish()
}

// restoreCluster follows "Restore the cluster" on the replica db2. The plan must describe the data loss with discards.
func (r *recovery) restoreCluster(id, discards string) {
	r.t.Helper()
	commands := manualBlocks(r.t, restorePage, "Restore the cluster")[0]
	if len(commands) != 3 {
		r.t.Fatalf("the test follows three commands, but the manual has %q", commands)
	}

	r.enter(r.db2, commands[0], id)
	restore := r.openTerminal(r.db2, strings.Replace(commands[1], " ID ", " "+id+" ", 1))
	restore.await(discards)
	restore.await("[y/N] ")
	restore.press("y\n")
	restore.await("The cluster is restored, and db2 accepts writes")
	restore.finish()
	r.enter(r.db2, commands[2], "HEALTHY: the primary db2")

	// The old primary's datadir is where the history says.
	history := r.enter(r.db1, "sudo resilver history")
	kept := regexp.MustCompile(regexp.QuoteMeta(staging) + `/[\w./-]*\w`).FindString(history)
	if _, code := r.db1.try("test -f " + kept + "/ibdata1"); code != 0 {
		r.t.Errorf("db1 has no datadir from before the restore in %q", kept)
	}
}

// failOver cuts the power of the primary, and boots it once its successor accepts writes.
func (r *recovery) failOver(primary, successor *machine) {
	r.t.Helper()
	primary.must(primary.CutPower(r.t.Context()))
	r.await(successor, successor.name+" takes over", func(status admin.Status) bool { return status.Writes.Node == successor.name })
	primary.must(primary.Boot(r.t.Context()))
}

// restartPrimary restarts the primary's mysqld as its package would, and then gives the role back to it.
func (r *recovery) restartPrimary(m *machine) {
	r.t.Helper()
	r.enter(m, "sudo systemctl restart "+r.engine.unit)
	m.awaitServer()
	r.await(m, "a node accepts writes", func(status admin.Status) bool { return status.Writes.Node != "" })
	if primary, _ := r.awaitProtection(); primary != m {
		r.enter(m, "sudo resilver switch "+m.name)
	}
}

// requireOrders waits until both servers have the table with this digest.
func (r *recovery) requireOrders(want string) {
	r.t.Helper()
	for _, m := range r.dataNodes() {
		m.wait(m.name+" has the orders "+want, func() bool {
			got, _ := m.try(fmt.Sprintf("%s --batch --skip-column-names -e %q", r.engine.client, ordersDigest))
			return got == want
		})
	}
}

// requireRestored requires a healthy cluster with this primary, which has the backup's data and nothing later.
func (r *recovery) requireRestored(primary *machine, orders string) {
	r.t.Helper()
	if got, _ := r.awaitProtection(); got != primary {
		r.t.Fatalf("the primary is %s, want %s", got.name, primary.name)
	}
	r.requireOrders(orders)

	for _, m := range r.dataNodes() {
		if m.sql("SHOW DATABASES LIKE 'later'") != "" {
			r.t.Errorf("%s has a database from after the backup", m.name)
		}
		m.sh(r.engine.client + " --defaults-file=/etc/mysql/debian.cnf -e 'SELECT COUNT(*) FROM mysql.user'")
	}
	for _, m := range r.machines() {
		r.enter(m, "sudo resilver doctor", "nothing to fix")
	}
	r.enter(primary, "sudo resilver status")
}
