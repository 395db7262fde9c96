package container

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/internal/sidecar"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/mysql"
)

// Options are what a container gives its first process.
type Options struct {
	Environ []string
	// ServerEnviron is that without what is meant for resilver.
	ServerEnviron []string
	// Command is the container's: the server with its options, options alone, or nothing.
	Command        []string
	Binary         string // this program's own file
	Stdout, Stderr *os.File
	StopTimeout    time.Duration // see service.SupervisorOptions
	Logger         *slog.Logger
	// Join has the sidecar behind a socket make a replica of its empty server.
	Join func(ctx context.Context, socket string) error
}

// runDir holds the files that are recreated at every start.
const runDir = "/run/resilver"

// envLookup returns the value of an environment variable, or "" if it is not set.
type envLookup func(name string) string

// node is one member of the cluster, in its container.
type node struct {
	opts       Options
	environ    envLookup
	cfg        *config.Config
	server     *server
	initScript string       // what the server runs at its next start; of the supervisor's loop alone
	sidecarPID atomic.Int64 // its process; 0: it does not run
}

// Run is the container's life: it ends when ctx does, or where the server cannot begin.
func Run(ctx context.Context, o Options) error {
	n, err := prepare(ctx, o)
	if err != nil {
		return err
	}
	if err := n.recordStartPhase(); err != nil {
		return err
	}
	page, err := n.listenForHost(ctx)
	if err != nil {
		return err
	}
	// The switchover needs the sidecar, the supervisor and mysqld, so none of them is told to stop before it.
	ctx, cancel := sidecar.DelayCancel(ctx, func(ctx context.Context) {
		sidecar.RequestShutdownSwitchover(ctx, n.cfg.Admin.Socket, o.Logger)
	})
	var beside sync.WaitGroup
	defer beside.Wait()
	defer cancel()
	beside.Go(func() { reapOrphans(ctx) })
	beside.Go(func() { n.runSidecar(ctx) })
	beside.Go(func() { n.forwardSIGHUP(ctx) })
	if page != nil {
		beside.Go(func() { tunnel(ctx, page, n.cfg.HTTP.Listen, hostAddresses) })
	}
	if err := n.runFirstStart(ctx); err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // it was told to end
		}
		return err
	}
	s, err := n.newSupervisor()
	if err != nil {
		return err
	}
	beside.Go(func() { n.provisionReplica(ctx) })
	beside.Go(func() { n.refreshOptionFile(ctx) })
	defer sidecar.StartStandby(ctx, n.cfg.StateDir, o.Logger)()
	return s.Run(ctx)
}

// disconnectTimeout is a small part of the time that Docker gives a container to stop.
const disconnectTimeout = time.Second

// disconnectClients has a server with replicas shut down in the time that a container has for it.
func (n *node) disconnectClients() {
	ctx, cancel := context.WithTimeout(context.Background(), disconnectTimeout)
	defer cancel()
	db, err := n.connect(disconnectTimeout)
	if err != nil {
		return
	}
	_ = db.SetOfflineMode(ctx) // it shuts down all the same
	_ = db.Disconnect()
}

func (n *node) newSupervisor() (*service.Supervisor, error) {
	command := n.server.command(filepath.Join(runDir, optionFile))
	as, err := service.RunAs(command)
	if err != nil {
		return nil, err
	}
	return service.NewSupervisor(service.SupervisorOptions{
		Command: command, Credential: as, Env: withoutPasswords(n.opts.ServerEnviron), Socket: sidecar.SuperviseSocket(n.cfg.StateDir),
		ReadOnlyEnvFile: service.ReadOnlyEnvPath(n.cfg.StateDir),
		Guard: func(ctx context.Context) error {
			if err := boot.StartGuard(n.cfg.StateDir, n.server.datadir); err != nil {
				return err
			}
			if err := boot.EnsureReadOnlyStart(n.cfg.StateDir, n.server.datadir, n.opts.Logger); err != nil {
				return err
			}
			return n.beforeStart(ctx)
		},
		BeforeStop: func() {
			sidecar.BeforeStop(n.cfg.StateDir, n.opts.Logger)
			n.disconnectClients()
		},
		Stdin:  func() string { return n.initScript },
		Stdout: n.opts.Stdout, Stderr: n.opts.Stderr, StopTimeout: n.opts.StopTimeout, Logger: n.opts.Logger,
	})
}

// connect opens the sidecar's own account at the server.
func (n *node) connect(timeout time.Duration) (*mysql.Server, error) {
	password := secret.Secret{}
	if file := n.cfg.MySQL.PasswordFile; file != "" {
		var err error
		if password, err = secret.FromFile(file); err != nil {
			return nil, err
		}
	}
	return mysql.Open(mysql.Options{Socket: n.server.socket, User: n.cfg.MySQL.User, Password: password, Timeout: timeout, Logger: n.opts.Logger})
}
