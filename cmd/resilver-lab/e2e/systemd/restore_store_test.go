//go:build proof

package systemd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"filippo.io/age"

	"resilver/healing/backup"
	"resilver/watchdog/admin"
)

// configureBackups adds the manual's keys on every data node, with a daily schedule at the time of day of due, and runs
// the command install.
func (r *recovery) configureBackups(install string, due time.Time) {
	r.t.Helper()
	keys := strings.Join(manualBlocks(r.t, backupsPage, "Set up nightly backups")[0], "\n")
	keys = strings.Replace(keys, "0 2 * * *", due.UTC().Format("4 15 * * *"), 1)

	for _, m := range r.dataNodes() {
		pid := m.show(r.engine.unit, "MainPID")
		others, _, _ := strings.Cut(m.sh("cat "+configFile), "\nbackup:")
		m.writeConfig(others + "\n" + keys)

		r.enter(m, install)
		if m.show(r.engine.unit, "MainPID") != pid {
			r.t.Errorf("install has restarted mysqld on %s", m.name)
		}
	}
}

func (m *machine) writeConfig(text string) {
	m.t.Helper()
	m.must(m.WriteFile(m.t.Context(), configFile, m.sh("stat --format %a "+configFile), text+"\n"))
}

// encryptBackups adds the manual's keys for age on a node, and returns the identity.
func (r *recovery) encryptBackups(m *machine) string {
	r.t.Helper()
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // the kind that distributions' age-keygen makes
	r.must(err)

	keys := strings.Join(manualBlocks(r.t, backupsPage, "Encryption with age")[0], "\n")
	m.writeConfig(m.sh("cat "+configFile) + "\n" + strings.Replace(keys, "age1...", identity.Recipient().String(), 1))
	r.enter(m, manualCommand(r.t, backupsPage, "Create a key pair"))
	return identity.String()
}

// addIdentity lets a node restore backups that are encrypted with age. The first attempt puts the identity where the
// sidecar's unit hides it.
func (r *recovery) addIdentity(m *machine, identity string) {
	r.t.Helper()
	config := m.sh("cat " + configFile)
	place := func(file string) {
		m.must(m.WriteFile(r.t.Context(), file, "600", identity+"\n"))
		m.writeConfig(config + "\n  age: {identity_file: " + file + "}")
	}

	place("/root/backup.key")
	if out, code := m.try("resilver install"); code == 0 || !strings.Contains(out, "cannot read /root/backup.key") {
		r.t.Errorf("install with an identity in /root: exit code %d\n%s", code, out)
	}
	place("/etc/resilver/backup.key")
	r.enter(m, manualCommand(r.t, restorePage, "| The backup is encrypted with age"))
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
