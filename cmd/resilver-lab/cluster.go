package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"resilver/cmd/resilver-lab/demo"
	"resilver/cmd/resilver-lab/lab"
)

func upCmd(dir *string) *cobra.Command {
	o := lab.Options{Out: os.Stderr}
	var set []string
	var bare bool
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Start a new cluster, wait until all replicate, print its lab.json, leave it running",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if o.Nodes == 0 { // in Options the default
				return usageError{errors.New("--nodes 0: want at least 1")}
			}
			if o.Dir, err = resolve(*dir); err != nil {
				return err
			}
			if o.Set, err = keyValues(set); err != nil {
				return err
			}
			if bare {
				o.Binary = ""
			}
			c, err := lab.Up(cmd.Context(), o)
			if err != nil {
				return err
			}
			text, err := c.JSON()
			if err != nil {
				return err
			}
			if _, err := cmd.OutOrStdout().Write(text); err != nil {
				return fmt.Errorf("print lab.json: %w", err)
			}
			return c.Close()
		},
	}
	cmd.Flags().IntVar(&o.Nodes, "nodes", 3, "how many servers, the first one the primary")
	serverFlags(cmd, &o.Engine, &o.Server)
	cmd.Flags().StringVar(&o.Layout, "layout", lab.LayoutFlat, "where the servers have their files: "+lab.LayoutFlat+"; "+lab.LayoutSplit+": logs, system tablespace, redo and undo outside the datadir; "+lab.LayoutMount+": the datadir a mount point, as root; "+lab.LayoutScattered+": tables may have a DATA DIRECTORY in DIR/ext, as root")
	cmd.Flags().BoolVar(&o.Hosts, "hosts", false, "a network of its own for each node, for cut and mend; as root")
	cmd.Flags().StringArrayVar(&set, "set", nil, "KEY=VALUE: a key of all sidecars' configuration, such as policy.broken_for=10s")
	cmd.Flags().StringArrayVar(&o.Mysqld, "mysqld", nil, "KEY=VALUE: a line of all servers' option files, such as sync_binlog=0")
	cmd.Flags().IntVar(&o.DataMB, "data", 0, "megabytes of rows to begin with")
	cmd.Flags().BoolVar(&bare, "bare", false, "servers only, no resilver")
	binaryFlag(cmd, &o.Binary)
	return cmd
}

// serverFlags let a command choose the database.
func serverFlags(cmd *cobra.Command, engine, series *string) {
	cmd.Flags().StringVar(engine, "engine", lab.MySQL, "the database engine: "+strings.Join(lab.Engines(), " or "))
	seriesFlag(cmd, series)
}

func seriesFlag(cmd *cobra.Command, series *string) {
	cmd.Flags().StringVar(series, "server", "", "the series of the server, as 11.8 (default: the one on the PATH, or Debian's)")
}

// binaryFlag lets a command find resilver beside itself.
func binaryFlag(cmd *cobra.Command, path *string) {
	beside := "bin/resilver"
	if self, err := os.Executable(); err == nil {
		beside = filepath.Join(filepath.Dir(self), "resilver")
	}
	cmd.Flags().StringVar(path, "resilver", beside, "the resilver program")
}

func keyValues(set []string) (map[string]string, error) {
	keys := map[string]string{}
	for _, text := range set {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, usageError{fmt.Errorf("--set %q: want KEY=VALUE", text)}
		}
		keys[key] = value
	}
	return keys, nil
}

func startCmd(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "start [NODE]",
		Short: "Start again whatever of the cluster, or of one node, does not run",
		Args:  cobra.MaximumNArgs(1),
		RunE: onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, args []string) error {
			if len(args) == 0 {
				return c.Start(cmd.Context())
			}
			n, err := c.Named(args[0])
			if err != nil {
				return usageError{err}
			}
			if err := n.StartServer(cmd.Context()); err != nil {
				return err
			}
			return n.StartSidecar()
		}),
	}
}

func downCmd(dir *string) *cobra.Command {
	var keep bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "End the cluster and remove its data",
		Args:  cobra.NoArgs,
		RunE: onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			if keep {
				return c.Stop(cmd.Context())
			}
			return c.Down(cmd.Context())
		}),
	}
	cmd.Flags().BoolVar(&keep, "keep", false, "end it in good order and keep its data, for start")
	return cmd
}

func statusCmd(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show what runs, and what servers and sidecars say",
		Args:  cobra.NoArgs,
		RunE: onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			cmd.Print(c.Overview(cmd.Context()))
			return nil
		}),
	}
}

func fetchCmd() *cobra.Command {
	var series string
	cmd := &cobra.Command{
		Use:       "fetch [ENGINE...]",
		Short:     "Get the database servers, where none is installed, and say which they are",
		ValidArgs: lab.Engines(),
		Args:      cobra.OnlyValidArgs,
		RunE: func(cmd *cobra.Command, engines []string) error {
			if len(engines) != 1 && series != "" {
				return usageError{errors.New("--server: name the one engine that it is of")}
			}
			if len(engines) == 0 {
				engines = lab.Engines()
			}
			for _, engine := range engines {
				s, err := lab.Servers(cmd.Context(), engine, series, os.Stderr)
				if err != nil {
					return err
				}
				cmd.Printf("%s: %s\n", s, s.Mysqld)
			}
			return nil
		},
	}
	seriesFlag(cmd, &series)
	return cmd
}

func loadCmd(dir *string) *cobra.Command {
	var rate int
	var length time.Duration
	cmd := &cobra.Command{
		Use:   "load",
		Short: "Write steadily to the primary and remember what was acknowledged, until Ctrl-C",
		Args:  cobra.NoArgs,
		RunE: onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			load, err := c.StartLoad(cmd.Context(), rate)
			if err != nil {
				return err
			}
			var end <-chan time.Time
			if length > 0 {
				end = time.After(length)
			}
			select {
			case <-end:
			case <-load.Done(): // Ctrl-C, or a full disk
			}
			result, err := load.Stop()
			cmd.Printf("%d rows acknowledged, %d refused\n", result.Acknowledged, result.Refused)
			if result.LastError != "" {
				cmd.PrintErrf("the last refusal: %s\n", result.LastError)
			}
			return err
		}),
	}
	cmd.Flags().IntVar(&rate, "rate", 50, "rows a second")
	cmd.Flags().DurationVar(&length, "for", 0, "how long (default: until it is interrupted)")
	return cmd
}

func checkCmd(dir *string) *cobra.Command {
	var within time.Duration
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Compare every table on every node, and look for every acknowledged row",
		Args:  cobra.NoArgs,
		RunE: onLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			result, err := c.Check(cmd.Context(), within)
			if err != nil {
				return err
			}
			cmd.Println(result)
			if !result.OK() {
				return errors.New("the nodes are not equal")
			}
			return nil
		}),
	}
	cmd.Flags().DurationVar(&within, "within", time.Minute, "how long the replicas may take to catch up")
	return cmd
}

func demoCmd() *cobra.Command {
	o := demo.Options{Out: os.Stdout}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show a cluster that heals itself under steady writes, and the proof that nothing was lost",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Live = term.IsTerminal(int(os.Stdout.Fd()))
			return demo.Run(cmd.Context(), o)
		},
	}
	serverFlags(cmd, &o.Engine, &o.Server)
	cmd.Flags().IntVar(&o.DataMB, "data", 220, "megabytes of data on each server")
	cmd.Flags().IntVar(&o.Rate, "rate", 50, "rows a second that are written meanwhile")
	binaryFlag(cmd, &o.Binary)
	return cmd
}
