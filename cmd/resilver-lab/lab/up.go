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

// maxLabDirLength limits the path of a lab's directory, so that every socket below it fits into a Unix socket address
// (108 bytes). That includes the sockets of temporary mysqlds beside a datadir.
const maxLabDirLength = 60

func (o *Options) normalise() error {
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
	if _, err := engineNamed(o.Engine); err != nil {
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
	if dir, err := filepath.Abs(o.Dir); err != nil || len(dir) > maxLabDirLength {
		errs = append(errs, fmt.Errorf("path %s is too long for Unix sockets: use at most %d characters", o.Dir, maxLabDirLength))
	} else {
		o.Dir = dir
	}
	return errors.Join(errs...)
}

// Up starts a new lab and returns once all nodes replicate and all sidecars
// agree on who is who. Where it cannot, it ends what it started and removes
// the directory; the error says what the logs say.
func Up(ctx context.Context, o Options) (_ *Cluster, err error) {
	if err := o.normalise(); err != nil {
		return nil, err
	}
	id, err := chooseUsers()
	if err != nil {
		return nil, err
	}
	if err := checkLayout(o.Layout, id); err != nil {
		return nil, err
	}
	if o.Hosts {
		if err := checkHostsSupported(id); err != nil {
			return nil, err
		}
	}
	server, err := Servers(ctx, o.Engine, o.Server, o.Out)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: o.Dir, users: id, out: o.Out, engine: server.engine, setup: storedSetup{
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
	c.printProgress("%s, %d nodes in %s", server, o.Nodes, c.Dir)
	if err := c.prepare(ctx, server, o.DataMB); err != nil {
		return nil, err
	}
	if err := c.startReplication(ctx); err != nil {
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
	if ok, err := c.users.serverCanReach(filepath.Dir(c.Dir)); err != nil || !ok {
		return errors.Join(fmt.Errorf("%s is not accessible to %s, the user that runs mysqld: choose another directory", c.Dir, c.users.OS), err)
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
	if c.setup.Subnet, err = claimSubnet(ctx, c.Dir, c.setup.addressCount()); err != nil {
		return err
	}
	if err := errors.Join(c.addNodes(), c.writeJSON(setupFile, c.setup)); err != nil {
		return err
	}
	if c.setup.Hosts {
		if err := c.createHosts(ctx); err != nil {
			return err
		}
	}
	for _, name := range []string{replicationPasswordFile, sidecarPasswordFile} {
		if err := os.WriteFile(filepath.Join(c.Dir, name), []byte(rand.Text()), 0o600); err != nil {
			return fmt.Errorf("write a password: %w", err)
		}
	}
	template, err := server.ensureTemplate(ctx, c.users, dataMB)
	if err != nil {
		return err
	}
	for _, n := range c.Members() {
		if err := n.createFiles(ctx, template); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	if c.setup.Resilver == "" {
		return nil
	}
	return errors.Join(c.createCerts(ctx), c.checkConfig(ctx))
}

// createCerts creates the lab's CA, a certificate for each node and the gossip key, with the commands that an operator
// would use.
func (c *Cluster) createCerts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if _, err := runCommand(ctx, c.setup.Resilver, "certs", "init", "--dir", c.certsDir(), "--cluster", "lab"); err != nil {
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
	args := []string{"certs", "issue", "--dir", c.certsDir(), "--out", c.certsDir(), "--cluster", "lab", "--node", n.Name, "--host", n.Address}
	if n.IsArbiter() {
		args = append(args, "--arbiter")
	}
	if _, err := runCommand(ctx, c.setup.Resilver, args...); err != nil {
		return fmt.Errorf("create the certificate for %s: %w", n.Name, err)
	}
	return nil
}

// checkConfig runs `resilver check-config`, to report an invalid key in Options.Set before anything is started.
// Checking db1 is enough, because all nodes have these keys.
func (c *Cluster) checkConfig(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if _, err := runCommand(ctx, c.setup.Resilver, "check-config", c.Node(1).Config); err != nil {
		return fmt.Errorf("check the sidecars' configuration: %w", err)
	}
	return nil
}

func (n *Node) createFiles(ctx context.Context, template string) error {
	id := n.cluster.users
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
	if err := errors.Join(os.WriteFile(n.OptionFile(), []byte(n.optionFileText()), 0o644), n.writeConfig()); err != nil {
		return err
	}
	if err := id.copyTree(ctx, template, n.Datadir); err != nil {
		return err
	}
	return n.applyLayout()
}

// startReplication starts the mysqlds and makes them replicate.
func (c *Cluster) startReplication(ctx context.Context) error {
	c.printProgress("starting %d servers on %s to .%d", len(c.Nodes), c.Node(1).Address, len(c.Nodes))
	if err := c.startServers(ctx); err != nil {
		return err
	}
	if c.setup.startsReadOnly() {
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
	c.printProgress("replication is running on %d replicas", len(c.Nodes)-1)
	return nil
}

// replicationUser is the account with which the replicas connect to their source.
const replicationUser = "repl"

// sidecarAccount is the account with which a sidecar logs in to its own server.
const sidecarAccount = "resilver"

// createAccounts makes the accounts on db1, from where they replicate.
func (c *Cluster) createAccounts(ctx context.Context) error {
	password, err := c.readPassword(replicationPasswordFile)
	if err != nil {
		return err
	}
	statements := []string{
		"USE lab", // with binlog_do_db, MariaDB logs no statement without a default schema
		fmt.Sprintf("CREATE USER '%s'@'%%' IDENTIFIED BY '%s'", replicationUser, password),
		fmt.Sprintf("GRANT REPLICATION SLAVE ON *.* TO '%s'@'%%'", replicationUser),
	}
	if c.setup.Resilver != "" {
		grants, err := c.Node(1).grantStatements(ctx)
		if err != nil {
			return err
		}
		statements = append(statements, grants...)
	}
	return c.Node(1).SQL(ctx, statements...)
}

// grantStatements are the statements of `resilver grants` for the node's server.
func (n *Node) grantStatements(ctx context.Context) ([]string, error) {
	c := n.cluster
	version, err := n.Version(ctx)
	if err != nil {
		return nil, err
	}
	args := []string{"grants", "-o", "json", "--config", c.Node(1).Config, "--flavor", c.Engine(), "--os-user", c.users.Self, "--mysqld-user", c.users.OS}
	if series.Supported(c.Engine(), version) { // a newer one gets those of the newest
		args = append(args, "--series", series.Number(version/100))
	}
	if c.Engine() == MariaDB {
		args = append(args, "--password-file", filepath.Join(c.Dir, sidecarPasswordFile))
	}
	text, err := runCommand(ctx, c.setup.Resilver, args...)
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
