package install

import (
	"context"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
)

// This file gives the units the capabilities for the virtual IP, only on nodes that have one.

// The capabilities that the drop-ins add, as bit masks.
const (
	fenceCapabilities   = 1 << unix.CAP_NET_ADMIN
	sidecarCapabilities = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW
)

// planVirtualIPUnits plans to write or remove the systemd drop-ins with the Linux capabilities that managing the
// virtual IP requires. Two units need them: the sidecar and resilver-fence.service. It records which of the two units
// must be restarted. A unit also needs a restart if its running process lacks the capabilities: an earlier installation
// may have been interrupted after it wrote the drop-in, and a daemon-reload does not change a running process.
func (p *planner) planVirtualIPUnits(ctx context.Context) error {
	if p.NoSystemd {
		return nil
	}
	configured, isSet := p.Config.VirtualIP()

	sidecarChanged, err := p.planVirtualIPDropIn(SidecarUnit, isSet)
	if err != nil {
		return err
	}
	fenceChanged, err := p.planVirtualIPDropIn(fenceUnit, isSet)
	if err != nil {
		return err
	}

	sidecarLacks := isSet && p.runsWithoutCapabilities(ctx, SidecarUnit, sidecarCapabilities)
	fenceLacks := isSet && p.runsWithoutCapabilities(ctx, fenceUnit, fenceCapabilities)
	if sidecarChanged || fenceChanged || sidecarLacks || fenceLacks {
		p.addCommand("systemctl", "daemon-reload")
	}

	p.restartSidecar = p.restartSidecar || sidecarChanged || sidecarLacks || p.sidecarVirtualIP() != configured
	p.restartFence = fenceChanged || fenceLacks
	return nil
}

// planVirtualIPDropIn plans to write the systemd drop-in that gives a unit the Linux capabilities for managing the
// virtual IP. If hasVirtualIP is false, it plans to remove that drop-in instead.
func (p *planner) planVirtualIPDropIn(unit string, hasVirtualIP bool) (changed bool, err error) {
	name := unit + ".d/virtual-ip.conf"
	if hasVirtualIP {
		text, err := renderShippedUnit(name, p.binaryPath)
		if err != nil {
			return false, err
		}
		return p.planWrite(file{unitDir + name, 0o644, text}, "")
	}

	// Remove only a file that resilver wrote. An operator may have a drop-in of the same name, for the script that the
	// configuration key node.on_role names.
	text, _ := os.ReadFile(p.Root + unitDir + name)
	if !strings.Contains(string(text), ownDropInMark) {
		return false, nil
	}
	p.planRemoval(unitDir + name)
	return true, nil
}

// planFenceRestart plans to restart resilver-fence.service if its Linux capabilities have changed. This step must
// follow planSidecar, so that the two processes are never down together. One of them must keep renewing the primary's
// lease, its time-limited right to accept writes, or the primary is fenced. The fence service restarts last, because it
// is the slower one to take over the renewal.
func (p *planner) planFenceRestart(context.Context) error {
	if p.restartFence {
		p.addCommand("systemctl", "try-restart", fenceUnit)
	}
	return nil
}

// FenceCannotRenewVirtualIP reports whether resilver-fence.service lacks CAP_NET_ADMIN or netlink sockets, now or after
// its next restart. While the sidecar is down, that unit renews the virtual IP so that the address does not expire, and
// it needs both for that. The result is false if the unit is not running, or if systemd cannot be asked.
func (m Machine) FenceCannotRenewVirtualIP(ctx context.Context) bool {
	if m.mainPID(ctx, fenceUnit) == 0 {
		return false
	}

	capabilities := m.unitProperty(ctx, fenceUnit, "CapabilityBoundingSet")
	families := m.unitProperty(ctx, fenceUnit, "RestrictAddressFamilies")
	unitLacksCapability := strings.HasPrefix(capabilities, "cap_") && !strings.Contains(capabilities, "cap_net_admin")
	unitLacksNetlink := strings.HasPrefix(families, "AF_") && !strings.Contains(families, "AF_NETLINK")
	return unitLacksCapability || unitLacksNetlink || m.runsWithoutCapabilities(ctx, fenceUnit, fenceCapabilities)
}

// runsWithoutCapabilities reports whether the unit's main process is running, and lacks one of these capabilities.
func (m Machine) runsWithoutCapabilities(ctx context.Context, unit string, capabilities uint64) bool {
	pid := m.mainPID(ctx, unit)
	if pid == 0 {
		return false
	}

	status, _ := os.ReadFile(m.Root + proc.Path(pid, "status")) // the process may have exited
	for line := range strings.Lines(string(status)) {
		if mask, found := strings.CutPrefix(line, "CapEff:"); found {
			effective, err := strconv.ParseUint(strings.TrimSpace(mask), 16, 64)
			return err == nil && effective&capabilities != capabilities
		}
	}
	return false
}

// mainPID returns the pid of a unit's main process, or 0 if the unit is not running.
func (m Machine) mainPID(ctx context.Context, unit string) int {
	pid, _ := strconv.Atoi(m.unitProperty(ctx, unit, "MainPID"))
	return pid
}

// unitProperty returns a property of a systemd unit, or "" if systemd cannot be asked.
func (m Machine) unitProperty(ctx context.Context, unit, property string) string {
	value, err := m.Run(ctx, "systemctl", "show", "--property="+property, "--value", unit)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(value)
}
