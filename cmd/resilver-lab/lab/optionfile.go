package lab

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// redoCapacity is the redo log of every node, in bytes. A large buffer pool has
// a larger one, or it could not hold many changed pages.
const redoCapacity = 64 << 20

func (c *Cluster) redo() int { return max(redoCapacity, c.setup.PoolMB<<20/2) }

// optionFile is the my.cnf of one node, as an administrator has it: what the
// distribution ships, with the node's directories for those of the system, and
// what docs/install.md asks for. What is not in it on a machine of a user's is
// on the command line, so that the server says and does what a user's would.
func (n *Node) optionFile() string {
	e := n.cluster.engine
	lines := append([]string{"[mysqld]"}, e.shipped(n)...)
	lines = append(lines, "report_host="+n.Address) // the nodes share a host name
	lines = append(append(lines, e.nodeOptions...), n.layoutOptions()...)
	if n.index != 1 {
		lines = append(lines, e.closed)
	}
	return strings.Join(append(lines, n.cluster.setup.Options...), "\n") + "\n"
}

// ServerCommand is the command line of the node's server. After the option file
// it has what only a lab needs, less what the lab's user has chosen there.
func (n *Node) ServerCommand() []string {
	c := n.cluster
	lines := []string{
		// Several servers share the machine, and none may meet an installed one.
		"datadir=" + n.Datadir,
		"socket=" + n.Socket,
		// A server that starts removes the temporary tables of those that run.
		"tmpdir=" + filepath.Dir(n.Socket),
		"bind_address=" + n.Address,
		fmt.Sprintf("port=%d", n.Port),
		fmt.Sprintf("server_id=%d", n.index),
		"user=" + c.id.OS,
		// Their addresses have no names.
		"skip_name_resolve=ON",
		// What was acknowledged must outlive a power cut: check looks for it.
		"sync_binlog=1",
		// Small and quick. The table caches keep the performance schema's own
		// sizing at its smallest.
		fmt.Sprintf("innodb_buffer_pool_size=%dM", c.setup.PoolMB),
		fmt.Sprintf("%s=%d", c.engine.redoOption, c.redo()),
		"max_connections=100",
		"table_open_cache=400",
		"table_definition_cache=400",
	}
	argv := []string{c.setup.Mysqld, "--defaults-file=" + n.OptionFile()}
	for _, line := range append(lines, c.engine.commandOptions(c.setup.Root)...) {
		if !slices.ContainsFunc(c.setup.Options, func(chosen string) bool { return optionName(chosen) == optionName(line) }) {
			argv = append(argv, "--"+line)
		}
	}
	return argv
}

// optionName is what a line sets; dashes and underscores are the same.
func optionName(line string) string {
	name, _, _ := strings.Cut(line, "=")
	return strings.ReplaceAll(strings.TrimSpace(name), "-", "_")
}

// seedOptions is the my.cnf of a template while it is being made: nothing in
// it outlives it, so durability would only cost time.
func seedOptions(dir string, s *Server, id identity) string {
	lines := []string{
		"[mysqld]",
		"datadir=" + filepath.Join(dir, "data"),
		"socket=" + filepath.Join(dir, "sock"),
		"pid_file=" + filepath.Join(dir, "pid"),
		"log_error=" + filepath.Join(dir, "seed.err"),
		"tmpdir=" + dir,
		"skip_networking=ON",
		"skip_log_bin=ON",
		"innodb_buffer_pool_size=256M",
		"innodb_flush_log_at_trx_commit=0",
		"innodb_doublewrite=OFF",
	}
	lines = append(lines, s.engine.seededOptions...)
	if id.root {
		lines = append(lines, "user="+id.OS)
	}
	return strings.Join(append(lines, s.engine.paths(s.Root)...), "\n") + "\n"
}
