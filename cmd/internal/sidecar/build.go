package sidecar

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/clone/donor"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/topology/external"
	"resilver/healing/topology/recovery"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// buildStateDir locks the sidecar's state directory. It arranges that, when the sidecar stops, queued writes complete
// before the directory is unlocked.
func (s *Sidecar) buildStateDir() error {
	if err := s.lockStateDir(); err != nil {
		return err
	}
	s.onStop("writes to state_dir", func() error { s.disk.wait(); return nil })
	return nil
}

// buildSystemd creates the client for mysqld's unit, if systemd is its service manager.
func (s *Sidecar) buildSystemd() (err error) {
	if s.cfg.MySQL.Service.Kind != config.ServiceSystemd {
		return nil
	}

	s.systemd, err = service.NewSystemd(service.SystemdOptions{
		Unit:     s.cfg.MySQL.Service.Unit,
		HoldFile: service.HoldPath(s.cfg.StateDir),
		Logger:   s.opts.Logger,
	})
	if err != nil {
		return fmt.Errorf("mysql.service: %w", err)
	}
	return nil
}

// buildServer creates the client for the local mysqld.
func (s *Sidecar) buildServer() error {
	password, err := readSecretFile(s.cfg.MySQL.PasswordFile)
	if err != nil {
		return err
	}
	s.initialReplicationPassword, err = readSecretFile(s.cfg.MySQL.Replication.PasswordFile)
	if err != nil {
		return err
	}

	s.externalSource = external.OpenSource(s.cfg.Node.Name, s.files, s.raft.Primary)
	opts := s.connectionOptions(s.cfg.MySQL.Socket, password, s.cfg.Probe.Timeout)
	if s.systemd != nil {
		opts.MayConnect = func(ctx context.Context) error { return service.MayConnect(ctx, s.systemd) }
	}
	opts.IsExternal = s.externalSource.FeedsPrimary
	opts.DonorAccount = func() string {
		return donor.ActiveAccount(s.cfg.Node.Name, s.raft.State().Lease, s.latest.Observation())
	}
	opts.ReplicaStart = s.replicaStart.Get
	s.server, err = mysql.Open(opts)
	if err != nil {
		return err
	}

	s.onStop("connections to mysqld", s.server.Disconnect)
	s.onStop("requests from peers", s.peerPort.Close) // first, because their handlers use those connections
	return nil
}

// minTemporaryServerTimeout is the minimum statement timeout on a temporary mysqld. No client waits for such a server,
// and a slow statement must not cause the clone to be discarded.
const minTemporaryServerTimeout = 10 * time.Second

// connectionOptions returns the options for logging in with the sidecar's account. The socket is that of the live
// mysqld, or of the temporary mysqld that validates a clone.
func (s *Sidecar) connectionOptions(socket string, password secret.Secret, timeout time.Duration) mysql.Options {
	opts := mysql.Options{
		Socket:   socket,
		User:     s.cfg.MySQL.User,
		Password: password,
		Timeout:  timeout,
		Logger:   s.opts.Logger,
	}
	if s.opts.Secret != nil && !password.IsZero() {
		opts.Passwords = func() []secret.Secret { return s.opts.Secret.SidecarPasswords(s.cfg.MySQL.PasswordFile) }
	}
	return opts
}

// buildService creates the client for the service manager that starts and stops mysqld.
func (s *Sidecar) buildService() error {
	cfg := s.cfg.MySQL.Service
	switch cfg.Kind {
	case config.ServiceSupervise:
		s.service = service.Supervised{Socket: SuperviseSocket(s.cfg.StateDir)}

	case config.ServiceSystemd:
		s.service = s.systemd

	case config.ServiceCommand:
		command, err := service.NewCommand(service.CommandOptions{
			Start:        cfg.Start,
			Stop:         cfg.Stop,
			Status:       cfg.Status,
			Timeout:      statusCommandTimeout,
			StopTimeout:  service.ShutdownStallTimeout,
			ServerPID:    s.datadirLockHolderPID,
			Logger:       s.opts.Logger,
			StartTimeout: max(s.cfg.Rebuild.StallTimeout, s.cfg.Rebuild.Deadlines[string(state.StepStart)]),
		})
		if err != nil {
			return fmt.Errorf("mysql.service: %w", err)
		}
		s.service = command

	default:
		return fmt.Errorf("mysql.service.kind: unknown value %q", cfg.Kind)
	}
	return nil
}

// statusCommandTimeout is how long a status command may take.
const statusCommandTimeout = time.Minute

// datadirLockHolderPID returns the PID of the mysqld that has locked the last known datadir, or 0 if there is none. It
// also finds a mysqld that is still starting.
func (s *Sidecar) datadirLockHolderPID(context.Context) int {
	last, err := s.recorder.LastSeen()
	if err != nil {
		return 0
	}
	return service.LockHolder(service.DataHomeDir(last.Datadir, last.Paths))
}

// SuperviseSocket returns the path of the socket on which `resilver supervise` listens.
func SuperviseSocket(stateDir string) string { return filepath.Join(stateDir, "supervise.sock") }

// buildRecorder builds the recorder, which saves the last known state of mysqld, and the crash detector.
func (s *Sidecar) buildRecorder() (err error) {
	s.recorder, err = mysqld.NewRecorder(mysqld.RecorderOptions{
		StateDir:    s.cfg.StateDir,
		Server:      mysqld.LiveServer{Server: s.server},
		Machine:     mysqld.Host{Listener: s.server.ListenerPID},
		Socket:      s.cfg.MySQL.Socket,
		MaxProbeGap: s.maxReportAge(),
		Logger:      s.opts.Logger,
	})
	s.crashes = mysqld.NewCrashDetector(s.files, mysqld.LiveServer{Server: s.server}, s.recorder, s.opts.Logger)
	s.crashTracker = &recovery.Tracker{Detector: s.crashes, Logger: s.opts.Logger}
	return err
}

// readSecretFile reads a password or key from a file. It returns an empty secret if path is empty.
func readSecretFile(path string) (secret.Secret, error) {
	if path == "" {
		return secret.Secret{}, nil
	}
	return secret.FromFile(path)
}
