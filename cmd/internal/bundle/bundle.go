// Package bundle generates what a new cluster needs, and packs each node's share into one file, NODE.bundle, which
// `resilver install` unpacks.
//
// It knows nothing about the database servers: package install adds the settings that depend on them. It may import
// any package except resilver-lab's.
package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"
	"go.yaml.in/yaml/v4"
)

// Format is the newest bundle format that this release reads. Every later release reads it too.
const Format = formatWebhook

// A bundle has the oldest format that can express it, so that older binaries refuse only what they would misread.
const (
	formatPlain     = 1
	formatRoles     = 2 // adds arbiters and [Bootstrap]
	formatVirtualIP = 3 // adds an address in [Bundle.VirtualIP]
	formatWebhook   = 4 // adds a format in [Bundle.Webhook], and [WebhookFile]
)

// ConfigDir is where a node's configuration, keys and passwords lie.
const ConfigDir = "/etc/resilver/"

// ConfigFile is the name of the configuration among the files.
const ConfigFile = "resilver.yaml"

// Suffix ends the name of a bundle.
const Suffix = ".bundle"

// maxBundleSize bounds a bundle, in bytes.
const maxBundleSize = 1 << 20

// Bundle is all that one node needs of its cluster.
type Bundle struct {
	Format  int    `yaml:"format"`
	Cluster string `yaml:"cluster"`
	Node    string `yaml:"node"`
	Nodes   []Node `yaml:"nodes"` // all of the cluster, as far as they were known then
	// Bootstrap is nil if the operator sets up replication, and in an arbiter's bundle.
	Bootstrap *Bootstrap `yaml:"bootstrap,omitempty"`
	// VirtualIP is the node.virtual_ip that an installed node must adopt, or [NoVirtualIP]. It is empty if setup was
	// never given one, and in an arbiter's bundle.
	VirtualIP string `yaml:"virtual_ip,omitempty"`
	// Webhook is the notify.webhook_format for the URL in [WebhookFile], or [NoWebhook]. It is empty if setup was never
	// given a webhook.
	Webhook string `yaml:"webhook,omitempty"`
	// Files are the contents of /etc/resilver by their names, keys and passwords
	// among them.
	Files map[string]string `yaml:"files"`
	// Complete is written last: a file without it was cut on its way.
	Complete bool `yaml:"whole"`
}

// Node is one node of a cluster, and where the others reach it.
type Node struct {
	Name    string `yaml:"name"`
	Address string `yaml:"address"` // host name or address
	// Arbiter is set for a node that votes, but has no mysqld.
	Arbiter bool `yaml:"arbiter,omitempty"`
}

// DataNodes returns the nodes that are not arbiters.
func DataNodes(nodes []Node) []Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Arbiter })
}

// IsArbiter reports whether the bundle is for an arbiter.
func (b Bundle) IsArbiter() bool {
	return slices.ContainsFunc(b.Nodes, func(n Node) bool { return n.Name == b.Node && n.Arbiter })
}

const headerFormat = "# Bundle for `resilver install` on node %s of cluster %s. It contains keys: delete it after the installation.\n"

// Encode returns the contents of the bundle's file.
func (b Bundle) Encode() ([]byte, error) {
	b.Complete = true
	text, err := yaml.Marshal(b)
	if err != nil {
		return nil, fmt.Errorf("encode the bundle of %s: %w", b.Node, err)
	}
	return append(fmt.Appendf(nil, headerFormat, b.Node, b.Cluster), text...), nil
}

// Write writes the bundle to a file that only its owner can read, replacing any earlier one.
func (b Bundle) Write(path string) error {
	text, err := b.Encode()
	if err != nil {
		return err
	}
	return renameio.WriteFile(path, text, 0o600, renameio.WithStaticPermissions(0o600))
}

// Read reads a bundle, and refuses one that a newer release has made, or that was
// damaged on its way.
func Read(path string) (Bundle, error) {
	var b Bundle
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return b, fmt.Errorf("read the bundle: %w; run `resilver setup` to create one for each node", err)
	}
	if err == nil && (info.Size() > maxBundleSize || !info.Mode().IsRegular()) {
		return b, fmt.Errorf("%s is not a bundle", path)
	}
	if err != nil {
		return b, fmt.Errorf("read the bundle: %w", err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return b, fmt.Errorf("read the bundle: %w", err)
	}
	err = yaml.Unmarshal(text, &b)
	if b.Format > Format {
		return b, fmt.Errorf("%s was created by a newer resilver (format %d, supported: %d): copy the newer binary to this node too", path, b.Format, Format)
	}
	if err != nil || !b.Complete {
		return b, fmt.Errorf("%s is truncated or is not a bundle from `resilver setup`: copy it again", path)
	}
	return b, b.validate(path)
}

// validate refuses a bundle that lacks a file, or has one whose name would lead out of [ConfigDir].
func (b Bundle) validate(path string) error {
	required := []string{ConfigFile, "ca.crt", b.Node + ".crt", b.Node + ".key", GossipKeyFile}
	if b.Bootstrap != nil {
		required = append(required, ReplicationFile)
	}
	if b.HasWebhook() {
		required = append(required, WebhookFile)
	}
	for _, name := range required {
		if b.Files[name] == "" {
			return fmt.Errorf("%s has no %s: recreate it with `resilver setup --cluster %s --renew %s`", path, name, b.Cluster, b.Node)
		}
	}
	for name := range b.Files {
		if name != filepath.Base(name) || strings.HasPrefix(name, ".") {
			return fmt.Errorf("%s contains a file named %q, which `resilver setup` never creates", path, name)
		}
	}
	if !slices.ContainsFunc(b.Nodes, func(n Node) bool { return n.Name == b.Node }) {
		return fmt.Errorf("%s has no address for %s", path, b.Node)
	}
	return nil
}
