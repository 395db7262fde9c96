package rebuild

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/config/secret"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
)

// preflight asks every guard once more, now that the lease is held and the
// donor reserved, and writes down what later steps must find unchanged.
func (r *Rebuild) preflight(ctx context.Context) error {
	if err := journal.ReserveSpace(r.opts.StateDir); err != nil {
		return err
	}
	r.checker.ResetCache()
	err := r.requireGuards(ctx, policy.AtPreflight, allFacts)
	facts := r.facts
	if err == nil && !r.journal.Record.IsDrill() && !r.forced() && facts.Down == nil && facts.Self.BothThreadsRunning() {
		err = outcomef(errCancelled, policy.ReasonReplicationResumed)
	}
	if err != nil {
		return err
	}
	if r.staging, err = datadir.StagingAreaFor(facts.Self.Datadir, r.opts.StagingDir); err != nil {
		return err
	}
	err = r.updateJournal(func(j *journal.Journal) {
		j.Live, j.DatadirInfo, j.StagingDir = r.staging.Live.Ref, r.staging.Live, r.opts.StagingDir
		j.UUID, j.Flavor, j.Primary = facts.Self.ServerUUID, facts.Self.Flavor, r.localRole().Primary
		j.NoSource = j.Provision || j.Rejoin && len(facts.Self.Sources) == 0
	})
	if err == nil && r.journal.Flashback != nil {
		return r.recordServerConfig(ctx)
	}
	if err != nil || r.repairFirst { // which needs no more of all that
		return err
	}
	return r.inspectForCopy(ctx)
}

// inspectForCopy finds out how this server runs, and what a copy has to keep of it.
func (r *Rebuild) inspectForCopy(ctx context.Context) error {
	if err := r.opts.Leases.YieldLeadership(ctx); err != nil {
		return outcomef(errCancelled, "safety check raft-leader: %w", err)
	}
	facts := r.facts
	if i := slices.IndexFunc(facts.Donors, func(d policy.DonorFacts) bool { return d.Node == r.journal.Record.Donor }); i >= 0 && facts.Donors[i].State != nil {
		r.donor = facts.Donors[i].State.Observation
	}
	r.methodFacts = method.Facts{Flavor: facts.Self.Flavor, VersionNumber: facts.Self.VersionNumber}
	if err := r.recordServerConfig(ctx); err != nil {
		return err
	}
	if err := r.readExtensions(ctx, facts.Down != nil); err != nil {
		return err
	}
	bare, err := swap.IsPlaceholder(service.DataHomeDir(r.staging.Live.Path, r.journal.Paths))
	if err != nil {
		return err
	}
	elsewhere, err := layout.ExternalDirs(r.staging, r.journal.Paths, layout.ChannelOf(facts.Self))
	if err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) { j.ExternalTablespaces = donorTablespaces(facts, j.Record.Donor) }); err != nil {
		return err
	}
	if err := r.checkComparable(ctx, r.journal.Source); err != nil {
		return err
	}
	if err := r.snapshotPrimarySchema(ctx); err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) { j.ExternalDirs, j.Wiped = elsewhere, bare })
}

// recordNextSource notes what the replica is attached with: the primary and its account where it does not
// follow that yet, else what it replicates with now.
func (r *Rebuild) recordNextSource(ctx context.Context, now mysql.SourceConfig) error {
	next := r.opts.WithPassword(now)
	if r.journal.Rejoin || r.journal.Provision {
		var err error
		if next, err = r.opts.NextSource(ctx, r.facts.Self, r.facts.Primary, r.opts.Cluster.View()); err != nil {
			return outcomef(errCancelled, "safety check source-account: %w", err)
		}
	}
	r.password = next.Password
	return r.updateJournal(func(j *journal.Journal) {
		j.Source, j.SamePassword = next, !now.Password.IsZero() && now.Password.Reveal() == next.Password.Reveal()
	})
}

// recordServerConfig notes the server's paths, command line and source configuration; of a dead one it takes
// what was kept.
func (r *Rebuild) recordServerConfig(ctx context.Context) error {
	var program service.CommandLine
	var paths map[string]string
	var source mysql.SourceConfig
	err := r.retryWhileUnavailable(ctx, policy.GuardRetryTimeout, func() (err error) {
		paths, source, err = r.readServerConfig(ctx)
		return err
	})
	if err == nil && r.facts.Down != nil {
		last, _ := r.opts.LastSeen() // it was read a moment ago
		program = last.CommandLine
	} else if err == nil {
		if r.process, err = r.opts.Identify(ctx, r.facts.Self, paths["pid_file"], paths); err == nil {
			program, err = r.process.CommandLine()
		}
	}
	if err == nil {
		err = r.updateJournal(func(j *journal.Journal) {
			j.Paths, j.CommandLine, j.PIDFile, j.OldSource = paths, program, paths["pid_file"], source
			j.OldSource.Password = secret.Secret{} // as a later process reads it
		})
	}
	if err != nil {
		return err
	}
	return r.recordNextSource(ctx, source)
}

// readServerConfig are the server's paths and its source, unless it is to have none.
func (r *Rebuild) readServerConfig(ctx context.Context) (paths map[string]string, source mysql.SourceConfig, err error) {
	if r.facts.Down != nil {
		last, err := r.opts.LastSeen()
		if err != nil || last.Source == nil {
			return nil, source, cmp.Or(err, mysql.ErrNotReplica)
		}
		return last.Paths, *last.Source, nil
	}
	if paths, err = r.opts.Server.Paths(ctx); err != nil {
		return nil, source, err
	}
	source, err = r.opts.Server.SourceConfig(ctx)
	switch {
	case !r.journal.NoSource:
	case err == nil:
		err = errors.New("a replication source has been configured in the meantime")
	case errors.Is(err, mysql.ErrNotReplica):
		err = nil
	}
	return paths, source, err
}

// readExtensions reads what schema mysql says of this node alone: of a dead server what
// was kept. Nothing depends on it: where it is not known the copy has the donor's,
// and log and history say so. An empty server has nothing of its own: the accounts
// that it gets may log in by plugins which the donor has.
func (r *Rebuild) readExtensions(ctx context.Context, dead bool) error {
	if r.journal.Provision {
		return nil
	}
	var err error
	if dead {
		last, _ := r.opts.LastSeen() // it was read a moment ago
		r.extensions, err = last.KnownExtensions()
	} else {
		r.extensions, err = r.opts.Server.Extensions(ctx)
	}
	if err == nil {
		return nil
	}
	r.log.Warn("cannot read this node's local entries in the mysql schema, such as plugins; the clone keeps the donor's", "error", err)
	return r.updateJournal(func(j *journal.Journal) {
		j.Record.Extensions = &model.Extensions{Replaced: "plugins: " + err.Error()}
	})
}

// extensionsSummary is what the copy was given of it, for history.
func (r *Rebuild) extensionsSummary(out sandbox.TestStartResult) *model.Extensions {
	if len(out.Kept) == 0 && len(out.Foreign) == 0 {
		return r.journal.Record.Extensions
	}
	own := &model.Extensions{Kept: out.Kept}
	if len(out.Foreign) > 0 {
		own.Replaced = strings.Join(out.Foreign, ", ") + ": could not apply the entries of " + r.opts.Node + " to the clone"
		r.log.Warn("the clone keeps the donor's entries in some tables of the mysql schema", "tables", out.Foreign)
	}
	return own
}

// donorTablespaces are the donor's.
func donorTablespaces(facts policy.Facts, donor string) []string {
	for _, d := range facts.Donors {
		if d.Node == donor && d.State != nil {
			return d.State.Contents.ExternalTablespaces
		}
	}
	return nil
}

// prepareTablespaceDirs finds the directories of this node's tablespaces, and makes those
// that only the copy's need.
func (r *Rebuild) prepareTablespaceDirs(ctx context.Context) error {
	own, err := r.localTablespaces(ctx)
	if err != nil || len(own)+len(r.journal.ExternalTablespaces) == 0 {
		return err
	}
	if err := swap.MakeDirs(r.staging, r.journal.ExternalTablespaces); err != nil {
		return err
	}
	all, err := swap.AddTablespaceDirs(r.staging, r.journal.ExternalDirs, own, r.journal.ExternalTablespaces)
	if err != nil {
		return err
	}
	r.methodFacts.HasExternalTablespaces = len(r.journal.ExternalTablespaces) > 0
	return r.updateJournal(func(j *journal.Journal) { j.ExternalDirs = all })
}

// localTablespaces are the live server's tablespaces, or those that a dead one had.
func (r *Rebuild) localTablespaces(ctx context.Context) (own []string, err error) {
	if obs := r.opts.Server.Observe(ctx); !obs.Reachable {
		last, err := r.opts.LastSeen()
		if err != nil {
			return nil, err
		}
		return last.KnownExternalTablespaces()
	}
	err = r.retryWhileUnavailable(ctx, policy.GuardRetryTimeout, func() error {
		own, err = r.opts.Server.ExternalTablespaces(ctx)
		return err
	})
	return own, err
}

// claimTablespaces notes once more what is this node's and what must be free for the
// copy's: tablespaces come and go.
func (r *Rebuild) claimTablespaces(ctx context.Context) error {
	own, err := r.localTablespaces(ctx)
	if err != nil {
		return err
	}
	all, err := swap.ClaimTablespaces(r.journal.ExternalDirs, own, r.journal.ExternalTablespaces)
	if err != nil {
		return outcomef(errCancelled, "%w", err)
	}
	return r.updateJournal(func(j *journal.Journal) { j.ExternalDirs = all })
}

// tablespaceMounts are what private servers find in the place of the directories of
// tablespaces; a method that does not put them there itself wants none.
func (r *Rebuild) tablespaceMounts() (out []sandbox.BindMount) {
	if r.journal.Flavor != "mysql" || len(r.journal.ExternalTablespaces) == 0 {
		return nil
	}
	for _, p := range r.journal.ExternalDirs {
		if p.HasTablespaces {
			out = append(out, sandbox.BindMount{Target: p.Dir.Path, Source: p.IncomingDir("")})
		}
	}
	return out
}

// stageTablespaces takes what the copy has at paths of its own for those of the
// journal: found are what the rehearsed server named, and links those of a flat
// copy.
func (r *Rebuild) stageTablespaces(found []string, links []swap.TablespaceLink) error {
	for _, p := range r.journal.ExternalDirs {
		if p.HasTablespaces && r.journal.Flavor == "mysql" {
			if err := p.Adopt(found); err != nil {
				return err
			}
		}
	}
	for _, l := range links {
		if err := l.StageTarget(r.journal.ExternalDirs, r.opts.MinFree); err != nil {
			return err
		}
		found = append(found, l.Target)
	}
	return r.updateJournal(func(j *journal.Journal) { j.ExternalTablespaces = found })
}
