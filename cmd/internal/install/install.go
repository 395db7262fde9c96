// Package install installs and uninstalls the sidecar on one node. It inspects the running server, reports the
// changes that it plans, and applies them. Start with install.go.
//
// It checks its preconditions before the first change, skips what is already in place, and never overrides an
// option that an operator has set. It does no healing. It may import any package except resilver-lab's.
package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/healing/rebuild/boot"
)

// Options are what an operator asks for.
type Options struct {
	Machine
	Bundle    *bundle.Bundle // nil: what is installed is brought up to date
	Binary    string         // this program's own file
	Mode      string         // of the policy; empty: as it is, or observe
	Restart   bool           // mysqld may be restarted
	NoSystemd bool           // no systemd: the operator runs sidecar and mysqld
	Server    *Server        // nil: it does not run, and all that is its own stays as it is
	// Process is the running mysqld, if any. LoginErr says why Server is nil all the same.
	Process  *Process
	LoginErr error
	// Inspect means that the plan will not be applied, and that other nodes may be installed before this one.
	Inspect bool
	// GrantSysAdmin allows the drop-in that gives the sidecar CAP_SYS_ADMIN.
	GrantSysAdmin bool
	// ReplicateAs is the account for replicating, where the operator names one.
	ReplicateAs Login
	// Failover is policy.failover. Where it is not said, nor in the bundle of a first installation,
	// AskFailover asks; that may be nil.
	Failover    string
	AskFailover func() (string, error)
	// Provision has an empty server made a replica; where it is not said, ConfirmProvision asks, and
	// nil asks nobody.
	Provision        bool
	ConfirmProvision func(primary string) (bool, error)
	// Join does that, by the sidecar behind a socket, and returns once the server replicates.
	Join func(ctx context.Context, socket string) error
	// ReplaceCA limits the installation to one step of replacing the CA. It requires a bundle.
	ReplaceCA CAStep
	// NewReplicationPassword applies the bundle's replication password to mysqld.
	NewReplicationPassword bool
	// QueryPeers asks the other nodes; nil asks nobody.
	QueryPeers func(ctx context.Context, cfg *config.Config) PeerInfo
}

// Change is one step of a plan.
type Change struct {
	Description string `json:"what"`
	apply       func(context.Context) error
}

// Plan is what install would do.
type Plan struct {
	Node    string
	Config  *config.Config
	Changes []Change
	// PendingRestart are options that only a restart of mysqld brings into force, and that
	// none was asked for.
	PendingRestart []string
	Notes          []string // what was left as it is, and why
	// Restarts are the options for which the plan restarts mysqld.
	Restarts []string
	Role     Role
	// Empty is set if the server is as its package created it. It is determined only if resilver sets up replication.
	Empty bool
	// ChangesAccount is set if the plan changes the replication account, which the other nodes may depend on.
	ChangesAccount bool
	// Remaining says, in sentences, what happens after the installation.
	Remaining []string
	// NoLogin is set if mysqld runs, but the plan leaves it alone because root cannot log in.
	NoLogin bool
	// OtherCA is set if the bundle would disconnect the node from its cluster.
	OtherCA bool
}

// planner is a Plan that is being made.
type planner struct {
	Options
	Plan
	binaryPath     string            // where it lies once it is installed
	packaged       bool              // by others, who upgrade it
	configText     string            // of the configuration
	editedKeys     []string          // keys that were changed in one that was there
	secretFiles    map[string]string // beside it, by their names
	memoryFiles    []*os.File        // all of them in memory, while planning
	missingOptions MissingOptions
	peers          PeerInfo
	restartSidecar bool // a running sidecar must be restarted

	restartFence bool // the running fence process has the wrong capabilities
	roleRefused  bool // the server cannot join the cluster as it is

	externalSource bool // the server is the primary, and replicates from outside the cluster

	installed bool       // the node had a configuration before this installation
	phase     boot.Phase // saved by an earlier installation

	formerAdvertise   string // cluster.advertise, if this installation changes it
	runningListenFile *file  // restores the running bind_address, if resilver's own file changes it
	ownOptionsText    string // the text of resilver's option file, if a planned change has edited it
}

// step inspects one aspect of the host, and adds its changes to the plan.
type step func(context.Context) error

// checkError has problems that a planning step has found, and that do not follow from a failed check.
type checkError struct{ problems []error }

func (e *checkError) Error() string { return errors.Join(e.problems...).Error() }

// Prepare inspects the host and changes nothing. An error joins all reasons why resilver cannot be installed, each
// with its fix. The plan is then incomplete and must not be applied, but it still lists the restarts.
func Prepare(ctx context.Context, o Options) (*Plan, error) {
	p := &planner{Options: o, Plan: Plan{Changes: []Change{}, Notes: []string{}, Role: RoleUnchanged}}
	defer func() {
		for _, f := range p.memoryFiles {
			_ = f.Close()
		}
	}()

	p.NoLogin = p.LoginErr != nil
	if p.NoLogin && !p.LoginOptional() {
		// The operator should learn all that can be known without a login.
		return &p.Plan, errors.Join(p.LoginErr, p.refuseMachine(ctx), p.refuseKernel(ctx), p.refuseAppArmor(ctx))
	}

	for _, prepare := range []step{p.findBinary, p.configure, p.refuseOtherCA, p.collectPeerInfo, p.findExternalSource} {
		if err := prepare(ctx); err != nil {
			return &p.Plan, err
		}
	}

	checks, changes := p.steps()
	var problems []error
	for _, check := range checks {
		problems = append(problems, check(ctx))
	}
	for _, plan := range changes {
		err := plan(ctx)
		if found, independent := errors.AsType[*checkError](err); independent {
			problems = append(problems, found.problems...)
		} else if err != nil {
			// After a failed check, this error may be only a consequence.
			return &p.Plan, cmp.Or(errors.Join(problems...), err)
		}
	}
	return &p.Plan, errors.Join(problems...)
}

// steps returns the independent checks of preconditions, and the steps that plan the changes, in their order.
func (p *planner) steps() (checks, changes []step) {
	switch {
	case p.ReplaceCA != "":
		checks = []step{p.refuseOmittedNodes, p.refuseEarlyCAStep}
		if p.ReplaceCA == CARetire { // it closes the connections that use old certificates
			checks = append(checks, p.refuseWhileBusy)
		}
		changes = []step{p.planConfigFiles}
	case p.Config.Node.Arbiter:
		p.Role = RoleArbiter
		checks = []step{p.refuseMachine, p.refuseClockSkew, p.refuseNameConflict}
		changes = []step{p.planBinary, p.planConfigFiles, p.planArbiterUnit, p.planVirtualIPUnits, p.planSidecar}
	case p.Server == nil: // the configuration and certificates can be updated without mysqld
		checks = []step{p.refuseClockSkew, p.refuseNameConflict, p.refuseVirtualIP, p.refuseNewPassword, p.checkMissingLogin}
		changes = []step{p.planBinary, p.planConfigFiles, p.planFormerVirtualIPRemoval, p.planSysAdmin, p.planVirtualIPUnits, p.planSidecar, p.planFenceRestart}
	default:
		checks = []step{
			p.refuseMachine, p.refuseClockSkew, p.refuseNameConflict, p.refuseServer, p.refuseOptions, p.refuseContents, p.refuseMissingBackupTool,
			p.refuseLayout, p.refuseKernel, p.refuseAppArmor, p.refuseVirtualIP, p.refuseListenAddress, p.refuseFormerAddress, p.refuseNewPassword,
		}
		changes = []step{
			p.planSourceLogin, p.planFirstPrimary, p.planBinary, p.planDonorUser, p.planReportHost, p.planConfigFiles,
			p.planOptions, p.planListenAddress, p.planAddressRestart, p.planReadOnlyStart, p.planAccounts,
			p.planAppArmor, p.planSysAdmin, p.planUnits, p.planRestart, p.planGTIDReset,
			p.planReplicationAccount, p.explainFirstPrimary, p.planProvisioning,
			p.planFormerVirtualIPRemoval, p.planVirtualIPUnits, p.planSourcePassword, p.planSidecar, p.planFenceRestart, p.planJoin,
		}
	}
	return checks, changes
}

// Apply makes the changes in their order and says each before; run again after an
// error it goes on.
func (p *Plan) Apply(ctx context.Context, say func(what string)) error {
	for _, c := range p.Changes {
		say(c.Description)
		if err := c.apply(ctx); err != nil {
			return fmt.Errorf("%s: %w; the remaining steps were skipped: run the same command again to resume", c.Description, err)
		}
	}
	return nil
}

func (p *planner) collectPeerInfo(ctx context.Context) error {
	if p.QueryPeers != nil {
		p.peers = p.QueryPeers(ctx, p.Config)
	}
	return nil
}

// addChange appends a change to the plan.
func (p *planner) addChange(what string, do func(context.Context) error) {
	p.Changes = append(p.Changes, Change{what, do})
}

// addCommand appends a change that runs a command.
func (p *planner) addCommand(argv ...string) {
	p.addChange(strings.Join(argv, " "), func(ctx context.Context) error {
		_, err := p.Run(ctx, argv...)
		return err
	})
}

// planWrite is a change of a file, if it is not so already; what says it in other words.
func (p *planner) planWrite(f file, what string) (changed bool, err error) {
	same, err := p.isUpToDate(f)
	if same || err != nil {
		return false, err
	}
	verb := "write "
	if p.exists(f.path) {
		verb = "replace "
	}
	if what == "" {
		what = verb + f.path
	}
	p.addChange(what, func(context.Context) error { return p.write(f) })
	return true, nil
}

// minFreeBytes is the free space that is required in the directories that the installation writes to.
const minFreeBytes = 64 << 20

// refuseMachine checks the service manager and the free disk space.
func (p *planner) refuseMachine(ctx context.Context) error {
	if !p.NoSystemd && !p.exists("/run/systemd/system") {
		return errors.New("this host does not run systemd: run `resilver install --no-systemd`, which skips the units and shows how to start mysqld and the sidecar")
	}
	if !p.NoSystemd && p.Process != nil && p.Process.Unit == "" {
		return fmt.Errorf("the mysqld on %s is not managed by systemd, so resilver cannot stop and start it: run `resilver install --no-systemd`, which skips the units and shows how to start mysqld", p.Process.Socket)
	}
	if !p.NoSystemd {
		if err := p.refuseSystemd(ctx); err != nil {
			return err
		}
	}
	return p.checkFreeSpace(minFreeBytes, "/usr/bin", "/etc", "/var/lib")
}
