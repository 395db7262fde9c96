package lab

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/go-sql-driver/mysql"

	"resilver/deploy"
)

// The hostgroups of the shipped examples.
const (
	WriterHostgroup = 10
	ReaderHostgroup = 20
)

// proxySQLConfig sets only addresses and the login. Everything else is a default or comes from the shipped setup.sql.
const proxySQLConfig = `admin_variables = { admin_credentials = "admin:%s", mysql_ifaces = "%s" }
mysql_variables = { interfaces = "%s", threads = 2 }
`

// ProxySQL is a ProxySQL with `resilver proxysql` beside it, both on the clients' host and configured with the shipped
// examples. Its methods must not be called concurrently.
type ProxySQL struct {
	Address string  // for clients
	Admin   *sql.DB // the admin interface

	cluster        *Cluster
	dir            string
	adminPassword  string
	clientPassword string
	stopProxy      func()
	stopController func()
}

// FindProxySQL returns an error if there is no proxysql on the PATH.
func FindProxySQL() error {
	if _, err := exec.LookPath("proxysql"); err != nil {
		return fmt.Errorf("install ProxySQL from its own packages or source, and put it on the PATH: %w", err)
	}
	return nil
}

// StartProxySQL starts ProxySQL and `resilver proxysql`. It needs a lab with hosts, because ProxySQL's ports are fixed.
// setupCommand comes from [ProxySQLSetupCommand].
func (c *Cluster) StartProxySQL(ctx context.Context, setupCommand string) (*ProxySQL, error) {
	if !c.setup.Hosts {
		return nil, errors.New("ProxySQL needs a lab with --hosts")
	}
	if err := FindProxySQL(); err != nil {
		return nil, err
	}

	p := &ProxySQL{
		Address:        c.clientHost().Address + ":6033",
		cluster:        c,
		adminPassword:  rand.Text(),
		dir:            filepath.Join(c.Dir, "proxysql"),
		stopProxy:      func() {},
		stopController: func() {},
	}
	if err := p.configure(); err != nil {
		return nil, fmt.Errorf("configure ProxySQL: %w", err)
	}

	if err := p.StartProxy(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	if err := p.setUp(ctx, setupCommand); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	if err := p.StartController(); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// configure writes the files of both processes, and prepares p.Admin.
func (p *ProxySQL) configure() error {
	const adminAddress = "127.0.0.1:6032" // as in the example; this is the loopback of the clients' namespace
	example, err := p.exampleFile("proxysql.yaml")
	if err != nil {
		return err
	}

	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		return err
	}
	for name, text := range map[string]string{
		"proxysql.cnf":      fmt.Sprintf(proxySQLConfig, p.adminPassword, adminAddress, p.Address),
		"proxysql.yaml":     strings.ReplaceAll(example, "/etc/resilver", p.dir),
		"proxysql.password": p.adminPassword,
	} {
		if err := os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}

	conf := p.cluster.clientConfig(p.adminPassword)
	conf.User = "admin"
	conf.Addr = adminAddress
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return err
	}
	p.Admin = sql.OpenDB(connector)
	return nil
}

// exampleFile returns a shipped file with the lab's addresses.
func (p *ProxySQL) exampleFile(name string) (string, error) {
	text, err := deploy.Files.ReadFile("proxysql/" + name)
	var addresses []string
	for i, n := range p.cluster.Nodes {
		addresses = append(addresses, fmt.Sprintf("10.0.0.1%d", i+1), n.Address)
	}
	return strings.NewReplacer(addresses...).Replace(string(text)), err
}

// setUp runs the shipped setup.sql with the manual's command, and adds the accounts that an operator would.
func (p *ProxySQL) setUp(ctx context.Context, command string) error {
	user, password, err := p.cluster.EnsureClientAccount(ctx)
	if err != nil {
		return err
	}
	p.clientPassword = password
	script, err := p.exampleFile("setup.sql")
	if err != nil {
		return err
	}

	if err := os.WriteFile(filepath.Join(p.dir, "setup.sql"), []byte(script), 0o600); err != nil {
		return err
	}
	argv := p.cluster.clientHost().wrapInNetwork([]string{"sh", "-c", command})
	if err := runAsOperator(ctx, p.dir, p.cluster.setup.Client, p.adminPassword, argv); err != nil {
		return err
	}

	return p.ExecAdmin(ctx,
		fmt.Sprintf("INSERT INTO mysql_users (username, password, default_hostgroup, default_schema) VALUES ('%s', '%s', %d, 'lab')",
			user, password, WriterHostgroup),
		"LOAD MYSQL USERS TO RUNTIME",
		"SAVE MYSQL USERS TO DISK",
		fmt.Sprintf("SET mysql-monitor_username = '%s'", user),
		fmt.Sprintf("SET mysql-monitor_password = '%s'", password),
		"LOAD MYSQL VARIABLES TO RUNTIME",
		"SAVE MYSQL VARIABLES TO DISK")
}

// ExecAdmin runs statements in the admin interface.
func (p *ProxySQL) ExecAdmin(ctx context.Context, statements ...string) error {
	for _, statement := range statements {
		if _, err := p.Admin.ExecContext(ctx, strings.TrimSpace(statement)); err != nil {
			return fmt.Errorf("configure ProxySQL: %w", err)
		}
	}
	return nil
}

// OpenClient returns a pool of application connections through ProxySQL.
func (p *ProxySQL) OpenClient() (*sql.DB, error) {
	conf := p.cluster.clientConfig(p.clientPassword)
	conf.Addr = p.Address
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client of ProxySQL: %w", err)
	}
	return sql.OpenDB(connector), nil
}

// OnlineNodes returns the names of the nodes that are ONLINE in a hostgroup at runtime.
func (p *ProxySQL) OnlineNodes(ctx context.Context, hostgroup int) ([]string, error) {
	var hosts string
	query := fmt.Sprintf("SELECT COALESCE(GROUP_CONCAT(hostname), '') FROM runtime_mysql_servers WHERE hostgroup_id = %d AND status = 'ONLINE'", hostgroup)
	if err := p.Admin.QueryRowContext(ctx, query).Scan(&hosts); err != nil {
		return nil, fmt.Errorf("read runtime_mysql_servers: %w", err)
	}

	var names []string
	for _, n := range p.cluster.Nodes {
		if strings.Contains(hosts+",", n.Address+",") {
			names = append(names, n.Name)
		}
	}
	return names, nil
}

// BlockHealthChecks drops the traffic from ProxySQL's host to all sidecars, until [Cluster.RestoreNetwork].
func (p *ProxySQL) BlockHealthChecks(ctx context.Context) error {
	return p.cluster.updateFirewall(ctx, fmt.Sprintf("add rule bridge cuts output tcp dport %d drop", httpPort))
}

// ProxyLog is the path of ProxySQL's log.
func (p *ProxySQL) ProxyLog() string { return filepath.Join(p.dir, "proxysql.log") }

// ControllerLog is the path of the log of `resilver proxysql`.
func (p *ProxySQL) ControllerLog() string { return filepath.Join(p.dir, "resilver.log") }

// StartProxy starts ProxySQL, after killing it if it runs, and waits for its admin interface.
func (p *ProxySQL) StartProxy(ctx context.Context) error {
	p.stopProxy()
	stop, err := p.startProcess(p.ProxyLog(),
		"proxysql", "--foreground", "--no-version-check", "--config", filepath.Join(p.dir, "proxysql.cnf"), "--datadir", p.dir)
	if err != nil {
		return err
	}
	p.stopProxy = stop

	return WaitFor(ctx, settleTimeout, "ProxySQL to listen", func(ctx context.Context) (bool, string) {
		conn, err := p.cluster.dial(ctx, "tcp", p.Address)
		if err == nil {
			err = errors.Join(conn.Close(), p.ExecAdmin(ctx, "SELECT 1"))
		}
		return err == nil, fmt.Sprint(err)
	})
}

// StartController starts `resilver proxysql`, after killing it if it runs.
func (p *ProxySQL) StartController() error {
	p.stopController()
	stop, err := p.startProcess(p.ControllerLog(), p.cluster.ResilverBinary(), "proxysql", "--config", filepath.Join(p.dir, "proxysql.yaml"))
	if err != nil {
		return err
	}
	p.stopController = stop
	return nil
}

// Close kills both processes.
func (p *ProxySQL) Close() error {
	err := p.Admin.Close()
	p.stopController()
	p.stopProxy()
	return err
}

// startProcess runs a program on the clients' host, and returns a function that kills it.
func (p *ProxySQL) startProcess(logPath string, argv ...string) (stop func(), err error) {
	log, err := os.OpenFile(logPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the log of %s: %w", argv[0], err)
	}
	defer log.Close()

	onHost := p.cluster.clientHost().wrapInNetwork(argv)
	cmd := exec.Command(onHost[0], onHost[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

	started := make(chan error)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		// Pdeathsig fires when the starting thread exits, so that thread must outlive the process.
		runtime.LockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // it is killed
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", argv[0], err)
	}

	return func() {
		_ = cmd.Process.Kill() // it may have ended already
		<-ended
	}, nil
}
