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
	// DropAccounts is a shell command that drops resilver's MySQL accounts, or "" if there are none.
	DropAccounts string `json:"drop_accounts"`
}

func (a *app) uninstallCommand() *cobra.Command {
	opts := install.RemoveOptions{Machine: install.Machine{Run: install.Run}}
	var dryRun bool
	c := &cobra.Command{
		Use:     "uninstall",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Remove the sidecar from this node; mysqld keeps running",
		Long:    uninstallHelp,
		RunE:    func(c *cobra.Command, _ []string) error { return a.uninstall(c.Context(), opts, dryRun) },
	}

	c.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be removed without removing it")
	c.Flags().BoolVar(&opts.Purge, "purge", false,
		"also remove the configuration, the state and the old datadirs kept by rebuilds")
	c.Flags().BoolVar(&opts.Package, "package", false,
		"for package scripts: leave the binary and units to the package manager")
	return c
}

// uninstall removes resilver from this host, and prints what was kept. With dryRun, it only prints the changes. It
// requires root.
func (a *app) uninstall(ctx context.Context, opts install.RemoveOptions, dryRun bool) error {
	if os.Geteuid() != 0 {
		return errRootRequired
	}
	removal, err := install.PlanUninstall(ctx, opts)
	if err != nil {
		return err
	}

	mayAsk := !dryRun && !opts.Package && !a.wantsJSON()
	if err := a.warnBeforeUninstall(removal.Warning, mayAsk); err != nil {
		return err
	}
	if err := a.applyPlan(ctx, removal.Plan, dryRun); err != nil {
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(uninstallOutput{
			DryRun:       dryRun,
			Changes:      removal.Changes,
			Kept:         removal.Kept,
			DropAccounts: removal.DropAccountsCommand,
		})
	}
	a.printUninstallNextSteps(removal)
	if dryRun {
		a.printf("\nnothing was removed\n")
	}
	return nil
}

// warnBeforeUninstall prints the warning, if there is one. With mayAsk, it then asks an operator at a terminal for
// confirmation, and returns an error if the operator declines.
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

// printUninstallNextSteps prints what the uninstall has kept, and what the operator still has to do.
func (a *app) printUninstallNextSteps(removal *install.Removal) {
	if len(removal.Kept) > 0 {
		a.printf("\nthese were kept; delete them when you no longer need them:\n")
		for _, kept := range removal.Kept {
			description := size.Text(kept.Bytes)
			if kept.HasSecrets {
				description += ", contains cluster keys"
			}
			a.printf("  rm -r %s  # %s\n", quote.Shell(kept.Path), description)
		}
	}
	for _, note := range removal.Notes {
		a.printf("\nnot removed: %s\n", note)
	}

	if removal.OptionFile != "" {
		a.printf("\nthe mysqld options in %s were kept; if they include log_bin, do not remove it\n", removal.OptionFile)
	}
	if removal.DropAccountsCommand != "" {
		a.printf("\nresilver's MySQL accounts were kept. To drop them, run this as root on this node at any time after the\n"+
			"uninstall (add -p if the MySQL root account has a password). It is not replicated, so run it on each node.\n  %s\n", removal.DropAccountsCommand)
	}

	peers := strings.Join(removal.Peers, ", ")
	if peers == "" {
		return
	}
	if removal.Primary {
		a.printf("\nresilver still runs on %s, but cannot heal anything without a sidecar on this node, the primary.\n"+
			"Load balancers that check the sidecars will find no primary. Uninstall resilver on the other nodes too, or reinstall it on this one.\n", peers)
	} else {
		a.printf("\nresilver still runs on %s. To keep using it, run on a remaining node: `resilver node remove %s`\n",
			peers, quote.Shell(removal.Node))
	}
}
