package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

const twoAndArbiter = " db1=192.0.2.11 db2=192.0.2.12 --arbiter arb=192.0.2.13"

// runSetup runs setup for the cluster orders, and returns all of its output.
func runSetup(t *testing.T, args string) (output string, code int) {
	t.Helper()
	stdout, stderr, code := runCLI(t.Context(), strings.Fields("setup --cluster orders "+args)...)
	return stdout + stderr, code
}

func mustSetup(t *testing.T, args string) string {
	t.Helper()
	output, code := runSetup(t, args)
	if code != 0 {
		t.Fatalf("setup %s: exit %d\n%s", args, code, output)
	}
	return output
}

func readBundle(t *testing.T, node string) bundle.Bundle {
	t.Helper()
	b, err := bundle.Read(node + bundle.Suffix)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestBootstrapBundles: only data nodes get database passwords, and a repeated command keeps them.
func TestBootstrapBundles(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSetup(t, "--primary db1"+twoAndArbiter)

	db2, arb := readBundle(t, "db2"), readBundle(t, "arb")
	if db2.Format != 2 || db2.Bootstrap.Primary != "db1" || !strings.Contains(db2.Files[bundle.ConfigFile], "mode: heal") {
		t.Errorf("db2: format %d, %+v\n%s", db2.Format, db2.Bootstrap, db2.Files[bundle.ConfigFile])
	}
	if arb.Format != 2 || len(arb.Files) != 5 || !strings.Contains(arb.Files[bundle.ConfigFile], "arbiter: true") {
		t.Errorf("arb: format %d, %d files\n%s", arb.Format, len(arb.Files), arb.Files[bundle.ConfigFile])
	}
	for name := range arb.Files {
		if strings.Contains(name, "password") {
			t.Errorf("the arbiter gets %s", name)
		}
	}

	mustSetup(t, "--primary db1"+twoAndArbiter)
	if readBundle(t, "db2").Files[bundle.ReplicationFile] != db2.Files[bundle.ReplicationFile] {
		t.Error("the replication password has changed")
	}
	mustSetup(t, "--renew arb")
	if !readBundle(t, "arb").IsArbiter() {
		t.Error("the renewed bundle is not an arbiter's")
	}

	for args, want := range map[string]string{
		"--primary db2" + twoAndArbiter:                 "was created with --primary db1",
		"--primary db1 --failover auto" + twoAndArbiter: "config set policy.failover=auto",
		"--primary db1 db1=192.0.2.99":                  "already exists",
		"--renew --arbiter db2":                         "db2 is a data node",
	} {
		if output, code := runSetup(t, args); code != exitUsage || !strings.Contains(output, want) {
			t.Errorf("%s: exit %d, %s", args, code, output)
		}
	}

	mustSetup(t, "--remove db1")
	if output := mustSetup(t, "--add db1=192.0.2.21"); !strings.Contains(output, "does not admit the new address") {
		t.Errorf("an address outside the account's hosts:\n%s", output)
	}
	if first := readBundle(t, "db1").Bootstrap.Primary; first != "" {
		t.Errorf("a replacement's bundle names the first primary %s", first)
	}
}

// TestTwoNodesNeedAnArbiter: the suggested command works, and only then do the bundles need a newer binary.
func TestTwoNodesNeedAnArbiter(t *testing.T) {
	t.Chdir(t.TempDir())
	output := mustSetup(t, "db1=192.0.2.11 db2=192.0.2.12")
	if !strings.Contains(output, "resilver setup --cluster orders --add --arbiter NAME=ADDRESS") || readBundle(t, "db1").Format != 1 {
		t.Errorf("format %d\n%s", readBundle(t, "db1").Format, output)
	}

	output = mustSetup(t, "--add --arbiter arb=192.0.2.13")
	if strings.Contains(output, "quorum") || readBundle(t, "arb").Format != 2 {
		t.Errorf("format %d\n%s", readBundle(t, "arb").Format, output)
	}
}

func TestBootstrapRejectsInvalidArguments(t *testing.T) {
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"--primary arb" + twoAndArbiter:           "an arbiter has no mysqld",
		"--primary db9" + twoAndArbiter:           "there is no such node",
		"--arbiter a=192.0.2.1":                   "only arbiters",
		"db1=192.0.2.1 --arbiter db1=192.0.2.2":   "conflicts",
		"db1=192.0.2.1 --arbiter arb":             "NODE=ADDRESS",
		"--primary db1 --add db4=192.0.2.4":       "only to a new cluster",
		"--primary db1 --restart" + twoAndArbiter: "require --ssh",
		"--remove db1 --arbiter arb=192.0.2.3":    "cannot be combined",
	} {
		if output, code := runSetup(t, args); code != exitUsage || !strings.Contains(output, want) {
			t.Errorf("%s: exit %d, %s", args, code, output)
		}
	}
	if left, _ := filepath.Glob("*"); len(left) > 0 {
		t.Errorf("created %v", left)
	}
}

// bootstrapSSH is an ssh that logs the kind of each call, and answers an inspection with the file named after the host.
const bootstrapSSH = `#!/bin/sh
[ "$1" = -T ] && shift && cat >/dev/null
case "$2" in
*--inspect*) echo "inspect $1" >>calls; cat "$1.json" ;;
*" install "*) echo "install $1" >>calls; echo '{}' ;;
*" wait"*) echo "wait $1" >>calls ;;
esac
`

// TestBootstrapInspectsFirst: nothing is installed while any node has a problem, and until then --primary can be
// corrected. The first primary is installed last.
func TestBootstrapInspectsFirst(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o700); err != nil { //nolint:gosec // one of them is a program
			t.Fatal(err)
		}
	}
	calls := func() string {
		text, _ := os.ReadFile("calls")
		return strings.ReplaceAll(strings.Join(strings.Fields(string(text)), " "), "192.0.2.", "")
	}

	write("ssh", bootstrapSSH)
	write("192.0.2.11.json", `{"series": "MySQL 8.4", "fixed_server_id": 1, "problems": ["db1 is not empty"]}`)
	write("192.0.2.12.json", `{"series": "MySQL 9.7", "fixed_server_id": 1, "role": "first-primary", "pending_restart": ["gtid_mode=ON"]}`)
	output, code := runSetup(t, "--ssh --primary db2"+twoAndArbiter)
	wanted := []string{"db1: db1 is not empty", "gtid_mode=ON", "add --restart", "same release series", "server_id=1", "arb: cannot inspect"}
	missing := slices.DeleteFunc(wanted, func(want string) bool { return strings.Contains(output, want) })
	if code != exitFailed || len(missing) > 0 || calls() != "inspect 11 inspect 12 inspect 13" {
		t.Errorf("exit %d, calls %q, missing %q\n%s", code, calls(), missing, output)
	}

	write("calls", "")
	write("192.0.2.11.json", `{"role": "first-primary"}`)
	write("192.0.2.12.json", `{"role": "new-replica"}`)
	write("192.0.2.13.json", `{"role": "arbiter"}`)
	mustSetup(t, "--ssh --primary db1"+twoAndArbiter)
	if want := "inspect 11 inspect 12 inspect 13 install 12 install 13 install 11 wait 11 wait 12 wait 13"; calls() != want {
		t.Errorf("calls %q", calls())
	}

	if output, code := runSetup(t, "--ssh --primary db2"+twoAndArbiter); code != exitUsage {
		t.Errorf("another primary after the installation: exit %d\n%s", code, output)
	}
	if left, _ := filepath.Glob("*" + bundle.Suffix); len(left) > 0 {
		t.Errorf("keys were left in %v", left)
	}
}

// fakeSSH changes to a new directory, and makes the script the ssh and scp of the test.
func fakeSSH(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, name := range []string{"ssh", "scp"} {
		if err := os.WriteFile(name, []byte(script), 0o700); err != nil { //nolint:gosec // a program
			t.Fatal(err)
		}
	}
}

// failingSSH is an ssh on which installations fail while FAIL is set.
const failingSSH = `#!/bin/sh
[ "$1" = -T ] && cat >/dev/null
case "$*" in
*--inspect*) echo '{}' ;;
*" install "*) [ -z "$FAIL" ] && echo '{}' ;;
esac
`

func TestPasswordChangeResumes(t *testing.T) {
	fakeSSH(t, failingSSH)
	mustSetup(t, "--primary db1"+twoAndArbiter)
	change := func(fail string) string {
		t.Setenv("FAIL", fail)
		output, code := runSetup(t, "--renew --ssh --new-replication-password")
		password, err := os.ReadFile(filepath.Join("orders.ca", bundle.ReplicationFile))
		if err != nil || (code != 0) != (fail != "") {
			t.Fatalf("exit %d, %v\n%s", code, err, output)
		}
		return string(password)
	}

	interrupted := change("yes")
	if interrupted == readBundle(t, "db1").Files[bundle.ReplicationFile] {
		t.Error("the password has not changed")
	}
	if change("") != interrupted {
		t.Error("the resumed change has generated another password")
	}
	if change("") == interrupted {
		t.Error("the next change has reused the password")
	}
}

// restartSSH is an ssh to hosts that all need a restart. It logs the host of each installation with --restart.
const restartSSH = `#!/bin/sh
[ "$1" = -T ] && shift && cat >/dev/null
case "$2" in
*--inspect*) echo '{}' ;;
*--restart*) echo "$1" >>restarted; echo '{}' ;;
*" install "*) echo '{"restart_for": ["binlog_format=ROW"]}' ;;
esac
`

func TestOnlyMovedNodeRestarts(t *testing.T) {
	for _, create := range []string{"", "--primary db1"} {
		fakeSSH(t, restartSSH)
		mustSetup(t, create+twoAndArbiter)
		mustSetup(t, "--renew --ssh --restart db2=192.0.2.22")
		if restarted, _ := os.ReadFile("restarted"); string(restarted) != "192.0.2.22\n" {
			t.Errorf("created with %q: restarted %q", create, restarted)
		}
	}
}

// unreachableSSH logs the hosts on which it installs, and fails on the arbiter while the file "down" exists.
const unreachableSSH = `#!/bin/sh
[ "$1" != -T ] || shift
cat >/dev/null
case "$2" in
*--inspect*) echo '{}' ;;
*" install "*)
	[ "$1" != 192.0.2.13 ] || [ ! -e down ] || exit 255
	echo "$1" >>installed; echo '{}' ;;
esac
`

func TestInterruptedMoveResumesOnAllNodes(t *testing.T) {
	for _, create := range []string{"", "--primary db1"} {
		fakeSSH(t, unreachableSSH)
		mustSetup(t, create+twoAndArbiter)
		const move = "--renew --ssh db2=192.0.2.22"
		installsOn := func() []string {
			t.Helper()
			_ = os.Remove("installed")
			mustSetup(t, move)
			hosts, _ := os.ReadFile("installed")
			return strings.Fields(string(hosts))
		}

		if err := os.WriteFile("down", nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, _, code := runCLI(t.Context(), strings.Fields("setup --cluster orders "+move)...); code == 0 {
			t.Fatal("setup succeeded without the arbiter")
		}
		if err := os.Remove("down"); err != nil {
			t.Fatal(err)
		}

		if hosts := installsOn(); len(hosts) != 3 {
			t.Errorf("created with %q: the resumed move installed on %v", create, hosts)
		}
		if hosts := installsOn(); len(hosts) != 1 {
			t.Errorf("created with %q: a renewal after the move installed on %v", create, hosts)
		}
	}
}
