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
		Short: "Start a new cluster in the background, wait for replication and print its lab.json",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if o.Nodes == 0 { // in Options the default
				return usageError{errors.New("--nodes must be at least 1")}
			}
			if o.Dir, err = resolveLabDir(*dir); err != nil {
				return err
			}
			if o.Set, err = parseKeyValues(set); err != nil {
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
	cmd.Flags().IntVar(&o.Nodes, "nodes", 3, "number of servers; the first is the primary")
	cmd.Flags().BoolVar(&o.Arbiter, "arbiter", false, "add a node named arbiter, which has a sidecar but no server; use it with --nodes 2")
	addServerFlags(cmd, &o.Engine, &o.Server)
	cmd.Flags().StringVar(&o.Layout, "layout", lab.LayoutFlat, "directory layout: "+lab.LayoutFlat+"; "+lab.LayoutSplit+" (logs, system tablespace, redo and undo outside the datadir); "+lab.LayoutMount+" (the datadir is a mount point, needs root); "+lab.LayoutScattered+" (tables can use a DATA DIRECTORY in DIR/ext, needs root)")
	cmd.Flags().BoolVar(&o.Hosts, "hosts", false, "give each node its own network namespace, for the cut and mend commands (needs root)")
	cmd.Flags().BoolVar(&o.LikeSetup, "like-setup", false, "use the settings of \"resilver setup --failover auto\" instead of the lab's shorter delays and higher limits")
	cmd.Flags().StringArrayVar(&set, "set", nil, "set KEY=VALUE in every sidecar's configuration, such as policy.broken_for=10s")
	cmd.Flags().StringArrayVar(&o.Mysqld, "mysqld", nil, "add KEY=VALUE to every server's option file, such as sync_binlog=0")
	cmd.Flags().IntVar(&o.DataMB, "data", 0, "initial data size in MB")
	cmd.Flags().BoolVar(&bare, "bare", false, "start only the servers, without sidecars")
	addBinaryFlag(cmd, &o.Binary)
	return cmd
}

// addServerFlags let a command choose the database.
func addServerFlags(cmd *cobra.Command, engine, series *string) {
	cmd.Flags().StringVar(engine, "engine", lab.MySQL, "database engine: "+strings.Join(lab.Engines(), " or "))
	addSeriesFlag(cmd, series)
}

func addSeriesFlag(cmd *cobra.Command, series *string) {
	cmd.Flags().StringVar(series, "server", "", "server release series, such as 11.8 (default: the server on the PATH, or Debian's)")
}

// addBinaryFlag lets a command find resilver beside itself.
func addBinaryFlag(cmd *cobra.Command, path *string) {
	beside := "bin/resilver"
	if self, err := os.Executable(); err == nil {
		beside = filepath.Join(filepath.Dir(self), "resilver")
	}
	cmd.Flags().StringVar(path, "resilver", beside, "path to the resilver binary")
}

func parseKeyValues(set []string) (map[string]string, error) {
	keys := map[string]string{}
	for _, text := range set {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, usageError{fmt.Errorf("invalid --set %q: use KEY=VALUE", text)}
		}
		keys[key] = value
	}
	return keys, nil
}

func startCmd(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "start [NODE]",
		Short: "Start the stopped processes of the cluster or of one node",
		Args:  cobra.MaximumNArgs(1),
		RunE: withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, args []string) error {
			if len(args) == 0 {
				return c.Start(cmd.Context())
			}
			n, err := c.Named(args[0])
			if err != nil {
				return usageError{err}
			}
			return n.Start(cmd.Context())
		}),
	}
}

func downCmd(dir *string) *cobra.Command {
	var keep bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Stop the cluster and delete its data",
		Args:  cobra.NoArgs,
		RunE: withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			if keep {
				return c.Stop(cmd.Context())
			}
			return c.Down(cmd.Context())
		}),
	}
	cmd.Flags().BoolVar(&keep, "keep", false, "shut down cleanly and keep the data for a later start")
	return cmd
}

func statusCmd(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show each node's processes, replication state and health",
		Args:  cobra.NoArgs,
		RunE: withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			cmd.Print(c.Overview(cmd.Context()))
			return nil
		}),
	}
}

func fetchCmd() *cobra.Command {
	var series string
	cmd := &cobra.Command{
		Use:       "fetch [ENGINE...]",
		Short:     "Download database servers that are not installed, and print their versions",
		ValidArgs: lab.Engines(),
		Args:      cobra.OnlyValidArgs,
		RunE: func(cmd *cobra.Command, engines []string) error {
			if len(engines) != 1 && series != "" {
				return usageError{errors.New("--server requires exactly one engine")}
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
	addSeriesFlag(cmd, &series)
	return cmd
}

func loadCmd(dir *string) *cobra.Command {
	var rate int
	var length time.Duration
	cmd := &cobra.Command{
		Use:   "load",
		Short: "Write to the primary until Ctrl-C, and record the acknowledged rows",
		Args:  cobra.NoArgs,
		RunE: withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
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
			cmd.Printf("%d rows acknowledged, %d failed\n", result.Acknowledged, result.Refused)
			if result.LastError != "" {
				cmd.PrintErrf("last error: %s\n", result.LastError)
			}
			return err
		}),
	}
	cmd.Flags().IntVar(&rate, "rate", 50, "rows written per second")
	cmd.Flags().DurationVar(&length, "for", 0, "how long to write (default: until interrupted)")
	return cmd
}

func checkCmd(dir *string) *cobra.Command {
	var within time.Duration
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify that all nodes have identical tables and every acknowledged row",
		Args:  cobra.NoArgs,
		RunE: withLab(dir, func(cmd *cobra.Command, c *lab.Cluster, _ []string) error {
			result, err := c.Check(cmd.Context(), within)
			if err != nil {
				return err
			}
			cmd.Println(result)
			if !result.OK() {
				return errors.New("data differs between the nodes")
			}
			return nil
		}),
	}
	cmd.Flags().DurationVar(&within, "within", time.Minute, "how long to wait for the replicas to catch up")
	return cmd
}

func demoCmd() *cobra.Command {
	o := demo.Options{Out: os.Stdout}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Demonstrate a row repair, a rebuild, a switchover and a failover under load, then check for data loss",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Live = term.IsTerminal(int(os.Stdout.Fd()))
			return demo.Run(cmd.Context(), o)
		},
	}
	addServerFlags(cmd, &o.Engine, &o.Server)
	cmd.Flags().IntVar(&o.DataMB, "data", 220, "data size on each server in MB")
	cmd.Flags().IntVar(&o.Rate, "rate", 50, "rows written per second during the demo")
	addBinaryFlag(cmd, &o.Binary)
	return cmd
}
