package cli

import (
	"errors"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"resilver/healing/backup"
	"resilver/healing/backup/restoredir"
	"resilver/watchdog/admin"
)

const restoreHelp = `Verify a backup and unpack it into --to, a directory that is empty or new. The
backup is an ID from "resilver backup list" or the path of a backup's directory;
the default is this cluster's newest one with nothing against it. No sidecar or
cluster is needed, and the live server is not touched.

--time or --before makes it a point-in-time restore: a temporary mysqld applies
the binary log archive to the best backup that precedes the target.
"resilver backup transactions" finds the target. A time is in this host's zone
unless it names another: "2027-01-01 14:03:05", "14:03 UTC", "yesterday 14:03
Europe/Berlin", "10 minutes ago", "@1798811234", or "latest".

--serve then starts a temporary, read-only mysqld on the directory, and prints
the commands that read and dump from it. It runs until Ctrl-C. On a directory
that was restored earlier, it starts the server without downloading again.
A mysqld of a later release series than the backup's upgrades the data first.

--cluster takes the whole cluster back to the backup, and discards all later
data. Run it on a replica, which becomes the primary; the other nodes are then
rebuilt from it. It shows its plan and asks first. The cluster is not touched
until the backup has been unpacked and test-started. See docs/restore.md.`

// restoreFlags are the flags of `resilver restore`.
type restoreFlags struct {
	backupSource
	to            string
	until         *backup.Target // nil restores the backup as it is
	user          string
	serve         bool
	keys          restoredir.Keys
	mysqld        string
	mysqldOptions []string
}

func (a *app) restoreCommand() *cobra.Command {
	var flags restoreFlags
	var cluster, yes bool
	var req admin.RestoreRequest
	c := &cobra.Command{
		Use:     "restore [ID|PATH]",
		GroupID: "operations",
		Args:    cobra.MaximumNArgs(1),
		Short:   "Restore a backup into a directory, or take the whole cluster back to it",
		Example: "  resilver restore --to /var/tmp/restore --serve\n  resilver restore --to /var/tmp/restore --time '2027-01-01 14:03'\n" +
			"  resilver restore 20270101-020000-ABCDEF --cluster",
		Long: restoreHelp,
		RunE: func(c *cobra.Command, args []string) error {
			ref := ""
			if len(args) > 0 {
				ref = args[0]
			}
			target, err := parseTarget(c, "before", time.Now())
			switch {
			case err != nil:
				return err
			case cluster && ref == "" && target == nil:
				return &usageError{errors.New("--cluster needs the ID of a backup from `resilver backup list`, --time or --before; the newest backup may already contain the mistake")}
			case cluster:
				req.Backup = ref
				if req.Identity, err = readIdentity(flags.identity); err != nil {
					return err
				}
				return a.restoreCluster(c.Context(), req, target, yes)
			case yes || req.DryRun || len(req.Override) > 0:
				return &usageError{errors.New("--plan, --yes and --override need --cluster")}
			}
			flags.until = target
			if err := flags.checkForDirectory(); err != nil {
				return &usageError{err}
			}
			return a.restoreToDirectory(c, ref, &flags)
		},
	}

	flags.addFlags(c)
	f := c.Flags()
	f.StringVar(&flags.to, "to", "", "empty or new directory to restore into")
	f.StringVar(&flags.user, "user", "", "system user to own the data (default: mysqld's user, if run as root)")
	f.BoolVar(&flags.serve, "serve", false, "run a temporary read-only mysqld on the directory until Ctrl-C")
	f.StringVar(&flags.keys.File, "keyring", "", "MySQL keyring or MariaDB key file for encrypted tables (default: this node's)")
	f.StringVar(&flags.keys.PasswordFile, "keyring-password-file", "", "file with the password of MariaDB's key file")
	f.StringVar(&flags.mysqld, "mysqld", "", "server binary for --serve and the replay (default: this node's, or an installed one)")
	f.StringArrayVar(&flags.mysqldOptions, "mysqld-option", nil, "further option for that server, such as innodb_page_size=8192 (repeatable)")

	var directoryFlags []string
	f.VisitAll(func(flag *pflag.Flag) { directoryFlags = append(directoryFlags, flag.Name) })
	addIdentityFlag(c, &flags.identity)
	f.String("time", "", `restore the transactions committed before this time, such as "2027-01-01 14:03", or "latest" for all archived ones`)
	f.String("before", "", "restore the transactions that precede this GTID")
	f.BoolVar(&cluster, "cluster", false, "take the whole cluster back to the backup, with this replica as its primary")
	f.BoolVar(&req.DryRun, "plan", false, "with --cluster: show the plan without changing anything")
	f.BoolVar(&yes, "yes", false, "with --cluster: do not ask for confirmation")
	f.StringSliceVar(&req.Override, "override", nil, "with --cluster: ID of a safety check to ignore if it fails (repeatable)")
	for _, name := range directoryFlags {
		c.MarkFlagsMutuallyExclusive("cluster", name)
	}
	return c
}

// checkForDirectory fails unless the flags describe a restore into a directory.
func (f *restoreFlags) checkForDirectory() error {
	switch {
	case f.to == "":
		return errors.New("name an empty or new directory with --to DIR, or restore the whole cluster with --cluster")
	case !f.serve && f.until == nil && (f.mysqld != "" || len(f.mysqldOptions) > 0):
		return errors.New("--mysqld and --mysqld-option need --serve, --time or --before")
	case f.keys.PasswordFile != "" && f.keys.File == "":
		return errors.New("--keyring-password-file needs --keyring")
	}
	return nil
}
