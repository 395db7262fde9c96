package sidecar

import (
	"context"
	"slices"

	"resilver/config"
	"resilver/healing/backup/keeper"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rows/dataless"
	"resilver/healing/topology/historyloss"
	"resilver/healing/topology/liveness"
	"resilver/healing/topology/recovery"
	"resilver/healing/topology/retention"
	"resilver/healing/topology/role"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// This file lists everything that takes part in a pass of the watchdog loop; see package pass.

// buildLoop builds the watchdog loop, which probes mysqld and decides on recovery actions.
func (s *Sidecar) buildLoop() (err error) {
	last, _ := s.recorder.LastSeen() // the recorder has logged the error
	s.retention = retention.New(s.server, s.opts.Logger)
	remedies := statedir.Open[model.RemedyHistory](s.files, statedir.RemediesFile)
	skips := statedir.Open[state.SkippedTransactions](s.files, statedir.SkippedFile)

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
		Latest:     s.latest,
		Prober:     recovery.CheckedProber{Prober: mysqld.NewProber(s.instance), Detector: s.crashes},
		Cluster:    s.gossip,
		Leases:     s.raft,
		Gatherer:   s.healer,
		Healer:     &boundedHealer{Healer: s.healer},
		Remediator: replication.Remediator{Reconciler: s.replication, LeaveSemiSync: s.role.LeaveSemiSync},
		Enforcer:   s.newReadOnlyEnforcer(),
		Confirmer:  s.confirmer,
		Logger:     s.opts.Logger,

		AwaitElection:    s.raft.AwaitElection,
		SavedRemedies:    remedies.Get(),
		SaveRemedies:     remedies.Set,
		SavedSkips:       skips.Get(),
		SaveSkips:        skips.Set,
		SavedObservation: last.Observation,
		SaveObservation:  s.recorder.RecordProbe,
		VerifiedSeries:   s.instance.VerifiedSeries,
		Busy:             func() bool { return s.replication.Busy() || s.role.Busy() },

		Facts:     s.facts(),
		Checks:    s.checks(),
		Observers: s.observers(),
	})
	return err
}

// facts returns the function that collects the components' latest results for a snapshot.
func (s *Sidecar) facts() func() pass.Facts {
	noData := withDiskTimeout(func() bool { return boot.AwaitsFirstStart(s.cfg.StateDir) })
	currentBinlog := withDiskTimeout((&historyloss.NewestBinlog{LastSeen: s.recorder}).Name)

	return func() pass.Facts {
		return pass.Facts{
			DataID:         s.historyLoss.DataID(),
			DataConditions: slices.Concat(s.missingDataConditions(), nonNilConditions(s.errantDetector.DataCondition())),
			Rows:           s.scanner.Comparison(),
			Dataless:       s.datalessGTIDs(),
			CloneObstacle:  s.cloneObstacle(),
			CurrentBinlog:  currentBinlog(),

			NoData:     noData(),
			FirstStart: s.installer.Condition(s.latest.Observation()),

			ThreadHolders:   s.replication.Holders(),
			LeftBehind:      s.replication.IsLeftBehind(),
			CannotConnectTo: s.primaryProbe.Unreachable(),
			PrimaryLinkDown: s.primaryProbe.LinkDown(),

			Fenced:              s.leaseHolder.Fenced(),
			WritableRestoredFor: s.role.WritableRestoredFor(),
			VirtualIP:           s.virtualIPReport(),
			Readiness:           s.forecaster.Readiness(),
			UpcomingPurges:      s.retention.UpcomingPurges(),
		}
	}
}

// checks returns the functions that derive conditions from a snapshot.
func (s *Sidecar) checks() []pass.Check {
	checks := []pass.Check{s.role.Conditions, s.roleHook.Conditions}
	if address, isSet := s.cfg.VirtualIP(); isSet {
		checks = append(checks, func(snapshot *pass.Snapshot) []state.Condition { return s.virtualIP.Conditions(address, snapshot) })
	}
	checks = append(checks,
		s.crashTracker.Conditions,
		s.commitMonitor.Conditions,
		s.crashTracker.CrashLoopConditions,
		liveness.SQLPortConditions,
		s.restarts.Conditions,
		s.externalTracker.Conditions,
		s.dataSeries.Conditions,
	)
	if s.cfg.Node.Candidate == config.CandidateNever {
		checks = append(checks, role.NeverCandidate)
	}
	return checks
}

// observers returns the functions that get the result of every pass.
func (s *Sidecar) observers() []pass.Observer {
	observers := []pass.Observer{
		s.crashTracker.Record,
		s.reportPass,
		s.lossCounter.Observe,
		s.role.Notify,
	}
	if s.virtualIP != nil {
		observers = append(observers, func(*pass.Result) {
			s.virtualIP.Wake()
			s.metrics.virtualIP.WithLabelValues().Set(boolToFloat(s.virtualIP.Held()))
		})
	}
	if len(s.cfg.Node.OnRole) > 0 {
		observers = append(observers, s.roleHook.Observe)
	}
	return observers
}

// pollers returns the work that a pass starts in the background.
func (s *Sidecar) pollers() []pass.Poller {
	api := &daemon{s}
	return []pass.Poller{
		s.schemaChecker.Poll,
		s.errantDetector.Poller(s.healer.FindErrant),
		s.exceptions.Poll,
		s.forecaster.Poll,
		s.primaryProbe.Poll,
		s.retention.Poll,
		s.lossCounter.Poll,
		s.externalTracker.Poll,
		s.dataSeries.Poller(s.opts.Logger),
		s.datalessTracker.Poller(dataless.Access{Busy: s.mustLeaveServerAlone, Exclusively: s.role.Exclusively}),
		s.logins.CandidatePoller(s.role.SetLogins),
		s.installer.Poller(api.Rebuild),
		s.healGate.Poller(func(ctx context.Context) admin.Doctor { return api.runDoctor(ctx, false) }),
		s.preflight.ClearErrantOnPromotion(),
		func(ctx context.Context, _ *pass.Result) { s.replicaStart.Refresh(ctx, &s.instance) },
	}
}

// reportPass sends the heartbeat to the service manager, and updates the metrics.
func (s *Sidecar) reportPass(r *pass.Result) {
	s.opts.Heartbeat()
	s.closeFirstProbe.Do(func() { close(s.firstProbe) })

	node := s.cfg.Node.Name
	s.metrics.recordObservation(r.State, r.Decision)
	s.exportClusterMetrics()
	s.metrics.setRole(r.Role().Role)
	s.metrics.setServesWrites(r.Serving.WhyNotPrimary() == "" && !r.State.CannotCommit())
	s.metrics.setSemiSync(admin.SemiSyncForMetrics(s.semiSyncMode(), r.View, s.maxReportAge()))
	s.metrics.setReadiness(r.Readiness)
	s.metrics.setPurgeTime(model.PurgeTime(r.View, node, r.Policy.MaxReportAge), r.Now)
	s.metrics.scan.update(s.scanner.Status())
	s.metrics.setLastDrill(model.LastDrill(r.Cluster.History, node))
}
