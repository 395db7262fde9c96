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

// buildScan builds what compares this node's rows with the primary's.
func (s *Sidecar) buildScan() (err error) {
	s.scanner, err = scan.New(scan.Options{
		Threads:       s.threads,
		LeaveSemiSync: s.leaveSemiSync,
		Node:          s.cfg.Node.Name, StateDir: s.cfg.StateDir, Settings: s.scanSettings, DataID: s.historyLoss.DataID, Idle: func() bool { return s.healer.Running() == nil },
		Datadir: s.datadir, StagingDir: s.cfg.Rebuild.StagingDir,
		LastObservation: s.lastObservation, MaxReportAge: s.maxReportAge(), Cluster: s.gossip, Leases: s.raft, Server: s.server, FetchChecksums: s.peerPort.Client().Checksums, State: s.peerPort.Client().State, AfterCrash: s.scanAfterCrash, Failpoint: s.opts.Failpoint, Logger: s.opts.Logger,
	})
	return err
}

func (s *Sidecar) scanSettings() scan.Settings {
	now, policy := s.currentConfig(), s.policy()
	return scan.Settings{Interval: now.Scan.Every, MaxRate: int64(now.Scan.MaxRate), MaxLag: now.Verify.MaxLag, StallTimeout: now.Verify.Stall,
		MaxRows: now.Repair.MaxRows, AutoRepair: !policy.ObserveOnly() && now.Policy.Mode == config.ModeHeal, Exclude: now.Verify.Exclude}
}

// Scan is how far this node's rows were compared with the primary's.
func (d *daemon) Scan(context.Context) (model.ScanStatus, error) { return d.scanner.Status(), nil }

// BeginScan has tables compared now.
func (d *daemon) BeginScan(ctx context.Context, r admin.ScanRequest, by string) (model.ScanStatus, error) {
	if r.Stop {
		d.scanner.Stop()
		return d.scanner.Status(), nil
	}
	d.awaitCurrentDataID(ctx)
	err := d.scanner.Begin(ctx, r.Tables, r.RemoveExtra, by)
	if no, refused := errors.AsType[*scan.Refusal](err); refused {
		return model.ScanStatus{}, admin.Refuse([]model.Guard{{ID: "scan", Verdict: model.Fail, Reason: no.Reason, Hint: no.Hint}})
	}
	if err != nil {
		return model.ScanStatus{}, err
	}
	d.opts.Logger.Info("manual scan requested", "by", by, "tables", len(r.Tables), "remove_surplus", r.RemoveExtra)
	return d.scanner.Status(), nil
}

// awaitCurrentDataID waits briefly until the data of a rebuild that has just finished is identified. The results of an
// earlier scan would be attributed to the old data, and discarded.
func (s *Sidecar) awaitCurrentDataID(ctx context.Context) {
	const pollInterval = 100 * time.Millisecond
	timeout := s.cfg.Probe.Interval + 2*time.Second // the data is identified once per probe interval
	_ = retry.Until(ctx, timeout, pollInterval, func() (bool, error) {
		last, err := s.recorder.LastSeen()
		return err != nil || last.DataID() == s.historyLoss.DataID(), err
	})
}
