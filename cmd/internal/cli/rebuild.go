package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (a *app) rebuildCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.newCloneCommand("rebuild", "Rebuild this replica from a clone of a healthy node", &req, (*admin.Client).Rebuild)
	c.Flags().BoolVar(&req.WipeFirst, "wipe-first", false, "delete this node's data before cloning, if the disk has no space for both")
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

func (a *app) drillCommand() *cobra.Command {
	c := a.newCloneCommand("drill", "Test a rebuild of this replica without changing its data",
		new(admin.RebuildRequest), (*admin.Client).Drill)
	c.Long = drillHelp
	return c
}

func (a *app) backupCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.newCloneCommand("backup", "Save a tested clone of a healthy node in a backup directory", &req, (*admin.Client).Backup)
	c.Long = backupHelp
	c.Flags().StringVar(&req.To, "to", "", "destination directory on this node; must be in or below one of backup.dirs")
	_ = c.MarkFlagRequired("to")
	return c
}

func (a *app) rollbackCommand() *cobra.Command {
	c := a.newOperationCommand("rollback", "Restore the datadir that this node had before its last rebuild",
		new(admin.RebuildRequest), (*admin.Client).Rollback)
	c.Long = rollbackHelp
	return c
}

// rebuildFunc is the client's method for one of these commands.
type rebuildFunc func(*admin.Client, context.Context, admin.RebuildRequest) (admin.RebuildResponse, error)

func (a *app) newCloneCommand(name, short string, req *admin.RebuildRequest, ask rebuildFunc) *cobra.Command {
	c := a.newOperationCommand(name, short, req, ask)
	c.Flags().StringVar(&req.From, "from", "", "donor node to clone from")
	c.Flags().StringVar(&req.Method, "method", "", "cloning method, such as clone")
	return c
}

// newOperationCommand is one whose guards can be overridden, and that can be followed.
func (a *app) newOperationCommand(name, short string, req *admin.RebuildRequest, ask rebuildFunc) *cobra.Command {
	var follow bool
	c := &cobra.Command{
		Use: name, GroupID: "act", Args: cobra.NoArgs, Short: short,
		RunE: func(c *cobra.Command, _ []string) error { return a.runOperation(c, ask, *req, follow) },
	}
	c.Flags().StringSliceVar(&req.Override, "override", nil, "ID of a safety check to ignore if it fails (repeatable)")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "show progress and wait for the result, which sets the exit code")
	return c
}

func (a *app) runOperation(c *cobra.Command, ask rebuildFunc, req admin.RebuildRequest, follow bool) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), planTimeout)
	defer cancel()
	answer, err := ask(daemon, ctx, req)
	if err != nil {
		return a.reportRefusal(c.Name(), err)
	}
	switch {
	case (!follow || answer.ID == "") && a.wantsJSON():
		return a.printJSON(answer)
	case answer.ID == "":
		a.printf("this node now replicates from %s\n", answer.Donor)
		return nil
	case !a.wantsJSON() && answer.Method == model.MethodFlashback:
		a.printf("%s %s started (lease token %d): archiving and rolling back errant transactions, then replicating from %s\n", c.Name(), answer.ID, answer.Token, answer.Donor)
	case !a.wantsJSON() && answer.UsesPendingCopy:
		a.printf("%s %s resumed (lease token %d): swapping in the existing clone from %s\n", c.Name(), answer.ID, answer.Token, answer.Donor)
	case !a.wantsJSON() && answer.Donor == "":
		a.printf("%s %s started (lease token %d): restoring the datadir from before the last rebuild\n", c.Name(), answer.ID, answer.Token)
	case !a.wantsJSON():
		a.printf("%s %s started (lease token %d): cloning from %s, method %s\n", c.Name(), answer.ID, answer.Token, answer.Donor, orDash(answer.Method))
	}
	if !follow {
		if c.Name() == "rejoin" {
			printArchiveHint(a.Stdout, answer.ID)
		}
		return nil
	}
	out := a.Stdout
	if a.wantsJSON() {
		out = io.Discard
	}
	record, err := followRebuild(c.Context(), daemon, out, answer)
	if err != nil {
		return err
	}
	printArchive(out, record)
	if a.wantsJSON() {
		if err := a.showHistoryEntry(c.Context(), daemon, record.ID); err != nil {
			return err
		}
	}
	return outcomeError(record)
}

// reportRefusal shows the guards that refused, and shortens the error to one line.
func (a *app) reportRefusal(what string, err error) error {
	no := toAdminError(err)
	if no.Code != admin.CodeRefused {
		return err
	}
	if a.wantsJSON() {
		if err := a.printJSON(no); err != nil {
			return err
		}
	} else {
		printFailedGuards(a.Stdout, no.Guards)
	}
	var all []string
	for _, g := range no.Guards {
		all = append(all, g.ID)
	}
	if len(no.Guards) == 1 && no.Guards[0].Reason != "" { // of several, the lines above have the reasons
		all[0] += ": " + no.Guards[0].Reason
	}
	return &admin.Error{Code: no.Code, Message: fmt.Sprintf("%s refused by %s", what, strings.Join(all, ", ")), Guards: no.Guards}
}

// outcomeError is nil for a healed node, a drill that passed, and a rollback
// that went back.
func outcomeError(r model.Record) error {
	if r.Outcome == model.Healed || r.Outcome == model.Passed || r.IsRollback() && r.Outcome == model.RolledBack {
		return nil
	}
	reason := cmp.Or(r.Error, "no reason is recorded")
	if r.CopyPending {
		return fmt.Errorf("rebuild %s of %s: %s; see `resilver plan`", r.ID, r.Node, reason)
	}
	return fmt.Errorf("%s %s of %s ended with outcome %s: %s; see `resilver history %s`", commandForTrigger(r.Trigger), r.ID, r.Node, r.Outcome, reason, r.ID)
}

// commandForTrigger is the command by whose name an operator knows what that trigger began.
func commandForTrigger(trigger string) string {
	if state.IsDrill(trigger) || trigger == state.TriggerRollback {
		return trigger
	}
	return "rebuild"
}

func (a *app) cancelCommand() *cobra.Command {
	return &cobra.Command{
		Use: "cancel", GroupID: "act", Args: cobra.NoArgs,
		Short: "Cancel this node's restart, or its rebuild before the swap, or discard a waiting clone",
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).Cancel, cancelText)
		},
	}
}

// cancelText says what was cancelled; an older daemon does not tell.
func cancelText(ended admin.CancelResponse) string {
	if ended.InProgress != nil && !*ended.InProgress {
		return "nothing to cancel: no rebuild of this node is in progress"
	}
	if ended.Restart {
		return "the restart of this node is cancelled; if mysqld is already being stopped, it is still started again"
	}
	return "the rebuild of this node is cancelled; run `" + quote.Shell(strings.Fields("resilver history "+ended.ID)...) + "` for details"
}
