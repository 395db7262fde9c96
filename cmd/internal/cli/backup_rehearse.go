package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/rehearsal"
	"resilver/healing/backup/restoredir"
	"resilver/healing/backup/store"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/admin"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// addRehearsalFlags adds the flags of `backup test --mysqld`, and returns the names of those that need it.
func addRehearsalFlags(c *cobra.Command, flags *restoreFlags) (dependent []string) {
	f := c.Flags()
	f.StringVar(&flags.mysqld, "mysqld", "", "rehearse an upgrade to this server binary")
	f.StringVar(&flags.to, "to", "", "with --mysqld: empty or new directory for the copy (default: beside the datadir)")
	f.StringVar(&flags.keys.File, "keyring", "", "with --mysqld: keyring or key file for encrypted tables (default: this node's)")
	addConfigFlag(c, &flags.configFile)
	return []string{"to", "keyring", "config"}
}

// rehearseUpgrade carries out `resilver backup test --mysqld`: the first restore of a restore test, into a directory.
func (a *app) rehearseUpgrade(c *cobra.Command, flags *restoreFlags) error {
	ctx := c.Context()
	if !c.Flags().Changed("config") {
		flags.configFile = cmp.Or(a.sidecarConfigFile(ctx), flags.configFile)
	}
	cfg, err := a.loadBackupConfig(c, &flags.backupSource, false)
	if err != nil {
		return err
	}
	plan, err := planRehearsal(ctx, cfg)
	if err != nil {
		return err
	}

	flags.until = &backup.Target{}
	r := &directoryRestore{app: a, flags: flags}
	r.host.Last, _ = mysqld.LoadLastSeen(cfg.StateDir) // the report says if it is unknown
	if flags.to == "" && r.host.Last.Datadir == "" {
		return &usageError{errors.New("this node's datadir is unknown: run the command as root on a data node, or name a directory for the copy with --to DIR")}
	}
	if r.owner, err = r.host.Owner(""); err != nil {
		return err
	}
	dir := cmp.Or(flags.to, filepath.Clean(r.host.Last.Datadir)+".upgrade-test")
	if r.target, err = restoredir.Open(dir, r.host.Last.Datadir); err != nil {
		return err
	}
	defer r.target.Close()
	if flags.to == "" { // Close would keep the directory if a killed run had created it
		defer func() { _ = syscall.Rmdir(dir) }()
	}

	// The copy may share its file system with the live server.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	space := datadir.SpaceMonitor{Dirs: []string{r.target.Path}, MinFree: cfg.Rebuild.MinFree.Of, Free: datadir.FreeSpace, Cancel: cancel}
	defer space.WatchInBackground(ctx)()

	report, err := r.rehearse(ctx, plan)
	if cause := context.Cause(ctx); errors.Is(cause, datadir.ErrNoSpace) {
		err = fmt.Errorf("%w; choose another directory with --to", cause)
	}
	return r.finishRehearsal(report, err)
}

// sidecarConfigFile returns the configuration file of the running sidecar, or "".
func (a *app) sidecarConfigFile(ctx context.Context) string {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	doctor, _ := client.Doctor(ctx)
	return doctor.Config
}

// planRehearsal chooses the best backup that this node's present server could restore, with the archive after it.
func planRehearsal(ctx context.Context, cfg *config.Config) (*backup.Recovery, error) {
	const needsBackup = "a rehearsal upgrades a backup: see docs/backups.md, and run `resilver backup --follow` on a replica"
	if backupPlaces(cfg.Backup) == "" {
		return nil, &usageError{errors.New("backup.store is not set, and " + needsBackup)}
	}
	backups, err := backupsOfCluster(ctx, cfg)
	if errors.Is(err, errNoBackup) { // its advice is a flag that this command lacks
		err = fmt.Errorf("%w in %s", errNoBackup, backupPlaces(cfg.Backup))
	}
	if err != nil {
		return nil, errors.Join(err, errors.New(needsBackup))
	}

	evidence := localEvidence(cfg, backups)
	best, _ := backup.Judge(backup.Catalog{Backups: backups}, evidence).Best()
	plan, err := (&backup.Test{Repository: best.Repository(), Evidence: evidence}).Plan(ctx, best)
	return plan, withDamagedArchiveHint(err)
}

// rehearse returns what it has found so far, also after an error. That is nil if it has not begun.
func (r *directoryRestore) rehearse(ctx context.Context, plan *backup.Recovery) (*rehearsal.Report, error) {
	b := plan.Backup.Backup
	newer, err := r.planServer(ctx, &b.Manifest)
	if err != nil {
		return nil, err
	}
	r.say("Rehearsing the upgrade from %s to %s in %s. No live server is changed.",
		serverVersionText(b.Flavor, b.ServerVersion), serverVersionText(newer.Flavor, newer.Version), r.target.Path)
	r.sayPlan(plan)

	run := rehearsal.New(&b.Manifest, newer, r.serverOfSameSeries(ctx, &b.Manifest), r.host.Last, r.say)
	if err := run.CheckOptions(ctx); err != nil {
		return nil, err
	}
	if release, err := plan.Hold(store.OutlastOutages(ctx)); err == nil {
		defer release()
	} else {
		r.warnf("the segments may expire during the rehearsal: %v", err)
	}

	return &run.Report, r.download(ctx, b, func(ctx context.Context, progress func(done, total int64)) error {
		return r.target.Try(ctx, b, r.owner, progress, func(datadir string, m *backup.Manifest) error {
			var replay rehearsal.ReplayFunc
			if plan.Timeline != nil {
				replay = func(ctx context.Context) (int, error) {
					replayed, err := r.applyArchive(ctx, plan, newer, datadir, m)
					if err != nil {
						return 0, replayError{withDamagedArchiveHint(err)}
					}
					return replayed.Transactions, nil
				}
			}
			err := run.CheckData(ctx, datadir, m, replay)
			if failure, ok := errors.AsType[*sandbox.ServerError](err); ok && failure.LacksKeyring() {
				return r.withServerHint(err, newer, m)
			}
			return err
		})
	})
}

// serverOfSameSeries returns this host's server for the backup, or nil if that would upgrade it.
func (r *directoryRestore) serverOfSameSeries(ctx context.Context, m *backup.Manifest) *sandbox.ServeOptions {
	server, err := r.planServerWith(ctx, m, "")
	if err != nil || series.Of(server.Version) != series.Of(m.ServerVersion) {
		return nil
	}
	return &server
}

// finishRehearsal prints the report, which may be nil. It returns an error unless the rehearsal has ended without a problem.
func (r *directoryRestore) finishRehearsal(report *rehearsal.Report, err error) error {
	if report == nil {
		return err
	}
	if err != nil {
		report.NotChecked = slices.Insert(report.NotChecked, 0, "the data, because the rehearsal has ended early")
	}

	if !r.wantsJSON() {
		r.printRehearsal(report)
	} else if err := r.printJSON(report); err != nil {
		return err
	}
	switch {
	case err != nil:
		return err
	case len(report.Problems) > 0:
		return fmt.Errorf("the rehearsal has found %s: fix each, and repeat the command", countOf(len(report.Problems), "problem"))
	}
	r.say("\nThe rehearsal has found no problem. The next steps are in docs/upgrade.md.")
	return nil
}

func (r *directoryRestore) printRehearsal(report *rehearsal.Report) {
	r.say("")
	if seconds := report.UpgradeSeconds; seconds != nil {
		r.say("The upgrade took %s. Expect each node to be out of service for that long, plus the installation and a restart.", secondsText(*seconds))
	}
	if report.Transactions != nil {
		r.say("Replayed: %s.", state.TransactionCount(int64(*report.Transactions)))
	}
	var counts []string
	for _, kind := range slices.Sorted(maps.Keys(report.Checked)) {
		counts = append(counts, countOf(report.Checked[kind], kind))
	}
	r.say("Checked: %s.", cmp.Or(strings.Join(counts, ", "), "nothing"))

	printFindings := func(title string, findings []rehearsal.Finding) {
		for _, f := range findings {
			r.say("\n%s: %s: %s\n  Fix: %s", title, strings.TrimSpace(f.Kind+" "+f.Name), f.Text, f.Fix)
		}
	}
	printFindings("PROBLEM", report.Problems)
	printFindings("Warning", report.Warnings)

	r.say("\nNot checked:")
	for _, what := range report.NotChecked {
		r.say("  - %s", what)
	}
}
