package sidecar

import (
	"context"
	"slices"
	"time"

	"resilver/healing/rows/schemadiff"
	"resilver/healing/topology/historyloss"
	"resilver/healing/topology/recovery"
	"resilver/watchdog/state"
)

// buildDataChecks builds what notices data that are not the primary's though
// replication looks well.
func (s *Sidecar) buildDataChecks() (err error) {
	fresh := s.maxReportAge()
	if s.historyLoss, err = historyloss.New(historyloss.Options{
		StateDir: s.cfg.StateDir, Node: s.cfg.Node.Name, Interval: s.cfg.Probe.Interval, MaxReportAge: fresh, Policy: s.policy,
		LastSeen: s.recorder, Server: s.server, Cluster: s.gossip, Leases: s.raft, Peers: s.replicationPeers(), Origin: s.peerPort.Client().Origin, Logger: s.opts.Logger,
	}); err != nil {
		return err
	}
	every := func() time.Duration { return s.currentConfig().Verify.Census }
	if s.errantDetector, err = schemadiff.NewErrantDetector(schemadiff.ErrantDetectorOptions{
		Node: s.cfg.Node.Name, Interval: every, MaxReportAge: fresh, DataID: s.historyLoss.DataID, Cluster: s.gossip, LastObservation: s.lastObservation, RejoinTarget: func() string { return s.loop.State().Escalation.RepointTo }, Find: s.healer.FindErrant, Logger: s.opts.Logger,
	}); err != nil {
		return err
	}
	s.schemaChecker, err = schemadiff.New(schemadiff.Options{
		Node: s.cfg.Node.Name, Interval: every, MaxReportAge: fresh, PrimaryOnly: func() []string { return s.currentConfig().Verify.PrimaryOnly }, DataID: s.historyLoss.DataID,
		Server: s.server, Cluster: s.gossip, Peers: s.peerPort.Client(),
		LastObservation: s.lastObservation, Logger: s.opts.Logger,
	})
	return err
}

// dataConditions are why this node's data are not the primary's.
func (s *Sidecar) dataConditions() []state.Condition {
	doubts := append(s.missingDataConditions(), nonNilConditions(s.errantDetector.DataCondition())...)
	own, crashed := s.crashes.Crash()
	primary := recovery.CrashedPrimary(s.gossip.View())
	if primary.ID == "" || crashed && !own.Verified {
		return doubts
	}
	// A difference that was found after the primary's crash does not count against a sound node: see state.CrashDispute.
	return slices.DeleteFunc(doubts, func(c state.Condition) bool { return c.Is(state.ChecksumMismatch) && c.Since.After(primary.Since.Time) })
}

// missingDataConditions are why they may lack something that the primary has.
func (s *Sidecar) missingDataConditions() []state.Condition {
	return nonNilConditions(s.historyLoss.DataCondition(), s.repairCondition(), s.schemaChecker.DataCondition(), s.scanner.DataCondition())
}

func nonNilConditions(doubts ...*state.Condition) (out []state.Condition) {
	for _, d := range doubts {
		if d != nil {
			out = append(out, *d)
		}
	}
	return out
}

// repairCondition is what a repair of rows has left in doubt.
func (s *Sidecar) repairCondition() *state.Condition {
	dir := s.datadir()
	if dir == "" {
		return nil
	}
	return s.disk.repairs.Latest(func() *state.Condition { return s.scanner.UnverifiedRepairs(dir) })
}

// lastObservation is the last look at this node's server. It is handed out before there is a loop.
func (s *Sidecar) lastObservation() state.Observation { return s.loop.LastObservation() }

// datadir is that of the live server, empty before it was seen.
func (s *Sidecar) datadir() string {
	last, err := s.recorder.LastSeen()
	if err != nil {
		return ""
	}
	return last.Datadir
}

// missingDataReasons is why a replica may not have all that the primary has.
func (s *Sidecar) missingDataReasons(ctx context.Context) (out []string) {
	for _, d := range s.missingDataConditions() { // a sidecar of an older release learns it in no other way
		out = append(out, d.Detail())
	}
	forgives, err := s.server.SkipErrorsSetting(ctx)
	if err != nil {
		out = append(out, "cannot determine whether it skips replication errors: "+err.Error())
	}
	if forgives != "" {
		out = append(out, "its SQL thread skips errors, so it may lack rows: "+forgives)
	}
	return out
}
