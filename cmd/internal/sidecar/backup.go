package sidecar

import (
	"context"
	"errors"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/keeper"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// buildKeeper builds the component that looks after backup.store.
func (s *Sidecar) buildKeeper() error {
	s.keeper = keeper.New(keeper.Options{
		Node:    s.cfg.Node.Name,
		Cluster: s.cfg.Cluster.Name,
		Origin:  s.configOrigin(),
		Config:  func() config.Backup { return s.currentConfig().Backup },
		Raft:    s.raft,
		Gossip:  s.gossip,
		Logger:  s.opts.Logger,
	})
	return nil
}

// configOrigin says where the operator sets this node's keys. Only containers have a cluster secret.
func (s *member) configOrigin() config.Origin {
	return config.Origin{File: s.configPath(), InContainer: s.opts.Secret != nil}
}

func (s *Sidecar) runKeeper(ctx context.Context) error {
	return s.keeper.Run(ctx, keeper.OwnData{Loop: s.loop, Scanner: s.scanner})
}

// newBackupScheduler returns the component that takes the backups of backup.schedule.
func (s *Sidecar) newBackupScheduler(starter watchdog.Starter) *watchdog.BackupScheduler {
	var cron string
	var parsed watchdog.Schedule
	return &watchdog.BackupScheduler{
		Starter: starter,
		Node:    s.cfg.Node.Name,
		Schedule: func() (string, watchdog.Schedule) {
			if cfg := s.currentConfig().Backup; cfg.Schedule != cron {
				cron = cfg.Schedule
				parsed, _ = cfg.CronSchedule() // package config has already rejected an invalid schedule
			}
			if parsed == nil {
				return "", nil
			}
			return cron, parsed
		},
		Config:       func() any { return s.currentConfig() },
		CheckStore:   s.keeper.CheckStore,
		View:         s.gossip.View,
		State:        s.raft.State,
		Update:       s.raft.UpdateBackups,
		MaxReportAge: s.maxReportAge,
	}
}

// describeServers adds to a backup's manifest what a restore needs to know about this node's server and the primary.
// It adds what it can, even if it returns an error.
func (s *Sidecar) describeServers(ctx context.Context, m *backup.Manifest) error {
	m.DonorClock, _ = s.gossip.View().ClockOffset(m.Donor, m.Node)

	var optionsErr, pluginsErr error
	m.StartupOptions, optionsErr = s.server.StartupOptions(ctx)
	m.Plugins, pluginsErr = s.server.LoadedPlugins(ctx)

	record := s.raft.Primary()
	optionsErr = errors.Join(optionsErr, s.describeSettings(ctx, m, record))
	if record == nil {
		return errors.Join(optionsErr, pluginsErr, errors.New("the primary is unknown"))
	}
	var primary model.Peer = s.role
	if record.Node != s.cfg.Node.Name {
		primary = s.peerPort.Client().Peer(record.Node)
	}

	status, err := primary.SwitchoverStatus(ctx, record.Node)
	return errors.Join(optionsErr, pluginsErr, m.SetEvents(record, &status, err))
}

// primarySettingsTimeout leaves time for the rest of a manifest if the primary does not answer.
const primarySettingsTimeout = 10 * time.Second

// describeSettings adds the primary's settings to a manifest, because the transactions that a restore replays run there
// first. If the primary is down or runs release 0.6, this node's stand in. primary may be nil.
func (s *Sidecar) describeSettings(ctx context.Context, m *backup.Manifest, primary *state.PrimaryRecord) error {
	if primary != nil && primary.Node != s.cfg.Node.Name {
		ctx, cancel := context.WithTimeout(ctx, primarySettingsTimeout)
		defer cancel()
		settings, err := s.peerPort.Client().DataSettings(ctx, primary.Node)
		if err == nil {
			m.SetSettings(settings)
			return nil
		}
		s.opts.Logger.Warn("cannot read the primary's settings; the backup records this node's instead", "error", err)
	}

	settings, err := s.server.DataSettings(ctx)
	if err == nil {
		m.SetSettings(settings)
	}
	return err
}
