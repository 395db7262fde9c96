package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/size"
	"resilver/healing/backup"
	"resilver/healing/backup/restoredir"
	"resilver/healing/backup/store"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/asuser"
)

// directoryRestore is one run of `resilver restore --to`.
type directoryRestore struct {
	*app
	flags    *restoreFlags
	host     restoredir.Host
	target   *restoredir.Target
	owner    asuser.Owner
	warnings []string // about the choice of the data
}

// restoreOutput is the JSON of `restore --to`. With --serve, it is printed once the server is ready.
type restoreOutput struct {
	ID        string       `json:"id"`
	Taken     state.Stamp  `json:"taken"`
	Directory string       `json:"directory"`
	Server    *serveOutput `json:"server"`

	PointInTime *restoredir.Replayed `json:"point_in_time,omitempty"`
	Upgrade     *restoredir.Upgrade  `json:"upgrade,omitempty"`
	// Faults are what is known against the backup.
	Faults model.BackupFaults `json:"faults,omitempty"`
	// Warnings say why the restore may have less than expected.
	Warnings []string `json:"warnings,omitempty"`
	// Incomplete and MemoryTables list the tables whose rows were not restored.
	Incomplete   *model.EngineTables `json:"incomplete,omitempty"`
	MemoryTables *model.EngineTables `json:"memory_tables,omitempty"`
}

func (r *directoryRestore) output(server *serveOutput) restoreOutput {
	m := r.target.Restored
	return restoreOutput{ID: m.ID, Taken: m.Taken, Directory: r.target.Path, Server: server, PointInTime: r.target.Replayed,
		Upgrade: r.target.Upgrade, Faults: r.target.Faults, Warnings: r.warnings, Incomplete: m.Incomplete, MemoryTables: m.MemoryTables}
}

// restoreToDirectory restores the backup that ref names, or the best if ref is empty.
func (a *app) restoreToDirectory(c *cobra.Command, ref string, flags *restoreFlags) error {
	ctx := c.Context()
	needsNoStore := strings.Contains(ref, "/") || ref == "." || restoredir.IsRestored(flags.to)
	cfg, err := a.loadBackupConfig(c, &flags.backupSource, needsNoStore)
	if err != nil {
		return err
	}

	r := &directoryRestore{app: a, flags: flags}
	if cfg.StateDir != "" {
		r.host.Last, _ = mysqld.LoadLastSeen(cfg.StateDir) // it provides only defaults
	}
	if r.owner, err = r.host.Owner(flags.user); err != nil {
		return &usageError{fmt.Errorf("--user: %w", err)}
	}
	if r.target, err = restoredir.Open(flags.to, r.host.Last.Datadir); err != nil {
		return err
	}
	defer r.target.Close()

	if r.target.Restored != nil {
		return r.serveAgain(ctx, ref)
	}
	if flags.until != nil {
		return r.restoreToTarget(ctx, cfg, ref)
	}
	b, err := r.choose(ctx, cfg, ref)
	if err != nil {
		return err
	}
	if flags.serve {
		return r.unpackAndServe(ctx, b)
	}

	if b.Encryption != nil && flags.keys.File != "" {
		if err := flags.keys.Check(&b.Manifest, ""); err != nil {
			return err
		}
	}
	if err := r.unpack(ctx, b, nil); err != nil {
		return err
	}
	return r.printUsage()
}

// say prints a line for the operator. With -o json it goes to stderr.
func (r *directoryRestore) say(format string, args ...any) {
	out := r.Stdout
	if r.wantsJSON() {
		out = r.Stderr
	}
	safeFprintf(out, format+"\n", args...)
}

// choose finds the backup, and says which it is.
func (r *directoryRestore) choose(ctx context.Context, cfg *config.Config, ref string) (*backup.Backup, error) {
	if ref != "" {
		b, err := backup.Find(ctx, cfg.Backup, ref)
		if err == nil {
			r.sayBackup("Backup", b.Judge(model.BackupEvidence{}))
		}
		return b, err
	}

	backups, err := backupsOfCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	restorable := backup.Judge(backup.Catalog{Backups: backups}, model.BackupEvidence{})
	best, _ := restorable.Best()
	if passedOver := restorable.PassedOver(best); passedOver != "" {
		r.sayBackup("Best backup", best, passedOver+"; to restore it anyway, give its ID")
	} else {
		r.sayBackup("Newest backup", best)
	}
	return best.Backup, nil
}

// sayBackup says which backup is restored, and what is known against it or the plan.
func (r *directoryRestore) sayBackup(title string, b backup.Judged, warnings ...string) {
	r.say("%s: %s", title, describeManifest(&b.Manifest))
	if !b.IsGood() {
		r.warnf("backup %s: %s", b.ID, b.Faults)
	}
	for _, warning := range warnings {
		r.warnf("%s", warning)
	}
	r.warnings = warnings
}

func describeManifest(m *backup.Manifest) string {
	return fmt.Sprintf("%s of cluster %s, taken %s (%s ago) on %s, %s, %s", m.ID, m.Cluster, takenText(m.Taken), takenAgoText(m.Taken),
		m.Node, serverVersionText(m.Flavor, m.ServerVersion), size.Text(m.Bytes))
}

// unpack restores the backup into the directory. replay may be nil.
func (r *directoryRestore) unpack(ctx context.Context, b *backup.Backup, replay restoredir.ReplayFunc) error {
	started := time.Now()
	err := r.download(ctx, b, func(ctx context.Context, progress func(done, total int64)) error {
		return r.target.Unpack(ctx, b, r.owner, progress, replay)
	})
	if err != nil {
		return err
	}
	r.say("Restored into %s in %s. All checksums match, and the files belong to %s.",
		r.target.Path, secondsText(time.Since(started).Seconds()), ownerName(r.owner))
	r.sayDoubtfulRows()
	return nil
}

// download makes the checks that need no download, and then calls unpack while the backup is held.
func (r *directoryRestore) download(ctx context.Context, b *backup.Backup, unpack func(context.Context, func(done, total int64)) error) error {
	ctx = store.OutlastOutages(ctx)
	if err := r.target.Prepare(b); err != nil {
		return err
	}
	if err := b.CheckReadable(ctx); err != nil {
		return withOtherBackupHint(err)
	}

	if warning := b.SettingsWarning(); warning != "" {
		r.warnf("%s", warning)
	}

	release, err := b.HoldWhileRestoring(ctx)
	switch {
	case err == nil:
		defer release()
	case errors.Is(err, backup.ErrNotFound) || ctx.Err() != nil:
		return err
	default:
		r.warnf("the backup may expire during the restore: %v", err)
	}

	r.say("Verifying and unpacking %s", b.Location())
	progress := r.newProgressLine()
	err = unpack(ctx, progress.showBytes)
	progress.end()
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted, and nothing was restored: repeat the command to start again")
	}
	if err != nil {
		_ = backup.RecordDamage(ctx, b, err) // the store may be read-only for this host
		return withOtherBackupHint(err)
	}
	return nil
}

// sayDoubtfulRows names the tables whose rows the restored directory lacks, or may have wrong.
func (r *directoryRestore) sayDoubtfulRows() {
	m := r.target.Restored
	if len(r.target.Faults) > 0 {
		r.say("WARNING: backup %s: %s", m.ID, r.target.Faults)
	}
	for _, line := range omittedRowsLines(m.Incomplete, m.MemoryTables) {
		r.say("%s", line)
	}
}

// omittedRowsLines describes the tables whose rows a backup lacks. Either list may be nil.
func omittedRowsLines(incomplete, memory *model.EngineTables) (lines []string) {
	if incomplete != nil {
		lines = append(lines, "WARNING: the backup is "+incomplete.IncompleteText())
	}
	if memory != nil {
		lines = append(lines, "Empty, as after a restart: "+memory.String()+". To have such rows in later backups, "+memory.Conversion())
	}
	return lines
}

func withOtherBackupHint(err error) error {
	if _, inReplay := errors.AsType[replayError](err); !inReplay && errors.Is(err, backup.ErrDamaged) {
		return fmt.Errorf("%w; nothing was restored: choose another from `resilver backup list`", err)
	}
	return err
}

func ownerName(owner asuser.Owner) string {
	uid := strconv.FormatUint(uint64(owner.UID), 10)
	if account, err := user.LookupId(uid); err == nil {
		return account.Username
	}
	return "uid " + uid
}

// sudoPrefix returns "sudo " if the operator has run this command with sudo, and so needs it for the printed ones too.
func (r *directoryRestore) sudoPrefix() string {
	if os.Geteuid() == 0 && r.getenv("SUDO_USER") != "" {
		return "sudo "
	}
	return ""
}

// serveCommand returns the command that serves the restored directory.
func (r *directoryRestore) serveCommand() string {
	words := []string{"resilver", "restore", "--to", r.target.Path, "--serve"}
	if r.flags.configFile != defaultConfig {
		words = append(words, "--config", r.flags.configFile)
	}
	for _, flag := range [][]string{{"--keyring", r.flags.keys.File}, {"--keyring-password-file", r.flags.keys.PasswordFile}, {"--mysqld", r.flags.mysqld}} {
		if flag[1] != "" {
			words = append(words, flag...)
		}
	}
	for _, option := range r.flags.mysqldOptions {
		words = append(words, "--mysqld-option="+option)
	}
	return r.sudoPrefix() + quote.Shell(words...)
}

// printUsage says what the operator can do with the restored directory.
func (r *directoryRestore) printUsage() error {
	m := r.target.Restored
	if r.wantsJSON() {
		return r.printJSON(r.output(nil))
	}

	r.say("\nTo read or dump the data, start a temporary server on it:\n  %s", r.serveCommand())
	if m.Encryption != nil && r.flags.keys.File == "" {
		r.say("The tables are encrypted. Unless this node's keys fit, %s.", restoredir.KeysHint(m))
	}
	r.say("The directory can also be the datadir of a %s server. It has the restored data's accounts and no replication source.",
		series.Name(m.Flavor, sandbox.VersionNumber(r.target.DataVersion(m))))
	r.say("Do not put it under a node of a running cluster, because resilver would rebuild that node.")
	return nil
}

// serveAgain serves a directory that holds a restored backup, unless the operator has asked for something else.
func (r *directoryRestore) serveAgain(ctx context.Context, ref string) error {
	m := r.target.Restored
	held, described := "backup "+m.ID, "backup "+describeManifest(m)
	if replayed := r.target.Replayed; replayed != nil {
		restoredTo := ", restored to " + replayedText(replayed)
		held, described = held+restoredTo, described+restoredTo
	}
	if !r.flags.serve || ref != "" && path.Base(absolute(ref)) != m.ID || r.flags.until != nil && !hasTarget(r.target.Replayed, *r.flags.until) {
		return fmt.Errorf("%s already holds %s, and resilver never restores over data: choose another directory with --to, or serve that backup with: %s",
			r.target.Path, held, r.serveCommand())
	}
	r.say("%s already holds %s", r.target.Path, described)
	r.sayDoubtfulRows()
	if err := r.target.CheckUnused(); err != nil {
		return err
	}

	present := r.target.Owner()
	if r.flags.user == "" && present.UID != 0 {
		r.owner = present
	}
	server, err := r.planServer(ctx, m)
	if err == nil && r.owner.UID != present.UID {
		err = r.target.GiveTo(ctx, r.owner)
	}
	if err != nil {
		return err
	}
	return r.serve(ctx, server)
}
