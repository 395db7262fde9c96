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

func (n *node) issueCredential(t *testing.T, arbiter string) string {
	t.Helper()
	text, err := IssueCredential(n.options, arbiter)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func (n *node) keyFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(n.KeyFilePath(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// startTwoNodesAndArbiter starts db1, db2 and the arbiter arb.
func startTwoNodesAndArbiter(t *testing.T, file string) (c cluster, db1, db2, arb *node) {
	t.Helper()
	db1, db2 = startNode(t, "db1", file), startNode(t, "db2", file)

	arb = &node{file: db1.issueCredential(t, "arb")}
	arb.options = Options{Cluster: "orders", Node: "arb", Arbiter: true, Source: "the file", Dir: t.TempDir(), StateDir: t.TempDir(),
		Read: func() (string, error) { return arb.file, nil }}
	arb.start(t)
	return cluster{db1, db2, arb}, db1, db2, arb
}

func (c cluster) wantFinding(t *testing.T, n *node, text string) {
	t.Helper()
	if says := c.findingsText(n); !strings.Contains(says, text) || text == "" && says != "" {
		t.Errorf("%s reports %q, want %q", n.options.Node, says, text)
	}
}

func TestCredentialHasOnlyTheArbitersKeys(t *testing.T) {
	c, db1, _, arb := startTwoNodesAndArbiter(t, oldSecret)
	for _, n := range c {
		c.wantFinding(t, n, "")
	}

	decoded, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(arb.file, credentialPrefix))
	if err != nil {
		t.Fatal(err)
	}
	own, replication := db1.Passwords()
	for _, hidden := range []string{oldSecret, own.Reveal(), replication.Reveal()} {
		if strings.Contains(string(decoded), hidden) {
			t.Errorf("the credential contains %s", hidden)
		}
	}
	if files, _ := os.ReadDir(arb.options.Dir); len(files) != 3 || strings.Count(string(decoded), "BEGIN PRIVATE KEY") != 1 {
		t.Errorf("the arbiter has more than its certificate, the CA certificate and the gossip key: %v", files)
	}

	if arb.keyFile(t, bundle.GossipKeyFile) != db1.keyFile(t, bundle.GossipKeyFile) {
		t.Error("the gossip keys differ")
	}
	cert := arb.KeyFilePath(CertFile)
	if err := peer.CheckFiles(peer.Options{Cluster: "orders", Node: "arb", Arbiter: true, CAFile: db1.KeyFilePath(peer.CACertFile), CertFile: cert, KeyFile: cert}); err != nil {
		t.Error(err)
	}
	if info, err := peer.ReadCertInfo(cert); err != nil || info.NotAfter.Before(time.Date(2125, 1, 1, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("the certificate expires at %s: %v", info.NotAfter, err)
	}
	if db1.IsSealed(arb.Seal("key\n")) {
		t.Error("the arbiter can seal a gossip key")
	}
}

func TestWrongFileIsRefused(t *testing.T) {
	_, db1, _, arb := startTwoNodesAndArbiter(t, oldSecret)
	credential := arb.file

	for _, c := range []struct {
		node       *node
		file, want string
	}{
		{arb, oldSecret, "an arbiter must not have the cluster secret"},
		{arb, "", "the file is empty: run `resilver secret arbiter arb`"},
		{arb, credential[:len(credential)-40], "one complete credential"},
		{arb, credential + "\nnew: " + newSecret, "one complete credential"},
		{arb, credentialPrefix + "e30=", "one complete credential"},
		{arb, db1.issueCredential(t, "arb2"), "is for node arb2 of cluster orders"},
		{db1, credential, "db1 is a data node"},
	} {
		c.node.file = c.file
		if _, err := Open(c.node.options); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), oldSecret) {
			t.Errorf("%s: got %v, want %q", c.node.options.Node, err, c.want)
		}
		c.node.wantSecrets(t, oldSecret, oldSecret) // a running node keeps its keys
	}
}

func TestRotationWithArbiter(t *testing.T) {
	c, db1, db2, arb := startTwoNodesAndArbiter(t, oldSecret)
	stale := arb.file
	db1.file, db2.file = bothSecrets, bothSecrets
	c.settle()
	db1.wantSecrets(t, oldSecret, oldSecret, newSecret)
	c.wantFinding(t, db1, "the arbiter arb has no credential for the new secret yet -> run `resilver secret arbiter arb`")

	arb.file = db1.issueCredential(t, "arb")
	c.settle()
	arb.wantSecrets(t, newSecret, oldSecret, newSecret)

	db2.Keyring = nil
	id := newKeyMaterial(newSecret).id
	if !c.peersOf(db1).QuorumAccepts(id) {
		t.Error("the arbiter does not count for the quorum")
	}
	if err := db1.RevokeBefore(id); err != nil {
		t.Fatal(err)
	}
	c.settle()
	arb.start(t)
	arb.wantSecrets(t, newSecret, newSecret)
	if !db1.QuorumAgrees(c.peersOf(db1)) {
		t.Error("db1 cannot change passwords while db2 is down")
	}

	db2.start(t)
	c.settle()
	for _, n := range c {
		c.wantFinding(t, n, "")
	}
	if renewed, err := parseCredential(db1.issueCredential(t, "arb")); err != nil || len(renewed.Keys) != 1 {
		t.Errorf("a new credential has keys for %d secrets: %v", len(renewed.Keys), err)
	}

	arb.file = stale
	arb.start(t)
	c.wantFinding(t, arb, "fail: the credential of arb")
	c.wantFinding(t, db1, "the arbiter arb has a credential for a different secret")

	arb.file = db1.issueCredential(t, "arb")
	c.settle()
	arb.wantSecrets(t, newSecret, newSecret)
}

// A removed arbiter can only return with a certificate that was issued after its removal.
func TestRenewedCredentialIsUsedWithoutRestart(t *testing.T) {
	_, db1, _, arb := startTwoNodesAndArbiter(t, oldSecret)
	before := arb.keyFile(t, CertFile)

	arb.file = db1.issueCredential(t, "arb")
	arb.Reload()
	if arb.keyFile(t, CertFile) == before {
		t.Error("the arbiter still uses its old certificate")
	}
}

func TestRemovedArbiterIsToldWhy(t *testing.T) {
	c, _, _, arb := startTwoNodesAndArbiter(t, oldSecret)
	refusing := c.peersOf(arb)
	for i := range refusing {
		refusing[i].Reported = nil
	}

	if found := arb.Findings(refusing); len(found) != 1 || !strings.Contains(found[0].Text, "the credential of arb is refused by db1, db2") {
		t.Errorf("the arbiter reports %+v", found)
	}
}

func TestArbiterDoesNotDecideBetweenPasswords(t *testing.T) {
	c, db1, db2, arb := startTwoNodesAndArbiter(t, oldSecret)
	db1.SetCustomPassword(secret.New("of an operator"))
	if db1.QuorumAgrees(c.peersOf(db1)) || db2.QuorumAgrees(c.peersOf(db2)) {
		t.Error("a data node may change the account although the other has a different password")
	}

	db2.SetCustomPassword(secret.New("of an operator"))
	c.wantFinding(t, db1, "")
	c.wantFinding(t, arb, "")

	db2.Keyring = nil
	if !db1.QuorumAgrees(c.peersOf(db1)) {
		t.Error("db1 cannot change the account while db2 is down")
	}
}
