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

// RemoveOptions say how much goes.
type RemoveOptions struct {
	Machine
	// Package: a package manager removes program, units and user itself.
	Package bool
	Purge   bool // configuration, state and the old data of rebuilds, too
}

// Removal is the way back, and what is left to the operator after it.
type Removal struct {
	*Plan
	Kept []KeptPath
	// Options is the server's option file that install has written; empty: there is none.
	Options string
	// DropAccounts is a line for a shell on this node; empty: no accounts are known.
	DropAccounts string
	// Peers are the nodes whose sidecars this one hears; none where it does not run.
	Peers   []string
	Primary bool
	// Warning must be shown before the plan is applied. It is empty unless this node holds the virtual IP.
	Warning string
}

// Remove plans the way back, in the order in which the server can always start: a
// start guard without its program would keep it down. It refuses in the middle of a
// rebuild, and changes nothing.
func Remove(ctx context.Context, o RemoveOptions) (*Removal, error) {
	p := &planner{Options: Options{Machine: o.Machine}, Plan: Plan{Changes: []Change{}, Notes: []string{}}}
	file := p.Root + bundle.ConfigDir + bundle.ConfigFile
	cfg, err := config.LoadFile(file)
	if err != nil { // gone, or broken: that must not keep anybody from removing it
		cfg = config.Default()
		if dir, _, err := config.LoadStateDir(file); err == nil {
			cfg.StateDir = dir
		}
	}
	p.Config = cfg
	last, err := mysqld.LoadLastSeen(p.Root + cfg.StateDir)
	if err != nil {
		p.Notes = append(p.Notes, "any old datadirs kept by rebuilds, which could not be listed (look next to the datadir): "+err.Error())
	}
	if err := p.refuseUnfinishedRebuild(ctx, last.Datadir); err != nil {
		return nil, err
	}
	if err := p.checkSemiSyncReleased(ctx); err != nil {
		return nil, err
	}
	if err := p.planWritableStart(last); err != nil {
		return nil, err
	}
	r := &Removal{Plan: &p.Plan, Primary: last.Role == state.RolePrimary}
	r.Node, r.Peers = p.reachablePeers(ctx)
	if own := locateOptionFiles(last.CommandLine.Args).ownFile; !p.isArbiter(nil) && filepath.IsAbs(own) && p.exists(own) {
		r.Options = own
	}
	if flavor := last.Observation.Flavor; !p.isArbiter(nil) && (flavor != "" || p.exists(file)) {
		r.DropAccounts = dropAccountsCommand(cfg, flavor)
		if name := cfg.MySQL.User; name != config.Default().MySQL.User {
			p.Notes = append(p.Notes, "the account "+name+"@localhost (configuration key mysql.user), which other clients may also use")
		}
	}
	p.planUnitRemoval(ctx)
	p.removeAppArmorRules()
	r.Warning = p.uninstallVirtualIP()
	if orders := filepath.Join(cfg.StateDir, fence.LeaseConfigFile); p.exists(orders) { // by which a supervisor would go on closing it
		p.planRemoval(orders)
		if last.Observation.Writable() || last.Role == state.RolePrimary {
			p.planRemoval(service.ReadOnlyEnvPath(cfg.StateDir))
		}
	}
	left := p.listLeftovers(stagingAreas(last, cfg.Rebuild.StagingDir))
	r.Kept = p.purgeOrKeep(left, o.Purge)
	switch {
	case !o.Package:
		p.planBinaryRemoval()
	case !o.Purge && p.exists(bundle.ConfigDir):
		p.planLeftoversFile(left)
	}
	return r, nil
}

// reachablePeers asks this node's sidecar for its name, and which others it hears.
func (p *planner) reachablePeers(ctx context.Context) (node string, others []string) {
	daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket)
	if err != nil {
		return "", nil
	}
	status, _ := daemon.Status(ctx) // one that does not say hears nobody
	for _, n := range status.Nodes {
		if n.Name != status.Node && !(state.State{Conditions: n.Conditions}).Has(state.SidecarUnreachable) {
			others = append(others, n.Name)
		}
	}
	return status.Node, others
}

// checkSemiSyncReleased refuses to leave a primary with managed semi-sync behind. Its commits would block for good once
// the replicas had restarted. A sidecar that does not answer cannot prevent its removal.
func (p *planner) checkSemiSyncReleased(ctx context.Context) error {
	var status admin.Status
	if daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket); err == nil {
		status, _ = daemon.Status(ctx)
	}

	managed := status.SemiSync != nil && !status.SemiSync.Is(admin.SemiSyncInactive)
	switch {
	case !managed:
	case status.Quorum && status.Writes.Node == status.Node:
		return errors.New("resilver manages semi-sync on this primary: run `resilver config set policy.semi_sync=manual` to turn it off, or `resilver switch` to remove only this node, then retry")
	default:
		p.Notes = append(p.Notes, "the semi-sync settings of the running mysqld, which can block commits or suspend failover: restart or stop mysqld to clear them")
	}
	return nil
}

// refuseUnfinishedRebuild refuses while there are files without which nobody would know which data
// are the right ones, or how open the server was.
func (p *planner) refuseUnfinishedRebuild(ctx context.Context, live string) error {
	const wait = "run `resilver cancel` if it is still cloning or waiting to swap; otherwise wait until `resilver status` shows no rebuild, then retry"
	dir := p.Config.StateDir
	paths := []string{journal.Path(dir), journal.PendingPath(dir), mysqld.WipeMarkerPath(dir), mysqld.OfflineMarkerPath(dir), donor.RecordPath(dir)}
	if live != "" {
		paths = append(paths, filepath.Join(live, datadir.MarkerName))
	}
	for _, path := range paths {
		if p.exists(path) {
			return fmt.Errorf("this node has an unfinished rebuild (%s): %s", path, wait)
		}
	}
	return p.refuseWhileBusy(ctx)
}

// planWritableStart takes the line out of our option file by which a primary starts closed: nobody would
// open it any more.
// A line in another file stays, and has the primary come up closed at each start.
func (p *planner) planWritableStart(last mysqld.LastSeen) error {
	own := locateOptionFiles(last.CommandLine.Args).ownFile
	if !last.Observation.Writable() && last.Role != state.RolePrimary {
		return nil
	}
	text, err := readOptionFile(p.Root + own)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("read %s: %w", own, err)
	}
	if writable := withoutLines(string(text), readOnlyLines); writable != string(text) {
		p.addChange("remove read_only from "+own+": this is the primary", func(context.Context) error { return p.write(file{own, 0o644, writable}) })
	}
	return nil
}

func (p *planner) planUnitRemoval(ctx context.Context) {
	for _, unit := range ownUnits {
		enabled, _ := p.Run(ctx, "systemctl", "is-enabled", unit)
		active, _ := p.Run(ctx, "systemctl", "is-active", unit)
		if strings.TrimSpace(enabled) == "enabled" || strings.TrimSpace(active) == "active" {
			p.addCommand("systemctl", "disable", "--now", unit)
		}
	}
	found, _ := filepath.Glob(p.Root + unitDir + "*.d/*.conf")
	for _, path := range found {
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
	if p.exists("/run/systemd/system") { // also where an earlier try ended before it
		p.addCommand("systemctl", "daemon-reload")
	}
}

// planBinaryRemoval comes last, and only where nothing starts mysqld by it any more.
func (p *planner) planBinaryRemoval() {
	if p.exists("/usr/lib/systemd/system/"+SidecarUnit) || !p.exists(defaultBinaryPath) {
		return
	}
	if p.Config.MySQL.Service.Kind == config.ServiceSupervise {
		p.Notes = append(p.Notes, defaultBinaryPath+": mysqld runs under `resilver supervise`; move it to another service manager, then delete the binary")
		return
	}
	p.addChange("remove "+defaultBinaryPath, func(ctx context.Context) error {
		asked := append([]string{"systemctl", "show", "--property=ExecCondition", "--value", p.Config.MySQL.Service.Unit}, knownServerUnits...)
		guards, err := p.Run(ctx, asked...)
		if err != nil && p.exists("/run/systemd/system") {
			return fmt.Errorf("cannot determine whether mysqld's unit still runs this binary: %w", err)
		}
		if strings.Contains(guards, "start-guard") {
			return fmt.Errorf("mysqld's unit still runs this binary before every start, and could not start without it: find the drop-in with `systemctl cat %s`, remove it, and run `systemctl daemon-reload`", quote.Shell(p.Config.MySQL.Service.Unit))
		}
		return os.Remove(p.Root + defaultBinaryPath)
	})
}

// planRemoval removes a file or directory, and the directory above it where that was all.
func (p *planner) planRemoval(path string) {
	p.addChange("remove "+path, func(context.Context) error {
		if err := os.RemoveAll(p.Root + path); err != nil {
			return err
		}
		if above := filepath.Dir(p.Root + path); strings.HasSuffix(above, ".d") {
			_ = os.Remove(above) // it stays where others have files there
		}
		return nil
	})
}

// stagingAreas is where the old data of rebuilds lie: beside the datadir, and beside what
// the server keeps elsewhere.
func stagingAreas(last mysqld.LastSeen, stagingDir string) []string {
	if last.Datadir == "" {
		return nil
	}
	place, err := datadir.StagingAreaFor(last.Datadir, stagingDir)
	if err != nil {
		return nil
	}
	out := []string{place.Root}
	outside, _ := layout.ExternalDirs(place, last.Paths, layout.ChannelOf(last.Observation))
	for _, o := range outside {
		if dir := filepath.Join(o.Dir.Path, datadir.NameExternalArea); dir != place.Root {
			out = append(out, dir)
		}
	}
	return out
}
