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
const Format = formatBackup

// A bundle has the oldest format that can express it, so that older binaries refuse only what they would misread.
const (
	formatPlain     = 1
	formatRoles     = 2 // adds arbiters and [Bootstrap]
	formatVirtualIP = 3 // adds an address in [Bundle.VirtualIP]
	formatWebhook   = 4 // adds a format in [Bundle.Webhook], and [WebhookFile]
	formatBackup    = 5 // adds [BackupFile]
)

// ConfigDir is the directory of a node's configuration, keys and passwords.
const ConfigDir = "/etc/resilver/"

// ConfigFile is the name of the configuration file in [Bundle.Files].
const ConfigFile = "resilver.yaml"

// Suffix is the file name extension of a bundle.
const Suffix = ".bundle"

// maxBundleSize is the size of the largest file that [Read] accepts, in bytes.
const maxBundleSize = 1 << 20

// Bundle contains everything that one node needs to join its cluster.
type Bundle struct {
	Format  int    `yaml:"format"`
	Cluster string `yaml:"cluster"`
	Node    string `yaml:"node"`
	Nodes   []Node `yaml:"nodes"` // all nodes of the cluster when the bundle was created
	// Bootstrap is nil if the operator sets up replication, and in an arbiter's bundle.
	Bootstrap *Bootstrap `yaml:"bootstrap,omitempty"`
	// VirtualIP is the node.virtual_ip that an installed node must adopt, or [NoVirtualIP]. It is empty if setup was
	// never given one, and in an arbiter's bundle.
	VirtualIP string `yaml:"virtual_ip,omitempty"`
	// Webhook is the notify.webhook_format for the URL in [WebhookFile], or [NoWebhook]. It is empty if setup was never
	// given a webhook.
	Webhook string `yaml:"webhook,omitempty"`
	// Files holds the contents of the files in /etc/resilver by name, including keys and passwords.
	Files map[string]string `yaml:"files"`
	// Complete is the last key in the file, so a file without it has been truncated.
	Complete bool `yaml:"whole"`
}

// Node is the name of a node, and the address at which the other nodes reach it.
type Node struct {
	Name    string `yaml:"name"`
	Address string `yaml:"address"` // host name or IP address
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

// headerFormat is the comment at the top of a bundle's file. It takes the names of the node and the cluster.
const headerFormat = "# Bundle for `resilver install` on node %s of cluster %s. It contains keys: delete it after the installation.\n"

// Encode returns the contents of the bundle's file: a header and the bundle as YAML. It sets Complete, by which [Read]
// detects a truncated file.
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

// Read reads a bundle's file. It refuses a bundle that is damaged, or whose format is newer than [Format].
func Read(path string) (Bundle, error) {
	var b Bundle
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return b, fmt.Errorf("read the bundle: %w; run `resilver setup` to create one for each node", err)
	case err != nil:
		return b, fmt.Errorf("read the bundle: %w", err)
	case info.Size() > maxBundleSize || !info.Mode().IsRegular():
		return b, fmt.Errorf("%s is not a bundle", path)
	}

	text, err := os.ReadFile(path)
	if err != nil {
		return b, fmt.Errorf("read the bundle: %w", err)
	}

	// The format is checked first, because a newer one may also be the cause of a parse error.
	parseErr := yaml.Unmarshal(text, &b)
	if b.Format > Format {
		return b, fmt.Errorf("%s was created by a newer resilver (format %d, supported: %d): copy the newer binary to this node too",
			path, b.Format, Format)
	}
	if parseErr != nil || !b.Complete {
		return b, fmt.Errorf("%s is truncated or is not a bundle from `resilver setup`: copy it again", path)
	}
	return b, b.validate(path)
}

// validate returns an error if the bundle lacks a required file or its node's address. It also refuses a file name that
// has a directory part or starts with a dot, because all files must be installed directly in [ConfigDir]. The parameter
// path names the bundle's file in error messages.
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
			return fmt.Errorf("%s has no %s: recreate it with `resilver setup --cluster %s --renew %s`",
				path, name, b.Cluster, b.Node)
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
