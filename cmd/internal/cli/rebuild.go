package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

func (a *app) rebuildCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.copyCommand("rebuild", "rebuild this node now; returns when the lease is granted, or a guard refused", &req, (*admin.Client).Rebuild)
	c.Flags().BoolVar(&req.WipeFirst, "wipe-first", false, "remove the data of this node before the copy is made, where there is no room for both")
	c.Flags().BoolVar(&req.Provision, "provision", false, "make a replica of this node, whose server is empty and has no source")
	c.MarkFlagsMutuallyExclusive("wipe-first", "provision")
	c.Long = "Copy the data of a healthy node, rehearse the copy, and exchange it for the data of this one, which are kept.\n\n" +
		"With --wipe-first the data of this node are removed before the copy is made: there is nothing to go back to. It\n" +
		"wants two other healthy nodes, a donor that gives, nothing that exists only here, and a datadir that holds all of\n" +
		"the data (guard wipe-first, see `plan --wipe-first`). From then on mysqld is not started until a copy is in its\n" +
		"place; whatever fails is tried again, by itself where policy.mode is heal, else at the next `rebuild`.\n\n" +
		"With --provision the node is none of the cluster's replicas yet: its server runs, holds nothing but what an\n" +
		"initialised server does and the accounts of `grants`, has no source, and no replica follows it (guard provision, see\n" +
		"`plan --provision`). It becomes a replica of the present primary, with the account of mysql.replication or of\n" +
		"another replica. Make the accounts with sql_log_bin=0, or forget them in its binary log: the server must have no\n" +
		"transaction of its own."
	return c
}

func (a *app) rejoinCommand() *cobra.Command {
	c := a.actCommand("rejoin", "have this node follow the primary again, after a failover",
		new(admin.RebuildRequest), (*admin.Client).Rejoin)
	c.Long = "Have this node follow the present primary, by the mildest way that there is. A server that has nothing of its\n" +
		"own is given its source, which takes seconds. One that has transactions which the primary lacks keeps them in\n" +
		"an archive, with the commands that replay them, and takes them back: the rows that they changed are as before.\n" +
		"Where that cannot be done, or the primary has purged what this node lacks, the data of a healthy node are\n" +
		"copied. `plan --rejoin` says which it would be."
	return c
}

func (a *app) drillCommand() *cobra.Command {
	return a.copyCommand("drill", "rehearse a rebuild of this node and throw the copy away: its server goes on as it is",
		new(admin.RebuildRequest), (*admin.Client).Drill)
}

func (a *app) backupCommand() *cobra.Command {
	var req admin.RebuildRequest
	c := a.copyCommand("backup", "as drill, but leave the rehearsed copy in a directory, with a manifest", &req, (*admin.Client).Backup)
	c.Flags().StringVar(&req.To, "to", "", "directory, one of backup.dirs or below, on this node")
	_ = c.MarkFlagRequired("to")
	return c
}

func (a *app) rollbackCommand() *cobra.Command {
	c := a.actCommand("rollback", "go back to the datadir that this node's last rebuild set aside; no rebuild begins until `ack`",
		new(admin.RebuildRequest), (*admin.Client).Rollback)
	c.Long = "Exchange the datadir of this node for the one that its last rebuild, or rollback, set aside, and start its\n" +
		"server. Refused where that would lose what the server in service has: transactions that the primary lacks,\n" +
		"objects made by SQL here alone, or where the primary has purged logs that the old server needs. The datadir\n" +
		"that was in service is kept in its place, so that a second rollback goes forward again. The breaker is open\n" +
		"then: no rebuild begins before `resilver ack`."
	return c
}

// asking is the client's method for one of these commands.
type asking func(*admin.Client, context.Context, admin.RebuildRequest) (admin.RebuildAnswer, error)

func (a *app) copyCommand(name, short string, req *admin.RebuildRequest, ask asking) *cobra.Command {
	c := a.actCommand(name, short, req, ask)
	c.Flags().StringVar(&req.From, "from", "", "copy from this node")
	c.Flags().StringVar(&req.Method, "method", "", "copy by this method, such as clone")
	return c
}

// actCommand is one whose guards can be overridden, and that can be followed.
func (a *app) actCommand(name, short string, req *admin.RebuildRequest, ask asking) *cobra.Command {
	var follow bool
	c := &cobra.Command{
		Use: name, GroupID: "act", Args: cobra.NoArgs, Short: short,
		RunE: func(c *cobra.Command, _ []string) error { return a.act(c, ask, *req, follow) },
	}
	c.Flags().StringSliceVar(&req.Override, "override", nil, "go on although this guard does not pass; may be given several times")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "show the progress, and return by the outcome")
	return c
}

func (a *app) act(c *cobra.Command, ask asking, req admin.RebuildRequest, follow bool) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), planAnswer)
	defer cancel()
	answer, err := ask(daemon, ctx, req)
	if err != nil {
		return a.refused(c.Name(), err)
	}
	switch {
	case (!follow || answer.ID == "") && a.json():
		return a.printJSON(answer)
	case answer.ID == "":
		a.printf("this node follows %s now\n", answer.Donor)
		return nil
	case !a.json() && answer.Method == watchdog.MethodRewind:
		a.printf("%s %s has the lease, token %d: what only this node has is archived and taken back, then it follows %s\n", c.Name(), answer.ID, answer.Token, answer.Donor)
	case !a.json() && answer.Waited:
		a.printf("%s %s has the lease, token %d: its copy from %s has waited, and is put in place\n", c.Name(), answer.ID, answer.Token, answer.Donor)
	case !a.json() && answer.Donor == "":
		a.printf("%s %s has the lease, token %d: going back to the datadir that the last rebuild set aside\n", c.Name(), answer.ID, answer.Token)
	case !a.json():
		a.printf("%s %s has the lease, token %d: copying from %s by %s\n", c.Name(), answer.ID, answer.Token, answer.Donor, orDash(answer.Method))
	}
	if !follow {
		return nil
	}
	out := a.Stdout
	if a.json() {
		out = io.Discard
	}
	record, err := followed(c.Context(), daemon, out, answer)
	if err != nil {
		return err
	}
	if a.json() {
		if err := a.oneRecord(c.Context(), daemon, record.ID); err != nil {
			return err
		}
	}
	return outcomeError(record)
}

// refused shows the guards that refused, and shortens the error to one line.
func (a *app) refused(what string, err error) error {
	no := failureOf(err)
	if no.Code != admin.CodeRefused {
		return err
	}
	if a.json() {
		if err := a.printJSON(no); err != nil {
			return err
		}
	} else {
		refusalsText(a.Stdout, no.Guards)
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
func outcomeError(r watchdog.Record) error {
	if r.Outcome == watchdog.Healed || r.Outcome == watchdog.Passed || r.Rollback() && r.Outcome == watchdog.RolledBack {
		return nil
	}
	reason := cmp.Or(r.Error, "no reason is recorded")
	if r.CopyWaits {
		return fmt.Errorf("rebuild %s of %s: %s; see `resilver plan`", r.ID, r.Node, reason)
	}
	return fmt.Errorf("%s %s of %s ended %s: %s; see `resilver history %s`", nameOf(r.Trigger), r.ID, r.Node, r.Outcome, reason, r.ID)
}

// nameOf is the command by whose name an operator knows what that trigger began.
func nameOf(trigger string) string {
	if state.Drill(trigger) || trigger == state.TriggerRollback {
		return trigger
	}
	return "rebuild"
}

func (a *app) cancelCommand() *cobra.Command {
	return &cobra.Command{
		Use: "cancel", GroupID: "act", Args: cobra.NoArgs,
		Short: "end this node's rebuild, while the old server still runs, or give up a copy that waits",
		RunE: func(c *cobra.Command, _ []string) error {
			return told(a, c, (*admin.Client).Cancel, cancelText)
		},
	}
}

// cancelText says what was cancelled; an older daemon does not tell.
func cancelText(ended admin.CancelAnswer) string {
	if ended.UnderWay != nil && !*ended.UnderWay {
		return "there was nothing to cancel: no rebuild of this node is under way"
	}
	return "the rebuild of this node is cancelled; `" + quote.Shell(strings.Fields("resilver history "+ended.ID)...) + "` has its end"
}

func (a *app) acceptCommand() *cobra.Command {
	var req admin.AcceptRequest
	c := &cobra.Command{
		Use: "accept NODE", GroupID: "act", Args: cobra.ExactArgs(1),
		Short: "say that NODE is the primary, and that its data count, though others may have more",
		Long: `Where the primary lacks what it once had, because its logs were reset, it was
restored from a backup, or a replica that lagged took its place, nothing is
rebuilt by itself: the others may hold the only copy of what is lost.

"resilver accept NODE" says that NODE is the primary, and that its data count.
Every node that has something else is then rebuilt, one after the other; its old
datadir is kept as after any rebuild. To keep what another node has, make that
node the primary first, and accept it.

It also ends the doubt in a primary that was made it in the middle of a repair.

With --role-only it says no more than which node is the primary, where the sidecars
hold another one for it. The node must accept writes already, and not replicate.`,
		RunE: func(c *cobra.Command, args []string) error {
			req.Node = args[0]
			done := "the data of " + req.Node + " count: nodes that have others are rebuilt, one after the other, where policy.mode is heal"
			if req.RoleOnly {
				done = req.Node + " is the primary, for the sidecars and for load balancers"
			}
			return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error { return daemon.Accept(ctx, req) })
		},
	}
	c.Flags().BoolVar(&req.RoleOnly, "role-only", false, "say only that it is the primary")
	return c
}
