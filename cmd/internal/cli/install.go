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

// installFlags are the flags of install, some of which `setup --ssh` hands on.
type installFlags struct {
	dryRun, restart, noSystemd, noDoctor     bool
	provision, inspect                       bool
	grantSysAdmin                            bool
	bundleFile                               string // its file
	mode, mysqlSocket, rootPasswordFile      string
	failover                                 string
	replicationUser, replicationPasswordFile string
	replaceCA                                string
	newReplicationPassword                   bool
}

const grantSysAdminUsage = "give the sidecar CAP_SYS_ADMIN if it needs that to clone MySQL, as on a kernel before Linux 5.19"

func (a *app) installCommand() *cobra.Command {
	var f installFlags
	c := &cobra.Command{
		Use: "install [NODE.bundle]", GroupID: "setup", Args: cobra.MaximumNArgs(1),
		Short: "Install or upgrade the sidecar on this host",
		Long:  installHelp,
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmp.Or(checkMode(f.mode), checkFailover(f.failover), f.checkReplaceCA(args)); err != nil {
				return err
			}
			var from *bundle.Bundle
			if len(args) == 1 {
				b, err := bundle.Read(args[0])
				if err != nil {
					return &usageError{err}
				}
				from, f.bundleFile = &b, args[0]
			}
			if f.inspect {
				return a.printInspection(c.Context(), from, f)
			}
			return a.install(c.Context(), from, f)
		},
	}
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the changes without making them")
	c.Flags().BoolVar(&f.restart, "restart", false, "restart mysqld if a changed option requires it")
	c.Flags().StringVar(&f.mode, "mode", "", "heal | observe: this node's policy.mode (default: unchanged, or observe on a new installation)")
	c.Flags().StringVar(&f.failover, "failover", "", "auto | never: automatic failover (default: as configured; prompts if setup did not set it)")
	c.Flags().BoolVar(&f.noSystemd, "no-systemd", false, "install everything except the systemd units, for hosts without systemd")
	c.Flags().StringVar(&f.mysqlSocket, "mysql-socket", "", "Unix socket of mysqld, if several instances run on this host")
	c.Flags().StringVar(&f.rootPasswordFile, "root-password-file", "", "file with the password of the MySQL root account (default: prompt if one is needed)")
	c.Flags().BoolVar(&f.provision, "provision", false, "if the server is empty, make it a replica by cloning another node (default: prompt)")
	c.Flags().StringVar(&f.replicationUser, "replication-user", "", "replication account for this server, if it cannot use that of another replica")
	c.Flags().StringVar(&f.replicationPasswordFile, "replication-password-file", "", "file with the password of the replication account")
	c.Flags().StringVar(&f.replaceCA, "replace-ca", "", "trust | issue | retire: perform only this `STEP` of replacing a lost CA with that of the bundle")
	c.Flags().BoolVar(&f.newReplicationPassword, "new-replication-password", false, "also apply the bundle's replication password to mysqld; run it on the primary first")
	c.Flags().BoolVar(&f.grantSysAdmin, "grant-sys-admin", false, grantSysAdminUsage)
	c.Flags().BoolVar(&f.noDoctor, "no-doctor", false, "skip the doctor checks after the installation")
	c.Flags().BoolVar(&f.inspect, "inspect", false, "for setup --ssh: print the plan and all problems as JSON, and change nothing")
	c.Flags().Lookup("inspect").Hidden = true
	return c
}

func (f installFlags) checkReplaceCA(args []string) error {
	var problem string
	switch {
	case f.replaceCA == "":
		return nil
	case !slices.Contains(install.CASteps(), install.CAStep(f.replaceCA)):
		problem = "--replace-ca " + f.replaceCA + ": use trust, issue or retire"
	case len(args) == 0:
		problem = "--replace-ca requires a bundle from `resilver setup --replace-ca`"
	case f.restart || f.provision || f.grantSysAdmin || f.newReplicationPassword || f.mode != "" || f.failover != "" || f.replicationUser != "":
		problem = "--replace-ca changes only certificates: make other changes with a separate command"
	default:
		return nil
	}
	return &usageError{errors.New(problem)}
}

func checkMode(mode string) error {
	if mode == "" || mode == config.ModeHeal || mode == config.ModeObserve {
		return nil
	}
	return &usageError{fmt.Errorf("--mode %s: use %s or %s", mode, config.ModeHeal, config.ModeObserve)}
}

var errRootRequired = errors.New("this command requires root: run it with sudo")

// installOutput is the JSON of install and uninstall.
type installOutput struct {
	Node           string           `json:"node"`
	Server         string           `json:"server"`
	DryRun         bool             `json:"dry_run"`
	Changes        []install.Change `json:"changes"`
	PendingRestart []string         `json:"restart_for"` // options that wait for a restart of mysqld
	Notes          []string         `json:"notes"`
	ReplicaCount   int              `json:"primary_of"` // so many replicas; 0: it is not the primary
	// Remaining says what happens after the installation.
	Remaining []string `json:"remaining,omitempty"`
}

// planFunc receives a plan with its server, which may be nil. The plan may be applied only if problems is nil.
type planFunc func(plan *install.Plan, server *install.Server, problems error) error

// withPlan inspects this host, and calls use while no other installation can run.
func (a *app) withPlan(ctx context.Context, from *bundle.Bundle, f installFlags, use planFunc) error {
	if os.Geteuid() != 0 {
		return errRootRequired
	}
	o, err := a.installOptions(from, f)
	if err != nil {
		return err
	}

	unlock, err := o.Lock(ctx, func() { safeFprintf(a.Stderr, "waiting for another `resilver install` on this host\n") })
	if err != nil {
		return err
	}
	defer unlock()

	if o.NeedsServer(from) && o.ReplaceCA == "" {
		if o.Process, err = install.Find(ctx, f.mysqlSocket); err != nil {
			return err
		}
	}
	if o.Process != nil {
		if err := connectAsRoot(ctx, &o, f.rootPasswordFile); err != nil {
			return err
		}
	}
	if o.Server != nil {
		defer func() { _ = o.Server.Close() }()
	}

	plan, problems := install.Prepare(ctx, o)
	return use(plan, o.Server, problems)
}

func (a *app) installOptions(from *bundle.Bundle, f installFlags) (install.Options, error) {
	o := install.Options{
		Machine:   install.Machine{Run: install.Run},
		Bundle:    from,
		Mode:      f.mode,
		Failover:  f.failover,
		Restart:   f.restart,
		NoSystemd: f.noSystemd,
		Provision: f.provision,
		Join:      a.provisionReplica,
		Inspect:   f.inspect,

		ReplaceCA:              install.CAStep(f.replaceCA),
		GrantSysAdmin:          f.grantSysAdmin,
		NewReplicationPassword: f.newReplicationPassword,
	}
	if !f.dryRun && !f.inspect && !a.wantsJSON() {
		o.ConfirmProvision, o.AskFailover = provisionPrompt(), failoverPrompt()
	}
	if from != nil {
		o.QueryPeers = func(ctx context.Context, cfg *config.Config) install.PeerInfo {
			return install.QueryPeers(ctx, cfg, from.Nodes)
		}
	}

	var err error
	if o.Binary, err = os.Executable(); err != nil {
		return o, fmt.Errorf("locate the resilver binary: %w", err)
	}
	o.ReplicateAs, err = readReplicationLogin(f)
	return o, err
}

func (a *app) install(ctx context.Context, from *bundle.Bundle, f installFlags) error {
	return a.withPlan(ctx, from, f, func(plan *install.Plan, server *install.Server, problems error) error {
		if problems != nil {
			return problems
		}
		return a.applyInstall(ctx, plan, server, f)
	})
}

// describeServer says in one line what the installation has found.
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

func (a *app) applyInstall(ctx context.Context, plan *install.Plan, server *install.Server, f installFlags) error {
	out := installOutput{
		Node:           plan.Node,
		Server:         describeServer(plan, server),
		DryRun:         f.dryRun,
		Changes:        plan.Changes,
		PendingRestart: append([]string{}, plan.PendingRestart...),
		Notes:          plan.Notes,
		Remaining:      plan.Remaining,
	}
	if f.replaceCA != "" {
		out.Server = "replacing the CA, step " + f.replaceCA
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

	if err := a.applyPlan(ctx, plan, f.dryRun); err != nil {
		return err
	}
	sidecarRuns := !f.dryRun && !f.noSystemd && f.replaceCA == ""
	if sidecarRuns && f.provision && plan.Role == install.RoleNewReplica { // --provision returns only once it replicates
		if _, err := a.waitForRole(ctx, plan.Config.Admin.Socket, defaultWaitTimeout); err != nil {
			return err
		}
		out.Remaining, plan.Remaining = nil, nil
	}

	if a.wantsJSON() {
		return a.printJSON(out)
	}
	a.printInstallNextSteps(plan, f)
	if !sidecarRuns || f.noDoctor || len(plan.Remaining) > 0 { // doctor would only report what remains
		return nil
	}
	return a.runDoctorAfterInstall(ctx, plan.Config.Admin.Socket)
}

// runDoctorAfterInstall ends an installation: by what the doctor says, once every node has its
// sidecar. Before that all of it would only say that others are missing.
func (a *app) runDoctorAfterInstall(ctx context.Context, socket string) error {
	daemon, err := admin.Dial(socket)
	if err == nil {
		status, err := daemon.Status(ctx)
		if err == nil && len(status.NeverSeen) > 0 {
			a.printf("\nno sidecar responds yet at %s: healing cannot start until resilver is installed on every node\n", strings.Join(status.NeverSeen, ", "))
			return nil
		}
	}
	a.printf("\n")
	if err := a.runDoctor(ctx, "", false); !hasErrorType[reportedError](err) { // what it finds is to be mended: this is done
		return err
	}
	return nil
}

// connectAsRoot sets o.Server, or o.LoginErr if mysqld refuses the login.
func connectAsRoot(ctx context.Context, o *install.Options, passwordFile string) error {
	given, ask, err := rootPasswordSource(passwordFile)
	if err != nil {
		return err
	}
	if o.LoginOptional() && !o.Restart {
		ask = nil
	}

	o.Server, err = install.Connect(ctx, *o.Process, given, ask)
	if install.IsDenied(err) && given.IsZero() {
		o.LoginErr, err = err, nil
	}
	return err
}

// applyPlan makes the changes of a plan, or only says them.
func (a *app) applyPlan(ctx context.Context, plan *install.Plan, dryRun bool) error {
	say := func(what string) {
		if !a.wantsJSON() {
			a.printf("  %s\n", what)
		}
	}
	if !dryRun {
		return plan.Apply(ctx, say)
	}
	for _, c := range plan.Changes {
		say(c.Description)
	}
	return nil
}

// printInstallNextSteps says what is left to do.
func (a *app) printInstallNextSteps(plan *install.Plan, f installFlags) {
	switch {
	case f.dryRun:
		a.printf("\nnothing was changed\n")
	case len(plan.Changes) == 0:
		a.printf("  nothing to change\n")
	}
	if len(plan.PendingRestart) > 0 {
		a.printf("\nmysqld must be restarted (replicas first) to apply:\n")
		for _, why := range plan.PendingRestart {
			a.printf("  %s\n", why)
		}
		a.printf("run `resilver install --restart` to restart it\n")
	}
	if len(plan.Remaining) > 0 && !f.dryRun {
		a.printf("\n")
		printLines(a.Stdout, "", plan.Remaining)
		a.printf("Run `sudo resilver wait` on %s to wait for that.\n", plan.Node)
	}
	moreSteps := f.replaceCA != "" && install.CAStep(f.replaceCA) != install.CARetire
	if f.bundleFile != "" && !f.dryRun && !moreSteps {
		a.printf("\nthe bundle contains this node's keys and is no longer needed; delete it: rm %s\n", quote.Shell(f.bundleFile))
	}
	switch {
	case f.noSystemd && plan.Role == install.RoleArbiter:
		a.printf("\nstart the sidecar with `resilver run`\n")
	case f.noSystemd:
		a.printf("\nstart mysqld with `resilver supervise -- mysqld …` and the sidecar with `resilver run`: see docs/service.md\n")
	}
}
