package install

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
)

// TestBackupDirsAreCreatedAndMadeWritable also checks that a second installation changes nothing, and that no directory
// is created in place of a missing mount.
func TestBackupDirsAreCreatedAndMadeWritable(t *testing.T) {
	root := t.TempDir()
	if err := errors.Join(
		os.MkdirAll(root+"/etc", 0o755),
		os.WriteFile(root+"/etc/fstab", []byte("# nas:/old /srv nfs\n/dev/sda1 / ext4\nnas:/b /mnt/nas nfs nofail\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	install := func(cfg config.Backup) (*planner, error) {
		run := func(context.Context, ...string) (string, error) { return "", nil }
		p := &planner{Options: Options{Machine: Machine{Root: root, Run: run}}, Plan: Plan{Config: &config.Config{Backup: cfg}}}
		if err := p.planBackupDirs(t.Context()); err != nil {
			return p, err
		}
		return p, p.Apply(t.Context(), func(string) {})
	}

	cfg := config.Backup{Store: "/srv/my backups/", Dirs: []string{"/mnt/nas/orders", "/var/lib/backups"}}
	p, err := install(cfg)
	if err != nil || !p.restartSidecar || len(p.Notes) != 1 || !strings.Contains(p.Notes[0], "/mnt/nas is not mounted") {
		t.Fatalf("%v, notes %q", err, p.Notes)
	}
	text, _ := os.ReadFile(root + backupDropIn)
	if !strings.HasSuffix(string(text), "[Service]\nReadWritePaths=\"-/srv/my backups\"\nReadWritePaths=-/mnt/nas/orders\n") {
		t.Errorf("the drop-in:\n%s", text)
	}
	for dir, want := range map[string]bool{cfg.Store: true, cfg.Dirs[0]: false, cfg.Dirs[1]: true} {
		if _, err := os.Stat(filepath.Join(root, dir)); (err == nil) != want {
			t.Errorf("%s: %v", dir, err)
		}
	}

	if p, err := install(cfg); err != nil || len(p.Changes) > 0 {
		t.Errorf("the second time: %v, %v", p.Changes, err)
	}
	cfg.Schedule = "@daily"
	if p, err := install(cfg); err != nil || !p.restartSidecar {
		t.Errorf("a new schedule does not reach the sidecar: %v", err)
	}
	if _, err := install(config.Backup{Store: "/tmp/backups"}); err == nil {
		t.Error("a store in the sidecar's private /tmp was accepted")
	}
	for _, hidden := range []config.Backup{
		{Store: cfg.Store, Age: config.Age{IdentityFile: "/root/backup.key"}},
		{Store: "s3://backups", S3: config.S3{SecretAccessKeyFile: "/home/admin/s3.secret"}},
		{Store: "s3://backups", S3: config.S3{CAFile: "/tmp/ca.pem"}},
	} {
		if _, err := install(hidden); err == nil || !strings.Contains(err.Error(), "move it to /etc/resilver") {
			t.Errorf("a file that the sidecar cannot see: %+v: %v", hidden, err)
		}
	}
	if p, err := install(config.Backup{}); err != nil || p.exists(backupDropIn) {
		t.Errorf("the drop-in outlives the settings: %v", err)
	}
}
