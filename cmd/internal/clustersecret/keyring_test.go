package clustersecret

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
	"resilver/gossip/peer"
	"resilver/watchdog/model"
)

const (
	oldSecret   = "9f1c64e07b2a85d3c6e49a10f7b83d52e8a6c1947d05b3fe2c89a47160dbe35f"
	newSecret   = "47be0a91d5c38f62e17a9c04b6d2f8355a1e7c90d43b68f2a0c57e19b8d46f23"
	otherSecret = "c28d5f7a03e961b4d7f02a8c5e39b6141f8a0d72c5b94e63a7d1f0285c6e93b0"
	bothSecrets = oldSecret + "\nnew: " + newSecret
)

// node simulates a container. file is the text of its secret file, and Keyring is nil while its sidecar is down.
type node struct {
	*Keyring
	options Options
	file    string
}

func startNode(t *testing.T, name, file string) *node {
	t.Helper()
	n := &node{file: file}
	n.options = Options{Cluster: "orders", Node: name, Source: "the file", Dir: t.TempDir(), StateDir: t.TempDir(), Read: func() (string, error) { return n.file, nil }}
	n.start(t)
	return n
}

func (n *node) start(t *testing.T) {
	t.Helper()
	var err error
	if n.Keyring, err = Open(n.options); err != nil {
		t.Fatal(err)
	}
}

type cluster []*node

func startThreeNodes(t *testing.T, file string) cluster {
	t.Helper()
	return cluster{startNode(t, "db1", file), startNode(t, "db2", file), startNode(t, "db3", file)}
}

// peersOf returns what n would learn about the other nodes over TLS: nothing from a peer whose certificate it does not
// accept, and no status from a peer that does not accept n's.
func (c cluster) peersOf(n *node) (out Peers) {
	own := n.Reload()
	for _, m := range c {
		p := Peer{Node: m.options.Node, Voter: true, Arbiter: m.options.Arbiter, Reachable: m.Keyring != nil}
		if p.Reachable {
			if says := m.Reload(); slices.Contains(own.Valid, says.Active) {
				if p.Active = says.Active; slices.Contains(says.Valid, own.Active) {
					p.Reported = &says
				}
			}
		}
		if m != n {
			out = append(out, p)
		}
	}
	return out
}

// settle lets all running nodes sync with their peers, for enough rounds to converge.
func (c cluster) settle() {
	for range 3 {
		for _, n := range c {
			if n.Keyring != nil {
				n.SyncWithPeers(c.peersOf(n))
			}
		}
	}
}

// findingsText returns the findings of n, one on each line.
func (c cluster) findingsText(n *node) string {
	var out []string
	for _, f := range n.Findings(c.peersOf(n)) {
		out = append(out, fmt.Sprintf("%s: %s -> %s", f.Verdict, f.Text, f.Hint))
	}
	return strings.Join(out, "\n")
}

// wantSecrets reloads the secret file, and checks the node's active and valid secrets.
func (n *node) wantSecrets(t *testing.T, active string, valid ...string) {
	t.Helper()
	var ids []string
	for _, text := range valid {
		ids = append(ids, newKeyMaterial(text).id)
	}
	if is := n.Reload(); !slices.Equal(is.Valid, ids) || is.Active != newKeyMaterial(active).id {
		t.Errorf("%s has %+v, want %v, and to use %s", n.options.Node, is, ids, newKeyMaterial(active).id)
	}
}

// A cluster keeps its keys across an upgrade, even if its secret has two lines.
func TestDerivedKeysMatchEarlierReleases(t *testing.T) {
	n := startNode(t, "db1", "one secret\nof two lines")
	for name, want := range map[string]string{bundle.GossipKeyFile: "cI56ODpcB7zVAyLIPwdtVlWBay54q6o4VJ7Zv/GECqE=\n", ReplicationFile: "y6hG3hFnd2frrDXWDQiD/FzB3CXqJz7B\n"} {
		if got, err := os.ReadFile(n.KeyFilePath(name)); string(got) != want {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
	if own, _ := n.Passwords(); own.Reveal() != "jZiXkp+EATzZDI5SJlkYaDqGs0D0LQTJDS9KkqaSx5c=" {
		t.Error("the sidecar's password is another")
	}
	if err := peer.CheckFiles(peer.Options{Cluster: "orders", Node: "db1", CAFile: n.KeyFilePath(peer.CACertFile), CertFile: n.KeyFilePath(CertFile), KeyFile: n.KeyFilePath(CertFile)}); err != nil {
		t.Error(err)
	}
	if all, _ := os.ReadDir(n.options.Dir); len(all) != 4 {
		t.Errorf("the authority's key stays on the node: %v", all)
	}
	for _, line := range []string{"\r\nnew: " + newSecret + "\r", "new: " + newSecret} { // the second is appended without a newline
		n.file = "one secret\nof two lines" + line
		n.wantSecrets(t, "one secret\nof two lines", "one secret\nof two lines", newSecret)
	}
	const words = "this is my new: secret of all nodes"
	startNode(t, "db1", words).wantSecrets(t, words, words)
	startNode(t, "db1", "new: "+newSecret).wantSecrets(t, newSecret, newSecret)
}

// The secret files change and the nodes sync in random order. Any two running nodes always accept each other, the
// passwords change only at the revocation, and a node that was down rejoins.
func TestRotationInAnyOrderKeepsNodesConnected(t *testing.T) {
	for seed := range uint64(12) {
		random, c := rand.New(rand.NewPCG(seed, 0)), startThreeNodes(t, oldSecret)
		runs, id := c, newKeyMaterial(newSecret).id
		if seed%2 == 0 {
			runs, c[2].Keyring = c[:2], nil
		}
		until := func(done func(*node) bool, step func(*node)) {
			for steps := 0; slices.ContainsFunc(runs, func(n *node) bool { return !done(n) }); steps++ {
				n := runs[random.IntN(len(runs))]
				step(n)
				n.SyncWithPeers(c.peersOf(n))
				for _, p := range c.peersOf(n) {
					if p.Reachable && p.Reported == nil || steps > 200 {
						t.Fatalf("seed %d, step %d: %s has %+v, and finds %+v", seed, steps, n.options.Node, n.Status(), p)
					}
				}
			}
		}
		until(func(n *node) bool { return len(n.Status().Valid) == 2 }, func(n *node) { n.file = []string{n.file, bothSecrets, newSecret}[random.IntN(3)] })
		over := c[0].AnnounceRevocation(id)
		until(func(n *node) bool { return n.Status().Active == id }, func(*node) {})
		if _, password := c[1].Passwords(); password != newKeyMaterial(oldSecret).replicationPassword() {
			t.Error("a password is changed while the old secret would fetch it")
		}
		if err := c[0].RevokeBefore(id); err != nil {
			t.Fatal(err)
		}
		if over(); strings.Contains(c.findingsText(c[0]), "secret") {
			t.Errorf("until the others have heard of it: %s", c.findingsText(c[0]))
		}
		until(func(n *node) bool { return len(n.Status().Valid) == 1 }, func(*node) {})
		c[2].file = []string{bothSecrets, newSecret}[seed/2%2]
		c[2].start(t)
		c.settle()
		for _, n := range c {
			if n.wantSecrets(t, newSecret, newSecret); !n.QuorumAgrees(c.peersOf(n)) || c.findingsText(n) != "" {
				t.Errorf("seed %d: %s says %s", seed, n.options.Node, c.findingsText(n))
			}
		}
	}
}

// No node switches while another is unreachable, because that may be the primary, unreachable only for a moment.
func TestNewSecretIsUsedOnceAllNodesHaveIt(t *testing.T) {
	c := startThreeNodes(t, oldSecret)
	c[0].file, c[1].file = bothSecrets, bothSecrets
	c.settle()
	if says := c.findingsText(c[0]); !strings.Contains(says, "not yet on db3") {
		t.Error(says)
	}
	c[2].Keyring = nil
	c.settle()
	c[0].wantSecrets(t, oldSecret, oldSecret, newSecret)
	c[2].file = bothSecrets
	c[2].start(t)
	c.settle()
	for _, n := range c {
		n.wantSecrets(t, newSecret, oldSecret, newSecret)
		if says := c.findingsText(n); !strings.HasSuffix(says, "-> run `resilver secret end`") {
			t.Error(says)
		}
	}
	c = append(c, startNode(t, "db4", bothSecrets), startNode(t, "db5", bothSecrets))
	c.settle()
	c[0].file = oldSecret // the new secret is withdrawn, so far on only one node
	c.settle()
	for _, n := range c[1:] {
		n.wantSecrets(t, oldSecret, oldSecret, newSecret)
	}
}

// Someone who has stolen the old secret can report any status, so its revocations are ignored.
func TestHolderOfOldSecretCannotRevoke(t *testing.T) {
	n, ids := startNode(t, "db1", bothSecrets), []string{newKeyMaterial(oldSecret).id, newKeyMaterial(newSecret).id}
	thief := Peer{Node: "db2", Voter: true, Reachable: true, Active: ids[0], Reported: &model.Secrets{Valid: ids[1:], Active: ids[1], Revoked: ids, Revoking: true}}
	n.SyncWithPeers(Peers{thief, thief})
	if is := n.Status(); !slices.Equal(is.Valid, ids) || len(is.Revoked) > 0 {
		t.Errorf("%+v", is)
	}
}

// A secret stays revoked after a restart, even if the file still contains it or contains nothing else.
func TestRevocationIsPermanent(t *testing.T) {
	c := startThreeNodes(t, bothSecrets)
	c.settle()
	key := c[0].Seal("key\n")
	if err := c[0].RevokeBefore(newKeyMaterial(newSecret).id); err != nil {
		t.Fatal(err)
	}
	if c[0].IsSealed(key) || c[0].IsSealed("key\n") || !c[1].IsSealed(key) || !c[1].IsSealed(c[0].Seal("key\n")) {
		t.Error("a gossip key from before the end is not told from one after it")
	}
	c.settle()
	c[1].start(t)
	c[1].wantSecrets(t, newSecret, newSecret)
	if c[1].file = newSecret + "\nnew: " + oldSecret; !strings.Contains(c.findingsText(c[1]), "is rejected: it was revoked") {
		t.Error(c.findingsText(c[1]))
	}
	c[2].file = oldSecret
	c[2].start(t)
	if says := c.findingsText(c[2]); slices.Contains(c[2].Status().Valid, newKeyMaterial(oldSecret).id) || c[2].QuorumAgrees(nil) || !strings.HasPrefix(says, "fail: the secret of db3, in the file, was revoked") {
		t.Errorf("with the ended one alone it has %+v: %s", c[2].Status(), says)
	}
	c[2].file = newSecret
	c.settle()
	c[2].wantSecrets(t, newSecret, newSecret)
}

func TestUnsavedRevocationAppliesAndIsRetried(t *testing.T) {
	n := startNode(t, "db1", bothSecrets)
	n.SyncWithPeers(nil)
	if err := os.Remove(n.options.StateDir); err != nil {
		t.Fatalf("state_dir must be empty until a secret is revoked: %v", err)
	}

	if n.RevokeBefore(newKeyMaterial(newSecret).id) == nil || len(n.Reload().Pending) == 0 {
		t.Error("the failed write is not reported")
	}
	n.wantSecrets(t, newSecret, newSecret)

	if err := os.Mkdir(n.options.StateDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if pending := n.Reload().Pending; len(pending) > 0 {
		t.Errorf("the write is not retried: %v", pending)
	}
	saved, err := os.ReadFile(n.options.StateDir + "/ended-secrets.json")
	if want := fmt.Sprintf("[\n  %q\n]\n", newKeyMaterial(oldSecret).id); err != nil || string(saved) != want {
		t.Errorf("the file has %q (%v), want %q", saved, err, want)
	}
}

// Treating the list as empty would let the holders of a revoked secret back in.
func TestDamagedRevocationListIsAnError(t *testing.T) {
	n := startNode(t, "db1", bothSecrets)
	if err := os.WriteFile(n.options.StateDir+"/ended-secrets.json", []byte("["), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(n.options); err == nil || !strings.Contains(err.Error(), "ended-secrets.json") {
		t.Errorf("got %v, want an error that names the file", err)
	}
}

// The wrong file can also be fixed without a restart.
func TestDifferentSecretIsReportedOnBothSides(t *testing.T) {
	c := startThreeNodes(t, oldSecret)
	c[0].file = otherSecret
	c[0].start(t)
	c.settle()
	if says := c.findingsText(c[0]); c[0].QuorumAgrees(c.peersOf(c[0])) || !strings.HasPrefix(says, "fail: the secret of db1, in the file, differs from that of db2, db3") {
		t.Error(says)
	}
	if says := c.findingsText(c[1]); !c[1].QuorumAgrees(c.peersOf(c[1])) || !strings.HasPrefix(says, "warn: db1 has a different secret") {
		t.Error(says)
	}
	c[0].file = oldSecret
	c.settle()
	c[0].wantSecrets(t, oldSecret, oldSecret)

	two := cluster{c[0], startNode(t, "db2", otherSecret)}
	if says := two.findingsText(two[0]); !strings.Contains(says, "differs from that of db2, and neither has a majority") {
		t.Error(says)
	}
	two[1].file = oldSecret
	two.settle()
	two[1].wantSecrets(t, oldSecret, oldSecret)
}

// A primary that starts with a different replication password must not lock the replicas out.
func TestCustomPasswordNeedsQuorum(t *testing.T) {
	c := startThreeNodes(t, oldSecret)
	for i, agreed := range []bool{false, true} {
		if c[i].SetCustomPassword(secret.New("of an operator")); c[0].QuorumAgrees(c.peersOf(c[0])) != agreed || !strings.Contains(c.findingsText(c[0]), "db1 has a different replication password") {
			t.Errorf("with %d nodes: %s", i+1, c.findingsText(c[0]))
		}
	}
}

// If the files list new secrets in different orders, all nodes follow the node that revokes the old secret.
func TestAnnouncedSecretWinsOverLineOrder(t *testing.T) {
	c := startThreeNodes(t, bothSecrets+"\nnew: "+otherSecret)
	c[0].file = oldSecret + "\nnew: " + otherSecret + "\nnew: " + newSecret
	c.settle()
	defer c[0].AnnounceRevocation(newKeyMaterial(newSecret).id)()
	c.settle()
	c[1].wantSecrets(t, newSecret, oldSecret, newSecret, otherSecret)
}

// A running node keeps the cluster's secret, and reports what it has rejected.
func TestBadSecretFileIsReportedAndIgnored(t *testing.T) {
	for file, want := range map[string]string{
		oldSecret + "\nnew: passwordpassword": "the new secret in the file is rejected",
		oldSecret + "\nnew: x":                "the new secret in the file is rejected",
		"":                                    "the file lacks the cluster's secret",
	} {
		c := startThreeNodes(t, oldSecret)
		c[0].file = file
		if c[0].wantSecrets(t, oldSecret, oldSecret); !strings.Contains(c.findingsText(c[0]), want) {
			t.Errorf("%q: %s", file, c.findingsText(c[0]))
		}
	}
	c := startThreeNodes(t, "a secret of all three nodes")
	if says := c.findingsText(c[0]); !strings.HasPrefix(says, "warn: the cluster's secret") || !strings.Contains(says, GenerateCommand) {
		t.Error(says)
	}
	c[0].Keyring.opts.Read = func() (string, error) { return "", errors.New("it is gone") }
	if says := c.findingsText(c[0]); !strings.Contains(says, "it is gone") || !c[0].QuorumAgrees(c.peersOf(c[0])) {
		t.Error(says)
	}
}
