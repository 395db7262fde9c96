package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/admin"
)

func (a *app) configCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "config [KEY]", GroupID: "setup", Args: cobra.MaximumNArgs(1),
		Short: "show what policy, donor, verify, repair and scan are set to, and set it for all nodes",
		Long: "Shows each of their keys: what it is here, where that comes from, and which nodes have it otherwise. All but\n" +
			"donor.os_user can be set for all nodes. What a node's own file says counts before that, but for the lines that\n" +
			"`resilver setup` wrote.",
		Example: "  resilver config set policy.broken_for=2m policy.cooldown=30m\n  resilver config unset policy.cooldown",
		RunE: func(c *cobra.Command, args []string) error {
			return show(a, c, "config", func(is admin.Config) { a.configText(is, strings.Join(args, "")) })
		},
	}
	set := &cobra.Command{
		Use: "set KEY=VALUE...", Args: cobra.MinimumNArgs(1),
		Short: "set keys for all nodes, at once; one that is away has them when it is back",
		RunE: func(c *cobra.Command, args []string) error {
			req := map[string]*string{}
			for _, arg := range args {
				key, value, given := strings.Cut(arg, "=")
				if !given {
					return &usageError{fmt.Errorf("%q: write KEY=VALUE, as policy.broken_for=2m", arg)}
				}
				req[key] = &value
			}
			return a.configure(c, req)
		},
	}
	unset := &cobra.Command{
		Use: "unset KEY...", Args: cobra.MinimumNArgs(1),
		Short: "take back what was set for all nodes",
		RunE: func(c *cobra.Command, args []string) error {
			req := map[string]*string{}
			for _, key := range args {
				req[key] = nil
			}
			return a.configure(c, req)
		},
	}
	c.AddCommand(set, unset)
	return c
}

func (a *app) configure(c *cobra.Command, set map[string]*string) error {
	return told(a, c, func(daemon *admin.Client, ctx context.Context) (admin.Config, error) {
		return daemon.Configure(ctx, admin.ConfigRequest{Set: set})
	}, func(is admin.Config) string {
		var out []string
		for _, path := range slices.Sorted(maps.Keys(set)) {
			out = append(out, settledText(is, path, set[path]))
		}
		return strings.Join(out, "\n")
	})
}

// configText is a table of the keys, each with the nodes that have it otherwise.
func (a *app) configText(is admin.Config, only string) {
	own := nodeOf(is, is.Node)
	rows := [][]string{{"KEY", "HERE", "FROM"}}
	for _, k := range own.Keys {
		if !strings.HasPrefix(k.Path, only) {
			continue
		}
		rows = append(rows, []string{k.Path, orDash(k.Value), fromText(own.File, k)})
		for _, n := range is.Nodes {
			if its := n.Key(k.Path); n.Name != is.Node && n.Unknown == "" && (its.Value != k.Value || (its.Refused == "") != (k.Refused == "")) {
				rows = append(rows, []string{"  on " + n.Name, orDash(its.Value), fromText(n.File, its)})
			}
		}
	}
	table(a.Stdout, rows)
	for _, n := range is.Nodes {
		if n.Unknown != "" {
			a.printf("%s is not known: %s\n", n.Name, n.Unknown)
		}
		if n.Waits != "" {
			a.printf("%s\n", waitsText(n))
		}
	}
}

func nodeOf(is admin.Config, name string) admin.NodeConfig {
	i := slices.IndexFunc(is.Nodes, func(n admin.NodeConfig) bool { return n.Name == name })
	if i < 0 {
		return admin.NodeConfig{}
	}
	return is.Nodes[i]
}

// fromText is where a value comes from.
func fromText(file string, k watchdog.Setting) string {
	from := map[string]string{watchdog.FromDefault: "default", watchdog.FromSetup: "setup", "": "its release does not know it",
		watchdog.FromFile: fmt.Sprintf("its own file, %s:%d", file, k.Line), watchdog.FromCluster: "all nodes, by " + k.By + " at " + stampText(k.At)}[k.From]
	if k.Refused != "" {
		from += "; what is set for all nodes cannot hold there: " + k.Refused
	}
	return from
}

// settledText says what a key is after a change, to the wanted value or back (nil), and who
// has it otherwise.
func settledText(is admin.Config, path string, wanted *string) string {
	value, known := "", false
	if wanted != nil {
		value = *wanted
	}
	for _, n := range is.Nodes {
		if k := n.Key(path); k.From == watchdog.FromCluster || wanted == nil && !known && n.Unknown == "" {
			value, known = k.Value, true // as it is written everywhere
		}
	}
	var others []string
	for _, n := range is.Nodes {
		k := n.Key(path)
		switch {
		case n.Unknown != "":
			others = append(others, fmt.Sprintf("%s does not have it yet: %s", n.Name, n.Unknown))
		case k.Value != value || k.Refused != "":
			others = append(others, fmt.Sprintf("%s keeps %s: %s", n.Name, cmp.Or(k.Value, `""`), fromText(n.File, k)))
		}
	}
	said := fmt.Sprintf("%s is %s on every node", path, cmp.Or(value, `""`))
	if len(others) > 0 {
		said += ", but for these:\n  " + strings.Join(others, "\n  ")
	}
	return said
}

func waitsText(n admin.NodeConfig) string {
	return fmt.Sprintf("%s was told to heal, and begins once `resilver doctor` there finds nothing that keeps it from that: %s", n.Name, n.Waits)
}

func (a *app) modeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "mode heal|observe", GroupID: "brake", Args: cobra.ExactArgs(1), ValidArgs: []string{config.ModeHeal, config.ModeObserve},
		Short: "have all nodes heal, or only say what they would do",
		Long: "Sets policy.mode for all nodes. They observe at once. One that only observed heals as soon as its\n" +
			"`resilver doctor` finds nothing that keeps it from that. policy.failover: auto holds only while they heal.",
		RunE: func(c *cobra.Command, args []string) error {
			mode := args[0]
			if mode != config.ModeHeal && mode != config.ModeObserve {
				return &usageError{fmt.Errorf("%q is no mode: it is %s or %s", mode, config.ModeHeal, config.ModeObserve)}
			}
			return told(a, c, func(daemon *admin.Client, ctx context.Context) (admin.Config, error) {
				is, err := daemon.Configure(ctx, admin.ConfigRequest{Set: map[string]*string{"policy.mode": &mode}})
				if err != nil {
					return is, err
				}
				return examined(ctx, daemon, is), nil
			}, func(is admin.Config) string {
				out := []string{settledText(is, "policy.mode", &mode)}
				for _, n := range is.Nodes {
					if n.Waits != "" {
						out = append(out, waitsText(n))
					}
				}
				return strings.Join(out, "\n")
			})
		},
	}
}

// examinedWithin is how long the nodes' first examination is waited for.
const examinedWithin = 15 * time.Second

// examined waits until each node knows whether it can heal.
func examined(ctx context.Context, daemon *admin.Client, is admin.Config) admin.Config {
	_ = retry.Until(ctx, examinedWithin, examinedWithin/30, func() (bool, error) {
		if !slices.ContainsFunc(is.Nodes, func(n admin.NodeConfig) bool { return n.Examining }) {
			return true, nil
		}
		next, err := daemon.Config(ctx)
		if err == nil {
			is = next
		}
		return false, err
	})
	return is
}
