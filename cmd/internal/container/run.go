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

// runDir has what is made anew at every start.
const runDir = "/run/resilver"

// lookup returns a variable of the environment, empty where it is not set.
type lookup func(name string) string

// node is one member of the cluster, in its container.
type node struct {
	o       Options
	environ lookup
	cfg     *config.Config
	server  *server
	script  string       // what the server runs at its next start; of the supervisor's loop alone
	sidecar atomic.Int64 // its process; 0: it does not run
}

// Run is the container's life: it ends when ctx does, or where the server cannot begin.
func Run(ctx context.Context, o Options) error {
	n, err := prepare(ctx, o)
	if err != nil {
		return err
	}
	if err := n.firstPhase(); err != nil {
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
	beside.Go(func() { n.handOn(ctx) })
	if page != nil {
		beside.Go(func() { tunnel(ctx, page, n.cfg.HTTP.Listen, gateways) })
	}
	if err := n.firstStart(ctx); err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // it was told to end
		}
		return err
	}
	s, err := n.supervisor()
	if err != nil {
		return err
	}
	beside.Go(func() { n.join(ctx) })
	beside.Go(func() { n.keepOptions(ctx) })
	defer sidecar.StartStandby(ctx, n.cfg.StateDir, o.Logger)()
	return s.Run(ctx)
}

// sendAwayLimit is little of what docker gives a container to stop.
const sendAwayLimit = time.Second

// sendAway has a server with replicas shut down in the time that a container has for it.
func (n *node) sendAway() {
	ctx, cancel := context.WithTimeout(context.Background(), sendAwayLimit)
	defer cancel()
	db, err := n.connect(sendAwayLimit)
	if err != nil {
		return
	}
	_ = db.SetOfflineMode(ctx) // it shuts down all the same
	_ = db.Disconnect()
}

func (n *node) supervisor() (*service.Supervisor, error) {
	command := n.server.command(filepath.Join(runDir, optionFile))
	as, err := service.RunAs(command)
	if err != nil {
		return nil, err
	}
	return service.NewSupervisor(service.SupervisorOptions{
		Command: command, Credential: as, Env: withoutPasswords(n.o.ServerEnviron), Socket: sidecar.SuperviseSocket(n.cfg.StateDir),
		ReadOnlyEnvFile: service.ReadOnlyEnvPath(n.cfg.StateDir),
		Guard: func(ctx context.Context) error {
			if err := boot.StartGuard(n.cfg.StateDir, n.server.datadir); err != nil {
				return err
			}
			if err := boot.EnsureReadOnlyStart(n.cfg.StateDir, n.server.datadir, n.o.Logger); err != nil {
				return err
			}
			return n.beforeStart(ctx)
		},
		BeforeStop: func() {
			sidecar.BeforeStop(n.cfg.StateDir, n.o.Logger)
			n.sendAway()
		},
		Stdin:  func() string { return n.script },
		Stdout: n.o.Stdout, Stderr: n.o.Stderr, StopTimeout: n.o.StopTimeout, Logger: n.o.Logger,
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
	return mysql.Open(mysql.Options{Socket: n.server.socket, User: n.cfg.MySQL.User, Password: password, Timeout: timeout, Logger: n.o.Logger})
}
