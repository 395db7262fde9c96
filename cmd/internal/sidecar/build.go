package sidecar

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"resilver/config"
	"resilver/config/secret"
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

func (s *Sidecar) buildStateDir() error {
	if err := s.lockStateDir(); err != nil {
		return err
	}
	s.onStop("writes to state_dir", func() error { s.disk.wait(); return nil })
	return nil
}

func (s *Sidecar) buildServer() error {
	password, err := readSecretFile(s.cfg.MySQL.PasswordFile)
	if err != nil {
		return err
	}
	if s.initialReplicationPassword, err = readSecretFile(s.cfg.MySQL.Replication.PasswordFile); err != nil {
		return err
	}
	o := s.connectionOptions(s.cfg.MySQL.Socket, password, s.cfg.Probe.Timeout)
	o.MayConnect = func(ctx context.Context) error { return service.MayConnect(ctx, s.service) }
	o.IsExternal = s.externalSource.FeedsPrimary
	o.DonorAccount = s.donorAccount
	o.ReplicaStart = (&replicaStartReader{sidecar: s}).last
	if s.server, err = mysql.Open(o); err != nil {
		return err
	}
	s.onStop("connections to mysqld", s.server.Disconnect)
	return nil
}

// minTemporaryServerTimeout is of a statement at a private server, at least: no client
// waits for one, and one that is slow must not cost the copy.
const minTemporaryServerTimeout = 10 * time.Second

// connectionOptions is this node's own at a server: the live one, or a private one during
// a rehearsal.
func (s *Sidecar) connectionOptions(socket string, password secret.Secret, timeout time.Duration) mysql.Options {
	o := mysql.Options{Socket: socket, User: s.cfg.MySQL.User, Password: password, Timeout: timeout, Logger: s.opts.Logger}
	if s.opts.Secret != nil && !password.IsZero() {
		o.Passwords = func() []secret.Secret { return s.secret.accounts.CandidatePasswords() } // built later
	}
	return o
}

func (s *Sidecar) buildService() error {
	m := s.cfg.MySQL.Service
	switch m.Kind {
	case config.ServiceSupervise:
		s.service = service.Supervised{Socket: SuperviseSocket(s.cfg.StateDir)}
	case config.ServiceSystemd:
		unit, err := service.NewSystemd(service.SystemdOptions{Unit: m.Unit, HoldFile: service.HoldPath(s.cfg.StateDir), Logger: s.opts.Logger})
		if err != nil {
			return fmt.Errorf("mysql.service: %w", err)
		}
		s.service = unit
	case config.ServiceCommand:
		command, err := service.NewCommand(service.CommandOptions{Start: m.Start, Stop: m.Stop, Status: m.Status,
			Timeout: statusCommandTimeout, StopTimeout: service.ShutdownStallTimeout, ServerPID: s.startingPID, Logger: s.opts.Logger,
			StartTimeout: max(s.cfg.Rebuild.StallTimeout, s.cfg.Rebuild.Deadlines[string(state.StepStart)])})
		if err != nil {
			return fmt.Errorf("mysql.service: %w", err)
		}
		s.service = command
	default:
		return fmt.Errorf("mysql.service.kind: unknown value %q", m.Kind)
	}
	return nil
}

// statusCommandTimeout is how long a status command may take.
const statusCommandTimeout = time.Minute

// startingPID returns the mysqld that has opened the last known datadir, or 0.
func (s *Sidecar) startingPID(context.Context) int {
	last, err := s.recorder.LastSeen()
	if err != nil {
		return 0
	}
	return service.LockHolder(service.DataHomeDir(last.Datadir, last.Paths))
}

// SuperviseSocket is where `resilver supervise` listens.
func SuperviseSocket(stateDir string) string { return filepath.Join(stateDir, "supervise.sock") }

func (s *Sidecar) buildRecorder() (err error) {
	s.recorder, err = mysqld.NewRecorder(mysqld.RecorderOptions{StateDir: s.cfg.StateDir, Server: mysqld.LiveServer{Server: s.server}, Machine: mysqld.Host{Listener: s.server.ListenerPID},
		Socket: s.cfg.MySQL.Socket, MaxProbeGap: s.maxReportAge(), Logger: s.opts.Logger})
	s.crashes = mysqld.NewCrashDetector(s.cfg.StateDir, mysqld.LiveServer{Server: s.server}, s.recorder, s.opts.Logger)
	s.onStop("writes of the crash record", func() error { s.crashes.Wait(); return nil })
	return err
}

func (s *Sidecar) buildLoop() (err error) {
	last, _ := s.recorder.LastSeen() // the recorder has logged the error
	enforcer := s.newReadOnlyEnforcer()

	s.loop, err = watchdog.NewLoop(watchdog.LoopOptions{
		Node:      s.cfg.Node.Name,
		Zone:      s.cfg.Node.Zone,
		MayDonate: s.cfg.Node.Donor,
		Interval:  s.cfg.Probe.Interval,
		Timeout:   s.cfg.Probe.Timeout,
		BootTime:  proc.InitStartTime(),

		Policy:     s.policy,
		Limits:     s.limits,
		Prober:     crashProber{mysqld.NewProber(s.instance), s},
		Cluster:    s.gossip,
		Leases:     s.raft,
		Gatherer:   s.healer,
		Healer:     &boundedHealer{Healer: s.healer},
		Remediator: s.remediator,
		Enforcer:   enforcer,
		Confirmer:  s.confirmer,
		Logger:     s.opts.Logger,

		SavedRemedies:    loadState[model.RemedyHistory](s, remediesFile),
		SaveRemedies:     func(history model.RemedyHistory) { s.saveState(remediesFile, history) },
		SavedObservation: last.Observation,
		SaveObservation:  s.recorder.Notify,
		OnObservation:    s.onObservation,

		Busy:                func() bool { return s.threads.Busy() || s.role.Busy() },
		DataConditions:      s.dataConditions,
		ThreadHolders:       s.threads.Holders,
		RoleConditions:      s.roleConditions,
		FirstStart:          s.firstStartCondition,
		NoData:              latestOf(func() bool { return boot.AwaitsFirstStart(s.cfg.StateDir) }),
		WritableRestoredFor: s.role.WritableRestoredFor,
		VerifiedSeries:      s.instance.VerifiedSeries,

		CurrentBinlog:   latestOf((&historyloss.NewestBinlog{LastSeen: s.recorder}).Name),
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

func (s *Sidecar) onObservation(obs state.Observation, is state.State, d model.Decision) {
	s.opts.Heartbeat()
	s.closeFirstProbe.Do(func() { close(s.firstProbe) })
	s.metrics.recordObservation(is, d)
	s.exportClusterMetrics()
	view, fresh := s.gossip.View(), s.maxReportAge()
	s.metrics.setRole(state.RoleOf(view, s.cfg.Node.Name, fresh).Role)
	serving := s.loop.Serving()
	leads := serving.WhyNotPrimary() == "" // which a majority has confirmed since the server's start
	s.metrics.setServesWrites(leads && !is.CannotCommit())
	if leads && !s.wasWritablePrimary { // what only it had is everybody's now
		if err := s.disk.queue("errant transactions").Write(statedir.ShortTimeout, s.clearErrant); err != nil {
			s.opts.Logger.Warn("cannot clear the record of errant transactions after promotion", "error", err)
		}
	}
	s.wasWritablePrimary = leads
	s.notifyRole(obs, &serving)
	s.datalessTracker.Notify(obs)
	s.metrics.setPurgeTime(model.PurgedAt(view, s.cfg.Node.Name, fresh), time.Now())
	s.metrics.scan.update(s.scanner.Status())
	s.metrics.setLastDrill(model.LastDrill(s.raft.State().History, s.cfg.Node.Name))
}

// readSecretFile reads a secret file; no path is no secret.
func readSecretFile(path string) (secret.Secret, error) {
	if path == "" {
		return secret.Secret{}, nil
	}
	return secret.FromFile(path)
}

// buildRetention builds what watches, at the primary, whether its binary logs still
// reach back to what each replica lacks.
func (s *Sidecar) buildRetention() (err error) {
	s.retention, err = retention.New(retention.Options{
		Node: s.cfg.Node.Name, Interval: s.cfg.Probe.Interval, MaxReportAge: s.maxReportAge(),
		Server: s.server, Cluster: s.gossip, LastObservation: s.lastObservation, Logger: s.opts.Logger,
	})
	return err
}
