package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// MySQL reads the manifest from the directory of its argv[0], without resolving links, and the keyring's configuration
// from plugin_dir. The server's own directories are shared with other labs, so each node has a private installation
// that consists of links:
//
//	server/bin/mysqld      a wrapper script that runs sbin/mysqld, if the server is unpacked
//	server/sbin/mysqld     a link to the server
//	server/sbin/mysqld.my  the global manifest
//	server/plugin/         links to the plugins, and the global component_keyring_file.cnf
const (
	manifestFile      = "mysqld.my"
	keyringConfigFile = "component_keyring_file.cnf"
)

func (n *Node) privateServerPath(elements ...string) string {
	return filepath.Join(n.dir, "server", filepath.Join(elements...))
}

// mysqldProgram returns the program that starts the node's server.
func (n *Node) mysqldProgram() string {
	switch c := n.cluster; {
	case !c.usesKeyring():
		return n.server().Mysqld
	case c.setup.Root == "":
		return n.privateServerPath("sbin", "mysqld")
	}
	return n.privateServerPath("bin", "mysqld")
}

// commandOptions returns the engine's options for the node's command line.
func (n *Node) commandOptions() []string {
	c := n.cluster
	options := c.engine.commandOptions(c.setup.Root)
	if !c.usesKeyring() {
		return options
	}

	private := []string{"plugin_dir=" + n.privateServerPath("plugin")}
	for _, option := range options {
		if optionName(option) != "plugin_dir" {
			private = append(private, option)
		}
	}
	return private
}

// installKeyring creates the node's private installation, and configures component_keyring_file in it.
func (n *Node) installKeyring(ctx context.Context) error {
	for _, dir := range []string{"bin", "sbin", "plugin"} {
		if err := os.MkdirAll(n.privateServerPath(dir), 0o755); err != nil {
			return err
		}
	}
	if err := errors.Join(n.linkServer(), n.linkPlugins(ctx)); err != nil {
		return fmt.Errorf("create a private MySQL installation: %w", err)
	}
	return n.resetKeyring()
}

// linkServer links the server into the node's private installation. An unpacked server runs through the dynamic loader,
// which passes on the path that it is given as argv[0]. Its wrapper script must therefore name the link.
func (n *Node) linkServer() error {
	setup := &n.cluster.setup
	link := n.privateServerPath("sbin", "mysqld")
	if setup.Root == "" {
		return os.Symlink(setup.Mysqld, link)
	}

	wrapper, err := os.ReadFile(setup.Mysqld)
	if err != nil {
		return err
	}
	// The script's last line is: exec "LOADER" --library-path "PATH" "SERVER" "$@"
	words := bytes.Split(wrapper, []byte(`"`))
	const serverWord = 5
	if len(words) <= serverWord || filepath.Base(string(words[serverWord])) != "mysqld" {
		return fmt.Errorf("%s is not a wrapper script of get-server.sh", setup.Mysqld)
	}
	server := string(words[serverWord])
	words[serverWord] = []byte(link)
	return errors.Join(os.Symlink(server, link), os.WriteFile(n.mysqldProgram(), bytes.Join(words, []byte(`"`)), 0o755))
}

// linkPlugins links the server's plugins and components into the node's plugin_dir.
func (n *Node) linkPlugins(ctx context.Context) error {
	dir, err := n.cluster.sharedPluginDir(ctx)
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".so" { // an installed server may have a keyring configuration of its own
			continue
		}
		if err := os.Symlink(filepath.Join(dir, entry.Name()), n.privateServerPath("plugin", entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

// sharedPluginDir returns the plugin_dir that the lab's MySQL server has in a lab without encryption.
func (c *Cluster) sharedPluginDir(ctx context.Context) (string, error) {
	if c.setup.Root != "" {
		return filepath.Join(c.setup.Root, "usr/lib/mysql/plugin"), nil
	}

	help, err := runCommand(ctx, c.setup.Mysqld, "--no-defaults", "--verbose", "--help")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(help)) {
		if dir, found := strings.CutPrefix(line, "plugin-dir "); found {
			return strings.TrimSpace(dir), nil
		}
	}
	return "", fmt.Errorf("%s --verbose --help does not show plugin-dir", c.setup.Mysqld)
}

// configureKeyring writes the manifest and the keyring configuration of a MySQL node.
func (n *Node) configureKeyring() error {
	type object = map[string]any
	manifest := object{"components": "file://component_keyring_file"}
	config := object{"path": n.KeyFile(), "read_only": false}
	globalManifest := n.privateServerPath("sbin", manifestFile)
	globalConfig := n.privateServerPath("plugin", keyringConfigFile)

	files := map[string]object{globalManifest: manifest, globalConfig: config}
	if n.cluster.setup.LocalManifest {
		files = map[string]object{
			globalManifest:                              {"read_local_manifest": true},
			globalConfig:                                {"read_local_config": true},
			filepath.Join(n.Datadir, manifestFile):      manifest,
			filepath.Join(n.Datadir, keyringConfigFile): config,
		}
	}

	for path, content := range files {
		text, err := json.Marshal(content)
		if err == nil {
			err = os.WriteFile(path, append(text, '\n'), 0o644)
		}
		if err == nil && filepath.Dir(path) == n.Datadir {
			err = n.cluster.users.chownTree(path)
		}
		if err != nil {
			return fmt.Errorf("configure the keyring: %w", err)
		}
	}
	return nil
}

// resetKeyring gives a MySQL node with a new, empty datadir the empty keyring of a new server.
func (n *Node) resetKeyring() error {
	if !n.cluster.usesKeyring() {
		return nil
	}
	// A mysqld that is started as root would create the file before it changes its user.
	return errors.Join(os.WriteFile(n.KeyFile(), nil, 0o600), n.cluster.users.chownTree(n.KeyFile()), n.configureKeyring())
}

// rotateMasterKeys rotates the master keys of all MySQL nodes. Only the rotation of InnoDB's key replicates.
func (c *Cluster) rotateMasterKeys(ctx context.Context) error {
	primary, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	if err := primary.ExecSQL(ctx, "ALTER INSTANCE ROTATE INNODB MASTER KEY"); err != nil {
		return err
	}
	if err := c.waitForReplicasOf(ctx, primary); err != nil {
		return err
	}

	for _, n := range c.Nodes {
		if err := n.ExecSQL(ctx, "ALTER INSTANCE ROTATE BINLOG MASTER KEY"); err != nil {
			return err
		}
	}
	return nil
}
