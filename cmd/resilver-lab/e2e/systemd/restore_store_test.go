//go:build proof

package systemd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"resilver/healing/backup"
	"resilver/watchdog/admin"
)

// configureBackups runs the manual's command, with a daily schedule at the time of day of due.
func (r *recovery) configureBackups(due time.Time) {
	r.t.Helper()
	r.setupByManual("Set up nightly backups", "0 2 * * *", due.UTC().Format("4 15 * * *"))
}

// setupByManual runs the setup command under a heading of docs/backups.md, with value in place of the argument example.
func (r *recovery) setupByManual(heading, example, value string) {
	r.t.Helper()
	command := strings.TrimPrefix(manualBlocks(r.t, backupsPage, heading)[0][0], "bin/resilver ")
	before, after, found := strings.Cut(strings.ReplaceAll(command, "'", ""), example)
	if !found {
		r.t.Fatalf("the command under %q lacks %q", heading, example)
	}

	pids := map[*machine]string{}
	for _, m := range r.dataNodes() {
		pids[m] = m.show(r.engine.unit, "MainPID")
	}
	args := slices.Concat(strings.Fields(before), []string{value}, strings.Fields(after))
	if out, err := r.command(r.t.Context(), args...).CombinedOutput(); err != nil {
		r.t.Fatalf("resilver %s: %v\n%s", args, err, out)
	}
	for m, pid := range pids {
		if m.show(r.engine.unit, "MainPID") != pid {
			r.t.Errorf("setup has restarted mysqld on %s", m.name)
		}
	}
}

func (m *machine) writeConfig(text string) {
	m.t.Helper()
	m.must(m.WriteFile(m.t.Context(), configFile, m.sh("stat --format %a "+configFile), text+"\n"))
}

// encryptBackups runs the manual's command for age, and returns the identity.
func (r *recovery) encryptBackups() string {
	r.t.Helper()
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // the kind that distributions' age-keygen makes
	r.must(err)

	r.setupByManual("Encryption with age", "age1...", identity.Recipient().String())
	return identity.String()
}

// addIdentity lets a node restore backups that are encrypted with age. The first attempt puts the identity where the
// sidecar's unit hides it.
func (r *recovery) addIdentity(m *machine, identity string) {
	r.t.Helper()
	config := m.sh("cat " + configFile)
	place := func(file string) {
		m.must(m.WriteFile(r.t.Context(), file, "600", identity+"\n"))
		m.writeConfig(config + "\nbackup.age.identity_file: " + file)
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
	r.configureBackups(time.Now().Add(timeToInstall + time.Minute))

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
