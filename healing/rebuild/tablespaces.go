package rebuild

import (
	"context"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/policy"
)

// donorTablespaces returns the paths of the donor's external tablespaces: those outside its datadir.
func donorTablespaces(facts policy.Facts, donor string) []string {
	for _, d := range facts.Donors {
		if d.Node == donor && d.State != nil {
			return d.State.Contents.ExternalTablespaces
		}
	}
	return nil
}

// localTablespaces returns the live server's external tablespaces, or the last known ones if it is unreachable.
func (r *Rebuild) localTablespaces(ctx context.Context) (paths []string, err error) {
	if obs := r.opts.Server.Observe(ctx); !obs.Reachable {
		last, err := r.opts.LastSeen()
		if err != nil {
			return nil, err
		}
		return last.KnownExternalTablespaces()
	}
	err = r.retryWhileUnavailable(ctx, policy.GuardRetryTimeout, func() error {
		paths, err = r.opts.Server.ExternalTablespaces(ctx)
		return err
	})
	return paths, err
}

// prepareTablespaceDirs journals the directories of this node's and the clone's external tablespaces, and creates
// those that only the clone needs.
func (r *Rebuild) prepareTablespaceDirs(ctx context.Context) error {
	local, err := r.localTablespaces(ctx)
	if err != nil || len(local)+len(r.journal.ExternalTablespaces) == 0 {
		return err
	}
	if err := swap.MakeTablespaceDirs(r.staging, r.journal.ExternalTablespaces); err != nil {
		return err
	}

	dirs, err := swap.AddTablespaceDirs(r.staging, r.journal.ManagedDirs, local, r.journal.ExternalTablespaces)
	if err != nil {
		return err
	}

	r.methodFacts.HasExternalTablespaces = len(r.journal.ExternalTablespaces) > 0
	return r.updateJournal(func(j *journal.Journal) { j.ManagedDirs = dirs })
}

// refreshTablespaces updates the journal's list of this node's tablespace files outside the datadir, because some may
// have been created or dropped since the list was made. It cancels the rebuild if one is in a directory that the swap
// does not cover, or if an unrelated file occupies the path of one of the clone's tablespaces.
func (r *Rebuild) refreshTablespaces(ctx context.Context) error {
	local, err := r.localTablespaces(ctx)
	if err != nil {
		return err
	}
	dirs, err := swap.ClaimTablespaces(r.journal.ManagedDirs, local, r.journal.ExternalTablespaces)
	if err != nil {
		return outcomef(errCancelled, "%w", err)
	}
	return r.updateJournal(func(j *journal.Journal) { j.ManagedDirs = dirs })
}

// tablespaceMounts returns bind mounts that make a temporary mysqld see a staging directory in place of each live
// tablespace directory outside the datadir. Only MySQL needs them, because only its clone method writes tablespaces to
// their original paths.
func (r *Rebuild) tablespaceMounts() (mounts []sandbox.BindMount) {
	if r.journal.Flavor != "mysql" || len(r.journal.ExternalTablespaces) == 0 {
		return nil
	}
	for _, dir := range r.journal.ManagedDirs {
		if dir.HasTablespaces {
			mounts = append(mounts, sandbox.BindMount{Target: dir.Dir.Path, Source: dir.IncomingDir("")})
		}
	}
	return mounts
}

// stageTablespaces prepares for the swap those of the clone's tablespaces that belong outside the datadir, and journals
// their final paths. tablespacePaths lists the ones that the clone's temporary mysqld has reported. The parameter links
// lists the ones that are still stored inside the clone's directory. stageTablespaces moves these out of it.
func (r *Rebuild) stageTablespaces(tablespacePaths []string, links []swap.TablespaceLink) error {
	for _, dir := range r.journal.ManagedDirs {
		if dir.HasTablespaces && r.journal.Flavor == "mysql" {
			if err := dir.AcceptStagedTablespaces(tablespacePaths); err != nil {
				return err
			}
		}
	}

	for _, link := range links {
		if err := link.StageTarget(r.journal.ManagedDirs, r.opts.MinFree); err != nil {
			return err
		}
		tablespacePaths = append(tablespacePaths, link.Target)
	}
	return r.updateJournal(func(j *journal.Journal) { j.ExternalTablespaces = tablespacePaths })
}
