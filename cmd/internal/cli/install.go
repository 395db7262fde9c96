package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// installFlags are the flags of install. `setup --ssh` passes some of them on to each node.
type installFlags struct {
	bundleFile       string // the positional argument
	dryRun           bool
	inspect          bool
	restart          bool
	provision        bool
	noSystemd        bool
	noDoctor         bool
	grantSysAdmin    bool
	mode             string
	failover         string
	replaceCA        string
	mysqlSocket      string
	rootPasswordFile string

	replicationUser         string
	replicationPasswordFile string
	newReplicationPassword  bool
}

const grantSysAdminUsage = "give the sidecar CAP_SYS_ADMIN if it needs that to clone MySQL, as on a kernel before Linux 5.19"

func (a *app) installCommand() *cobra.Command {
	var flags installFlags
	c := &cobra.Command{
		Use:     "install [NODE.bundle]",
		GroupID: "setup",
		Args:    cobra.MaximumNArgs(1),
		Short:   "Install or upgrade the sidecar on this host",
		Long:    installHelp,
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmp.Or(checkModeFlag(flags.mode), checkFailoverFlag(flags.failover), flags.checkReplaceCA(args)); err != nil {
				return err
			}

			var nodeBundle *bundle.Bundle
			if len(args) == 1 {
				b, err := bundle.Read(args[0])
				if err != nil {
					return &usageError{err}
				}
				nodeBundle = &b
				flags.bundleFile = args[0]
			}

			if flags.inspect {
				return a.printInspection(c.Context(), nodeBundle, flags)
			}
			return a.install(c.Context(), nodeBundle, flags)
		},
	}

	c.Flags().BoolVar(&flags.dryRun, "dry-run", false, "show the changes without making them")
	c.Flags().BoolVar(&flags.restart, "restart", false, "restart mysqld if a changed option requires it")
	c.Flags().StringVar(&flags.mode, "mode", "",
		"heal | observe: this node's policy.mode (default: unchanged, or observe on a new installation)")
	c.Flags().StringVar(&flags.failover, "failover", "",
		"auto | never: automatic failover (default: as configured; prompts if setup did not set it)")
	c.Flags().BoolVar(&flags.noSystemd, "no-systemd", false,
		"install everything except the systemd units, for hosts without systemd")
	c.Flags().StringVar(&flags.mysqlSocket, "mysql-socket", "",
		"Unix socket of mysqld, if several instances run on this host")
	c.Flags().StringVar(&flags.rootPasswordFile, "root-password-file", "",
		"file with the password of the MySQL root account (default: prompt if one is needed)")
	c.Flags().BoolVar(&flags.provision, "provision", false,
		"if the server is empty, make it a replica by cloning another node (default: prompt)")
	c.Flags().StringVar(&flags.replicationUser, "replication-user", "",
		"replication account for this server, if it cannot use that of another replica")
	c.Flags().StringVar(&flags.replicationPasswordFile, "replication-password-file", "",
		"file with the password of the replication account")
	c.Flags().StringVar(&flags.replaceCA, "replace-ca", "",
		"trust | issue | retire: perform only this `STEP` of replacing a lost CA with that of the bundle")
	c.Flags().BoolVar(&flags.newReplicationPassword, "new-replication-password", false,
		"also apply the bundle's replication password to mysqld; run it on the primary first")
	c.Flags().BoolVar(&flags.grantSysAdmin, "grant-sys-admin", false, grantSysAdminUsage)
	c.Flags().BoolVar(&flags.noDoctor, "no-doctor", false, "skip the doctor checks after the installation")
	c.Flags().BoolVar(&flags.inspect, "inspect", false,
		"for setup --ssh: print the plan and all problems as JSON, and change nothing")
	c.Flags().Lookup("inspect").Hidden = true
	return c
}

// checkReplaceCA returns a usage error if --replace-ca names an unknown step, has no bundle in args, or is combined
// with a flag that changes anything but certificates.
func (flags installFlags) checkReplaceCA(args []string) error {
	var problem string
	switch {
	case flags.replaceCA == "":
		return nil
	case !slices.Contains(install.CASteps(), install.CAStep(flags.replaceCA)):
		problem = "--replace-ca " + flags.replaceCA + ": use trust, issue or retire"
	case len(args) == 0:
		problem = "--replace-ca requires a bundle from `resilver setup --replace-ca`"
	case flags.restart || flags.provision || flags.grantSysAdmin || flags.newReplicationPassword || flags.mode != "" || flags.failover != "" || flags.replicationUser != "":
		problem = "--replace-ca changes only certificates: make other changes with a separate command"
	default:
		return nil
	}
	return &usageError{errors.New(problem)}
}

// checkModeFlag returns a usage error unless the value of --mode is empty, "heal" or "observe".
func checkModeFlag(mode string) error {
	if mode == "" || mode == config.ModeHeal || mode == config.ModeObserve {
		return nil
	}
	return &usageError{fmt.Errorf("--mode %s: use %s or %s", mode, config.ModeHeal, config.ModeObserve)}
}

var errRootRequired = errors.New("this command requires root: run it with sudo")

// installOutput is the JSON of install.
type installOutput struct {
	Node           string           `json:"node"`
	Server         string           `json:"server"`
	DryRun         bool             `json:"dry_run"`
	Changes        []install.Change `json:"changes"`
	PendingRestart []string         `json:"restart_for"` // options that wait for a restart of mysqld
	Notes          []string         `json:"notes"`
	ReplicaCount   int              `json:"primary_of"` // 0 unless this node is the primary
	// Remaining says what happens after the installation.
	Remaining []string `json:"remaining,omitempty"`
}

// planFunc receives a plan with its server, which may be nil. The plan may be applied only if problems is nil.
type planFunc func(plan *install.Plan, server *install.Server, problems error) error

// withPlan inspects this host and its mysqld, plans the installation of resilver, and calls usePlan with the plan and
// its problems. It must run as the system user root. It holds the installation lock until usePlan returns, so no other
// installation can run meanwhile.
func (a *app) withPlan(ctx context.Context, nodeBundle *bundle.Bundle, flags installFlags, usePlan planFunc) error {
	if os.Geteuid() != 0 {
		return errRootRequired
	}
	opts, err := a.installOptions(nodeBundle, flags)
	if err != nil {
		return err
	}

	unlock, err := opts.Lock(ctx, func() { safeFprintf(a.Stderr, "waiting for another `resilver install` on this host\n") })
	if err != nil {
		return err
	}
	defer unlock()

	if opts.NeedsServer(nodeBundle) && opts.ReplaceCA == "" {
		if opts.Process, err = install.FindProcess(ctx, flags.mysqlSocket); err != nil {
			return err
		}
	}
	if opts.Process != nil {
		if err := connectAsRoot(ctx, &opts, flags.rootPasswordFile); err != nil {
			return err
		}
	}
	if opts.Server != nil {
		defer func() { _ = opts.Server.Close() }()
	}

	plan, problems := install.Prepare(ctx, opts)
	return usePlan(plan, opts.Server, problems)
}

// installOptions converts the flags of `resilver install` to install.Options. It adds the interactive prompts, except
// with --dry-run, --inspect or -o json.
func (a *app) installOptions(nodeBundle *bundle.Bundle, flags installFlags) (install.Options, error) {
	opts := install.Options{
		Machine:   install.Machine{Run: install.Run},
		Bundle:    nodeBundle,
		Mode:      flags.mode,
		Failover:  flags.failover,
		Restart:   flags.restart,
		NoSystemd: flags.noSystemd,
		Provision: flags.provision,
		Join:      a.provisionReplica,
		Inspect:   flags.inspect,

		QueryProtocols:         install.QueryProtocols,
		ReplaceCA:              install.CAStep(flags.replaceCA),
		GrantSysAdmin:          flags.grantSysAdmin,
		NewReplicationPassword: flags.newReplicationPassword,
	}
	if !flags.dryRun && !flags.inspect && !a.wantsJSON() {
		opts.ConfirmProvision = provisionPrompt()
		opts.AskFailover = failoverPrompt()
	}
	if nodeBundle != nil {
		opts.QueryPeers = func(ctx context.Context, cfg *config.Config) install.PeerInfo {
			return install.QueryPeers(ctx, cfg, nodeBundle.Nodes)
		}
	}

	var err error
	if opts.Binary, err = os.Executable(); err != nil {
		return opts, fmt.Errorf("locate the resilver binary: %w", err)
	}
	opts.ReplicationLogin, err = readReplicationLogin(flags)
	return opts, err
}

// install plans the installation on this host and applies it. If planning finds problems, it returns them and applies
// nothing. nodeBundle is nil for an upgrade of an existing installation.
func (a *app) install(ctx context.Context, nodeBundle *bundle.Bundle, flags installFlags) error {
	return a.withPlan(ctx, nodeBundle, flags, func(plan *install.Plan, server *install.Server, problems error) error {
		if problems != nil {
			return problems
		}
		return a.applyInstall(ctx, plan, server, flags)
	})
}

// describeServer returns a one-line description of this host's mysqld, or the reason why the installation did not
// inspect one.
func describeServer(plan *install.Plan, server *install.Server) string {
	switch {
	case plan.Config != nil && plan.Config.Node.Arbiter:
		return "arbiter, needs no mysqld"
	case plan.NoLogin:
		return "root cannot log in to mysqld: its options, accounts and units are left unchanged"
	case server == nil:
		return "mysqld is not running, or is being rebuilt: its options, accounts and units are left unchanged"
	}
	return server.String()
}

// applyInstall applies the installation plan, or only prints it with --dry-run, and prints the result. With
// --provision, it waits until the empty server has been cloned and replicates. In text mode, it finally runs the checks
// of `resilver doctor`. It skips them with --no-doctor, if it has started no sidecar, or if work is still to happen
// after the installation (plan.Remaining).
func (a *app) applyInstall(ctx context.Context, plan *install.Plan, server *install.Server, flags installFlags) error {
	out := installOutput{
		Node:           plan.Node,
		Server:         describeServer(plan, server),
		DryRun:         flags.dryRun,
		Changes:        plan.Changes,
		PendingRestart: append([]string{}, plan.PendingRestart...),
		Notes:          plan.Notes,
		Remaining:      plan.Remaining,
	}
	if flags.replaceCA != "" {
		out.Server = "replacing the CA, step " + flags.replaceCA
	}
	if server != nil {
		out.ReplicaCount = server.ReplicaCount()
	}
	if !a.wantsJSON() {
		a.printf("%s: %s\n\n", plan.Node, out.Server)
		for _, note := range plan.Notes {
			a.printf("note: %s\n\n", note)
		}
	}

	if err := a.applyPlan(ctx, plan, flags.dryRun); err != nil {
		return err
	}
	sidecarRuns := !flags.dryRun && !flags.noSystemd && flags.replaceCA == ""
	if sidecarRuns && flags.provision && plan.Role == install.RoleNewReplica {
		// With --provision, the command returns only once the server replicates.
		if _, err := a.waitForRole(ctx, plan.Config.Admin.Socket, defaultWaitTimeout); err != nil {
			return err
		}
		out.Remaining = nil
		plan.Remaining = nil
	}

	if a.wantsJSON() {
		return a.printJSON(out)
	}
	a.printInstallNextSteps(plan, flags)
	if !sidecarRuns || flags.noDoctor || len(plan.Remaining) > 0 { // doctor would only report the remaining steps
		return nil
	}
	return a.runDoctorAfterInstall(ctx, plan.Config.Admin.Socket)
}

// runDoctorAfterInstall runs the checks of `resilver doctor` and prints their findings. A failed check is not returned
// as an error. If some nodes have no sidecar yet, it skips the checks and prints the addresses of those nodes, because
// the checks would only complain about the missing sidecars.
func (a *app) runDoctorAfterInstall(ctx context.Context, socket string) error {
	if client, err := admin.Dial(socket); err == nil {
		status, err := client.Status(ctx)
		if err == nil && len(status.NeverSeen) > 0 {
			a.printf("\nno sidecar responds yet at %s: healing cannot start until resilver is installed on every node\n",
				strings.Join(status.NeverSeen, ", "))
			return nil
		}
	}

	a.printf("\n")
	err := a.runDoctor(ctx, "", false)
	if hasErrorType[reportedError](err) {
		return nil // the operator must fix the problems that doctor has printed, but the installation has succeeded
	}
	return err
}

// connectAsRoot logs in to mysqld as root, and sets opts.Server. Without a password file, it may prompt for the
// password, but not if the installation can do without a login. If the login is denied and no password file was given,
// it stores the error in opts.LoginErr and returns nil, because some installations need no login.
func connectAsRoot(ctx context.Context, opts *install.Options, passwordFile string) error {
	password, prompt, err := rootPasswordSource(passwordFile)
	if err != nil {
		return err
	}
	if opts.LoginOptional() && !opts.Restart {
		prompt = nil
	}

	opts.Server, err = install.Connect(ctx, *opts.Process, password, prompt)
	if install.IsDenied(err) && password.IsZero() {
		opts.LoginErr = err
		return nil
	}
	return err
}

// applyPlan makes the changes of a plan and prints each one. With dryRun, it only prints them.
func (a *app) applyPlan(ctx context.Context, plan *install.Plan, dryRun bool) error {
	printChange := func(description string) {
		if !a.wantsJSON() {
			a.printf("  %s\n", description)
		}
	}
	if !dryRun {
		return plan.Apply(ctx, printChange)
	}

	for _, change := range plan.Changes {
		printChange(change.Description)
	}
	return nil
}

// printInstallNextSteps prints what the operator still has to do after an installation.
func (a *app) printInstallNextSteps(plan *install.Plan, flags installFlags) {
	switch {
	case flags.dryRun:
		a.printf("\nnothing was changed\n")
	case len(plan.Changes) == 0:
		a.printf("  nothing to change\n")
	}

	if len(plan.PendingRestart) > 0 {
		a.printf("\nmysqld must be restarted (replicas first) to apply:\n")
		for _, option := range plan.PendingRestart {
			a.printf("  %s\n", option)
		}
		a.printf("run `resilver install --restart` to restart it\n")
	}
	if len(plan.Remaining) > 0 && !flags.dryRun {
		a.printf("\n")
		printLines(a.Stdout, "", plan.Remaining)
		a.printf("Run `sudo resilver wait` on %s to wait for that.\n", plan.Node)
	}

	moreCAStepsFollow := flags.replaceCA != "" && install.CAStep(flags.replaceCA) != install.CARetire
	if flags.bundleFile != "" && !flags.dryRun && !moreCAStepsFollow {
		a.printf("\nthe bundle contains this node's keys and is no longer needed; delete it: rm %s\n",
			quote.Shell(flags.bundleFile))
	}

	switch {
	case flags.noSystemd && plan.Role == install.RoleArbiter:
		a.printf("\nstart the sidecar with `resilver run`\n")
	case flags.noSystemd:
		a.printf("\nstart mysqld with `resilver supervise -- mysqld …` and the sidecar with `resilver run`: see docs/service.md\n")
	}
}
