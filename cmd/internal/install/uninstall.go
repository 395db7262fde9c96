package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/healing/clone/donor"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/healing/topology/fence"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// RemoveOptions determine how much an uninstallation removes.
type RemoveOptions struct {
	Machine
	// Package means that a package manager removes the binary, the packaged units and the system user.
	Package bool
	// Purge also removes the configuration, the state, and the old datadirs that rebuilds have kept.
	Purge bool
}

// Removal is the plan of an uninstallation, with what the operator must clean up afterwards.
type Removal struct {
	*Plan
	Kept []KeptPath
	// OptionFile is the path of the option file that the installation wrote. It is empty if there is none.
	OptionFile string
	// DropAccountsCommand is a shell command that drops resilver's accounts on this node. It is empty if none are known.
	DropAccountsCommand string
	// Peers are the other nodes whose sidecars are reachable. It is empty if this node's sidecar is not running.
	Peers   []string
	Primary bool
	// Warning must be shown before the plan is applied. It is empty unless this node holds the virtual IP.
	Warning string
}

// PlanUninstall plans an uninstallation, and changes nothing. It returns an error during a rebuild, or if this node is
// the primary and resilver manages its semi-sync replication. The changes are ordered so that mysqld can start after
// each of them. In particular the binary is removed last, because mysqld's unit runs `resilver start-guard` before each
// start until its drop-in is gone.
func PlanUninstall(ctx context.Context, opts RemoveOptions) (*Removal, error) {
	p := &planner{Options: Options{Machine: opts.Machine}, Plan: Plan{Changes: []Change{}, Notes: []string{}}}
	configPath := p.Root + bundle.ConfigDir + bundle.ConfigFile
	p.Config = loadConfigOrDefault(configPath)
	lastSeen, err := mysqld.LoadLastSeen(p.Root + p.Config.StateDir)
	if err != nil {
		p.Notes = append(p.Notes, "any old datadirs kept by rebuilds, which could not be listed (look next to the datadir): "+err.Error())
	}

	if err := p.refuseUnfinishedRebuild(ctx, lastSeen.Datadir); err != nil {
		return nil, err
	}

	removal := &Removal{Plan: &p.Plan, Primary: lastSeen.Role == state.RolePrimary}
	removal.Node, removal.Peers = p.reachablePeers(ctx)
	if hasServer := !p.isArbiter(nil); hasServer {
		if err := p.refuseManagedSemiSync(ctx); err != nil {
			return nil, err
		}
		if err := p.planWritableStart(lastSeen); err != nil {
			return nil, err
		}
		p.setManualCleanup(removal, lastSeen, configPath)
	}

	p.planUnitRemoval(ctx)
	p.planAppArmorRemoval()
	removal.Warning = p.planVirtualIPUninstall()
	p.planFencingRemoval(lastSeen)

	leftovers := p.listLeftovers(stagingAreas(lastSeen, p.Config.Rebuild.StagingDir))
	removal.Kept = p.purgeOrKeep(leftovers, opts.Purge)
	switch {
	case !opts.Package:
		p.planBinaryRemoval()
	case !opts.Purge && p.exists(bundle.ConfigDir):
		p.planLeftoversFile(leftovers)
	}
	return removal, nil
}

// loadConfigOrDefault loads the configuration file at path. If that fails, it returns the defaults, with the file's
// state_dir if that key can be read. A missing or invalid configuration must not prevent an uninstallation.
func loadConfigOrDefault(path string) *config.Config {
	if cfg, err := config.LoadFile(path); err == nil {
		return cfg
	}

	cfg := config.Default()
	if stateDir, _, err := config.LoadStateDir(path); err == nil {
		cfg.StateDir = stateDir
	}
	return cfg
}

// setManualCleanup stores in removal what the operator needs in order to clean up mysqld by hand. That is the path of
// resilver's option file, and a command that drops resilver's accounts. An uninstallation itself keeps the file and the
// accounts.
func (p *planner) setManualCleanup(removal *Removal, lastSeen mysqld.LastSeen, configPath string) {
	ownFile := locateOptionFiles(lastSeen.CommandLine.Args).ownFile
	if filepath.IsAbs(ownFile) && p.exists(ownFile) {
		removal.OptionFile = ownFile
	}

	flavor := lastSeen.Observation.Flavor
	if flavor == "" && !p.exists(configPath) {
		return
	}
	removal.DropAccountsCommand = dropAccountsCommand(p.Config, flavor)
	if name := p.Config.MySQL.User; name != config.Default().MySQL.User {
		p.Notes = append(p.Notes, "the account "+name+"@localhost (configuration key mysql.user), which other clients may also use")
	}
}

// planFencingRemoval plans to remove the file that turns on fencing for automatic failover, if it exists. Otherwise
// `resilver supervise` would keep fencing mysqld, that is, blocking its writes, after the sidecar is gone. If that file
// exists on the primary, it also plans to remove the file that makes mysqld start read-only.
func (p *planner) planFencingRemoval(lastSeen mysqld.LastSeen) {
	leaseConfig := filepath.Join(p.Config.StateDir, fence.LeaseConfigFile)
	if !p.exists(leaseConfig) {
		return
	}

	p.planRemoval(leaseConfig)
	if lastSeen.Observation.Writable() || lastSeen.Role == state.RolePrimary {
		p.planRemoval(service.ReadOnlyEnvPath(p.Config.StateDir))
	}
}

// reachablePeers asks the local sidecar for this node's name, and for the other nodes whose sidecars it can reach. Both
// are empty if the sidecar does not answer.
func (p *planner) reachablePeers(ctx context.Context) (self string, peers []string) {
	daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket)
	if err != nil {
		return "", nil
	}

	status, _ := daemon.Status(ctx)
	for _, node := range status.Nodes {
		if node.Name != status.Node && !(state.State{Conditions: node.Conditions}).Has(state.SidecarUnreachable) {
			peers = append(peers, node.Name)
		}
	}
	return status.Node, peers
}

// refuseManagedSemiSync refuses to uninstall if this node is the primary and resilver manages its semi-sync
// replication. The replicas would lose their semi-sync settings at their next restart, and the primary's commits would
// then block indefinitely. On a replica, or if the sidecars have no quorum, it only adds a note. If the local sidecar
// does not answer, it returns nil.
func (p *planner) refuseManagedSemiSync(ctx context.Context) error {
	var status admin.Status
	if daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket); err == nil {
		status, _ = daemon.Status(ctx)
	}

	managed := status.SemiSync != nil && !status.SemiSync.Is(admin.SemiSyncInactive)
	if !managed {
		return nil
	}
	if status.Quorum && status.Writes.Node == status.Node {
		return errors.New("resilver manages semi-sync on this primary: run `resilver config set policy.semi_sync=manual` to turn it off, or `resilver switch` to remove only this node, then retry")
	}

	p.Notes = append(p.Notes, "the semi-sync settings of the running mysqld, which can block commits or suspend failover: restart or stop mysqld to clear them")
	return nil
}

// refuseUnfinishedRebuild returns an error if one of the files that track a rebuild in progress exists. Those files
// must not be removed, because only they show which datadir is valid, and whether the server was online and writable
// before. It also returns an error if the sidecar is cloning, or is restarting mysqld.
func (p *planner) refuseUnfinishedRebuild(ctx context.Context, liveDatadir string) error {
	const fix = "run `resilver cancel` if it is still cloning or waiting to swap; otherwise wait until `resilver status` shows no rebuild, then retry"

	stateDir := p.Config.StateDir
	records := []string{
		journal.Path(stateDir),
		journal.PendingPath(stateDir),
		mysqld.WipeMarkerPath(stateDir),
		mysqld.OfflineMarkerPath(stateDir),
		donor.RecordPath(stateDir),
	}
	if liveDatadir != "" {
		records = append(records, filepath.Join(liveDatadir, datadir.NoStartMarkerName))
	}

	for _, path := range records {
		if p.exists(path) {
			return fmt.Errorf("this node has an unfinished rebuild (%s): %s", path, fix)
		}
	}
	return p.refuseWhileBusy(ctx)
}

// planWritableStart plans to remove the read-only lines from resilver's option file on the primary. After the
// uninstallation, no sidecar would make mysqld writable after a start. A read-only line in another file is kept, and
// the primary then starts read-only.
func (p *planner) planWritableStart(lastSeen mysqld.LastSeen) error {
	if !lastSeen.Observation.Writable() && lastSeen.Role != state.RolePrimary {
		return nil
	}

	ownFile := locateOptionFiles(lastSeen.CommandLine.Args).ownFile
	text, err := readOptionFile(p.Root + ownFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", ownFile, err)
	}

	if edited := withoutLines(string(text), readOnlyLines); edited != string(text) {
		p.addChange("remove read_only from "+ownFile+": this is the primary", func(context.Context) error {
			return p.write(file{ownFile, 0o644, edited})
		})
	}
	return nil
}

// planUnitRemoval plans to stop and disable resilver's systemd units, and to remove the units and drop-ins that an
// installation wrote.
func (p *planner) planUnitRemoval(ctx context.Context) {
	for _, unit := range ownUnits {
		enabled, _ := p.Run(ctx, "systemctl", "is-enabled", unit)
		active, _ := p.Run(ctx, "systemctl", "is-active", unit)
		if strings.TrimSpace(enabled) == "enabled" || strings.TrimSpace(active) == "active" {
			p.addCommand("systemctl", "disable", "--now", unit)
		}
	}

	dropInPaths, _ := filepath.Glob(p.Root + unitDir + "*.d/*.conf")
	for _, path := range dropInPaths {
		text, err := os.ReadFile(path)
		if err == nil && (filepath.Base(path) == "resilver.conf" || strings.Contains(string(text), ownDropInMark)) {
			p.planRemoval(strings.TrimPrefix(path, p.Root))
		}
	}
	for _, unit := range ownUnits {
		if p.exists(unitDir + unit) {
			p.planRemoval(unitDir + unit)
		}
	}

	// systemd is reloaded even if no file is left, because an earlier attempt may have stopped before this step.
	if p.exists("/run/systemd/system") {
		p.addCommand("systemctl", "daemon-reload")
	}
}

// planBinaryRemoval plans to remove the resilver binary, unless a package owns it or mysqld still needs it to start. It
// must be the last step.
func (p *planner) planBinaryRemoval() {
	if p.exists("/usr/lib/systemd/system/"+SidecarUnit) || !p.exists(defaultBinaryPath) {
		return
	}
	if p.Config.MySQL.Service.Kind == config.ServiceSupervise {
		p.Notes = append(p.Notes, defaultBinaryPath+": mysqld runs under `resilver supervise`; move it to another service manager, then delete the binary")
		return
	}

	p.addChange("remove "+defaultBinaryPath, func(ctx context.Context) error {
		serverUnit := p.Config.MySQL.Service.Unit
		argv := append([]string{"systemctl", "show", "--property=ExecCondition", "--value", serverUnit}, knownServerUnits...)
		conditions, err := p.Run(ctx, argv...)
		if err != nil && p.exists("/run/systemd/system") {
			return fmt.Errorf("cannot determine whether mysqld's unit still runs this binary: %w", err)
		}
		if strings.Contains(conditions, "start-guard") {
			return fmt.Errorf("mysqld's unit still runs this binary before every start, and could not start without it: find the drop-in with `systemctl cat %s`, remove it, and run `systemctl daemon-reload`", quote.Shell(serverUnit))
		}

		return os.Remove(p.Root + defaultBinaryPath)
	})
}

// planRemoval adds a change that removes a file or directory. It also removes a drop-in directory that this leaves empty.
func (p *planner) planRemoval(path string) {
	p.addChange("remove "+path, func(context.Context) error {
		if err := os.RemoveAll(p.Root + path); err != nil {
			return err
		}
		if parent := filepath.Dir(p.Root + path); strings.HasSuffix(parent, ".d") {
			_ = os.Remove(parent) // this fails if the directory holds other files
		}
		return nil
	})
}

// stagingAreas returns the directories in which rebuilds store clones and replaced datadirs. The first is for the
// datadir. Another follows for each directory that the server uses outside the datadir. lastSeen provides the server's
// paths. stagingDir is the value of the configuration key rebuild.staging_dir.
func stagingAreas(lastSeen mysqld.LastSeen, stagingDir string) []string {
	if lastSeen.Datadir == "" {
		return nil
	}
	staging, err := datadir.StagingAreaFor(lastSeen.Datadir, stagingDir)
	if err != nil {
		return nil
	}

	dirs := []string{staging.Root}
	externalDirs, _ := layout.ExternalDirs(staging, lastSeen.Paths, layout.ChannelOf(lastSeen.Observation))
	for _, external := range externalDirs {
		if dir := filepath.Join(external.Dir.Path, datadir.NameInnerStagingArea); dir != staging.Root {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
