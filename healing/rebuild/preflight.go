package rebuild

import (
	"context"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/layout"
	"resilver/healing/method"
	"resilver/healing/place"
	"resilver/healing/service"
	"resilver/watchdog"
	"resilver/watchdog/replica"
)

// preflight asks every guard once more, now that the lease is held and the
// donor reserved, and writes down what later steps must find unchanged.
func (r *Rebuild) preflight(ctx context.Context) error {
	if err := journal.KeepReserve(r.o.StateDir); err != nil {
		return err
	}
	r.survey.Forget()
	facts, err := r.guards(ctx, func(watchdog.Guard) bool { return true })
	if err == nil && r.mode().live() {
		err = r.stillBroken(facts.Self)
	}
	if err != nil {
		return err
	}
	r.facts = facts
	if r.place, err = datadir.PlaceFor(facts.Self.Datadir, r.o.StagingDir); err != nil {
		return err
	}
	err = r.note(func(j *journal.Journal) {
		j.Live, j.Was, j.Staging = r.place.Live.Ref, r.place.Live, r.o.StagingDir
		j.UUID, j.Primary = facts.Self.ServerUUID, r.ownRole().Primary
		j.Alone = j.Rejoin && len(facts.Self.Sources) == 0
	})
	if err == nil && r.j.Rewind != nil {
		return r.beforeRewind(ctx)
	}
	if err != nil || r.repairs { // which needs no more of all that
		return err
	}
	return r.beforeCopy(ctx)
}

// beforeCopy finds out how this server runs, and what a copy has to keep of it.
func (r *Rebuild) beforeCopy(ctx context.Context) error {
	if err := r.o.Leases.YieldLeadership(ctx); err != nil {
		return endf(errCancelled, "guard raft-leader: %w", err)
	}
	facts := r.facts
	if i := slices.IndexFunc(facts.Donors, func(d watchdog.DonorFacts) bool { return d.Node == r.j.Record.Donor }); i >= 0 && facts.Donors[i].State != nil {
		r.donor = facts.Donors[i].State.Observation
	}
	r.fitness = method.Facts{Flavor: facts.Self.Flavor, VersionNumber: facts.Self.VersionNumber}
	program, source, err := r.howItRuns(ctx, facts)
	if err != nil {
		return err
	}
	if err := r.readExtensions(ctx, facts.Down != nil); err != nil {
		return err
	}
	if source, err = r.nextSource(ctx, source); err != nil {
		return err
	}
	bare, err := place.IsPlaceholder(service.HomeOf(r.place.Live.Path, r.paths))
	if err != nil {
		return err
	}
	elsewhere, err := layout.Outside(r.place, r.paths, layout.ChannelOf(facts.Self))
	if err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.Scattered = scatteredAt(facts, j.Record.Donor) }); err != nil {
		return err
	}
	if err := r.comparable(ctx, source); err != nil {
		return err
	}
	if err := r.lookFirst(ctx); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) {
		j.Outside, j.Bare = elsewhere, bare
		j.Program, j.PIDFile, j.Source = program, r.paths["pid_file"], source
	})
}

// nextSource is what the replica is attached with, set being what it replicates with now.
func (r *Rebuild) nextSource(ctx context.Context, set replica.SourceConfig) (replica.SourceConfig, error) {
	r.set = set
	next := r.o.WithPassword(set)
	if r.j.Rejoin {
		var err error
		if next, err = r.o.NextSource(ctx, r.facts.Self, r.facts.Primary, r.o.Cluster.View()); err != nil {
			return next, endf(errCancelled, "guard source-account: %w", err)
		}
	}
	r.password = next.Password
	return next, nil
}

// howItRuns finds the server's paths, process, command line and source
// configuration; of a dead one it takes what was kept, and there is no process.
func (r *Rebuild) howItRuns(ctx context.Context, facts watchdog.Facts) (program service.Program, source replica.SourceConfig, err error) {
	if facts.Down != nil {
		last, err := r.o.Last()
		if err == nil && last.Source == nil {
			err = replica.ErrNotReplica
		}
		if err != nil {
			return program, source, err
		}
		r.paths = last.Paths
		return last.Program, *last.Source, nil
	}
	err = r.insist(ctx, guardPatience, func() error {
		var err error
		if r.paths, err = r.o.Server.Paths(ctx); err == nil {
			source, err = r.sourceNow(ctx, facts)
		}
		return err
	})
	if err != nil {
		return program, source, err
	}
	if r.process, err = r.o.Identify(ctx, facts.Self, r.paths["pid_file"], r.paths); err != nil {
		return program, source, err
	}
	program, err = r.process.Program()
	return program, source, err
}
