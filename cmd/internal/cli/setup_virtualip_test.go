package cli

import (
	"os"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

// requireVirtualIP checks the choice in the bundles of these nodes, and the key in their configuration.
func requireVirtualIP(t *testing.T, want string, nodes ...string) {
	t.Helper()
	wantKey := want != "" && want != bundle.NoVirtualIP
	for _, node := range nodes {
		b := readBundle(t, node)
		text := b.Files[bundle.ConfigFile]
		if b.VirtualIP != want || strings.Contains(text, "virtual_ip") != wantKey || wantKey && !strings.Contains(text, want) {
			t.Errorf("%s has the virtual IP %q, want %q\n%s", node, b.VirtualIP, want, text)
		}
	}
}

func TestSetupRemembersVirtualIP(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSetup(t, "--virtual-ip 192.0.2.100/24"+twoAndArbiter)
	requireVirtualIP(t, "192.0.2.100", "db1", "db2")
	requireVirtualIP(t, "", "arb")
	if format := readBundle(t, "db1").Format; format != 3 {
		t.Errorf("format %d: an older binary would ignore the address on an installed node", format)
	}

	mustSetup(t, "--add db3=192.0.2.14")
	requireVirtualIP(t, "192.0.2.100", "db3")

	mustSetup(t, "--renew db1 --virtual-ip 2001:db8::100")
	requireVirtualIP(t, "2001:db8::100", "db1", "db2", "db3")
	mustSetup(t, "--renew")
	requireVirtualIP(t, "2001:db8::100", "db1", "db2", "db3")

	mustSetup(t, "--renew --virtual-ip none")
	mustSetup(t, "--renew")
	requireVirtualIP(t, bundle.NoVirtualIP, "db1", "db2", "db3")
	if format := readBundle(t, "db1").Format; format != 2 {
		t.Errorf("format %d without an address", format)
	}
}

func TestRepeatedSetupAddsVirtualIP(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSetup(t, "--primary db1"+twoAndArbiter)
	requireVirtualIP(t, "", "db1", "db2")

	mustSetup(t, "--primary db1 --virtual-ip 192.0.2.100"+twoAndArbiter)
	mustSetup(t, "--primary db1"+twoAndArbiter)
	requireVirtualIP(t, "192.0.2.100", "db1", "db2")
}

func TestSetupRefusesVirtualIP(t *testing.T) {
	t.Chdir(t.TempDir())
	output, code := runSetup(t, "--virtual-ip 192.0.2.13"+twoAndArbiter)
	if files, _ := os.ReadDir("."); code == 0 || !strings.Contains(output, "the address of arb") || len(files) > 0 {
		t.Fatalf("exit %d, files %v\n%s", code, files, output)
	}

	mustSetup(t, "--virtual-ip 192.0.2.100"+twoAndArbiter)
	before, err := os.ReadFile("orders.ca/nodes.yaml")
	if err != nil {
		t.Fatal(err)
	}

	for args, want := range map[string]string{
		"--renew --virtual-ip 192.0.2.12":                "the address of db2",
		"--renew --virtual-ip 192.0.2.50 db1=192.0.2.50": "the address of db1",
		"--renew db1=192.0.2.100":                        "the address of db1",
		"--add db3=192.0.2.100":                          "the address of db3",
		"--ssh --virtual-ip 192.0.2.11" + twoAndArbiter:  "the address of db1",
		"--renew --virtual-ip db.example":                "not an IP address",
		"--add db3=192.0.2.14 --virtual-ip 192.0.2.101":  "cannot be combined",
		"--remove db2 --virtual-ip 192.0.2.101":          "cannot be combined",
		"--virtual-ip 192.0.2.101":                       "--renew --virtual-ip 192.0.2.101",
	} {
		if output, code := runSetup(t, args); code == 0 || !strings.Contains(output, want) {
			t.Errorf("%s: exit %d, want %q\n%s", args, code, want, output)
		}
		if after, _ := os.ReadFile("orders.ca/nodes.yaml"); string(after) != string(before) {
			t.Fatalf("%s changed the cluster:\n%s", args, after)
		}
	}
}
