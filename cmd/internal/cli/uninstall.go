package cli

import (
	"context"
	"os"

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
	plan, kept, err := install.Remove(ctx, o)
	if err != nil {
		return err
	}
	if err := a.carryOut(ctx, plan, dryRun); err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(removed{dryRun, plan.Changes, append([]install.Kept{}, kept...)})
	}
	if len(kept) > 0 {
		a.printf("\nthese stay, until you do not need them:\n")
		for _, k := range kept {
			a.printf("  rm -r %s  # %s\n", quote.Shell(k.Path), size.Text(k.Bytes))
		}
	}
	for _, note := range plan.Notes {
		a.printf("\nleft alone: %s\n", note)
	}
	a.printf("\nthe server keeps its options (a log_bin has to stay) and the accounts of `resilver grants`\n" +
		"the other sidecars still count this one: without most of all, and the primary's, no node is healed\n")
	if dryRun {
		a.printf("\nnothing was removed\n")
	}
	return nil
}
