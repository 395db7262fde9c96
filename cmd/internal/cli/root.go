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

// Places where things are unless a flag says otherwise.
const (
	defaultSocket = "/run/resilver/resilver.sock"
	defaultConfig = bundle.ConfigDir + bundle.ConfigFile
)

// Program is what the process gives to its commands.
type Program struct {
	Version string // of this build
	// Failpoint is called at named points of a rebuild, for crash tests; nil: none.
	Failpoint func(point string)
	// Environ is what `supervise` hands on to mysqld, as os.Environ gives it.
	Environ        []string
	Stdout, Stderr io.Writer
}

// app is one run of Program: the global flags, and what they lead to.
type app struct {
	Program
	socket         string
	output         string
	commandStarted bool // the command line was understood, and its command has begun
	// jsonPrinted: JSON was printed, so that an error must not print any more.
	jsonPrinted bool
	keyring     *clustersecret.Keyring // of a sidecar in a container; it outlasts those that a reload ends
	logs        *logWriter             // stderr, for all loggers
}

// Main runs the command that args name and returns the exit code.
func (p Program) Main(ctx context.Context, args []string) int {
	p.Stdout, p.Stderr = sanitizeText(p.Stdout), sanitizeText(p.Stderr)
	a := &app{Program: p, logs: &logWriter{out: rawWriter(p.Stderr)}}
	root := a.rootCommand()
	root.SetArgs(args)
	c, err := root.ExecuteContextC(ctx)
	a.logs.flush()
	if err != nil && !a.commandStarted {
		err = &usageError{fmt.Errorf("%w; see `resilver --help`", err)}
		if requestsJSON(args) { // behind what was not understood
			a.output = "json"
		}
		if c.Name() == startGuardCommandName {
			a.reportExit(err)
			return exitStartGuardUsage
		}
	}
	return a.reportExit(err)
}

// Command is the tree of commands, for what describes them.
func (p Program) Command() *cobra.Command { return (&app{Program: p}).rootCommand() }

// requestsJSON says whether a command line asks for JSON, whatever else it says.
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
	var version bool // not cobra's own, which knows no JSON
	root := &cobra.Command{
		Use:           "resilver",
		Short:         "Replica healing, switchover and automatic failover for MySQL and MariaDB",
		Long:          rootHelp,
		SilenceErrors: true, SilenceUsage: true,
		Args:                       rejectUnknownCommand,
		SuggestionsMinimumDistance: 2,
		RunE: func(c *cobra.Command, _ []string) error {
			if version {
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
	root.Flags().BoolVar(&version, "version", false, "print the version")
	root.PersistentFlags().StringVar(&a.socket, "socket", defaultSocket, "admin socket of the sidecar")
	root.PersistentFlags().StringVarP(&a.output, "output", "o", "text", "output format: text | json")
	root.AddGroup(&cobra.Group{ID: "daemon", Title: "Services:"}, &cobra.Group{ID: "look", Title: "Monitoring:"},
		&cobra.Group{ID: "act", Title: "Operations:"}, &cobra.Group{ID: "brake", Title: "Automation control:"}, &cobra.Group{ID: "setup", Title: "Setup:"})
	root.SetHelpCommandGroupID("setup")
	root.SetCompletionCommandGroupID("setup")
	root.AddCommand(
		a.runCommand(), a.superviseCommand(), a.fenceCommand(), a.startGuardCommand(), a.finishCommand(), a.proxysqlCommand(),
		a.statusCommand(), a.planCommand(), a.historyCommand(), a.eventsCommand(), a.leaseCommand(), a.doctorCommand(),
		a.switchCommand(), a.restartCommand(), a.openCommand(), a.rebuildCommand(), a.rejoinCommand(), a.scanCommand(), a.cancelCommand(), a.rollbackCommand(), a.drillCommand(), a.backupCommand(),
		a.modeCommand(), a.pauseCommand(), a.resumeCommand(), a.ackCommand(), a.acceptCommand(),
		a.setupCommand(), a.installCommand(), a.waitCommand(), a.uninstallCommand(), a.configCommand(), a.checkConfigCommand(), a.grantsCommand(), a.certsCommand(), a.nodeCommand(), a.secretCommand(), a.webhookCommand(), a.versionCommand(),
	)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	// Its own completion writes to where the root does now, and takes any word
	// for a shell, with exit code 0.
	root.InitDefaultCompletionCmd()
	if c, _, err := root.Find([]string{"completion"}); err == nil {
		c.Args = cobra.NoArgs
		c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	}
	a.wrapCommands(root)
	return root
}

// rejectUnknownCommand is cobra.NoArgs with suggestions. Cobra's own suggestions take
// several lines, and errors are printed on one.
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

// wrapCommands lets every command say that it was understood: what goes wrong
// before is the caller's mistake.
func (a *app) wrapCommands(c *cobra.Command) {
	if do := c.RunE; do != nil {
		c.RunE = func(c *cobra.Command, args []string) error {
			a.commandStarted = true
			inside, _ := c.Flags().GetBool(containerFlag)                                 // which hands it on
			if c.Name() != runCommandName && !inside && !signal.Ignored(syscall.SIGHUP) { // by nohup
				ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGHUP)
				defer stop()
				c.SetContext(ctx)
			}
			return do(c, args)
		}
	}
	for _, sub := range c.Commands() {
		a.wrapCommands(sub)
	}
}

func (a *app) wantsJSON() bool { return a.output == "json" }

func (a *app) printf(format string, args ...any) { safeFprintf(a.Stdout, format, args...) }
