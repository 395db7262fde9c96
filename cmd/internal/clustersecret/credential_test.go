package clustersecret

import (
	"encoding/base64"
	"os"
	"strings"
	"testing"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
	"resilver/gossip/peer"
)

func (n *node) issue(t *testing.T, arbiter string) string {
	t.Helper()
	text, err := IssueCredential(n.o, arbiter)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func (n *node) keyFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(n.File(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// twoAndArbiter starts db1, db2 and the arbiter arb.
func twoAndArbiter(t *testing.T, file string) (c cluster, db1, db2, arb *node) {
	t.Helper()
	db1, db2 = started(t, "db1", file), started(t, "db2", file)

	arb = &node{file: db1.issue(t, "arb")}
	arb.o = Options{Cluster: "orders", Node: "arb", Arbiter: true, Source: "the file", Dir: t.TempDir(), StateDir: t.TempDir(),
		Read: func() (string, error) { return arb.file, nil }}
	arb.start(t)
	return cluster{db1, db2, arb}, db1, db2, arb
}

func (c cluster) wantFinding(t *testing.T, n *node, text string) {
	t.Helper()
	if says := c.says(n); !strings.Contains(says, text) || text == "" && says != "" {
		t.Errorf("%s reports %q, want %q", n.o.Node, says, text)
	}
}

func TestCredentialHasOnlyTheArbitersKeys(t *testing.T) {
	c, db1, _, arb := twoAndArbiter(t, old)
	for _, n := range c {
		c.wantFinding(t, n, "")
	}

	decoded, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(arb.file, credentialMark))
	if err != nil {
		t.Fatal(err)
	}
	own, replication := db1.Passwords()
	for _, hidden := range []string{old, own.Reveal(), replication.Reveal()} {
		if strings.Contains(string(decoded), hidden) {
			t.Errorf("the credential contains %s", hidden)
		}
	}
	if files, _ := os.ReadDir(arb.o.Dir); len(files) != 3 || strings.Count(string(decoded), "BEGIN PRIVATE KEY") != 1 {
		t.Errorf("the arbiter has more than its certificate, the CA certificate and the gossip key: %v", files)
	}

	if arb.keyFile(t, bundle.GossipKeyFile) != db1.keyFile(t, bundle.GossipKeyFile) {
		t.Error("the gossip keys differ")
	}
	cert := arb.File(CertFile)
	if err := peer.CheckFiles(peer.Options{Cluster: "orders", Node: "arb", Arbiter: true, CAFile: db1.File(peer.CACertFile), CertFile: cert, KeyFile: cert}); err != nil {
		t.Error(err)
	}
	if info, err := peer.ReadCertInfo(cert); err != nil || info.NotAfter.Before(time.Date(2125, 1, 1, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("the certificate expires at %s: %v", info.NotAfter, err)
	}
	if db1.Sealed(arb.Seal("key\n")) {
		t.Error("the arbiter can seal a gossip key")
	}
}

func TestWrongFileIsRefused(t *testing.T) {
	_, db1, _, arb := twoAndArbiter(t, old)
	credential := arb.file

	for _, c := range []struct {
		node       *node
		file, want string
	}{
		{arb, old, "an arbiter must not have the cluster secret"},
		{arb, "", "the file is empty: run `resilver secret arbiter arb`"},
		{arb, credential[:len(credential)-40], "one complete credential"},
		{arb, credential + "\nnew: " + next, "one complete credential"},
		{arb, credentialMark + "e30=", "one complete credential"},
		{arb, db1.issue(t, "arb2"), "is for node arb2 of cluster orders"},
		{db1, credential, "db1 is a data node"},
	} {
		c.node.file = c.file
		if _, err := Open(c.node.o); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), old) {
			t.Errorf("%s: got %v, want %q", c.node.o.Node, err, c.want)
		}
		c.node.has(t, old, old) // a running node keeps its keys
	}
}

func TestRotationWithArbiter(t *testing.T) {
	c, db1, db2, arb := twoAndArbiter(t, old)
	stale := arb.file
	db1.file, db2.file = both, both
	c.settle()
	db1.has(t, old, old, next)
	c.wantFinding(t, db1, "the arbiter arb has no credential for the new secret yet -> run `resilver secret arbiter arb`")

	arb.file = db1.issue(t, "arb")
	c.settle()
	arb.has(t, next, old, next)

	db2.Keyring = nil
	id := materialOf(next).id
	if !c.seenBy(db1).QuorumAccepts(id) {
		t.Error("the arbiter does not count for the quorum")
	}
	if err := db1.RevokeBefore(id); err != nil {
		t.Fatal(err)
	}
	c.settle()
	arb.start(t)
	arb.has(t, next, next)
	if !db1.QuorumAgrees(c.seenBy(db1)) {
		t.Error("db1 cannot change passwords while db2 is down")
	}

	db2.start(t)
	c.settle()
	for _, n := range c {
		c.wantFinding(t, n, "")
	}
	if renewed, err := parseCredential(db1.issue(t, "arb")); err != nil || len(renewed.Keys) != 1 {
		t.Errorf("a new credential has keys for %d secrets: %v", len(renewed.Keys), err)
	}

	arb.file = stale
	arb.start(t)
	c.wantFinding(t, arb, "fail: the credential of arb")
	c.wantFinding(t, db1, "the arbiter arb has a credential for a different secret")

	arb.file = db1.issue(t, "arb")
	c.settle()
	arb.has(t, next, next)
}

// A removed arbiter can only return with a certificate that was issued after its removal.
func TestRenewedCredentialIsUsedWithoutRestart(t *testing.T) {
	_, db1, _, arb := twoAndArbiter(t, old)
	before := arb.keyFile(t, CertFile)

	arb.file = db1.issue(t, "arb")
	arb.Reload()
	if arb.keyFile(t, CertFile) == before {
		t.Error("the arbiter still uses its old certificate")
	}
}

func TestRemovedArbiterIsToldWhy(t *testing.T) {
	c, _, _, arb := twoAndArbiter(t, old)
	refusing := c.seenBy(arb)
	for i := range refusing {
		refusing[i].Reported = nil
	}

	if found := arb.Findings(refusing); len(found) != 1 || !strings.Contains(found[0].Text, "the credential of arb is refused by db1, db2") {
		t.Errorf("the arbiter reports %+v", found)
	}
}

func TestArbiterDoesNotDecideBetweenPasswords(t *testing.T) {
	c, db1, db2, arb := twoAndArbiter(t, old)
	db1.SetCustomPassword(secret.New("of an operator"))
	if db1.QuorumAgrees(c.seenBy(db1)) || db2.QuorumAgrees(c.seenBy(db2)) {
		t.Error("a data node may change the account although the other has a different password")
	}

	db2.SetCustomPassword(secret.New("of an operator"))
	c.wantFinding(t, db1, "")
	c.wantFinding(t, arb, "")

	db2.Keyring = nil
	if !db1.QuorumAgrees(c.seenBy(db1)) {
		t.Error("db1 cannot change the account while db2 is down")
	}
}
