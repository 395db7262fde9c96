package cli

import (
	"errors"
	"os"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

func TestSetupFreesOldDatadirsOnlyInNewClusters(t *testing.T) {
	const line = "\nquarantine.keep_last: false"
	requireLine := func(node string, want bool) {
		t.Helper()
		if text := readBundle(t, node).Files[bundle.ConfigFile]; strings.Contains(text, line) != want {
			t.Errorf("%s: want the key: %t\n%s", node, want, text)
		}
	}

	for _, isNew := range []bool{true, false} {
		t.Chdir(t.TempDir())
		mustSetup(t, twoAndArbiter)
		if !isNew { // as the previous release has saved it
			const nodes = "cluster: orders\nnodes: [{name: db1, address: 192.0.2.11}, {name: db2, address: 192.0.2.12}, {name: arb, address: 192.0.2.13, arbiter: true}]\n"
			if err := os.WriteFile("orders.ca/nodes.yaml", []byte(nodes), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		mustSetup(t, "--renew")
		mustSetup(t, "--add db3=192.0.2.14")
		requireLine("db1", isNew)
		requireLine("db3", isNew)
		requireLine("arb", false)

		loseCA(t)
		mustSetup(t, "--add db4=192.0.2.15")
		requireLine("db4", isNew)
	}
}

// loseCA deletes the CA directory, and recreates it from db1's files.
func loseCA(t *testing.T) {
	t.Helper()
	unpackBundle(t, readBundle(t, "db1"), "copy")
	if err := os.RemoveAll("orders.ca"); err != nil {
		t.Fatal(err)
	}
	mustSetup(t, "--replace-ca --from copy"+twoAndArbiter)
}

const (
	testRecipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
	// setup only stores the endpoint, and makes no request.
	s3Flags = " --backup-store s3://backups/orders --backup-s3-endpoint https://127.0.0.1:9000 --backup-s3-credentials-file s3.ini"
)

func writeS3Files(t *testing.T) {
	t.Helper()
	t.Chdir(t.TempDir())
	err := errors.Join(
		os.WriteFile("s3.ini", []byte("[default]\naws_access_key_id = AKIA1\naws_secret_access_key = s3cret\n"), 0o600),
		os.WriteFile("bare", []byte("s3cret\n"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
}

func requireBackupSettings(t *testing.T, node string, want ...string) {
	t.Helper()
	b := readBundle(t, node)
	text, err := b.Encode()
	for _, part := range want {
		if err != nil || !strings.Contains(string(text), part) || b.Format < 5 {
			t.Errorf("the bundle of %s has format %d, and lacks %q: %v", node, b.Format, part, err)
		}
	}
}

func TestSetupRemembersBackupSettings(t *testing.T) {
	writeS3Files(t)
	output := mustSetup(t, s3Flags+" --backup-schedule @daily --backup-recipient "+testRecipient+twoAndArbiter)
	want := []string{"s3://backups/orders", "https://127.0.0.1:9000", "AKIA1", "s3cret", "@daily", testRecipient}
	requireBackupSettings(t, "db1", want...)
	if text, _ := os.ReadFile("arb.bundle"); strings.Contains(output+string(text), "s3cret") {
		t.Error("the secret key is in the output or in the arbiter's bundle")
	}

	// A change reaches all data nodes, and keeps the settings that it does not name.
	mustSetup(t, "--renew db1 --backup-archive --backup-keep 2w --backup-keep-weekly 5 --backup-keep-monthly 012")
	want = append(want, "archive_binlogs", "14d", `backup.keep_weekly: "5"`, `backup.keep_monthly: "12"`)
	requireBackupSettings(t, "db2", want...)
	mustSetup(t, "--add db3=192.0.2.14")
	requireBackupSettings(t, "db3", want...)

	loseCA(t)
	mustSetup(t, "--add db4=192.0.2.15")
	requireBackupSettings(t, "db4", want...)

	mustSetup(t, "--renew --backup-store /mnt/backups/orders")
	requireBackupSettings(t, "db1", "/mnt/backups/orders", testRecipient)
	if text, _ := os.ReadFile("db1.bundle"); strings.Contains(string(text), "s3cret") {
		t.Error("the bundle keeps the secret key of the former store")
	}
	mustSetup(t, "--renew --backup-store none --backup-keep-weekly none")
}

func TestSetupRefusesBackupSettings(t *testing.T) {
	writeS3Files(t)
	const dir, bucket = "--backup-store /mnt/b ", "--backup-store s3://backups "
	for args, want := range map[string]string{
		"--backup-store backups":                           "--backup-store: ",
		"--backup-store=":                                  "is empty",
		"--backup-store /tmp/backups":                      "cannot keep backups in /tmp/backups",
		"--backup-store s3://id:s3cret@backups":            "bucket name is not valid",
		"--backup-schedule @daily":                         "add --backup-store",
		"--backup-recipient " + testRecipient:              "add --backup-store",
		"--backup-store none --backup-archive":             "add --backup-store",
		dir + "--backup-schedule nightly":                  "--backup-schedule: ",
		dir + "--backup-archive":                           "set --backup-schedule",
		dir + "--backup-keep 3months":                      "or --backup-keep-monthly",
		dir + "--backup-keep-weekly 4w":                    "not a count",
		dir + "--backup-keep-monthly=-1":                   "--backup-keep-monthly: -1 is out of range",
		dir + "--backup-keep 7":                            "needs a unit",
		dir + "--backup-recipient AGE-SECRET-KEY-1s3cret":  "this is a private key",
		dir + "--backup-recipient none," + testRecipient:   "--backup-recipient: ",
		dir + "--backup-s3-endpoint https://127.0.0.1":     "s3://BUCKET",
		bucket + "--backup-s3-endpoint 127.0.0.1":          "--backup-s3-endpoint: ",
		bucket + "--backup-s3-credentials-file absent.ini": "no such file",
		bucket + "--backup-s3-credentials-file bare":       "aws_access_key_id",
		dir + "--add":                                      "cannot be combined",
		dir + "--remove db2":                               "cannot be combined",
		dir + "--replace-ca --from copy":                   "make other changes afterwards",
	} {
		if output, code := runSetup(t, args+twoAndArbiter); code != exitUsage || !strings.Contains(output, want) || strings.Contains(output, "s3cret") {
			t.Errorf("%s: exit %d, want %q\n%s", args, code, want, output)
		}
		if _, err := os.Stat("orders.ca"); err == nil {
			t.Fatalf("%s has created the CA directory", args)
		}
	}

	mustSetup(t, twoAndArbiter)
	if output, code := runSetup(t, dir); code != exitUsage || !strings.Contains(output, "add --renew") {
		t.Errorf("without --renew: exit %d\n%s", code, output)
	}
}
