package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/watchdog/sys/statedir"
)

const (
	// bootTimeout is how long a starting mysqld may take to answer.
	bootTimeout = 2 * time.Minute
	// stopGracePeriod is how long a program may take to exit after SIGTERM, before it is killed.
	stopGracePeriod = time.Minute
)

// StartServer starts the node's mysqld unless it is running, and waits until it answers queries. In a lab with
// resilver, mysqld runs under a supervisor.
func (n *Node) StartServer(ctx context.Context) error {
	if err := n.requireServer(); err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := n.launchServer(ctx, func() { cancel(errors.New("the process exited")) }); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	if err := waitUntilResponding(ctx, n.db, bootTimeout); err != nil {
		return fmt.Errorf("%s: %w; last log lines:\n%s", n.Name, err, n.serverLogTails())
	}
	return nil
}

// waitUntilResponding waits until a server answers a query.
func waitUntilResponding(ctx context.Context, db *sql.DB, within time.Duration) error {
	return WaitFor(ctx, within, "mysqld to answer", func(ctx context.Context) (bool, string) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		var one string
		if err := db.QueryRowContext(ctx, "SELECT 1").Scan(&one); err != nil {
			return false, strings.TrimSpace(err.Error())
		}
		return true, ""
	})
}

// RecentLogs returns the last log lines of the node's sidecar and server.
func (n *Node) RecentLogs() string {
	return tailFile(n.SidecarLog(), 30) + "\n" + n.serverLogTails()
}

// serverLogTails returns the last lines of mysqld's error log and of its supervisor's log.
func (n *Node) serverLogTails() string {
	text := tailFile(n.SuperviseLog(), 8)
	if n.ErrorLog != n.SuperviseLog() {
		text = tailFile(n.ErrorLog, 8) + "\n" + text
	}
	return text
}

// launchServer starts the node's mysqld unless it is running, under a supervisor if the lab has resilver. onExit is
// called when a process that this call has started exits.
func (n *Node) launchServer(ctx context.Context, onExit func()) error {
	if err := errors.Join(n.checkThawed(), n.ensureDatadirMounted()); err != nil {
		return err
	}

	c := n.cluster
	mysqldArgv := n.ServerCommand()
	if c.setup.Resilver == "" {
		if n.PID(Mysqld) != 0 {
			return nil
		}
		if err := n.removeStaleSocket(); err != nil {
			return err
		}
		return startDetached(n.wrapInNamespaces(mysqldArgv), c.zoneEnv(), n.SuperviseLog(), "", onExit)
	}

	if n.PID(Supervisor) != 0 {
		return n.startViaSupervisor(ctx)
	}

	// A mysqld that has outlived its supervisor must be replaced with a supervised one.
	if err := n.stopProgram(ctx, Mysqld, stopGracePeriod); err != nil {
		return err
	}
	argv := append([]string{n.resilverBinary(), "supervise", "--config", n.Config, "--"}, mysqldArgv...)
	return startDetached(n.wrapInNamespaces(argv), append(n.pathEnv(), c.zoneEnv()...), n.SuperviseLog(), n.pidFile(Supervisor), onExit)
}

// zoneEnv returns the environment that gives a server [Options.TimeZone].
func (c *Cluster) zoneEnv() []string {
	if c.setup.TimeZone == "" {
		return nil
	}
	return []string{"TZ=" + c.setup.TimeZone}
}

// startViaSupervisor asks the running supervisor to start a mysqld that was shut down. The supervisor counts a mysqld
// that is still exiting as running, so the request is repeated until a server responds.
func (n *Node) startViaSupervisor(ctx context.Context) error {
	return WaitFor(ctx, bootTimeout, n.Name+"'s mysqld to be started", func(ctx context.Context) (bool, string) {
		if _, err := runCommand(ctx, n.cluster.setup.Resilver, "supervise", "--start", "--config", n.Config); err != nil {
			return false, err.Error()
		}
		if err := n.db.PingContext(ctx); err != nil {
			return false, err.Error()
		}
		return true, ""
	})
}

// pathEnv returns a PATH setting with which resilver finds the tools that belong to the node's server.
func (n *Node) pathEnv() []string {
	return []string{"PATH=" + filepath.Dir(n.server().Mysqld) + ":" + os.Getenv("PATH")}
}

// removeStaleSocket removes the socket and its lock file, which a killed mysqld leaves behind. The next mysqld would
// not start while the old pid is still in the process table, even as a zombie.
func (n *Node) removeStaleSocket() error {
	return errors.Join(statedir.Remove(n.Socket), statedir.Remove(n.Socket+".lock"))
}

// StopServer shuts down the node's supervisor and mysqld cleanly.
func (n *Node) StopServer(ctx context.Context) error {
	return errors.Join(n.stopProgram(ctx, Supervisor, stopGracePeriod), n.stopProgram(ctx, Mysqld, stopGracePeriod))
}

// RestartInRole restarts the server of a node in a healthy cluster, and waits until the cluster is healthy again. Unless
// the sidecars make the primary writable, it restores read_only, because the option file knows only the initial role.
func (n *Node) RestartInRole(ctx context.Context) error {
	c := n.cluster
	readOnly, err := n.QueryValue(ctx, "SELECT @@global.read_only")
	if err != nil {
		return err
	}
	if err := n.StopServer(ctx); err != nil {
		return err
	}
	if err := n.StartServer(ctx); err != nil {
		return err
	}
	if !c.setup.startsReadOnly() {
		if err := n.ExecSQL(ctx, "SET GLOBAL read_only="+readOnly); err != nil {
			return err
		}
	}

	// The sidecars may still report the state before the restart, so ask the servers first.
	err = WaitFor(ctx, bootTimeout, "replication to resume", func(ctx context.Context) (bool, string) {
		primary, err := c.Primary(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, replica := range c.serversExcept(primary) {
			if replicating, threads := replica.IsReplicating(ctx); !replicating {
				return false, replica.Name + ": " + threads
			}
		}
		return true, ""
	})
	if err != nil || c.setup.Resilver == "" {
		return err
	}
	return c.WaitAllHealthy(ctx, bootTimeout)
}

// StartSidecar starts the node's sidecar unless it is running. It does not wait for the sidecar to respond.
func (n *Node) StartSidecar() error {
	c := n.cluster
	if c.setup.Resilver == "" {
		return errors.New("cannot start a sidecar: this lab was created without resilver (--bare)")
	}
	if n.PID(Sidecar) != 0 {
		return nil
	}
	if err := n.checkThawed(); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}

	argv := []string{n.resilverBinary(), "run", "--config", n.Config}
	env := append(n.pathEnv(), "RESILVER_DEBIAN_CNF="+n.DebianConfig())
	env = append(env, n.sidecarEnv...)
	if err := startDetached(n.wrapInNamespaces(argv), env, n.SidecarLog(), n.SidecarPIDFile, func() {}); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	return nil
}

// Start starts the node's mysqld, unless it is the arbiter, and then its sidecar.
func (n *Node) Start(ctx context.Context) error {
	if !n.IsArbiter() {
		if err := n.StartServer(ctx); err != nil {
			return err
		}
	}
	return n.StartSidecar()
}

// StopSidecar shuts the node's sidecar down cleanly.
func (n *Node) StopSidecar(ctx context.Context) error {
	return n.stopProgram(ctx, Sidecar, stopGracePeriod)
}

// Start starts all of the lab's processes that are not running. In a lab with sidecars, it waits until they agree on
// the primary.
func (c *Cluster) Start(ctx context.Context) error {
	if err := c.ensureHosts(ctx); err != nil {
		return err
	}
	if err := c.startServers(ctx); err != nil {
		return err
	}
	if c.setup.Resilver == "" {
		return nil
	}
	return c.startSidecars(ctx)
}

func (c *Cluster) startServers(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, n := range c.Nodes {
		group.Go(func() error { return n.StartServer(ctx) })
	}
	return group.Wait()
}

// startSidecars starts all sidecars and waits until they agree.
func (c *Cluster) startSidecars(ctx context.Context) error {
	for _, n := range c.Members() {
		if err := n.StartSidecar(); err != nil {
			return err
		}
	}
	if err := c.WaitAllHealthy(ctx, time.Minute); err != nil {
		logs := ""
		for _, n := range c.Members() {
			logs += fmt.Sprintf("\n%s: %s", n.Name, tailFile(n.SidecarLog(), 6))
		}
		return fmt.Errorf("%w; last lines of the sidecar logs:%s", err, logs)
	}
	c.printProgress("%d sidecars elected a Raft leader and agree on the primary", len(c.Members()))
	return nil
}

// Stop shuts down all of the lab's processes cleanly, sidecars first. It keeps the files, so Start can resume the lab.
func (c *Cluster) Stop(ctx context.Context) error {
	errs := []error{c.thawDisks()}
	for _, n := range c.Members() {
		errs = append(errs, n.StopSidecar(ctx))
	}

	var group errgroup.Group
	for _, n := range c.Nodes {
		group.Go(func() error { return n.StopServer(ctx) })
	}
	errs = append(errs, group.Wait())

	errs = append(errs, c.killAllProcesses(ctx, c.Members()...))
	return errors.Join(errs...)
}

// Down destroys the lab. It kills each of its processes by pid, closes this process's connections, and removes the
// lab's mounts, network namespaces and directory, including all data.
func (c *Cluster) Down(ctx context.Context) error {
	errs := []error{c.thawDisks()}
	for _, program := range []Program{Sidecar, Supervisor, Mysqld} {
		for _, n := range c.Members() {
			errs = append(errs, n.stopProgram(ctx, program, 0))
		}
	}
	errs = append(errs, c.killAllProcesses(ctx, c.Members()...), c.Close())

	for _, n := range c.Members() {
		errs = append(errs, n.removeCgroups(ctx), n.unmountAll())
	}
	errs = append(errs, c.removeHosts(ctx))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("stop the lab: %w", err)
	}

	if err := os.RemoveAll(c.Dir); err != nil {
		return err
	}
	return releaseSubnet(c.setup.Subnet, c.Dir)
}
