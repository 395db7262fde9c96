package sidecar

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/backup/keeper"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/healing/topology/historyloss"
	"resilver/healing/topology/retention"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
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

	opts := s.connectionOptions(s.cfg.MySQL.Socket, password, s.cfg.Probe.Timeout)
	opts.MayConnect = func(ctx context.Context) error { return service.MayConnect(ctx, s.service) }
	opts.IsExternal = s.externalSource.FeedsPrimary
	opts.DonorAccount = s.donorAccount
	opts.ReplicaStart = (&replicaStartReader{sidecar: s}).cached
	s.server, err = mysql.Open(opts)
	if err != nil {
		return err
	}

	s.onStop("connections to mysqld", s.server.Disconnect)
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
		opts.Passwords = func() []secret.Secret { return s.secret.Accounts.CandidatePasswords() } // s.secret is built later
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
		unit, err := service.NewSystemd(service.SystemdOptions{
			Unit:     cfg.Unit,
			HoldFile: service.HoldPath(s.cfg.StateDir),
			Logger:   s.opts.Logger,
		})
		if err != nil {
			return fmt.Errorf("mysql.service: %w", err)
		}
		s.service = unit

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
	return err
}

// buildLoop builds the watchdog loop, which probes mysqld and decides on recovery actions.
func (s *Sidecar) buildLoop() (err error) {
	last, _ := s.recorder.LastSeen() // the recorder has logged the error
	enforcer := s.newReadOnlyEnforcer()
	remedies := statedir.Open[model.RemedyHistory](s.files, statedir.RemediesFile)

	s.loop, err = watchdog.NewLoop(watchdog.LoopOptions{
		Node:      s.cfg.Node.Name,
		Zone:      s.cfg.Node.Zone,
		MayDonate: s.cfg.Node.Donor,
		Backup:    keeper.SettingsOf(s.cfg.Backup),
		Interval:  s.cfg.Probe.Interval,
		Timeout:   s.cfg.Probe.Timeout,
		BootTime:  proc.InitStartTime(),

		Policy:     s.policy,
		Limits:     s.limits,
		Prober:     crashProber{Prober: mysqld.NewProber(s.instance), sidecar: s},
		Cluster:    s.gossip,
		Leases:     s.raft,
		Gatherer:   s.healer,
		Healer:     &boundedHealer{Healer: s.healer},
		Remediator: s.replication,
		Enforcer:   enforcer,
		Confirmer:  s.confirmer,
		Logger:     s.opts.Logger,

		SavedRemedies:    remedies.Get(),
		SaveRemedies:     remedies.Set,
		SavedObservation: last.Observation,
		SaveObservation:  s.recorder.RecordProbe,
		OnObservation:    s.onObservation,

		Busy:                func() bool { return s.replication.Busy() || s.role.Busy() },
		DataConditions:      s.dataConditions,
		LeftBehind:          s.replication.IsLeftBehind,
		ThreadHolders:       s.replication.Holders,
		VirtualIP:           s.virtualIPReport,
		CloneObstacle:       s.cloneObstacle,
		RoleConditions:      s.roleConditions,
		FirstStart:          s.firstStartCondition,
		NoData:              withDiskTimeout(func() bool { return boot.AwaitsFirstStart(s.cfg.StateDir) }),
		WritableRestoredFor: s.role.WritableRestoredFor,
		VerifiedSeries:      s.instance.VerifiedSeries,

		CurrentBinlog:   withDiskTimeout((&historyloss.NewestBinlog{LastSeen: s.recorder}).Name),
		Readiness:       s.readiness.Load,
		UpcomingPurges:  s.retention.UpcomingPurges,
		RowsVerifiedAt:  s.scanner.VerifiedSince,
		Dataless:        s.datalessGTIDs,
		CannotConnectTo: s.primaryProbe.Unreachable,
		PrimaryLinkDown: s.primaryProbe.LinkDown,
	})
	enforcer.Loop = s.loop
	return err
}

// onObservation runs after each pass of the watchdog loop. It sends the heartbeat to the service manager, updates the
// metrics, and passes the probe's result to the components that act on it. When this node has just become the writable
// primary, it also deletes the record of the node's errant transactions.
func (s *Sidecar) onObservation(obs state.Observation, nodeState state.State, decision model.Decision) {
	s.opts.Heartbeat()
	s.closeFirstProbe.Do(func() { close(s.firstProbe) })

	s.metrics.recordObservation(nodeState, decision)
	s.exportClusterMetrics()
	view := s.gossip.View()
	maxReportAge := s.maxReportAge()
	s.metrics.setRole(state.RoleOf(view, s.cfg.Node.Name, maxReportAge).Role)

	// WhyNotPrimary also requires that a quorum has confirmed the role since mysqld started.
	serving := s.loop.Serving()
	isWritablePrimary := serving.WhyNotPrimary() == ""
	s.metrics.setServesWrites(isWritablePrimary && !nodeState.CannotCommit())
	if isWritablePrimary && !s.wasWritablePrimary {
		// After a promotion, this node's errant transactions are part of the cluster's history.
		if err := s.disk.clearErrant.Write(statedir.ShortTimeout, s.preflight.ClearErrant); err != nil {
			s.opts.Logger.Warn("cannot clear the record of errant transactions after promotion", "error", err)
		}
	}
	s.wasWritablePrimary = isWritablePrimary

	s.notifyRole(obs, &serving)
	s.datalessTracker.Notify(obs)

	s.metrics.setPurgeTime(model.PurgeTime(view, s.cfg.Node.Name, maxReportAge), time.Now())
	s.metrics.scan.update(s.scanner.Status())
	s.metrics.setLastDrill(model.LastDrill(s.raft.State().History, s.cfg.Node.Name))
}

// readSecretFile reads a password or key from a file. It returns an empty secret if path is empty.
func readSecretFile(path string) (secret.Secret, error) {
	if path == "" {
		return secret.Secret{}, nil
	}
	return secret.FromFile(path)
}

// buildRetention builds the monitor that checks, on the primary, whether the binary logs still contain the transactions
// that each replica lacks.
func (s *Sidecar) buildRetention() (err error) {
	s.retention, err = retention.New(retention.Options{
		Node:            s.cfg.Node.Name,
		Interval:        s.cfg.Probe.Interval,
		MaxReportAge:    s.maxReportAge(),
		Server:          s.server,
		Cluster:         s.gossip,
		LastObservation: s.lastObservation,
		Logger:          s.opts.Logger,
	})
	return err
}
