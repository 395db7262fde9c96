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

// buildDoubts builds what notices data that are not the primary's though
// replication looks well.
func (s *Sidecar) buildDoubts() (err error) {
	fresh := s.fresh()
	if s.witness, err = historyloss.New(historyloss.Options{
		StateDir: s.cfg.StateDir, Node: s.cfg.Node.Name, Interval: s.cfg.Probe.Interval, Fresh: fresh, Policy: s.policy,
		Known: s.known, Server: s.server, Cluster: s.gossip, Leases: s.leases, Peers: s.port.Client(), Origin: s.port.Client().Origin, Logger: s.o.Logger,
	}); err != nil {
		return err
	}
	every := func() time.Duration { return s.now().Verify.Census }
	if s.strays, err = schemadiff.NewStrays(schemadiff.StraysOptions{
		Node: s.cfg.Node.Name, Every: every, Fresh: fresh, Data: s.witness.Data, Cluster: s.gossip, Seen: s.seen, Joins: func() string { return s.loop.State().Turn.Follows }, Find: s.healer.OnlyHere, Logger: s.o.Logger,
	}); err != nil {
		return err
	}
	s.census, err = schemadiff.New(schemadiff.Options{
		Node: s.cfg.Node.Name, Every: every, Fresh: fresh, Except: func() []string { return s.now().Verify.PrimaryOnly }, Data: s.witness.Data,
		Server: s.server, Cluster: s.gossip, Peers: s.port.Client(),
		Seen: s.seen, Logger: s.o.Logger,
	})
	return err
}

// doubts are why this node's data are not the primary's.
func (s *Sidecar) doubts() []state.Condition {
	doubts := append(s.incomplete(), found(s.strays.Doubt())...)
	own, crashed := s.crashes.Crash()
	primary := recovery.CrashedPrimary(s.gossip.View())
	if primary.ID == "" || crashed && !own.Verified {
		return doubts
	}
	// A difference that was found after the primary's crash does not count against a sound node: see state.CrashDispute.
	return slices.DeleteFunc(doubts, func(c state.Condition) bool { return c.Is(state.Differs) && c.Since.After(primary.Since.Time) })
}

// incomplete are why they may lack something that the primary has.
func (s *Sidecar) incomplete() []state.Condition {
	return found(s.witness.Doubt(), s.ofRepair(), s.census.Doubt(), s.scanner.Doubt())
}

func found(doubts ...*state.Condition) (out []state.Condition) {
	for _, d := range doubts {
		if d != nil {
			out = append(out, *d)
		}
	}
	return out
}

// ofRepair is what a repair of rows has left in doubt.
func (s *Sidecar) ofRepair() *state.Condition {
	dir := s.datadir()
	if dir == "" {
		return nil
	}
	return s.scanner.Unproven(dir)
}

// seen is the last look at this node's server. It is handed out before there is a loop.
func (s *Sidecar) seen() state.Observation { return s.loop.Seen() }

// datadir is that of the live server, empty before it was seen.
func (s *Sidecar) datadir() string {
	last, err := s.known.Last()
	if err != nil {
		return ""
	}
	return last.Datadir
}

// lacksData is why a replica may not have all that the primary has.
func (s *Sidecar) lacksData(ctx context.Context) (out []string) {
	for _, d := range s.incomplete() { // a sidecar of an older release learns it in no other way
		out = append(out, d.Detail())
	}
	forgives, err := s.server.Forgives(ctx)
	if err != nil {
		out = append(out, "cannot determine whether it skips replication errors: "+err.Error())
	}
	if forgives != "" {
		out = append(out, "its SQL thread skips errors, so it may lack rows: "+forgives)
	}
	return out
}
