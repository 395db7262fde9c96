package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
)

// server returns the binaries that the node runs.
func (n *Node) server() *Server {
	if n.installed != nil {
		return n.installed
	}
	setup := &n.cluster.setup
	return &Server{Engine: setup.Engine, Version: setup.Version, Mysqld: setup.Mysqld, Client: setup.Client, Root: setup.Root}
}

// InstallSeries stops a MariaDB node and gives it the binaries of another release series, as a change of packages would.
// It leaves the datadir alone. The lab's directory does not record the change, so it lasts only for this process.
func (n *Node) InstallSeries(ctx context.Context, wantSeries string) error {
	if n.Engine() != MariaDB {
		return errors.New("only MariaDB is available in several release series")
	}
	server, err := FindOrDownloadServer(ctx, MariaDB, wantSeries, n.cluster.out)
	if err != nil {
		return err
	}

	// The sidecar has to stop too, because the backup tools are on its PATH.
	if err := errors.Join(n.StopServer(ctx), n.StopSidecar(ctx)); err != nil {
		return err
	}

	text, err := os.ReadFile(n.OptionFile())
	if err != nil {
		return err
	}
	options := string(text)
	for _, option := range mariadbPathOptions(n.server().Root) {
		options = strings.Replace(options, option+"\n", "", 1)
	}
	for _, option := range mariadbPathOptions(server.Root) {
		options = strings.Replace(options, "[mysqld]\n", "[mysqld]\n"+option+"\n", 1)
	}
	n.installed = server
	return os.WriteFile(n.OptionFile(), []byte(options), 0o644)
}

// RunUpgradeTool runs the node's mariadb-upgrade with these arguments, and returns its output.
func (n *Node) RunUpgradeTool(ctx context.Context, args ...string) (string, error) {
	c := n.cluster
	login := []string{"--no-defaults", "--socket=" + n.Socket, "--user=" + c.engine.adminUser(c.users)}
	output, err := runCommand(ctx, n.server().programPath("mariadb-upgrade"), append(login, args...)...)
	if err != nil {
		return "", fmt.Errorf("%s: %w", n.Name, err)
	}
	return string(output), nil
}
