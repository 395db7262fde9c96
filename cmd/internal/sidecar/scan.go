package sidecar

import (
	"context"
	"errors"
	"time"

	"resilver/config"
	"resilver/healing/rows/scan"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// buildScan builds the scanner, which compares this node's rows with the primary's.
func (s *Sidecar) buildScan() (err error) {
	s.scanner, err = scan.New(scan.Options{
		Replication:     s.replication,
		LeaveSemiSync:   s.role.LeaveSemiSync,
		Node:            s.cfg.Node.Name,
		StateDir:        s.cfg.StateDir,
		Settings:        s.scanSettings,
		DataID:          s.historyLoss.DataID,
		Idle:            func() bool { return s.rebuilding.Running() == nil },
		Datadir:         s.datadir,
		StagingDir:      s.cfg.Rebuild.StagingDir,
		LastObservation: s.latest.Observation,
		MaxReportAge:    s.maxReportAge(),
		Cluster:         s.gossip,
		Leases:          s.raft,
		Server:          s.server,
		FetchChecksums:  s.peerPort.Client().Checksums,
		State:           s.peerPort.Client().State,
		AfterCrash: func() scan.AfterCrash {
			since, ofPrimary := s.crashTracker.RecheckSince(s.gossip.View())
			return scan.AfterCrash{Since: since, PrimaryUnverified: ofPrimary}
		},
		LastCrash: s.crashes.LastCrash,
		Examined:  s.keeper.WakeUp,
		Failpoint: s.opts.Failpoint,
		Logger:    s.opts.Logger,
	})
	return err
}

// scanSettings returns the scanner's settings according to the current configuration.
func (s *Sidecar) scanSettings() scan.Settings {
	cfg := s.currentConfig()
	policy := s.policy()
	return scan.Settings{
		Interval:     cfg.Scan.Every,
		MaxRate:      int64(cfg.Scan.MaxRate),
		MaxLag:       cfg.Verify.MaxLag,
		StallTimeout: cfg.Verify.Stall,
		MaxRows:      cfg.Repair.MaxRows,
		AutoRepair:   !policy.ObserveOnly() && cfg.Policy.Mode == config.ModeHeal,
		Exclude:      cfg.Verify.Exclude,
	}
}

// Scan returns the progress and results of the comparison of this node's rows with the primary's.
func (d *daemon) Scan(context.Context) (model.ScanStatus, error) { return d.scanner.Status(), nil }

// BeginScan serves `resilver scan`, which compares this node's rows with the primary's. It starts a scan and returns
// its status. If req.Stop is set, it stops the running scan instead.
func (d *daemon) BeginScan(ctx context.Context, req admin.ScanRequest, by string) (model.ScanStatus, error) {
	if req.Stop {
		d.scanner.Stop()
		return d.scanner.Status(), nil
	}

	d.awaitCurrentDataID(ctx)
	err := d.scanner.Begin(ctx, req.Tables, req.RemoveExtra, by)
	if refusal, ok := errors.AsType[*scan.Refusal](err); ok {
		guard := model.Guard{
			ID:      "scan",
			Verdict: model.Fail,
			Reason:  refusal.Reason,
			Hint:    refusal.Hint,
		}
		return model.ScanStatus{}, admin.Refuse([]model.Guard{guard})
	}
	if err != nil {
		return model.ScanStatus{}, err
	}

	d.opts.Logger.Info("manual scan requested", "by", by, "tables", len(req.Tables), "remove_surplus", req.RemoveExtra)
	return d.scanner.Status(), nil
}

// awaitCurrentDataID waits briefly until s.historyLoss has the current data ID. That ID identifies the data that mysqld
// has now, and changes with each rebuild. The row scanner gets the ID from s.historyLoss, and stores its results under
// it. The results of a scan that began with the old ID would be discarded.
func (s *Sidecar) awaitCurrentDataID(ctx context.Context) {
	const pollInterval = 100 * time.Millisecond
	timeout := s.cfg.Probe.Interval + 2*time.Second // the data is identified once per probe interval
	_ = retry.Until(ctx, timeout, pollInterval, func() (bool, error) {
		last, err := s.recorder.LastSeen()
		return err != nil || last.DataID() == s.historyLoss.DataID(), err
	})
}
