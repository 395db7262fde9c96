package container

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/internal/shutdown"
	"resilver/cmd/internal/sidecar"
	"resilver/cmd/internal/standby"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/mysql"
)

// Options are the inputs of a container's init process.
type Options struct {
	Environ []string
	// ServerEnviron is Environ without resilver's own variables.
	ServerEnviron []string
	// Command is the container's command: mysqld with its options, only options, or nothing.
	Command     []string
	Binary      string // the path of the running resilver binary
	Stdout      *os.File
	Stderr      *os.File
	StopTimeout time.Duration // see service.SupervisorOptions
	Logger      *slog.Logger
	// Join asks the sidecar at the admin socket to provision its empty server as a replica.
	Join func(ctx context.Context, socket string) error
}

// runDir holds the files that are recreated at every start.
const runDir = "/run/resilver"

// envLookup returns the value of an environment variable, or "" if it is not set.
type envLookup func(name string) string

// node is the data node that runs in this container.
type node struct {
	opts       Options
	environ    envLookup
	cfg        *config.Config
	server     *server
	initScript string       // the SQL that mysqld runs at its next start; only the supervisor's goroutine uses it
	sidecarPID atomic.Int64 // 0 while the sidecar is not running
}

// Run is the init process of a data node's container. It runs the sidecar and mysqld until ctx is cancelled, and returns
// earlier only if mysqld cannot be started.
func Run(ctx context.Context, opts Options) error {
	n, err := prepare(ctx, opts)
	if err != nil {
		return err
	}
	if err := n.recordStartPhase(); err != nil {
		return err
	}
	pageListener, err := n.listenForHost(ctx)
	if err != nil {
		return err
	}

	// When the container is told to stop, a primary may first switch over to another node. The switchover needs the
	// sidecar, the supervisor and mysqld, so their context is cancelled only afterwards.
	ctx, cancel := shutdown.DelayCancel(ctx, func(ctx context.Context) {
		shutdown.RequestSwitchover(ctx, n.cfg.Admin.Socket, opts.Logger)
	})
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()

	background.Go(func() { reapOrphans(ctx) })
	background.Go(func() { n.runSidecar(ctx) })
	background.Go(func() { n.forwardSIGHUP(ctx) })
	if pageListener != nil {
		background.Go(func() { tunnel(ctx, pageListener, n.cfg.HTTP.Listen, hostAddresses) })
	}

	if err := n.runFirstStart(ctx); err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the container was told to stop
		}
		return err
	}

	supervisor, err := n.newSupervisor()
	if err != nil {
		return err
	}
	background.Go(func() { n.provisionReplica(ctx) })
	background.Go(func() { n.refreshOptionFile(ctx) })
	// The standby is a goroutine that takes over the primary's lease on writes if the sidecar dies or freezes.
	stopStandby := standby.Start(ctx, n.cfg.StateDir, opts.Logger)
	defer stopStandby()

	return supervisor.Run(ctx)
}

// disconnectTimeout is a small part of the time that Docker gives a container to stop.
const disconnectTimeout = time.Second

// disconnectClients sets offline_mode before mysqld is shut down, which closes the connections of clients and replicas.
// With replicas connected, MySQL would not shut down before the container's stop timeout. Errors are ignored.
func (n *node) disconnectClients() {
	ctx, cancel := context.WithTimeout(context.Background(), disconnectTimeout)
	defer cancel()

	db, err := n.connect(disconnectTimeout)
	if err != nil {
		return
	}
	_ = db.SetOfflineMode(ctx) // mysqld shuts down even if this fails
	_ = db.Disconnect()
}

// newSupervisor returns the supervisor that starts, restarts and stops mysqld.
func (n *node) newSupervisor() (*service.Supervisor, error) {
	command := n.server.command(filepath.Join(runDir, optionFile))
	credential, err := service.CredentialFromUserOption(command)
	if err != nil {
		return nil, err
	}

	return service.NewSupervisor(service.SupervisorOptions{
		Command:         command,
		Credential:      credential,
		Env:             withoutPasswords(n.opts.ServerEnviron),
		Socket:          sidecar.SuperviseSocket(n.cfg.StateDir),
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
			standby.PrepareMysqldStop(n.cfg.StateDir, n.opts.Logger)
			n.disconnectClients()
		},
		Stdin:       func() string { return n.initScript },
		Stdout:      n.opts.Stdout,
		Stderr:      n.opts.Stderr,
		StopTimeout: n.opts.StopTimeout,
		Logger:      n.opts.Logger,
	})
}

// connect returns a client for mysqld that logs in with the sidecar's account.
func (n *node) connect(timeout time.Duration) (*mysql.Server, error) {
	password := secret.Secret{}
	if file := n.cfg.MySQL.PasswordFile; file != "" {
		var err error
		if password, err = secret.FromFile(file); err != nil {
			return nil, err
		}
	}

	return mysql.Open(mysql.Options{
		Socket:   n.server.socket,
		User:     n.cfg.MySQL.User,
		Password: password,
		Timeout:  timeout,
		Logger:   n.opts.Logger,
	})
}
