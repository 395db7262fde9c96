package cli

import (
	"context"
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/install"
	"resilver/config/quote"
	"resilver/config/size"
)

// uninstallOutput is the JSON of uninstall.
type uninstallOutput struct {
	DryRun  bool               `json:"dry_run"`
	Changes []install.Change   `json:"changes"`
	Kept    []install.KeptPath `json:"kept"`
	// DropAccounts is a line for a shell; empty: there is nothing to drop.
	DropAccounts string `json:"drop_accounts"`
}

func (a *app) uninstallCommand() *cobra.Command {
	o := install.RemoveOptions{Machine: install.Machine{Run: install.Run}}
	var dryRun bool
	c := &cobra.Command{
		Use: "uninstall", GroupID: "setup", Args: cobra.NoArgs,
		Short: "Remove the sidecar from this node; mysqld keeps running",
		Long:  uninstallHelp,
		RunE:  func(c *cobra.Command, _ []string) error { return a.uninstall(c.Context(), o, dryRun) },
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be removed without removing it")
	c.Flags().BoolVar(&o.Purge, "purge", false, "also remove the configuration, the state and the old datadirs kept by rebuilds")
	c.Flags().BoolVar(&o.Package, "package", false, "for package scripts: leave the binary and units to the package manager")
	return c
}

func (a *app) uninstall(ctx context.Context, o install.RemoveOptions, dryRun bool) error {
	if os.Geteuid() != 0 {
		return errRootRequired
	}
	r, err := install.Remove(ctx, o)
	if err != nil {
		return err
	}
	mayAsk := !dryRun && !o.Package && !a.wantsJSON()
	if err := a.warnBeforeUninstall(r.Warning, mayAsk); err != nil {
		return err
	}
	if err := a.applyPlan(ctx, r.Plan, dryRun); err != nil {
		return err
	}
	if a.wantsJSON() {
		return a.printJSON(uninstallOutput{dryRun, r.Changes, r.Kept, r.DropAccounts})
	}
	a.printUninstallNextSteps(r)
	if dryRun {
		a.printf("\nnothing was removed\n")
	}
	return nil
}

// warnBeforeUninstall prints the warning, if any, and lets an operator at a terminal back out.
func (a *app) warnBeforeUninstall(warning string, mayAsk bool) error {
	if warning == "" {
		return nil
	}
	safeFprintf(a.Stderr, "warning: %s\n\n", warning)
	if !mayAsk {
		return nil
	}

	confirmed, err := confirm("Uninstall now?")
	if err == nil && !confirmed {
		return errors.New("cancelled; nothing was removed")
	}
	return err
}

// printUninstallNextSteps says what stays, and what is left to do.
func (a *app) printUninstallNextSteps(r *install.Removal) {
	if len(r.Kept) > 0 {
		a.printf("\nthese were kept; delete them when you no longer need them:\n")
		for _, k := range r.Kept {
			what := size.Text(k.Bytes)
			if k.HasSecrets {
				what += ", contains cluster keys"
			}
			a.printf("  rm -r %s  # %s\n", quote.Shell(k.Path), what)
		}
	}
	for _, note := range r.Notes {
		a.printf("\nnot removed: %s\n", note)
	}
	if r.Options != "" {
		a.printf("\nthe mysqld options in %s were kept; if they include log_bin, do not remove it\n", r.Options)
	}
	if r.DropAccounts != "" {
		a.printf("\nresilver's MySQL accounts were kept. To drop them, run this as root on this node at any time after the\n"+
			"uninstall (add -p if the MySQL root account has a password). It is not replicated, so run it on each node.\n  %s\n", r.DropAccounts)
	}
	others := strings.Join(r.Peers, ", ")
	switch {
	case others == "":
	case r.Primary:
		a.printf("\nresilver still runs on %s, but cannot heal anything without a sidecar on this node, the primary.\n"+
			"Load balancers that check the sidecars will find no primary. Uninstall resilver on the other nodes too, or reinstall it on this one.\n", others)
	default:
		a.printf("\nresilver still runs on %s. To keep using it, run on a remaining node: `resilver node remove %s`\n", others, quote.Shell(r.Node))
	}
}
