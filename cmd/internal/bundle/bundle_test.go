package bundle

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
	"resilver/gossip/peer"
)

var threeNodes = []Node{{Name: "db1", Address: "10.0.0.11"}, {Name: "db2", Address: "10.0.0.12"}, {Name: "db3", Address: "10.0.0.13"}}

func newTestCluster(t *testing.T) *Cluster {
	t.Helper()
	c, err := Create(t.Context(), filepath.Join(t.TempDir(), "orders.ca"), "orders", threeNodes...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// The sidecar accepts the bundle's configuration and certificates, and only the owner can read the bundle's file.
func TestBundleHasValidConfigAndCertificates(t *testing.T) {
	made, err := newTestCluster(t).Bundle(t.Context(), "db2")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "db2"+Suffix)
	if err := made.Write(path); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	b, err := Read(path)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range b.Files {
		if text != made.Files[name] {
			t.Errorf("%s came back as %q", name, text)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "/etc/resilver", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, err := config.LoadFile(filepath.Join(dir, ConfigFile))
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Node.Name != "db2" || cfg.Cluster.Advertise != "10.0.0.12" || strings.Join(cfg.Cluster.Join, " ") != "10.0.0.11:7373 10.0.0.12:7373 10.0.0.13:7373" || cfg.Policy.Mode != config.ModeObserve {
		t.Errorf("the configuration is %+v", cfg)
	}
	if err := peer.CheckFiles(peer.Options{Cluster: "orders", Node: "db2", CAFile: cfg.Cluster.TLS.CA, CertFile: cfg.Cluster.TLS.Cert, KeyFile: cfg.Cluster.TLS.Key}); err != nil {
		t.Error(err)
	}
	if _, there := b.Files[peer.CAKeyFile]; there {
		t.Error("the authority's key is in it")
	}
}

// The errors say what is wrong or how to fix it.
func TestReadRejectsInvalidBundles(t *testing.T) {
	b, err := newTestCluster(t).Bundle(t.Context(), "db1")
	if err != nil {
		t.Fatal(err)
	}
	newer, lacking, leading := b, b, b
	newer.Format = Format + 1
	lacking.Files = map[string]string{ConfigFile: "x"}
	leading.Files = map[string]string{"../passwd": "x"}
	for name, text := range b.Files {
		leading.Files[name] = text
	}
	for want, b := range map[string]Bundle{"created by a newer resilver": newer, "has no ca.crt": lacking, `a file named "../passwd"`: leading} {
		path := filepath.Join(t.TempDir(), "db1"+Suffix)
		if err := b.Write(path); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
	path := filepath.Join(t.TempDir(), "cut")
	if err := b.Write(path); err != nil {
		t.Fatal(err)
	}
	for _, length := range []int64{0, 60, 900} {
		if err := os.Truncate(path, length); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(path); err == nil {
			t.Errorf("cut to %d bytes, it is taken", length)
		}
	}
	if _, err := Read(path + "x"); err == nil || !strings.Contains(err.Error(), "resilver setup") {
		t.Errorf("missing: %v", err)
	}
}

func TestAddedNodeSharesExistingSecrets(t *testing.T) {
	first := newTestCluster(t)
	before, err := first.Bundle(t.Context(), "db1")
	if err != nil {
		t.Fatal(err)
	}
	again, err := Open(first.Dir)
	if err != nil || len(again.Nodes) != 3 {
		t.Fatalf("%+v, %v", again, err)
	}
	for _, taken := range []Node{{Name: "db3", Address: "10.0.0.14"}, {Name: "db4", Address: "10.0.0.13"}} {
		if err := again.Add(t.Context(), taken); err == nil {
			t.Errorf("%v was added", taken)
		}
	}
	if err := again.Add(t.Context(), Node{Name: "db4", Address: "fd00::4"}); err != nil {
		t.Fatal(err)
	}
	b, err := again.Bundle(t.Context(), "db4")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"ca.crt", GossipKeyFile, PasswordFile} {
		if b.Files[name] != before.Files[name] {
			t.Errorf("%s is another", name)
		}
	}
	if !strings.Contains(b.Files[ConfigFile], `"[fd00::4]:7373"]`) {
		t.Error(b.Files[ConfigFile])
	}
	if _, err := again.Bundle(t.Context(), "db5"); err == nil {
		t.Error("a node that is not in the cluster got a bundle")
	}
}

func TestUpdateAddressesSavesOnlyValidChanges(t *testing.T) {
	c := newTestCluster(t)
	for _, c2 := range []struct {
		nodes []Node
		moved bool
		fails bool
	}{
		{nil, false, false},
		{[]Node{{Name: "db1"}, {Name: "db2", Address: "10.0.0.12"}}, false, false},
		{[]Node{{Name: "db4"}}, false, true},
		{[]Node{{Name: "db2", Address: "10.0.0.13"}}, false, true},
		{[]Node{{Name: "db2", Address: "10.0.0.22"}}, true, false},
	} {
		moved, err := c.UpdateAddresses(t.Context(), c2.nodes)
		if moved != c2.moved || (err != nil) != c2.fails {
			t.Errorf("%v: %v, %v", c2.nodes, moved, err)
		}
	}
	if err := c.Commit(); err != nil {
		t.Fatal(err)
	}
	again, err := Open(c.Dir)
	if err != nil || again.Nodes[1].Address != "10.0.0.22" || len(again.Nodes) != 3 {
		t.Errorf("%+v, %v", again, err)
	}
}

// Adding a node that is still listed fails with the command that creates a new bundle for it.
func TestNodeCanBeAddedAgainOnlyAfterRemoval(t *testing.T) {
	c, err := Create(t.Context(), filepath.Join(t.TempDir(), "orders.ca"), "orders", threeNodes...)
	if err != nil {
		t.Fatal(err)
	}
	moved := Node{Name: "db2", Address: "10.0.0.22"}
	if err := c.Add(t.Context(), moved); err == nil || !strings.Contains(err.Error(), "--renew db2=10.0.0.22`") {
		t.Errorf("it is told %v", err)
	}
	if err := c.Remove("db2"); err != nil {
		t.Fatal(err)
	}
	if err := c.Add(t.Context(), moved); err != nil || len(c.Nodes) != 3 {
		t.Errorf("%v, %v", c.Nodes, err)
	}
}
