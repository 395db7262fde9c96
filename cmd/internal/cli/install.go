package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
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
	dryRun, restart, bare, noDoctor  bool
	provision                        bool
	bundle                           string // its file
	mode, socket, passwordFile       string
	failover                         string
	replicationUser, replicationFile string
}

func (a *app) installCommand() *cobra.Command {
	var f installFlags
	c := &cobra.Command{
		Use: "install [NODE.bundle]", GroupID: "setup", Args: cobra.MaximumNArgs(1),
		Short: "Install or upgrade the sidecar on this host",
		Long:  installHelp,
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmp.Or(checkMode(f.mode), checkFailover(f.failover)); err != nil {
				return err
			}
			var from *bundle.Bundle
			if len(args) == 1 {
				b, err := bundle.Read(args[0])
				if err != nil {
					return &usageError{err}
				}
				from, f.bundle = &b, args[0]
			}
			return a.install(c.Context(), from, f)
		},
	}
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the changes without making them")
	c.Flags().BoolVar(&f.restart, "restart", false, "restart mysqld if a changed option requires it")
	c.Flags().StringVar(&f.mode, "mode", "", "heal | observe: this node's policy.mode (default: unchanged, or observe on a new installation)")
	c.Flags().StringVar(&f.failover, "failover", "", "auto | never: automatic failover (default: as configured; prompts if setup did not set it)")
	c.Flags().BoolVar(&f.bare, "no-systemd", false, "install everything except the systemd units, for hosts without systemd")
	c.Flags().StringVar(&f.socket, "mysql-socket", "", "Unix socket of mysqld, if several instances run on this host")
	c.Flags().StringVar(&f.passwordFile, "root-password-file", "", "file with the password of the MySQL root account (default: prompt if one is needed)")
	c.Flags().BoolVar(&f.provision, "provision", false, "if the server is empty, make it a replica by cloning another node (default: prompt)")
	c.Flags().StringVar(&f.replicationUser, "replication-user", "", "replication account for this server, if it cannot use that of another replica")
	c.Flags().StringVar(&f.replicationFile, "replication-password-file", "", "file with the password of the replication account")
	c.Flags().BoolVar(&f.noDoctor, "no-doctor", false, "skip the doctor checks after the installation")
	return c
}

func checkMode(mode string) error {
	if mode == "" || mode == config.ModeHeal || mode == config.ModeObserve {
		return nil
	}
	return &usageError{fmt.Errorf("--mode %s: use %s or %s", mode, config.ModeHeal, config.ModeObserve)}
}

var errOnlyRoot = errors.New("this command requires root: run it with sudo")

// installOutput is the JSON of install and uninstall.
type installOutput struct {
	Node           string           `json:"node"`
	Server         string           `json:"server"`
	DryRun         bool             `json:"dry_run"`
	Changes        []install.Change `json:"changes"`
	PendingRestart []string         `json:"restart_for"` // options that wait for a restart of mysqld
	Notes          []string         `json:"notes"`
	ReplicaCount   int              `json:"primary_of"` // so many replicas; 0: it is not the primary
}

func (a *app) install(ctx context.Context, from *bundle.Bundle, f installFlags) error {
	if os.Geteuid() != 0 {
		return errOnlyRoot
	}
	process, err := install.Find(ctx, f.socket)
	if err != nil {
		return err
	}
	var server *install.Server
	if process != nil {
		if server, err = connect(ctx, *process, f.passwordFile); err != nil {
			return err
		}
		defer func() { _ = server.Close() }()
	}
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the resilver binary: %w", err)
	}
	o := install.Options{Machine: install.Machine{Run: install.Run}, Bundle: from, Binary: program, Mode: f.mode, Failover: f.failover, Restart: f.restart, NoSystemd: f.bare, Server: server, Provision: f.provision, Join: a.join}
	if o.ReplicateAs, err = replicateAs(f); err != nil {
		return err
	}
	if !f.dryRun && !a.json() {
		o.ConfirmProvision, o.AskFailover = agree(), askFailover()
	}
	if from != nil {
		o.QueryPeers = func(ctx context.Context, cfg *config.Config) install.PeerInfo {
			return install.QueryPeers(ctx, cfg, from.Nodes)
		}
	}
	plan, err := install.Prepare(ctx, o)
	if err != nil {
		return err
	}
	is, leads := "mysqld is not running: its options, accounts and units are left unchanged", 0
	if server != nil {
		is, leads = server.String(), server.ReplicaCount()
	}
	if !a.json() {
		a.printf("%s: %s\n\n", plan.Node, is)
		for _, note := range plan.Notes {
			a.printf("note: %s\n\n", note)
		}
	}
	if err := a.carryOut(ctx, plan, f.dryRun); err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(installOutput{plan.Node, is, f.dryRun, plan.Changes, append([]string{}, plan.PendingRestart...), plan.Notes, leads})
	}
	a.afterInstall(plan, f)
	if f.dryRun || f.noDoctor || f.bare {
		return nil
	}
	return a.afterAll(ctx, plan.Config.Admin.Socket)
}

// afterAll ends an installation: by what the doctor says, once every node has its
// sidecar. Before that all of it would only say that others are missing.
func (a *app) afterAll(ctx context.Context, socket string) error {
	daemon, err := admin.Dial(socket)
	if err == nil {
		status, err := daemon.Status(ctx)
		if err == nil && len(status.NeverSeen) > 0 {
			a.printf("\nno sidecar responds yet at %s: healing cannot start until resilver is installed on every node\n", strings.Join(status.NeverSeen, ", "))
			return nil
		}
	}
	a.printf("\n")
	if err := a.doctor(ctx, "", false); !is[reportedError](err) { // what it finds is to be mended: this is done
		return err
	}
	return nil
}

func connect(ctx context.Context, p install.Process, passwordFile string) (*install.Server, error) {
	given, ask, err := rootPassword(passwordFile)
	if err != nil {
		return nil, err
	}
	return install.Connect(ctx, p, given, ask)
}

// carryOut makes the changes of a plan, or only says them.
func (a *app) carryOut(ctx context.Context, plan *install.Plan, dryRun bool) error {
	say := func(what string) {
		if !a.json() {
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

// afterInstall says what is left to do.
func (a *app) afterInstall(plan *install.Plan, f installFlags) {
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
	if f.bundle != "" && !f.dryRun {
		a.printf("\nthe bundle contains this node's keys and is no longer needed; delete it: rm %s\n", quote.Shell(f.bundle))
	}
	if f.bare {
		a.printf("\nstart mysqld with `resilver supervise -- mysqld …` and the sidecar with `resilver run`: see docs/service.md\n")
	}
}
