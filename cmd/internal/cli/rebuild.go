package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (a *app) rebuildCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.newCloneCommand("rebuild", "Rebuild this replica from a clone of a healthy node", &req, (*admin.Client).Rebuild)
	c.Flags().BoolVar(&req.WipeFirst, "wipe-first", false,
		"delete this node's data before cloning, if the disk has no space for both")
	c.Flags().BoolVar(&req.Provision, "provision", false, "turn this node's empty server into a new replica")
	c.MarkFlagsMutuallyExclusive("wipe-first", "provision")
	c.Long = rebuildHelp
	return c
}

func (a *app) rejoinCommand() *cobra.Command {
	c := a.newOperationCommand("rejoin", "Rejoin this node as a replica of the current primary after a failover",
		new(admin.RebuildRequest), (*admin.Client).Rejoin)
	c.Long = rejoinHelp
	return c
}

// drillCommand returns the command `resilver drill`. A drill is a test rebuild: it clones a donor and validates the
// clone, but does not touch the live server.
func (a *app) drillCommand() *cobra.Command {
	c := a.newCloneCommand("drill", "Test a rebuild of this replica without changing its data",
		new(admin.RebuildRequest), (*admin.Client).Drill)
	c.Long = drillHelp
	return c
}

// backupCommand returns the command `resilver backup`. It clones a donor, validates the clone with a temporary mysqld,
// and keeps the clone as a backup.
func (a *app) backupCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.newCloneCommand("backup", "Save a tested clone of a healthy node as a backup", &req, (*admin.Client).Backup)
	c.Long = backupHelp
	c.Flags().StringVar(&req.To, "to", "", "save uncompressed in this directory instead of backup.store; must be in or below one of backup.dirs")
	c.AddCommand(a.backupTestCommand())
	c.AddCommand(a.backupListCommand())
	c.AddCommand(a.backupTransactionsCommand())
	c.AddCommand(a.backupUndoCommand())
	return c
}

const backupTestHelp = `Test backup.store on this replica: restore the newest backup and the oldest of
the window, each with the binary log archive, test-start and delete the results,
and verify the checksums of everything else. No server is changed. The test needs
disk space for a second copy of the data, and the keys if the backups are
encrypted. A backup or segment that fails no longer counts as restorable.

The test is cancelled if a node needs a rebuild or a backup is due. The status
shows the last result. Set backup.test_schedule to run tests on a schedule.

--mysqld rehearses an upgrade to a newer server's binary instead. It checks this
node's options, upgrades a copy of the newest backup, replays the archive, reads
every table, and loads every view, routine, trigger and event. It then reports
all problems with their fixes, and deletes the copy. It runs in the foreground
on any data node, and counts nothing against the backup. See docs/upgrade.md.`

// backupTestCommand returns the command `resilver backup test`.
func (a *app) backupTestCommand() *cobra.Command {
	var req admin.RebuildRequest
	var flags restoreFlags
	c := a.newOperationCommand("test", "Test a restore from the backup store and the binary log archive", &req, (*admin.Client).TestRestore)
	addIdentityFlag(c, &flags.identity)
	rehearsalFlags := addRehearsalFlags(c, &flags)
	c.MarkFlagsMutuallyExclusive("mysqld", "override")

	startTest := c.RunE
	c.RunE = func(c *cobra.Command, args []string) (err error) {
		switch {
		case flags.mysqld != "":
			return a.rehearseUpgrade(c, &flags)
		case c.Flags().Changed("mysqld"), slices.ContainsFunc(rehearsalFlags, c.Flags().Changed):
			return &usageError{errors.New("a rehearsal, and so --to, --keyring and --config, needs the new server's binary: add --mysqld PATH")}
		}
		if req.Identity, err = readIdentity(flags.identity); err != nil {
			return err
		}
		return startTest(c, args)
	}
	c.Example = "  resilver backup test --follow\n  resilver backup test --mysqld /opt/mariadb-11.8/usr/sbin/mariadbd"
	c.GroupID = ""
	c.Long = backupTestHelp
	return c
}

func (a *app) rollbackCommand() *cobra.Command {
	c := a.newOperationCommand("rollback", "Restore the datadir that this node had before its last rebuild",
		new(admin.RebuildRequest), (*admin.Client).Rollback)
	c.Long = rollbackHelp
	return c
}

// rebuildFunc is the method of admin.Client that starts a rebuild, rejoin, drill, backup or rollback.
type rebuildFunc func(*admin.Client, context.Context, admin.RebuildRequest) (admin.RebuildResponse, error)

// newCloneCommand returns a command that starts an operation that clones a donor. It has the flags --override and
// --follow of [app.newOperationCommand], and --from and --method to choose the donor and the cloning method.
func (a *app) newCloneCommand(name, short string, req *admin.RebuildRequest, start rebuildFunc) *cobra.Command {
	c := a.newOperationCommand(name, short, req, start)
	c.Flags().StringVar(&req.From, "from", "", "donor node to clone from")
	c.Flags().StringVar(&req.Method, "method", "", "cloning method, such as clone")
	return c
}

// newOperationCommand returns a command that starts an operation on this node, with the flags --override and --follow.
func (a *app) newOperationCommand(name, short string, req *admin.RebuildRequest, start rebuildFunc) *cobra.Command {
	var follow bool
	c := &cobra.Command{
		Use:     name,
		GroupID: "operations",
		Args:    cobra.NoArgs,
		Short:   short,
		RunE:    func(c *cobra.Command, _ []string) error { return a.runOperation(c, start, *req, follow) },
	}

	c.Flags().StringSliceVar(&req.Override, "override", nil, "ID of a safety check to ignore if it fails (repeatable)")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "show progress and wait for the result, which sets the exit code")
	return c
}

// runOperation starts an operation on this node by calling start: a rebuild, a test rebuild, a backup, a rollback, or a
// rejoin as a replica after a failover. If the parameter follow is true, it prints the progress, and returns an error
// unless the operation succeeds.
func (a *app) runOperation(c *cobra.Command, start rebuildFunc, req admin.RebuildRequest, follow bool) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(c.Context(), planTimeout)
	defer cancel()

	command := strings.TrimPrefix(c.CommandPath(), c.Root().Name()+" ")
	started, err := start(client, ctx, req)
	if err != nil {
		return a.reportRefusal(command, err)
	}

	onlyRepointed := started.ID == "" // a rejoin only had to change the replication source, and has finished
	if a.wantsJSON() {
		if !follow || onlyRepointed {
			return a.printJSON(started)
		}
		return a.followOperation(c.Context(), client, started)
	}

	if onlyRepointed {
		a.printf("this node now replicates from %s\n", started.Donor)
		return nil
	}
	a.printOperationStarted(command, started)
	if follow {
		return a.followOperation(c.Context(), client, started)
	}
	if c.Name() == "rejoin" {
		printArchiveHint(a.Stdout, started.ID)
	}
	return nil
}

func (a *app) printOperationStarted(command string, started admin.RebuildResponse) {
	switch {
	case started.Method == model.MethodFlashback:
		a.printf("%s %s started (lease token %d): archiving and rolling back errant transactions, then replicating from %s\n",
			command, started.ID, started.Token, started.Donor)
	case started.UsesPendingCopy:
		a.printf("%s %s resumed (lease token %d): swapping in the existing clone from %s\n",
			command, started.ID, started.Token, started.Donor)
	case command == "backup test":
		a.printf("restore test %s started (lease token %d): restoring from backup.store, the newest backup first\n", started.ID, started.Token)
	case started.Donor == "":
		a.printf("%s %s started (lease token %d): restoring the datadir from before the last rebuild\n",
			command, started.ID, started.Token)
	default:
		a.printf("%s %s started (lease token %d): cloning from %s, method %s\n",
			command, started.ID, started.Token, started.Donor, orDash(started.Method))
	}
}

// followOperation prints an operation's progress until it finishes, and returns an error unless it has succeeded. With
// -o json, it prints only the final history entry.
func (a *app) followOperation(ctx context.Context, client *admin.Client, started admin.RebuildResponse) error {
	out := a.Stdout
	if a.wantsJSON() {
		out = io.Discard
	}
	record, err := followRebuild(ctx, client, out, started)
	if err != nil {
		return err
	}

	printArchive(out, record)
	if a.wantsJSON() {
		if err := a.showHistoryEntry(ctx, client, record.ID); err != nil {
			return err
		}
	}
	return outcomeError(record)
}

// reportRefusal handles the error of a request to start an operation. If safety checks have refused the request, it
// prints them and returns a one-line error that names them. It returns any other error unchanged.
func (a *app) reportRefusal(operation string, err error) error {
	refusal := toAdminError(err)
	if refusal.Code != admin.CodeRefused {
		return err
	}

	if a.wantsJSON() {
		if err := a.printJSON(refusal); err != nil {
			return err
		}
	} else {
		printFailedGuards(a.Stdout, refusal.Guards)
	}

	var guardIDs []string
	for _, guard := range refusal.Guards {
		guardIDs = append(guardIDs, guard.ID)
	}
	message := fmt.Sprintf("%s refused by %s", operation, strings.Join(guardIDs, ", "))

	// The reasons of several checks do not fit on one line, and have been printed above.
	if len(refusal.Guards) == 1 && refusal.Guards[0].Reason != "" {
		message += ": " + refusal.Guards[0].Reason
	}
	return &admin.Error{Code: refusal.Code, Message: message, Guards: refusal.Guards}
}

// outcomeError returns nil if the operation in a history entry has succeeded, and otherwise an error that describes its
// outcome. Three outcomes count as success: Healed, Passed (for a test rebuild or a backup), and RolledBack if the
// operator asked for the rollback.
func outcomeError(record model.Record) error {
	rollbackSucceeded := record.IsRollback() && record.Outcome == model.RolledBack
	if record.Outcome == model.Healed || record.Outcome == model.Passed || rollbackSucceeded {
		return nil
	}

	reason := cmp.Or(record.Error, "no reason is recorded")
	if record.CopyPending {
		return fmt.Errorf("rebuild %s of %s: %s; see `resilver plan`", record.ID, record.Node, reason)
	}
	return fmt.Errorf("%s %s of %s ended with outcome %s: %s; see `resilver history %s`",
		record.Kind().Command(), record.ID, record.Node, record.Outcome, reason, record.ID)
}

func (a *app) cancelCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "cancel",
		GroupID: "operations",
		Args:    cobra.NoArgs,
		Short:   "Cancel this node's restart, backup, restore test, waiting clone or rebuild before the swap, or a restore",
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).Cancel, cancelText)
		},
	}
}

// cancelText returns the output of `resilver cancel`: whether it has cancelled a rebuild, a restart of mysqld, or
// nothing.
func cancelText(response admin.CancelResponse) string {
	if response.InProgress != nil && !*response.InProgress { // an older sidecar leaves InProgress nil
		return "nothing to cancel: no rebuild of this node is in progress"
	}
	if response.Restore {
		return "the restore is aborted; the cluster keeps its primary and its data"
	}
	if response.Restart {
		return "the restart of this node is cancelled; if mysqld is already being stopped, it is still started again"
	}
	return "the rebuild of this node is cancelled; run `" + quote.Shell(strings.Fields("resilver history "+response.ID)...) + "` for details"
}

// printArchiveHint prints how to find the archive of errant transactions that a running `resilver rejoin` may create.
// It is for an operator who has not used --follow. It cannot print the archive's path, which is unknown until the
// archive is written.
func printArchiveHint(w io.Writer, id string) {
	safeFprintf(w, "Any errant transactions are archived, but not applied to the primary.\n")
	safeFprintf(w, "When the rejoin has finished, run `resilver history %s` to find the archive, then review it and replay it on the primary.\n",
		quote.Shell(id))
}

// printArchive prints where a successful rejoin or rebuild has archived errant transactions, and how to replay them. It
// prints nothing if the operation failed or archived none.
func printArchive(w io.Writer, r model.Record) {
	archive := r.Archive
	if archive == nil || archive.Transactions == 0 {
		return
	}

	// After a failure, the node may still have the transactions, and the next attempt archives them again.
	// An operator who was told about both archives could replay the transactions twice.
	if r.Outcome != model.Healed {
		return
	}

	safeFprintf(w, "Errant transactions (%d) are archived on %s in %s\n", archive.Transactions, r.Node, archive.Path)
	safeFprintf(w, "The primary does not have these transactions, and resilver does not replay them.\n")
	if archive.Unacknowledged {
		safeFprintf(w, "No client saw them succeed. The application may have retried them, so a replay could apply them twice.\n")
		return
	}
	safeFprintf(w, "Fix: copy the archive to the primary, review it, and replay it with the commands in its manifest.json (see docs/errant.md)\n")
}
