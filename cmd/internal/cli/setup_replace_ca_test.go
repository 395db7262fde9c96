package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

// unpackBundle writes a data node's files to dir, as its installation would.
func unpackBundle(t *testing.T, b bundle.Bundle, dir string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	for name, text := range b.Files {
		if name == bundle.ConfigFile && b.Bootstrap != nil {
			text += "mysql:\n  replication: {user: resilver_replica, password_file: /etc/resilver/replication.password}\n"
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestReplaceCAKeepsSecrets: the new directory has the node's secrets, and an existing directory is left alone.
func TestReplaceCAKeepsSecrets(t *testing.T) {
	t.Chdir(t.TempDir())
	create := "--primary db1 --failover auto --virtual-ip 192.0.2.100" + twoAndArbiter
	mustSetup(t, create)
	old := readBundle(t, "db1")
	unpackBundle(t, old, "copy")
	if err := os.RemoveAll("orders.ca"); err != nil {
		t.Fatal(err)
	}

	for args, want := range map[string]string{
		"--renew":                                          "--replace-ca --ssh",
		"--replace-ca" + twoAndArbiter:                     "--from",
		"--replace-ca --from copy":                         "list all nodes",
		"--replace-ca --from nowhere" + twoAndArbiter:      "has no resilver.yaml",
		"--replace-ca --from copy --renew" + twoAndArbiter: "make other changes afterwards",
	} {
		if output, code := runSetup(t, args); code == 0 || !strings.Contains(output, want) {
			t.Errorf("%s: exit %d, %s", args, code, output)
		}
	}

	mustSetup(t, "--replace-ca --from copy"+twoAndArbiter)
	next := readBundle(t, "db1")
	for _, name := range []string{bundle.ConfigFile, bundle.GossipKeyFile, bundle.PasswordFile, bundle.ReplicationFile} {
		if next.Files[name] != old.Files[name] {
			t.Errorf("%s has changed", name)
		}
	}
	if next.Trust().Accepts(old.Trust()) || next.Bootstrap.Primary != "" {
		t.Errorf("the CA is unchanged, or the bundle names the first primary %q", next.Bootstrap.Primary)
	}

	output, code := runSetup(t, "--replace-ca --from copy db1=192.0.2.11")
	if code != exitUsage || !strings.Contains(output, "mv orders.ca orders.ca.old") {
		t.Errorf("with an existing directory: exit %d, %s", code, output)
	}
	mustSetup(t, "--renew arb") // it is still listed
}

func TestReplaceCAResumes(t *testing.T) {
	fakeSSH(t, failingSSH)
	mustSetup(t, "--dir lost.ca"+twoAndArbiter)
	unpackBundle(t, readBundle(t, "db1"), "copy")
	const replace = "--replace-ca --ssh --from copy" + twoAndArbiter

	t.Setenv("FAIL", "yes")
	if output, code := runSetup(t, replace); code != exitFailed {
		t.Fatalf("exit %d, %s", code, output)
	}
	first, _ := os.ReadFile("orders.ca/ca.crt")

	t.Setenv("FAIL", "")
	mustSetup(t, replace)
	if second, err := os.ReadFile("orders.ca/ca.crt"); err != nil || string(second) != string(first) {
		t.Errorf("the resumed command has created another CA: %v", err)
	}
}

// TestNewReplicationPassword: a command that changes no node leaves the directory's password alone.
func TestNewReplicationPassword(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", dir) // every inspection fails without ssh
	password := func() string {
		mustSetup(t, "--renew db2")
		return readBundle(t, "db2").Files[bundle.ReplicationFile]
	}
	mustSetup(t, "--primary db1"+twoAndArbiter)
	old := password()

	if output, code := runSetup(t, "--renew --ssh --new-replication-password"); code != exitFailed || password() != old {
		t.Errorf("after a failed inspection: exit %d\n%s", code, output)
	}

	output := mustSetup(t, "--renew --new-replication-password db2")
	changed := readBundle(t, "db1").Files[bundle.ReplicationFile]
	if changed == old || password() != changed || !strings.Contains(output, "install db1.bundle --new-replication-password") {
		t.Errorf("the data nodes do not all get the new password:\n%s", output)
	}

	mustSetup(t, "--dir own.ca"+twoAndArbiter)
	if output, code := runSetup(t, "--dir own.ca --renew --new-replication-password"); code != exitUsage {
		t.Errorf("with the operator's own account: exit %d\n%s", code, output)
	}
}

// arbiterSSH is an ssh to hosts of which the last is an arbiter.
const arbiterSSH = `#!/bin/sh
case "$*" in
*192.0.2.13*resilver.yaml*) echo 'node:'; echo '  arbiter: true' ;;
esac
`

func TestReplaceCARefusesUnmarkedArbiter(t *testing.T) {
	fakeSSH(t, arbiterSSH)
	output, code := runSetup(t, "--replace-ca --ssh db1=192.0.2.11 arb=192.0.2.13")
	if code != exitUsage || !strings.Contains(output, "--arbiter arb=192.0.2.13") {
		t.Errorf("exit %d, %s", code, output)
	}
}
