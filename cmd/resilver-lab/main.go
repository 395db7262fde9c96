// Command resilver-lab runs real clusters on this machine, breaks them, and
// looks whether they healed; docs/lab.md is its manual. Here are only its commands
// and flags: cluster.go has those that run a lab, faults.go those that break it,
// bench.go and reliability.go those that write the manual's figures.
//
// Below it lies all that tests and measures, of which the product imports nothing:
//   - lab: clusters of real servers, their load and their faults
//   - demo: the story that `make demo` tells
//   - bench: what healing costs, measured on a lab
//   - chaos: the matrix of crashes, and its results
//   - testmachine: containers with systemd, for what a lab cannot show
//   - e2e: the tests of whole clusters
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
	cmd := root()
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

func root() *cobra.Command {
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

// onLab is the work of a command on the lab that --dir names.
func onLab(dir *string, do func(*cobra.Command, *lab.Cluster, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		where, err := resolve(*dir)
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

// onNode is the work of a command on the node that its first argument names.
func onNode(dir *string, do func(context.Context, *lab.Cluster, *lab.Node, []string) error) func(*cobra.Command, []string) error {
	return onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, args []string) error {
		n, err := c.Named(args[0])
		if err != nil {
			return usageError{err}
		}
		return do(cmd.Context(), c, n, args)
	})
}

func resolve(dir string) (string, error) {
	if dir != "" {
		return dir, nil
	}
	return lab.DefaultDir()
}
