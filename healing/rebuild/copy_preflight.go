package rebuild

import (
	"context"
	"errors"
	"slices"

	"resilver/config/secret"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// preflight is the first step of a rebuild. It evaluates every safety check again, now that the lease is held and the
// donor is reserved. It then journals the server's datadir, identity and primary, which later steps must find
// unchanged. It cancels a rebuild that was meant to fix replication if replication has resumed.
func (r *Rebuild) preflight(ctx context.Context) error {
	if err := journal.ReserveSpace(r.opts.StateDir); err != nil {
		return err
	}

	r.checker.ResetLocalObjectsCache()
	if err := r.requireGuards(ctx, policy.AtPreflight, allFacts); err != nil {
		return err
	}
	facts := r.facts
	onlyIfBroken := r.kind().ChangesServer() && !r.continuesIfReplicating()
	if onlyIfBroken && facts.Down == nil && facts.Self.BothThreadsRunning() {
		return outcomef(errCancelled, policy.ReasonReplicationResumed)
	}

	if err := r.recordLiveServer(); err != nil {
		return err
	}

	switch {
	case r.journal.Flashback != nil:
		return r.recordServerConfig(ctx)
	case r.repairFirst:
		return nil // a row repair needs nothing else
	}
	return r.preflightClone(ctx)
}

// recordLiveServer journals the server's datadir, identity and primary.
func (r *Rebuild) recordLiveServer() (err error) {
	facts := r.facts
	r.staging, err = datadir.StagingAreaFor(facts.Self.Datadir, r.opts.StagingDir)
	if err != nil {
		return err
	}

	primary := r.localRole().Primary
	if primary == "" && facts.Primary != nil { // a probe has timed out since the safety checks passed
		primary = facts.Primary.Report.Node
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Live = r.staging.Live.Ref
		j.DatadirInfo = r.staging.Live
		j.StagingDir = r.opts.StagingDir
		j.UUID = facts.Self.ServerUUID
		j.Flavor = facts.Self.Flavor
		j.Primary = primary
		j.PrimarySince = r.primarySince()
		j.NoSource = j.Provision || (j.Rejoin && len(facts.Self.Sources) == 0)
		if r.discardsErrant() {
			j.OwnGTIDs = new(state.WrittenOn(facts.Self.Executed, j.UUID))
		}
	})
}

// preflightClone makes the preparations that only a rebuild by cloning needs. If this node is the Raft leader, it hands
// that role to another node. It records mysqld's configuration and its directories outside the datadir. It also checks
// that the clone can later be compared with the primary, and saves the primary's list of schema objects.
func (r *Rebuild) preflightClone(ctx context.Context) error {
	if err := r.opts.Leases.YieldLeadership(ctx); err != nil {
		return outcomef(errCancelled, "safety check raft-leader: %w", err)
	}

	facts := r.facts
	encrypted := facts.Primary != nil && len(facts.Primary.Contents.Encrypted) > 0
	i := slices.IndexFunc(facts.Donors, func(d policy.DonorFacts) bool { return d.Node == r.journal.Record.Donor })
	if i >= 0 && facts.Donors[i].State != nil {
		r.donor = facts.Donors[i].State.Observation
		encrypted = encrypted || len(facts.Donors[i].State.Contents.Encrypted) > 0
	}
	if err := r.recordLayout(ctx, encrypted); err != nil {
		return err
	}
	err := r.updateJournal(func(j *journal.Journal) { j.ExternalTablespaces = donorTablespaces(facts, j.Record.Donor) })
	if err != nil {
		return err
	}

	if err := r.checkComparable(ctx, r.journal.Source); err != nil {
		return err
	}
	return r.snapshotPrimarySchema(ctx)
}

// recordLayout records what new data needs in order to replace the live server's: mysqld's configuration, its keys if the
// data is encrypted, its plugins, and its directories outside the datadir.
func (r *Rebuild) recordLayout(ctx context.Context, encrypted bool) error {
	facts := r.facts
	r.methodFacts = method.Facts{Flavor: facts.Self.Flavor, VersionNumber: facts.Self.VersionNumber, Encrypted: encrypted}

	if err := r.recordServerConfig(ctx); err != nil {
		return err
	}
	if encrypted {
		if err := r.findKeys(ctx); err != nil {
			return err
		}
	}
	if err := r.readExtensions(ctx, facts.Down != nil); err != nil {
		return err
	}

	wiped, err := swap.IsPlaceholder(service.DataHomeDir(r.staging.Live.Path, r.journal.Paths))
	if err != nil {
		return err
	}
	externalDirs, err := layout.ExternalDirs(r.staging, r.journal.Paths, layout.ChannelOf(facts.Self))
	if err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.ManagedDirs = externalDirs
		j.Wiped = wiped
	})
}

// recordServerConfig journals the server's paths, command line and replication source. For a dead server it uses
// the state that was last saved.
func (r *Rebuild) recordServerConfig(ctx context.Context) error {
	var paths map[string]string
	var source mysql.SourceConfig
	err := r.retryWhileUnavailable(ctx, policy.GuardRetryTimeout, func() (err error) {
		paths, source, err = r.readServerConfig(ctx)
		return err
	})
	if err != nil {
		return err
	}

	var commandLine service.CommandLine
	if r.facts.Down != nil {
		last, _ := r.opts.LastSeen() // readServerConfig has just read it successfully
		commandLine = last.CommandLine
	} else {
		r.process, err = r.opts.Identify(ctx, r.facts.Self, paths["pid_file"], paths)
		if err != nil {
			return err
		}
		commandLine, err = r.process.CommandLine()
		if err != nil {
			return err
		}
	}

	err = r.updateJournal(func(j *journal.Journal) {
		j.Paths = paths
		j.CommandLine = commandLine
		j.PIDFile = paths["pid_file"]
		j.OldSource = source
		j.OldSource.Password = secret.Secret{} // match what a later process would read from disk
	})
	if err != nil || r.journal.Restore != nil { // a restored server has no source
		return err
	}
	return r.recordNextSource(ctx, source)
}

// recordNextSource journals the replication source that the rebuilt server will use, and keeps its password in
// r.password. Normally that is liveSource, the source of the live server. Two kinds of node get the primary and its
// replication account instead: a node that rejoins the cluster, and an empty server that gets its first clone
// (--provision).
func (r *Rebuild) recordNextSource(ctx context.Context, liveSource mysql.SourceConfig) error {
	next, err := r.withNewPrimaryAddress(r.opts.WithCredentials(liveSource))
	if err != nil {
		return err
	}
	if r.journal.Rejoin || r.journal.Provision {
		if next, err = r.opts.NextSource(ctx, r.facts.Self, r.facts.Primary, r.opts.Cluster.View()); err != nil {
			return outcomef(errCancelled, "safety check source-account: %w", err)
		}
	}
	r.password = next.Password
	return r.updateJournal(func(j *journal.Journal) {
		j.Source = next
		j.SamePassword = !liveSource.Password.IsZero() && liveSource.Password.Reveal() == next.Password.Reveal()
	})
}

// readServerConfig returns the server's path variables and replication source. For a dead server it returns those that
// were last saved. It fails if a server that had no source at preflight has one now.
func (r *Rebuild) readServerConfig(ctx context.Context) (paths map[string]string, source mysql.SourceConfig, err error) {
	if r.facts.Down != nil {
		last, err := r.opts.LastSeen()
		if err != nil {
			return nil, source, err
		}
		if last.Source == nil {
			return nil, source, mysql.ErrNotReplica
		}
		return last.Paths, *last.Source, nil
	}

	paths, err = r.opts.Server.PathVariables(ctx)
	if err != nil || r.journal.Restore != nil {
		return paths, source, err
	}

	source, err = r.opts.Server.SourceConfig(ctx)
	if r.journal.NoSource {
		if err == nil {
			return paths, source, errors.New("a replication source has been configured in the meantime")
		}
		if errors.Is(err, mysql.ErrNotReplica) {
			return paths, source, nil
		}
	}
	return paths, source, err
}

// readExtensions reads into r.extensions the node-specific rows of the mysql schema, such as installed plugins, so that
// they can be applied to the clone. If the parameter dead is true, mysqld is down, and the rows that were last saved
// are used. If reading fails, the clone keeps the donor's rows, and the log and history say so. The first clone of an
// empty server (--provision) always keeps the donor's rows, because the cloned accounts may need the donor's
// authentication plugins.
func (r *Rebuild) readExtensions(ctx context.Context, dead bool) error {
	if r.journal.Provision {
		return nil
	}

	var err error
	if dead {
		last, _ := r.opts.LastSeen() // readServerConfig has just read it successfully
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
