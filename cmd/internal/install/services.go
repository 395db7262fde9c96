package install

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// planUnits plans to write the systemd units and drop-ins of a data node. It also enables resilver-finish.service,
// which completes an interrupted datadir swap before mysqld starts.
func (p *planner) planUnits(ctx context.Context) error {
	if p.NoSystemd {
		return nil
	}

	liveDatadir, writableDirs, _ := p.Server.writableDirs() // checkDirectoryLayout has reported the error
	hasSocketUnit := p.exists("/usr/lib/systemd/system/mariadb.socket") || p.exists("/lib/systemd/system/mariadb.socket")
	files, err := dropIns(p.binaryPath, p.Server.Unit, p.Config.StateDir, liveDatadir, writableDirs, hasSocketUnit)
	if err != nil {
		return err
	}
	if !p.packageHasUnits() {
		units, err := unitFiles(p.binaryPath)
		if err != nil {
			return err
		}
		files = append(units, files...)
	}

	if err := p.planUnitFiles(ctx, files, p.Server.Unit, SidecarUnit, service.FinishUnit); err != nil {
		return err
	}

	enabled, _ := p.Run(ctx, "systemctl", "is-enabled", service.FinishUnit)
	if strings.TrimSpace(enabled) != "enabled" {
		p.addCommand("systemctl", "enable", service.FinishUnit)
	}
	return nil
}

// packageHasUnits reports whether a package has installed the units under a prefix that systemd searches.
func (p *planner) packageHasUnits() bool {
	prefix := strings.TrimSuffix(p.binaryPath, "/bin/resilver")
	return p.packaged && slices.Contains([]string{"/usr", "/usr/local"}, prefix)
}

// planUnitFiles plans to write the units and drop-ins that are not up to date, followed by `systemctl daemon-reload`.
// It also plans that reload if systemd says that one of affectedUnits needs it, as after an interrupted installation.
// If a file of the sidecar's unit changes, it records that the sidecar must be restarted.
func (p *planner) planUnitFiles(ctx context.Context, files []file, affectedUnits ...string) error {
	reload := false
	for _, f := range files {
		changed, err := p.planWrite(f, "")
		if err != nil {
			return err
		}
		reload = reload || changed
		if changed && strings.Contains(f.path, SidecarUnit) {
			p.restartSidecar = true
		}
	}

	needsReload, _ := p.Run(ctx, append([]string{"systemctl", "show", "--property=NeedDaemonReload", "--value"}, affectedUnits...)...)
	if reload || strings.Contains(needsReload, "yes") {
		p.addCommand("systemctl", "daemon-reload")
	}
	return nil
}

// planSidecar plans to enable and start the sidecar's unit, or to restart it if an earlier step requires that.
func (p *planner) planSidecar(ctx context.Context) error {
	if p.NoSystemd {
		return nil
	}

	activeState, _ := p.Run(ctx, "systemctl", "is-active", SidecarUnit)
	active := strings.TrimSpace(activeState) == "active"

	if !active || !p.sidecarEnabled(ctx) {
		p.addCommand("systemctl", "enable", "--now", SidecarUnit)
	}
	if active && p.restartSidecar {
		if err := p.refuseWhileBusy(ctx); err != nil {
			return err
		}
		p.addCommand("systemctl", "restart", SidecarUnit)
	}
	return nil
}

func (m Machine) sidecarEnabled(ctx context.Context) bool {
	enabled, _ := m.Run(ctx, "systemctl", "is-enabled", SidecarUnit)
	return strings.TrimSpace(enabled) == "enabled"
}

// refuseWhileBusy returns an error during a clone to or from this node, or during `resilver restart`. The sidecar must
// not be restarted or lose its connections during those operations. A sidecar that is not running is not busy.
func (p *planner) refuseWhileBusy(ctx context.Context) error {
	daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket)
	if _, unreachable := errors.AsType[*admin.UnreachableError](err); unreachable {
		return nil
	}
	if err != nil {
		return err
	}
	status, err := daemon.Status(ctx)
	if err != nil {
		return fmt.Errorf("ask the sidecar whether it may be restarted: %w", err)
	}

	for _, node := range status.Nodes {
		if node.Name != status.Node {
			continue
		}
		if (state.State{Conditions: node.Conditions}).Has(state.Restarting) {
			return errors.New("`resilver restart` is restarting mysqld on this node: retry when `resilver status` shows that it has finished")
		}
		if node.Rebuild != nil || node.DonorState == admin.DonorBackuping {
			return errors.New("a clone to or from this node is in progress, and this installation would discard it: retry when `resilver status` shows that it has finished")
		}
	}
	return nil
}
