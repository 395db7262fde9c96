package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/watchdog/sys/statedir"
)

const (
	bootTimeout     = 2 * time.Minute
	stopGracePeriod = time.Minute
)

// StartServer starts the node's mysqld where it does not run, under its
// supervisor if the lab has resilver, and waits until it answers.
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

// serverLogTails are what the server and whoever started it logged last.
func (n *Node) serverLogTails() string {
	said := tailFile(n.SuperviseLog(), 8)
	if n.ErrorLog != n.SuperviseLog() {
		said = tailFile(n.ErrorLog, 8) + "\n" + said
	}
	return said
}

// launchServer starts what is missing.
func (n *Node) launchServer(ctx context.Context, ended func()) error {
	if err := errors.Join(n.checkThawed(), n.ensureDatadirMounted()); err != nil {
		return err
	}
	c := n.cluster
	mysqld := n.ServerCommand()
	if c.setup.Resilver == "" {
		if n.PID(Mysqld) != 0 {
			return nil
		}
		if err := n.removeStaleSocket(); err != nil {
			return err
		}
		return startDetached(n.wrapInNamespaces(mysqld), nil, n.SuperviseLog(), "", ended)
	}
	if n.PID(Supervisor) != 0 {
		return n.startViaSupervisor(ctx)
	}
	// A mysqld that outlived its supervisor makes room for a supervised one.
	if err := n.stopProgram(ctx, Mysqld, stopGracePeriod); err != nil {
		return err
	}
	argv := append([]string{n.resilverBinary(), "supervise", "--config", n.Config, "--"}, mysqld...)
	return startDetached(n.wrapInNamespaces(argv), c.pathEnv(), n.SuperviseLog(), n.pidFile(Supervisor), ended)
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

// pathEnv returns a PATH setting with which resilver finds the tools that belong to the lab's server.
func (c *Cluster) pathEnv() []string {
	return []string{"PATH=" + filepath.Dir(c.setup.Mysqld) + ":" + os.Getenv("PATH")}
}

// removeStaleSocket removes the socket and its lock file, which a killed mysqld leaves behind. The next mysqld would
// not start while the old pid is still in the process table, even as a zombie.
func (n *Node) removeStaleSocket() error {
	return errors.Join(statedir.Remove(n.Socket), statedir.Remove(n.Socket+".lock"))
}

// StopServer shuts the node's mysqld down, and its supervisor.
func (n *Node) StopServer(ctx context.Context) error {
	return errors.Join(n.stopProgram(ctx, Supervisor, stopGracePeriod), n.stopProgram(ctx, Mysqld, stopGracePeriod))
}

// StartSidecar starts the node's sidecar where it does not run.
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
	env := append(c.pathEnv(), "RESILVER_DEBIAN_CNF="+n.DebianConfig())
	if err := startDetached(n.wrapInNamespaces(argv), append(env, n.sidecarEnv...), n.SidecarLog(), n.SidecarPIDFile, func() {}); err != nil {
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

// Start starts again whatever of the lab does not run.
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
	if err := c.WaitAgreed(ctx, time.Minute); err != nil {
		logs := ""
		for _, n := range c.Members() {
			logs += fmt.Sprintf("\n%s: %s", n.Name, tailFile(n.SidecarLog(), 6))
		}
		return fmt.Errorf("%w; last lines of the sidecar logs:%s", err, logs)
	}
	c.printProgress("%d sidecars elected a Raft leader and agree on the primary", len(c.Members()))
	return nil
}

// Stop ends every program of the lab in good order and keeps its files, for
// Start.
func (c *Cluster) Stop(ctx context.Context) error {
	errs := []error{c.thawDisks()}
	for _, n := range c.Members() {
		errs = append(errs, n.StopSidecar(ctx))
	}
	var group errgroup.Group
	for _, n := range c.Nodes {
		group.Go(func() error { return n.StopServer(ctx) })
	}
	return errors.Join(append(errs, group.Wait(), c.killAllProcesses(ctx, c.Members()...))...)
}

// Down ends every program of the lab, each by its pid, and removes its
// directory with all data. It gives back this process's connections too.
func (c *Cluster) Down(ctx context.Context) error {
	errs := []error{c.thawDisks()}
	for _, p := range []Program{Sidecar, Supervisor, Mysqld} {
		for _, n := range c.Members() {
			errs = append(errs, n.stopProgram(ctx, p, 0))
		}
	}
	errs = append(errs, c.killAllProcesses(ctx, c.Members()...), c.Close())
	for _, n := range c.Members() {
		errs = append(errs, n.removeCgroups(ctx), n.unmountAll())
	}
	if err := errors.Join(append(errs, c.removeHosts(ctx))...); err != nil {
		return fmt.Errorf("stop the lab: %w", err)
	}
	if err := os.RemoveAll(c.Dir); err != nil {
		return err
	}
	return releaseSubnet(c.setup.Subnet, c.Dir)
}

// janitorEnv is set, to the lab's directory, in the environment of the cleanup process.
const janitorEnv = "RESILVER_LAB_JANITOR"

// Janitor must be the first call of a program that uses Tether. In an
// ordinary start it does nothing. In the copy of the program that Tether
// started, it waits for the end of the first one, removes the lab that is
// still there, and exits.
func Janitor() {
	dir := os.Getenv(janitorEnv)
	if dir == "" {
		return
	}
	_, err := io.Copy(io.Discard, os.Stdin) // until the other end is gone
	if err == nil {
		err = removeLab(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// removeLab removes the lab in dir, if there is one, or the directory that was
// to become one.
func removeLab(dir string) error {
	if !exists(filepath.Join(dir, setupFile)) {
		_ = os.Remove(dir) // gone already, or not empty and so not the lab's
		return nil
	}
	c, err := Open(dir, os.Stderr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return c.Down(ctx)
}

// Tether binds the lab that is, or will be, in dir to the life of this
// process: however it ends, by SIGKILL too, the lab is ended and removed. It
// returns the knot's end: release gives the janitor leave, which then removes
// what is left, and waits for it.
func Tether(dir string) (release func() error, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), janitorEnv+"="+dir)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C is not for it
	line, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}
	return func() error {
		if err := errors.Join(line.Close(), cmd.Wait()); err != nil {
			return fmt.Errorf("clean up the lab: %w", err)
		}
		return nil
	}, nil
}
