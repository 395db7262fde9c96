package rebuild

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"resilver/config/secret"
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
	err := r.ask(ctx, watchdog.UnderLease, allFacts)
	facts := r.facts
	if err == nil && !r.j.Record.Drill() && !r.wanted() && facts.Down == nil && facts.Self.BothRun() {
		err = endf(errCancelled, watchdog.RunsAgain)
	}
	if err != nil {
		return err
	}
	if r.place, err = datadir.PlaceFor(facts.Self.Datadir, r.o.StagingDir); err != nil {
		return err
	}
	err = r.note(func(j *journal.Journal) {
		j.Live, j.Was, j.Staging = r.place.Live.Ref, r.place.Live, r.o.StagingDir
		j.UUID, j.Flavor, j.Primary = facts.Self.ServerUUID, facts.Self.Flavor, r.ownRole().Primary
		j.Alone = j.Provision || j.Rejoin && len(facts.Self.Sources) == 0
	})
	if err == nil && r.j.Rewind != nil {
		return r.howItRuns(ctx)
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
	if err := r.howItRuns(ctx); err != nil {
		return err
	}
	if err := r.readExtensions(ctx, facts.Down != nil); err != nil {
		return err
	}
	bare, err := place.IsPlaceholder(service.HomeOf(r.place.Live.Path, r.j.Paths))
	if err != nil {
		return err
	}
	elsewhere, err := layout.Outside(r.place, r.j.Paths, layout.ChannelOf(facts.Self))
	if err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.Scattered = scatteredAt(facts, j.Record.Donor) }); err != nil {
		return err
	}
	if err := r.comparable(ctx, r.j.Source); err != nil {
		return err
	}
	if err := r.lookFirst(ctx); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.Outside, j.Bare = elsewhere, bare })
}

// nextSource notes what the replica is attached with: the primary and its account where it does not
// follow that yet, else what it replicates with now.
func (r *Rebuild) nextSource(ctx context.Context, now replica.SourceConfig) error {
	next := r.o.WithPassword(now)
	if r.j.Rejoin || r.j.Provision {
		var err error
		if next, err = r.o.NextSource(ctx, r.facts.Self, r.facts.Primary, r.o.Cluster.View()); err != nil {
			return endf(errCancelled, "guard source-account: %w", err)
		}
	}
	r.password = next.Password
	return r.note(func(j *journal.Journal) {
		j.Source, j.SamePassword = next, !now.Password.IsZero() && now.Password.Reveal() == next.Password.Reveal()
	})
}

// howItRuns notes the server's paths, command line and source configuration; of a dead one it takes
// what was kept.
func (r *Rebuild) howItRuns(ctx context.Context) error {
	var program service.Program
	var paths map[string]string
	var source replica.SourceConfig
	err := r.insist(ctx, watchdog.Patience, func() (err error) {
		paths, source, err = r.configured(ctx)
		return err
	})
	if err == nil && r.facts.Down != nil {
		last, _ := r.o.Last() // it was read a moment ago
		program = last.Program
	} else if err == nil {
		if r.process, err = r.o.Identify(ctx, r.facts.Self, paths["pid_file"], paths); err == nil {
			program, err = r.process.Program()
		}
	}
	if err == nil {
		err = r.note(func(j *journal.Journal) {
			j.Paths, j.Program, j.PIDFile, j.Follows = paths, program, paths["pid_file"], source
			j.Follows.Password = secret.Secret{} // as a later process reads it
		})
	}
	if err != nil {
		return err
	}
	return r.nextSource(ctx, source)
}

// configured are the server's paths and its source, unless it is to have none.
func (r *Rebuild) configured(ctx context.Context) (paths map[string]string, source replica.SourceConfig, err error) {
	if r.facts.Down != nil {
		last, err := r.o.Last()
		if err != nil || last.Source == nil {
			return nil, source, cmp.Or(err, replica.ErrNotReplica)
		}
		return last.Paths, *last.Source, nil
	}
	if paths, err = r.o.Server.Paths(ctx); err != nil {
		return nil, source, err
	}
	source, err = r.o.Server.SourceConfig(ctx)
	switch {
	case !r.j.Alone:
	case err == nil:
		err = errors.New("it has a source now")
	case errors.Is(err, replica.ErrNotReplica):
		err = nil
	}
	return paths, source, err
}
