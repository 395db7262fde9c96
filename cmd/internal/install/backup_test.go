package install

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config"
)

const testRecipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

func s3Settings(revision int) bundle.Backup {
	return bundle.Backup{Revision: revision, S3Secret: "s3cret", Keys: map[string]string{
		"backup.store": `"s3://backups/orders"`, "backup.schedule": `"0 2 * * *"`, "backup.archive_binlogs": "true",
		"backup.s3.access_key_id": "AKIA1", "backup.s3.secret_access_key_file": clusterS3SecretPath,
		"backup.age.recipients": "[" + testRecipient + "]", "backup.age.allow_plaintext": "false",
	}}
}

// applyBackup installs a bundle with these settings, and returns the resulting backup section and the plan.
func (h webhookHost) applyBackup(settings bundle.Backup) (config.Backup, *planner) {
	h.t.Helper()
	h.cluster.SetBackup(settings)
	_, p := h.apply(bundle.Webhook{})
	return p.Config.Backup, p
}

func TestInstallAdoptsBackupSettings(t *testing.T) {
	for _, own := range []string{
		"", // a new node
		"# mine\n",
		"backup:\n",
		"backup: {}\n",
		"backup:\n  store: /mnt/old # mine\n  keep: 30d\n  age:\n    recipients: []\n    identity_file: /etc/resilver/backup.key\n",
		"backup:\n  store:\n  schedule: ''\n  s3: {}\n  age: {identity_file: /etc/resilver/backup.key}\n",
		"backup.store: /mnt/old\nbackup.age.recipients: [ ]\nbackup.archive_binlogs: no\nbackup.age.allow_plaintext: true\n",
		"backup.age:\n  recipients:\n    - " + testRecipient + "\n    - " + testRecipient + "\n",
		"backup:\r\n  store: /mnt/old\r\n  age.recipients: [] # mine\r\n",
	} {
		h := newWebhookHost(t, "db1")
		if own != "" {
			h.apply(bundle.Webhook{})
			h.write(bundle.ConfigDir+bundle.ConfigFile, h.read(bundle.ConfigFile)+own)
		}

		got, p := h.applyBackup(s3Settings(1))
		text := h.read(bundle.ConfigFile)
		if got.Store != "s3://backups/orders" || got.Schedule != "0 2 * * *" || !got.ArchiveBinlogs || got.Age.AllowPlaintext || !p.restartSidecar ||
			got.S3 != (config.S3{AccessKeyID: "AKIA1", SecretAccessKeyFile: clusterS3SecretPath}) || !slices.Equal(got.Age.Recipients, []string{testRecipient}) {
			t.Errorf("%+v from\n%s", got, text)
		}
		for _, part := range []string{"# mine", "keep: 30d", "identity_file: /etc/resilver/backup.key", "allow_plaintext"} {
			if strings.Contains(text, part) != strings.Contains(own, part) {
				t.Errorf("%q was added or lost:\n%s", part, text)
			}
		}
		if info, err := os.Stat(h.root + clusterS3SecretPath); err != nil || info.Mode().Perm() != 0o600 || h.read(bundle.S3SecretFile) != "s3cret\n" {
			t.Errorf("the secret key's file: %v, %v", info, err)
		}
		if _, again := h.applyBackup(s3Settings(1)); again.restartSidecar {
			t.Errorf("a repeated installation restarts the sidecar: %v", again.Changes)
		}
	}
}

func TestInstallAdoptsBackupCounts(t *testing.T) {
	h := newWebhookHost(t, "db1")
	for revision, months := range []int{12, 0} {
		settings := s3Settings(revision + 1)
		settings.Keys["backup.keep_weekly"], settings.Keys["backup.keep_monthly"] = "0", strconv.Itoa(months)
		if got, _ := h.applyBackup(settings); got.KeepMonthly != months || strings.Contains(h.read(bundle.ConfigFile), "keep_weekly") {
			t.Errorf("%+v from\n%s", got, h.read(bundle.ConfigFile))
		}
	}
}

func TestOnlyNewBackupSettingsOverrideAnOperatorsEdit(t *testing.T) {
	h := newWebhookHost(t, "db1")
	h.applyBackup(s3Settings(1))
	h.write(bundle.ConfigDir+bundle.ConfigFile, strings.Replace(h.read(bundle.ConfigFile), "0 2 * * *", "0 3 * * *", 1))

	if got, _ := h.applyBackup(s3Settings(1)); got.Schedule != "0 3 * * *" {
		t.Errorf("a renewal has set the schedule %q", got.Schedule)
	}
	if got, _ := h.applyBackup(s3Settings(2)); got.Schedule != "0 2 * * *" {
		t.Errorf("new settings have left the schedule %q", got.Schedule)
	}

	got, _ := h.applyBackup(bundle.Backup{Revision: 3, Keys: map[string]string{
		"backup.store": "/mnt/b", "backup.s3.access_key_id": `""`, "backup.s3.secret_access_key_file": `""`,
		"backup.age.recipients": "[]", "backup.age.allow_plaintext": "true",
	}})
	if got.S3 != (config.S3{}) || len(got.Age.Recipients) > 0 || !got.Age.AllowPlaintext || h.read(bundle.S3SecretFile) != "" {
		t.Errorf("without S3 and age: %+v", got)
	}
}
