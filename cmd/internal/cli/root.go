package cli

import (
	"context"
	"fmt"
	"io"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config/quote"
)

// The defaults of --socket and --config.
const (
	defaultSocket = "/run/resilver/resilver.sock"
	defaultConfig = bundle.ConfigDir + bundle.ConfigFile
)

// Program holds what the process provides to its commands.
type Program struct {
	// Version is the version of this build.
	Version string
	// Failpoint, if not nil, is called at named points of a rebuild. Crash tests use it.
	Failpoint func(point string)
	// Environ is the environment in the format of os.Environ. `resilver supervise` passes it on to mysqld.
	Environ []string
	Stdout  io.Writer
	Stderr  io.Writer
}

// app holds the global flags and the state of one run of a Program.
type app struct {
	Program
	socket string // --socket
	output string // --output

	// commandStarted means that the command line was valid. Any earlier error is a usage error.
	commandStarted bool
	// jsonPrinted means that stdout already has a JSON value, so an error must not add another.
	jsonPrinted bool
	// keyring holds the cluster secrets in a container. It is kept here because a reload may replace the sidecar.
	keyring *clustersecret.Keyring
	// logs writes to stderr for all loggers.
	logs *logWriter
}

// Main runs resilver with the command-line arguments in args, and returns the exit code.
func (p Program) Main(ctx context.Context, args []string) int {
	p.Stdout = sanitizeText(p.Stdout)
	p.Stderr = sanitizeText(p.Stderr)
	a := &app{Program: p, logs: &logWriter{out: rawWriter(p.Stderr)}}

	root := a.rootCommand()
	root.SetArgs(args)
	c, err := root.ExecuteContextC(ctx)
	a.logs.flush()

	if err != nil && !a.commandStarted {
		err = &usageError{fmt.Errorf("%w; see `resilver --help`", err)}
		if requestsJSON(args) { // parsing may have failed before it reached -o json
			a.output = "json"
		}
		if c.Name() == startGuardCommandName {
			a.reportExit(err)
			return exitStartGuardUsage
		}
	}
	return a.reportExit(err)
}

// Command returns the command tree, for the generators of the manual and the man pages.
func (p Program) Command() *cobra.Command { return (&app{Program: p}).rootCommand() }

// requestsJSON reports whether a command line contains -o json, even if the rest of it is invalid.
func requestsJSON(args []string) bool {
	for i, arg := range args {
		switch arg {
		case "--":
			return false
		case "-ojson", "-o=json", "--output=json":
			return true
		case "-o", "--output":
			return i+1 < len(args) && args[i+1] == "json"
		}
	}
	return false
}

func (a *app) rootCommand() *cobra.Command {
	var showVersion bool // cobra's built-in --version cannot print JSON
	root := &cobra.Command{
		Use:                        "resilver",
		Short:                      "Replica healing, switchover and automatic failover for MySQL and MariaDB",
		Long:                       rootHelp,
		SilenceErrors:              true,
		SilenceUsage:               true,
		Args:                       rejectUnknownCommand,
		SuggestionsMinimumDistance: 2,
		RunE: func(c *cobra.Command, _ []string) error {
			if showVersion {
				return a.printVersion()
			}
			return c.Help()
		},
		PersistentPreRunE: func(*cobra.Command, []string) error {
			if a.output != "text" && a.output != "json" {
				return fmt.Errorf("unknown output format %q: use text or json", a.output)
			}
			return nil
		},
	}

	// Stop at an unknown command, so that `failover --force` gets a suggestion too.
	root.Flags().SetInterspersed(false)
	root.Flags().BoolVar(&showVersion, "version", false, "print the version")
	root.PersistentFlags().StringVar(&a.socket, "socket", defaultSocket, "admin socket of the sidecar")
	root.PersistentFlags().StringVarP(&a.output, "output", "o", "text", "output format: text | json")

	a.addCommands(root)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)

	// Cobra's completion command captures the output writer when it is created, so it must come after SetOut. By
	// default, it also accepts any word as the name of a shell and exits with code 0.
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		completion.Args = cobra.NoArgs
		completion.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	}

	a.wrapCommands(root)
	return root
}

// addCommands adds all subcommands to root, and the groups under which --help lists them.
func (a *app) addCommands(root *cobra.Command) {
	root.AddGroup(
		&cobra.Group{ID: "services", Title: "Services:"},
		&cobra.Group{ID: "monitoring", Title: "Monitoring:"},
		&cobra.Group{ID: "operations", Title: "Operations:"},
		&cobra.Group{ID: "automation", Title: "Automation control:"},
		&cobra.Group{ID: "setup", Title: "Setup:"},
	)
	root.SetHelpCommandGroupID("setup")
	root.SetCompletionCommandGroupID("setup")

	root.AddCommand(
		a.runCommand(), a.superviseCommand(), a.fenceCommand(), a.startGuardCommand(), a.finishCommand(),
		a.proxysqlCommand(),

		a.statusCommand(), a.planCommand(), a.historyCommand(), a.eventsCommand(), a.leaseCommand(), a.doctorCommand(),

		a.switchCommand(), a.restartCommand(), a.openCommand(), a.rebuildCommand(), a.rejoinCommand(), a.scanCommand(),
		a.cancelCommand(), a.rollbackCommand(), a.drillCommand(), a.backupCommand(), a.restoreCommand(), a.acceptCommand(),

		a.modeCommand(), a.pauseCommand(), a.resumeCommand(), a.ackCommand(),

		a.setupCommand(), a.installCommand(), a.waitCommand(), a.uninstallCommand(), a.configCommand(),
		a.checkConfigCommand(), a.grantsCommand(), a.certsCommand(), a.nodeCommand(), a.secretCommand(),
		a.webhookCommand(), a.versionCommand(),
	)
}

// rejectUnknownCommand returns an error if args is not empty, because args[0] is then an unknown command. The error
// suggests similar command names on the same line. Cobra's own suggestions take several lines, and resilver prints each
// error on one.
func rejectUnknownCommand(c *cobra.Command, args []string) error {
	err := cobra.NoArgs(c, args)
	if err == nil {
		return nil
	}

	names := c.SuggestionsFor(args[0])
	if len(names) == 0 {
		return err
	}

	for i, name := range names {
		names[i] = "`resilver " + quote.Shell(name) + "`"
	}
	return fmt.Errorf("%w (did you mean %s?)", err, strings.Join(names, " or "))
}

// wrapCommands wraps the RunE of c and of all its subcommands. The wrapper lets SIGHUP cancel the command. It also sets
// a.commandStarted, because Main treats any error before that point as a usage error.
func (a *app) wrapCommands(c *cobra.Command) {
	if run := c.RunE; run != nil {
		c.RunE = func(c *cobra.Command, args []string) error {
			a.commandStarted = true
			if cancelsOnSIGHUP(c) {
				ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGHUP)
				defer stop()
				c.SetContext(ctx)
			}
			return run(c, args)
		}
	}

	for _, sub := range c.Commands() {
		a.wrapCommands(sub)
	}
}

// cancelsOnSIGHUP reports whether SIGHUP should cancel the command c. It returns false in three cases: for `resilver
// run`, which reloads its configuration on SIGHUP; for a container's init process, which forwards the signal; and for a
// process that ignores the signal, as under nohup.
func cancelsOnSIGHUP(c *cobra.Command) bool {
	inContainer, _ := c.Flags().GetBool(containerFlag)
	return c.Name() != runCommandName && !inContainer && !signal.Ignored(syscall.SIGHUP)
}

func (a *app) wantsJSON() bool { return a.output == "json" }

// printf prints to stdout with [safeFprintf], which replaces line breaks and control characters in args.
func (a *app) printf(format string, args ...any) { safeFprintf(a.Stdout, format, args...) }
