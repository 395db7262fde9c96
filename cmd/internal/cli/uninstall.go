package cli

import (
	"context"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/install"
	"resilver/config/quote"
	"resilver/config/size"
)

// removed is the JSON of uninstall.
type removed struct {
	DryRun  bool             `json:"dry_run"`
	Changes []install.Change `json:"changes"`
	Kept    []install.Kept   `json:"kept"`
	// DropAccounts is a line for a shell; empty: there is nothing to drop.
	DropAccounts string `json:"drop_accounts"`
}

func (a *app) uninstallCommand() *cobra.Command {
	o := install.RemoveOptions{Machine: install.Machine{Run: install.Run}}
	var dryRun bool
	c := &cobra.Command{
		Use: "uninstall", GroupID: "setup", Args: cobra.NoArgs,
		Short: "take the sidecar off this node; its mysqld goes on",
		Long: "Take the sidecar off this node, in the order in which mysqld can always start; it runs on meanwhile.\n" +
			"It refuses while a rebuild is not finished. Old data, configuration and state stay, and are named.",
		RunE: func(c *cobra.Command, _ []string) error { return a.uninstall(c.Context(), o, dryRun) },
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "say what would be removed, and remove nothing")
	c.Flags().BoolVar(&o.Purge, "purge", false, "remove configuration, state and the old data of rebuilds, too")
	c.Flags().BoolVar(&o.Package, "package", false, "leave program and units to the package manager, which calls this")
	return c
}

func (a *app) uninstall(ctx context.Context, o install.RemoveOptions, dryRun bool) error {
	if os.Geteuid() != 0 {
		return errOnlyRoot
	}
	r, err := install.Remove(ctx, o)
	if err != nil {
		return err
	}
	if err := a.carryOut(ctx, r.Plan, dryRun); err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(removed{dryRun, r.Changes, r.Kept, r.DropAccounts})
	}
	a.afterUninstall(r)
	if dryRun {
		a.printf("\nnothing was removed\n")
	}
	return nil
}

// afterUninstall says what stays, and what is left to do.
func (a *app) afterUninstall(r *install.Removal) {
	if len(r.Kept) > 0 {
		a.printf("\nthese stay, until you do not need them:\n")
		for _, k := range r.Kept {
			what := size.Text(k.Bytes)
			if k.Keys {
				what += ", with keys of the cluster"
			}
			a.printf("  rm -r %s  # %s\n", quote.Shell(k.Path), what)
		}
	}
	for _, note := range r.Notes {
		a.printf("\nleft alone: %s\n", note)
	}
	if r.Options != "" {
		a.printf("\nthe server keeps its options in %s; a log_bin there has to stay\n", r.Options)
	}
	if r.DropAccounts != "" {
		a.printf("\nresilver's accounts stay in the server. To remove them, run this as root on this node, any time after\n"+
			"the uninstall (with -p where the server's root has a password). It is not replicated: each node needs its own.\n  %s\n", r.DropAccounts)
	}
	others := strings.Join(r.Others, ", ")
	switch {
	case others == "":
	case r.Primary:
		a.printf("\nresilver still runs on %s, but heals nothing without a sidecar on this node, the primary.\n"+
			"A load balancer that asks the sidecars finds no primary. Uninstall it there, too, or install it here again.\n", others)
	default:
		a.printf("\nresilver still runs on %s. If it is to stay, run this there: `resilver node remove %s`\n", others, quote.Shell(r.Node))
	}
}
