package lab

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"resilver/watchdog/series"
)

// Options say what lab to start.
type Options struct {
	Nodes  int    // 0: 3
	Engine string // mysql | mariadb; empty: mysql
	Server string // the series of the server, as 11.8; empty: any
	Layout string // as LayoutSplit; empty: flat
	Hosts  bool   // a network of its own for each node, that can be cut; as root
	Dir    string // must not exist, or be empty
	// Arbiter adds a sidecar without a mysqld, which does not count in Nodes.
	Arbiter bool
	// LikeSetup gives sidecars and servers the settings of `resilver setup --failover auto`, with the default delays,
	// budgets and scans instead of the lab's faster ones. Set and Mysqld override them.
	LikeSetup bool
	// Set are keys of the sidecars' configuration by dotted path, such as
	// "policy.broken_for": "10s", with values as YAML.
	Set map[string]string
	// Mysqld are lines added last to every server's option file, such as
	// "slave_parallel_threads=4".
	Mysqld []string
	// DataMB is how many megabytes of rows every node begins with.
	DataMB int
	// PoolMB is each server's buffer pool; 0: 128.
	PoolMB int
	// Binary is the path of resilver. Where it is empty, bare mysqlds run,
	// with neither supervisor nor sidecar.
	Binary string
	Out    io.Writer // progress
}

const maxNodes = 9

// maxPath keeps the longest socket path below dir within what a unix socket
// address holds (108 bytes), those of private servers beside a datadir included.
const maxPath = 60

func (o *Options) check() error {
	o.Nodes, o.Engine, o.Layout, o.PoolMB = cmp.Or(o.Nodes, 3), cmp.Or(o.Engine, MySQL), cmp.Or(o.Layout, LayoutFlat), cmp.Or(o.PoolMB, 128)
	if o.LikeSetup {
		o.Set = withSetupPolicy(o.Set)
	}

	var errs []error
	if o.Nodes < 1 || o.Nodes > maxNodes {
		errs = append(errs, fmt.Errorf("cannot start %d nodes: use 1 to %d", o.Nodes, maxNodes))
	}
	if o.Arbiter && o.Binary == "" {
		errs = append(errs, errors.New("an arbiter is a sidecar, so --arbiter cannot be combined with --bare"))
	}
	if _, err := engineOf(o.Engine); err != nil {
		errs = append(errs, err)
	}
	if o.PoolMB < 8 {
		errs = append(errs, fmt.Errorf("the buffer pool must be at least 8 MB, got %d", o.PoolMB))
	}
	if o.DataMB < 0 {
		errs = append(errs, fmt.Errorf("the data size must not be negative, got %d MB", o.DataMB))
	}
	if o.Dir == "" || o.Out == nil {
		errs = append(errs, errors.New("options Dir and Out are required"))
	}
	if o.Binary != "" {
		path, err := filepath.Abs(o.Binary)
		if err == nil {
			_, err = os.Stat(path)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("find the resilver binary: %w; run `make build`", err))
		}
		o.Binary = path
	}
	if dir, err := filepath.Abs(o.Dir); err != nil || len(dir) > maxPath {
		errs = append(errs, fmt.Errorf("path %s is too long for Unix sockets: use at most %d characters", o.Dir, maxPath))
	} else {
		o.Dir = dir
	}
	return errors.Join(errs...)
}

// Up starts a new lab and returns once all nodes replicate and all sidecars
// agree on who is who. Where it cannot, it ends what it started and removes
// the directory; the error says what the logs say.
func Up(ctx context.Context, o Options) (_ *Cluster, err error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	id, err := whoami()
	if err != nil {
		return nil, err
	}
	if err := checkLayout(o.Layout, id); err != nil {
		return nil, err
	}
	if o.Hosts {
		if err := checkHosts(id); err != nil {
			return nil, err
		}
	}
	server, err := Servers(ctx, o.Engine, o.Server, o.Out)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: o.Dir, id: id, out: o.Out, engine: server.engine, setup: setup{
		Engine: server.Engine, Version: server.Version, Mysqld: server.Mysqld, Client: server.Client, Root: server.Root,
		Resilver: o.Binary, Nodes: o.Nodes, Layout: o.Layout, Hosts: o.Hosts, PoolMB: o.PoolMB, Set: o.Set, Options: o.Mysqld,
		Arbiter: o.Arbiter, LikeSetup: o.LikeSetup,
	}}
	if err := c.makeDir(); err != nil {
		return nil, err
	}
	defer func() {
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			err = context.Cause(ctx) // whatever it was at then is no matter
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err = errors.Join(err, c.Down(ctx))
	}()
	c.say("%s, %d nodes in %s", server, o.Nodes, c.Dir)
	if err := c.prepare(ctx, server, o.DataMB); err != nil {
		return nil, err
	}
	if err := c.boot(ctx); err != nil {
		return nil, err
	}
	if o.Binary != "" {
		if err := c.startSidecars(ctx); err != nil {
			return nil, err
		}
	}
	return c, c.writeDescription()
}

func (c *Cluster) makeDir() error {
	if ok, err := c.id.mayReach(filepath.Dir(c.Dir)); err != nil || !ok {
		return errors.Join(fmt.Errorf("%s is not accessible to %s, the user that runs mysqld: choose another directory", c.Dir, c.id.OS), err)
	}
	if exists(filepath.Join(c.Dir, setupFile)) {
		return fmt.Errorf("a lab already exists in %s: resume it with `resilver-lab start` or remove it with `resilver-lab down`", c.Dir)
	}
	if entries, err := os.ReadDir(c.Dir); err == nil && len(entries) > 0 {
		return fmt.Errorf("%s is not empty and is not a lab: choose another directory", c.Dir)
	}
	return os.MkdirAll(c.Dir, 0o755)
}

// prepare lays out everything that the programs of the lab read.
func (c *Cluster) prepare(ctx context.Context, server *Server, dataMB int) (err error) {
	if c.setup.Subnet, err = claim(ctx, c.Dir, c.setup.addresses()); err != nil {
		return err
	}
	if err := errors.Join(c.addNodes(), c.writeJSON(setupFile, c.setup)); err != nil {
		return err
	}
	if c.setup.Hosts {
		if err := c.makeHosts(ctx); err != nil {
			return err
		}
	}
	for _, name := range []string{replPassword, sidecarPassword} {
		if err := os.WriteFile(filepath.Join(c.Dir, name), []byte(rand.Text()), 0o600); err != nil {
			return fmt.Errorf("write a password: %w", err)
		}
	}
	template, err := server.template(ctx, c.id, dataMB)
	if err != nil {
		return err
	}
	for _, n := range c.Members() {
		if err := n.layOut(ctx, template); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	if c.setup.Resilver == "" {
		return nil
	}
	return errors.Join(c.makeCerts(ctx), c.checkConfig(ctx))
}

// makeCerts makes the lab's CA, a certificate for each node and the gossip
// key, as an operator would.
func (c *Cluster) makeCerts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandDeadline)
	defer cancel()
	if _, err := output(ctx, c.setup.Resilver, "certs", "init", "--dir", c.certs(), "--cluster", "lab"); err != nil {
		return fmt.Errorf("create the lab's CA: %w", err)
	}
	for _, n := range c.Members() {
		if err := c.issueCert(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) issueCert(ctx context.Context, n *Node) error {
	args := []string{"certs", "issue", "--dir", c.certs(), "--out", c.certs(), "--cluster", "lab", "--node", n.Name, "--host", n.Address}
	if n.IsArbiter() {
		args = append(args, "--arbiter")
	}
	if _, err := output(ctx, c.setup.Resilver, args...); err != nil {
		return fmt.Errorf("create the certificate for %s: %w", n.Name, err)
	}
	return nil
}

// checkConfig finds a wrong key of Options.Set, which all nodes have, before anything runs.
func (c *Cluster) checkConfig(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandDeadline)
	defer cancel()
	if _, err := output(ctx, c.setup.Resilver, "check-config", c.Node(1).Config); err != nil {
		return fmt.Errorf("check the sidecars' configuration: %w", err)
	}
	return nil
}

func (n *Node) layOut(ctx context.Context, template string) error {
	id := n.cluster.id
	if err := os.MkdirAll(filepath.Join(n.dir, "sidecar"), 0o755); err != nil {
		return err
	}
	if n.IsArbiter() {
		return n.writeConfig()
	}

	for _, dir := range []string{filepath.Dir(n.Socket), n.LogDir()} {
		if err := id.mkdirOwned(dir, 0o755); err != nil {
			return err
		}
	}
	if err := errors.Join(os.WriteFile(n.OptionFile(), []byte(n.optionFile()), 0o644), n.writeConfig()); err != nil {
		return err
	}
	if err := id.copyTree(ctx, template, n.Datadir); err != nil {
		return err
	}
	return n.applyLayout()
}

// boot starts the mysqlds and makes them replicate.
func (c *Cluster) boot(ctx context.Context) error {
	c.say("starting %d servers on %s to .%d", len(c.Nodes), c.Node(1).Address, len(c.Nodes))
	if err := c.startServers(ctx); err != nil {
		return err
	}
	if c.setup.opensPrimary() {
		if err := c.Node(1).SQL(ctx, "SET GLOBAL read_only=OFF"); err != nil {
			return err
		}
	}
	if err := c.createAccounts(ctx); err != nil {
		return err
	}
	for _, n := range c.Nodes[1:] {
		if err := n.Attach(ctx, c.Node(1)); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes[1:] {
		if err := n.WaitReplicating(ctx, time.Minute); err != nil {
			return err
		}
	}
	c.say("replication is running on %d replicas", len(c.Nodes)-1)
	return nil
}

// replUser replicates in every lab.
const replUser = "repl"

// sidecarAccount is as whom a sidecar enters its own server.
const sidecarAccount = "resilver"

// createAccounts makes the accounts on db1, from where they replicate.
func (c *Cluster) createAccounts(ctx context.Context) error {
	password, err := c.password(replPassword)
	if err != nil {
		return err
	}
	statements := []string{
		"USE lab", // with binlog_do_db, MariaDB logs no statement without a default schema
		fmt.Sprintf("CREATE USER '%s'@'%%' IDENTIFIED BY '%s'", replUser, password),
		fmt.Sprintf("GRANT REPLICATION SLAVE ON *.* TO '%s'@'%%'", replUser),
	}
	if c.setup.Resilver != "" {
		grants, err := c.Node(1).grants(ctx)
		if err != nil {
			return err
		}
		statements = append(statements, grants...)
	}
	return c.Node(1).SQL(ctx, statements...)
}

// grants are the statements of `resilver grants` for the node's server.
func (n *Node) grants(ctx context.Context) ([]string, error) {
	c := n.cluster
	version, err := n.Version(ctx)
	if err != nil {
		return nil, err
	}
	args := []string{"grants", "-o", "json", "--config", c.Node(1).Config, "--flavor", c.Engine(), "--os-user", c.id.Self, "--mysqld-user", c.id.OS}
	if series.Supported(c.Engine(), version) { // a newer one gets those of the newest
		args = append(args, "--series", series.Number(version/100))
	}
	if c.Engine() == MariaDB {
		args = append(args, "--password-file", filepath.Join(c.Dir, sidecarPassword))
	}
	text, err := output(ctx, c.setup.Resilver, args...)
	if err != nil {
		return nil, fmt.Errorf("create the accounts: %w", err)
	}
	var accounts []struct{ Statements []string }
	if err := json.Unmarshal(text, &accounts); err != nil {
		return nil, fmt.Errorf("create the accounts: %w", err)
	}
	var all []string
	for _, a := range accounts {
		all = append(all, a.Statements...)
	}
	return all, nil
}
