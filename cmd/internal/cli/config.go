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
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

func (a *app) configCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "config [KEY]", GroupID: "setup", Args: cobra.MaximumNArgs(1),
		Short:   "Show or change the cluster-wide settings",
		Long:    configHelp,
		Example: "  resilver config set policy.broken_for=2m policy.cooldown=30m\n  resilver config unset policy.cooldown",
		RunE: func(c *cobra.Command, args []string) error {
			return fetchAndPrint(a, c, "config", func(is admin.Config) { a.printConfig(is, strings.Join(args, "")) })
		},
	}
	set := &cobra.Command{
		Use: "set KEY=VALUE...", Args: cobra.MinimumNArgs(1),
		Short: "Change settings on all nodes; a node that is down gets them when it returns",
		RunE: func(c *cobra.Command, args []string) error {
			req := map[string]*string{}
			for _, arg := range args {
				key, value, given := strings.Cut(arg, "=")
				if !given {
					return &usageError{fmt.Errorf("%q: expected KEY=VALUE, such as policy.broken_for=2m", arg)}
				}
				req[key] = &value
			}
			return a.changeSettings(c, req)
		},
	}
	unset := &cobra.Command{
		Use: "unset KEY...", Args: cobra.MinimumNArgs(1),
		Short: "Remove cluster-wide settings",
		RunE: func(c *cobra.Command, args []string) error {
			req := map[string]*string{}
			for _, key := range args {
				req[key] = nil
			}
			return a.changeSettings(c, req)
		},
	}
	c.AddCommand(set, unset)
	return c
}

func (a *app) changeSettings(c *cobra.Command, set map[string]*string) error {
	return callAndPrint(a, c, func(daemon *admin.Client, ctx context.Context) (admin.Config, error) {
		return daemon.Configure(ctx, admin.ConfigRequest{Set: set})
	}, func(is admin.Config) string {
		var out []string
		for _, path := range slices.Sorted(maps.Keys(set)) {
			out = append(out, settingResultText(is, path, set[path]))
		}
		return strings.Join(out, "\n")
	})
}

// printConfig is a table of the keys, each with the nodes that have it otherwise.
func (a *app) printConfig(is admin.Config, only string) {
	own := findNodeConfig(is, is.Node)
	rows := [][]string{{"KEY", "VALUE", "SOURCE"}}
	for _, k := range own.Keys {
		if !strings.HasPrefix(k.Path, only) {
			continue
		}
		rows = append(rows, []string{k.Path, orDash(k.Value), settingSourceText(own.File, k)})
		for _, n := range is.Nodes {
			if its := n.Key(k.Path); n.Name != is.Node && n.Unknown == "" && (its.Value != k.Value || (its.Refused == "") != (k.Refused == "")) {
				rows = append(rows, []string{"  on " + n.Name, orDash(its.Value), settingSourceText(n.File, its)})
			}
		}
	}
	printTable(a.Stdout, rows)
	for _, n := range is.Nodes {
		if n.Unknown != "" {
			a.printf("the settings of %s are unknown: %s\n", n.Name, n.Unknown)
		}
		if n.ObserveReason != "" {
			a.printf("%s\n", healingBlockedText(n))
		}
	}
}

func findNodeConfig(is admin.Config, name string) admin.NodeConfig {
	i := slices.IndexFunc(is.Nodes, func(n admin.NodeConfig) bool { return n.Name == name })
	if i < 0 {
		return admin.NodeConfig{}
	}
	return is.Nodes[i]
}

// settingSourceText is where a value comes from.
func settingSourceText(file string, k model.Setting) string {
	from := map[string]string{model.FromDefault: "default", model.FromSetup: "setup", "": "not supported by the node's release",
		model.FromFile: fmt.Sprintf("local file %s:%d", file, k.Line), model.FromCluster: "cluster-wide, set by " + k.By + " at " + stampText(k.At)}[k.From]
	if k.Refused != "" {
		from += "; the node rejected the cluster-wide value: " + k.Refused
	}
	return from
}

// settingResultText says what a key is after a change, to the wanted value or back (nil), and who
// has it otherwise.
func settingResultText(is admin.Config, path string, wanted *string) string {
	value, known := "", false
	if wanted != nil {
		value = *wanted
	}
	for _, n := range is.Nodes {
		if k := n.Key(path); k.From == model.FromCluster || wanted == nil && !known && n.Unknown == "" {
			value, known = k.Value, true // as it is written everywhere
		}
	}
	var others []string
	for _, n := range is.Nodes {
		k := n.Key(path)
		switch {
		case n.Unknown != "":
			others = append(others, fmt.Sprintf("%s has not applied it yet: %s", n.Name, n.Unknown))
		case k.Value != value || k.Refused != "":
			others = append(others, fmt.Sprintf("%s keeps %s: %s", n.Name, cmp.Or(k.Value, `""`), settingSourceText(n.File, k)))
		}
	}
	said := fmt.Sprintf("%s is %s on every node", path, cmp.Or(value, `""`))
	if len(others) > 0 {
		said += ", except:\n  " + strings.Join(others, "\n  ")
	}
	return said
}

func healingBlockedText(n admin.NodeConfig) string {
	return fmt.Sprintf("%[1]s starts healing once `resilver doctor` on %[1]s finds no blocking problem: %[2]s", n.Name, n.ObserveReason)
}

func (a *app) modeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "mode heal|observe", GroupID: "brake", Args: cobra.ExactArgs(1), ValidArgs: []string{config.ModeHeal, config.ModeObserve},
		Short: "Turn automatic healing on (heal) or off (observe) on all nodes",
		Long:  modeHelp,
		RunE: func(c *cobra.Command, args []string) error {
			mode := args[0]
			if mode != config.ModeHeal && mode != config.ModeObserve {
				return &usageError{fmt.Errorf("unknown mode %q: use %s or %s", mode, config.ModeHeal, config.ModeObserve)}
			}
			return callAndPrint(a, c, func(daemon *admin.Client, ctx context.Context) (admin.Config, error) {
				is, err := daemon.Configure(ctx, admin.ConfigRequest{Set: map[string]*string{"policy.mode": &mode}})
				if err != nil {
					return is, err
				}
				return awaitHealingChecks(ctx, daemon, is), nil
			}, func(is admin.Config) string {
				out := []string{settingResultText(is, "policy.mode", &mode)}
				for _, n := range is.Nodes {
					if n.ObserveReason != "" {
						out = append(out, healingBlockedText(n))
					}
				}
				return strings.Join(out, "\n")
			})
		},
	}
}

// healingCheckTimeout is how long the nodes' first examination is waited for.
const healingCheckTimeout = 15 * time.Second

// awaitHealingChecks waits until each node knows whether it can heal.
func awaitHealingChecks(ctx context.Context, daemon *admin.Client, is admin.Config) admin.Config {
	_ = retry.Until(ctx, healingCheckTimeout, healingCheckTimeout/30, func() (bool, error) {
		if !slices.ContainsFunc(is.Nodes, func(n admin.NodeConfig) bool { return n.Checking }) {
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
