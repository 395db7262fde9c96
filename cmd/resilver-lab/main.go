// Command resilver-lab runs real clusters on this machine, injects faults, and checks that the clusters heal. Its
// manual is docs/lab.md.
//
// This package has only the commands and their flags: cluster.go runs a lab, faults.go injects faults, and bench.go
// and reliability.go produce the figures in the manual.
//
// The packages below it test and measure the product. They may import the product, which never imports them:
//   - lab: clusters of real servers, with load and fault injection
//   - demo: the scenario of `make demo`
//   - bench: benchmarks of what healing costs
//   - chaos: the crash matrix and its results
//   - testmachine: containers with systemd, for what a lab cannot test
//   - e2e: end-to-end tests of whole clusters
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config/quote"
)

// version is set when a release is built.
var version = "dev"

// The exit codes.
const (
	exitFailed = 1
	exitUsage  = 2
)

func main() {
	lab.Janitor()
	os.Exit(run())
}

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	began := false // the command line was understood
	cmd := rootCmd()
	cmd.PersistentPreRun = func(*cobra.Command, []string) { began = true }
	command, err := cmd.ExecuteContextC(ctx)
	var usage usageError
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil:
		fmt.Fprintf(os.Stderr, "resilver-lab: interrupted: %s\n", quote.Lines(err.Error()))
		return exitFailed
	case !began, errors.As(err, &usage):
		fmt.Fprintf(os.Stderr, "resilver-lab: %s\nRun `%s --help` for usage.\n", quote.Lines(err.Error()), command.CommandPath())
		return exitUsage
	}
	fmt.Fprintf(os.Stderr, "resilver-lab: %s\n", quote.Lines(err.Error()))
	return exitFailed
}

// usageError is a command that was called wrongly, and found out so late.
type usageError struct{ error }

func rootCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:           "resilver-lab",
		Short:         "Run local MySQL and MariaDB clusters, inject faults and watch resilver fix them",
		Version:       version,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.NoArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.SetOut(os.Stdout)
	dir := cmd.PersistentFlags().String("dir", "", "the lab's directory (default: .lab/default in the repository)")
	cmd.AddCommand(upCmd(dir), startCmd(dir), statusCmd(dir), loadCmd(dir), checkCmd(dir), breakCmd(dir),
		repairCmd(dir), faultsCmd(), failoverCmd(dir), killCmd(dir), cutCmd(dir), mendCmd(dir), downCmd(dir), demoCmd(), benchCmd(), reliabilityCmd(), fetchCmd())
	return cmd
}

// withLab is the work of a command on the lab that --dir names.
func withLab(dir *string, do func(*cobra.Command, *lab.Cluster, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		where, err := resolveLabDir(*dir)
		if err != nil {
			return err
		}
		c, err := lab.Open(where, os.Stderr)
		if err != nil {
			return err
		}
		return errors.Join(do(cmd, c, args), c.Close())
	}
}

// withNode is the work of a command on the node that its first argument names.
func withNode(dir *string, do func(context.Context, *lab.Cluster, *lab.Node, []string) error) func(*cobra.Command, []string) error {
	return withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, args []string) error {
		n, err := c.Named(args[0])
		if err != nil {
			return usageError{err}
		}
		return do(cmd.Context(), c, n, args)
	})
}

func resolveLabDir(dir string) (string, error) {
	if dir != "" {
		return dir, nil
	}
	return lab.DefaultDir()
}
