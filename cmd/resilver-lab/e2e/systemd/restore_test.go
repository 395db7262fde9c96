//go:build proof

package systemd

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/admin"
)

func TestRestoreMariaDB(t *testing.T) { followRestorePages(t, "bookworm", mariadb) }

func TestRestoreMySQL(t *testing.T) { followRestorePages(t, "mysql", mysql) }

const (
	backupsPage = "backups.md"
	restorePage = "restore.md"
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

// followRestorePages drops a database, and gets it back from a scheduled backup in both ways. It then recovers from the
// loss of every machine, with nothing but the store.
func followRestorePages(t *testing.T, suite string, e engine) {
	mount := t.TempDir()
	var backupID, orders string

	// The end of a subtest destroys its machines, its network and its CA directory.
	if !t.Run("dropped-database", func(t *testing.T) {
		backupID, orders = newRecovery(t, suite, e, mount).recoversDroppedDatabase()
	}) {
		return
	}
	t.Run("loss-of-every-machine", func(t *testing.T) {
		newRecovery(t, suite, e, mount).recoversOntoFreshMachines(backupID, orders)
	})
}

// newRecovery sets up an empty cluster, with db1 as its primary, on machines that share the host's directory mount.
func newRecovery(t *testing.T, suite string, e engine, mount string) *recovery {
	t.Helper()
	r := &recovery{site: newEmptySite(t, suite, e), store: filepath.Join(mount, "orders")}
	r.net.SharedDirs = map[string]string{storeMount: mount}
	r.startMachines()

	r.arb.sh("systemctl disable --now " + e.unit + " 2>&1") // it would only take CPU time
	for _, m := range r.dataNodes() {
		if e.client == mariadb.client { // only the image enables the socket, which would bypass bind-address
			m.sh("systemctl disable --now mariadb.socket 2>&1; systemctl restart mariadb.service")
		}
		m.changeMaintenancePassword()
	}

	r.setup(0, overSSH, "cluster orders is ready")
	r.awaitProtection()
	return r
}

func (r *recovery) dataNodes() []*machine { return []*machine{r.db1, r.db2} }

// changeMaintenancePassword gives debian-sys-maint a password of its own, as the package does on a real machine. All
// machines from one image would otherwise share it. MariaDB's package uses root without a password instead.
func (m *machine) changeMaintenancePassword() {
	m.t.Helper()
	if _, code := m.try("grep -q '^user *= *debian-sys-maint' /etc/mysql/debian.cnf"); code != 0 {
		return
	}
	password := rand.Text()
	m.sql("SET sql_log_bin=0; ALTER USER 'debian-sys-maint'@localhost IDENTIFIED BY '" + password + "'")
	m.sh("sed -i 's/^password *=.*/password = " + password + "/' /etc/mysql/debian.cnf")
}

// recoversDroppedDatabase returns the ID of a backup from after the restore, and the digest of the table in it.
func (r *recovery) recoversDroppedDatabase() (backupID, orders string) {
	r.db1.sql("CREATE DATABASE shop; CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT);" +
		"INSERT INTO shop.orders (body) VALUES (UUID());" +
		strings.Repeat("INSERT INTO shop.orders (body) SELECT REPEAT(UUID(), 10) FROM shop.orders;", 12))
	orders = r.db1.sql(ordersDigest)
	scheduled := r.awaitScheduledBackup()

	r.dropShop()
	r.restoreTable(scheduled)
	r.requireOrders(orders)

	r.dropShop()
	r.db1.sql("CREATE DATABASE later")
	r.restoreCluster(scheduled)
	r.requireRestored(r.db2, orders)
	r.restartPrimary(r.db2)
	r.requireRestored(r.db2, orders)

	r.failOver(r.db2, r.db1)
	r.requireRestored(r.db1, orders)

	r.db1.sql("INSERT INTO shop.orders (body) VALUES ('after the failover')")
	orders = r.db1.sql(ordersDigest)
	r.requireOrders(orders)
	r.enter(r.db2, manualCommand(r.t, restorePage, "- Take a new backup"))
	return r.awaitBackupAfter(scheduled), orders
}

func (r *recovery) recoversOntoFreshMachines(backupID, orders string) {
	r.addAgedBackups()
	before := r.storedFiles()

	r.configureBackups(manualCommand(r.t, restorePage, "2. Add `backup.store`"), time.Now().Add(12*time.Hour))
	r.restoreCluster(backupID)
	r.requireRestored(r.db2, orders)

	// Backups expire only after a scheduled one.
	r.awaitScheduledBackup()
	r.restartPrimary(r.db2)
	r.requireRestored(r.db2, orders)

	after := r.storedFiles()
	for _, file := range before {
		if !slices.Contains(after, file) {
			r.t.Errorf("the fresh cluster has deleted %s", file)
		}
	}
}

// configureBackups adds the manual's keys on every data node, with a daily schedule at the time of day of due, and runs
// the command install.
func (r *recovery) configureBackups(install string, due time.Time) {
	r.t.Helper()
	const file = "/etc/resilver/resilver.yaml"
	keys := strings.Join(manualBlocks(r.t, backupsPage, "Set up nightly backups")[0], "\n")
	keys = strings.Replace(keys, "0 2 * * *", due.UTC().Format("4 15 * * *"), 1)

	for _, m := range r.dataNodes() {
		pid := m.show(r.engine.unit, "MainPID")
		others, _, _ := strings.Cut(m.sh("cat "+file), "\nbackup:")
		m.must(m.WriteFile(r.t.Context(), file, m.sh("stat --format %a "+file), others+"\n"+keys+"\n"))

		r.enter(m, install)
		if m.show(r.engine.unit, "MainPID") != pid {
			r.t.Errorf("install has restarted mysqld on %s", m.name)
		}
	}
}

// awaitScheduledBackup schedules a backup for the near future, and returns its ID once every node reports it.
func (r *recovery) awaitScheduledBackup() string {
	r.t.Helper()
	const timeToInstall = 30 * time.Second
	r.configureBackups(manualCommand(r.t, backupsPage, "Then run"), time.Now().Add(timeToInstall+time.Minute))

	id := r.awaitBackupAfter("")
	if !r.readManifest(id).Scheduled {
		r.t.Fatalf("backup %s is not a scheduled one", id)
	}
	for _, line := range manualBlocks(r.t, backupsPage, "Set up nightly backups")[1][1:] { // the first would take a backup
		r.enter(r.db1, line, id)
	}
	return id
}

// awaitBackupAfter waits until every node reports a newest backup other than previous, and returns its ID.
func (r *recovery) awaitBackupAfter(previous string) (id string) {
	r.t.Helper()
	for _, m := range r.machines() {
		backups := r.await(m, m.name+" reports a new backup", func(status admin.Status) bool {
			b := status.Backups
			return b.IsFailing() || b != nil && b.Newest != nil && b.Newest.ID != previous && b.Running == ""
		}).Backups
		if backups.IsFailing() {
			r.t.Fatalf("the backup failed: %+v", backups.Failure)
		}
		id = backups.Newest.ID
	}
	return id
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
	printed := regexp.MustCompile(`Dump a table:\n +(.*)`).FindStringSubmatch(server.output())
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

// restoreCluster follows "Restore the cluster" on the replica db2.
func (r *recovery) restoreCluster(id string) {
	r.t.Helper()
	commands := manualBlocks(r.t, restorePage, "Restore the cluster")[0]
	if len(commands) != 3 {
		r.t.Fatalf("the test follows three commands, but the manual has %q", commands)
	}

	r.enter(r.db2, commands[0], id)
	restore := r.openTerminal(r.db2, strings.Replace(commands[1], " ID ", " "+id+" ", 1))
	restore.await("DATA LOSS")
	restore.await("[y/N] ")
	restore.press("y\n")
	restore.await("The cluster is restored, and db2 accepts writes")
	restore.finish()
	r.enter(r.db2, commands[2])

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
		r.enter(m, "sudo resilver doctor")
	}
	r.enter(primary, "sudo resilver status")
}

func (r *recovery) readManifest(id string) (manifest backup.Manifest) {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.store, id, "manifest.json"))
	r.must(err)
	r.must(json.Unmarshal(text, &manifest))
	return manifest
}

// storedFiles returns the paths of all files in the store.
func (r *recovery) storedFiles() []string {
	r.t.Helper()
	files, err := filepath.Glob(filepath.Join(r.store, "*", "*"))
	r.must(err)
	return files
}

// addAgedBackups adds copies of the old cluster's scheduled backup, without its hold. They are so many and so old that
// their own cluster would delete some.
func (r *recovery) addAgedBackups() {
	r.t.Helper()
	var original backup.Manifest
	for _, file := range r.storedFiles() {
		if manifest := r.readManifest(filepath.Base(filepath.Dir(file))); manifest.Scheduled {
			original = manifest
		}
	}

	for months := 1; months <= 4; months++ {
		aged := original
		aged.ID = fmt.Sprintf("%s-aged-%d", original.ID, months)
		aged.Taken.Time = original.Taken.AddDate(0, -months, 0)
		text, err := json.Marshal(aged)
		r.must(err)

		dir := filepath.Join(r.store, aged.ID)
		r.must(os.Mkdir(dir, 0o700))
		r.must(os.Link(filepath.Join(r.store, original.ID, original.Archive.Name), filepath.Join(dir, original.Archive.Name)))
		r.must(os.WriteFile(filepath.Join(dir, "manifest.json"), text, 0o600))
	}
}
