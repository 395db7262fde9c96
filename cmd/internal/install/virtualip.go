package install

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/healing/topology/vip"
	"resilver/watchdog/sys/statedir"
)

// This file handles the key node.virtual_ip and the address itself. virtualip_units.go grants the capabilities for it,
// and listenaddress.go makes sure that mysqld listens on it.

const virtualIPKey = "node.virtual_ip"

// address returns the object that checks for, adds and removes the virtual IP on this host. Tests replace it through
// m.Address.
func (m Machine) address(virtualIP config.VirtualIP) vip.Address {
	if m.Address != nil {
		return m.Address(virtualIP)
	}
	return vip.Host{VirtualIP: virtualIP}
}

// sidecarVirtualIP returns the virtual IP that the sidecar last started with, or the zero value.
func (p *planner) sidecarVirtualIP() config.VirtualIP {
	var saved string
	// An unreadable file counts as no address. The sidecar treats it the same way, and reports the error.
	_, _ = statedir.Load(statedir.VirtualIPFile.In(p.Root+p.Config.StateDir), &saved)
	virtualIP, _ := config.ParseVirtualIP(saved)
	return virtualIP
}

// adoptVirtualIP sets, changes or clears the configuration key node.virtual_ip in an existing configuration, to match
// p.Bundle, the node's installation file. It does nothing if that file says nothing about a virtual IP.
func (p *planner) adoptVirtualIP() error {
	var current string
	if err := getKey(p.configText, virtualIPKey, &current); err != nil {
		return err
	}

	wanted := p.Bundle.VirtualIP
	switch {
	case wanted == "", wanted == bundle.NoVirtualIP && current == "", satisfiesVirtualIP(current, wanted):
		return nil
	case wanted == bundle.NoVirtualIP:
		p.Notes = append(p.Notes, "the bundle removes the virtual IP "+current+": applications can no longer connect to it")
		return p.setConfigKey(virtualIPKey, `""`)
	case current != "":
		p.Notes = append(p.Notes, "the bundle changes the virtual IP from "+current+" to "+wanted)
	}
	return p.setConfigKey(virtualIPKey, quote.YAML(wanted))
}

// satisfiesVirtualIP reports whether a node's current virtual IP setting needs no change to match the wanted one. Both
// are values of the configuration key node.virtual_ip. The addresses must be equal. The network interface is compared
// only if the wanted value names one, because interface names may differ between hosts.
func satisfiesVirtualIP(current, wanted string) bool {
	have, haveErr := config.ParseVirtualIP(current)
	want, wantErr := config.ParseVirtualIP(wanted)
	if haveErr != nil || wantErr != nil {
		return false
	}
	return have.Addr == want.Addr && (want.Device == "" || want.Device == have.Device)
}

// refuseVirtualIP returns an error if a virtual IP is configured, but this host's network interfaces or its packaged
// resilver binary cannot support it.
func (p *planner) refuseVirtualIP(ctx context.Context) error {
	virtualIP, isSet := p.Config.VirtualIP()
	if !isSet {
		return nil
	}
	return errors.Join(p.refuseInterface(virtualIP), p.refusePackageWithoutVirtualIP(ctx))
}

// refuseInterface returns an error if no network interface suits the virtual IP, or if something other than resilver
// has configured that address on this host.
func (p *planner) refuseInterface(virtualIP config.VirtualIP) error {
	_, err := p.address(virtualIP).Present()
	if err == nil {
		return nil
	}

	withInterface := virtualIP.Addr.String() + " dev INTERFACE"
	change := "set `" + virtualIPKey + ": " + quote.YAML(withInterface) + "` in " + bundle.ConfigDir + bundle.ConfigFile
	if p.Bundle != nil && p.Bundle.VirtualIP != "" {
		change = "run `resilver setup` with `--virtual-ip " + quote.Shell(withInterface) + "`"
		if p.installed {
			change += " and `--renew`"
		}
	}

	fix := fmt.Sprintf("choose an unused address of the nodes' subnet, or name an interface that `ip address` shows with an address on %s: %s", p.Node, change)
	if errors.Is(err, vip.ErrNotOurs) {
		fix = fmt.Sprintf("choose an unused address, or remove this one from the network configuration of %s and from other failover tools, such as keepalived", p.Node)
	}
	return fmt.Errorf("this host cannot hold the virtual IP %s: %w. Fix: %s", virtualIP.Addr, err, fix)
}

// refusePackageWithoutVirtualIP returns an error if the resilver binary that a package has installed is too old to know
// the configuration key node.virtual_ip. With that key set, its sidecar would not start again.
func (p *planner) refusePackageWithoutVirtualIP(ctx context.Context) error {
	if !p.packaged || p.binaryPath == p.Binary {
		return nil
	}

	help, err := p.Run(ctx, p.binaryPath, "setup", "--help")
	if err != nil {
		return fmt.Errorf("check whether %s supports a virtual IP: %w", p.binaryPath, err)
	}
	if !strings.Contains(help, "--virtual-ip") {
		return fmt.Errorf("%s is an older release that does not support a virtual IP. Fix: upgrade the resilver package on %s first", p.binaryPath, p.Node)
	}
	return nil
}

// planFormerVirtualIPRemoval plans to remove the virtual IP from a host whose configuration no longer has the key
// node.virtual_ip. The sidecar is restarted first, because one that still runs with the key would put the address back.
// This step must come before the removal of the drop-ins that grant the network capabilities, because without those the
// sidecar could not remove the address.
func (p *planner) planFormerVirtualIPRemoval(context.Context) error {
	former := p.sidecarVirtualIP()
	if _, isSet := p.Config.VirtualIP(); isSet || p.NoSystemd || !former.Addr.IsValid() {
		return nil
	}

	p.addCommand("systemctl", "try-restart", SidecarUnit)
	p.planAddressRemoval(former) // in case the sidecar is stopped
	return nil
}

// planAddressRemoval plans the removal of the virtual IP from this host. It does so even if the host lacks the address now,
// because it may become the primary before the plan is applied.
func (p *planner) planAddressRemoval(virtualIP config.VirtualIP) {
	p.addChange("remove the virtual IP "+virtualIP.Addr.String()+" if this host has it", func(context.Context) error {
		address := p.address(virtualIP)
		if held, _ := address.Present(); !held { // an error means that resilver cannot have added it
			return nil
		}
		return address.Remove()
	})
}

// planVirtualIPUninstall plans the removal of the virtual IP from this host, and returns a warning if the host has the
// address now. The caller must have planned to stop resilver's units first. The address must be removed explicitly,
// because it expires only if automatic failover is on. Otherwise it would stay on this host after another node became
// the primary.
func (p *planner) planVirtualIPUninstall() (warning string) {
	// Prefer the virtual IP that the sidecar last started with. The configuration may be broken, or edited since then.
	virtualIP := p.sidecarVirtualIP()
	if !virtualIP.Addr.IsValid() {
		virtualIP, _ = p.Config.VirtualIP()
	}
	if !virtualIP.Addr.IsValid() {
		return ""
	}

	p.planAddressRemoval(virtualIP)
	if held, _ := p.address(virtualIP).Present(); !held {
		return ""
	}

	prefix := fmt.Sprintf("%s/%d", virtualIP.Addr, virtualIP.Addr.BitLen())
	if p.Config.MySQL.Service.Kind != config.ServiceSystemd {
		p.Notes = append(p.Notes, "the virtual IP, if you started the sidecar yourself and it still runs: stop it, then run `ip address delete "+quote.Shell(prefix)+" dev INTERFACE`")
	}
	return fmt.Sprintf("this node holds the virtual IP %s. Uninstalling removes the address and disconnects its clients. "+
		"They cannot reconnect unless another node becomes the primary. "+
		"To avoid that, first run `resilver switch`, or point the applications at this node's own address. "+
		"To put the address back afterwards, until the next reboot, run `ip address add %s dev INTERFACE`", virtualIP.Addr, quote.Shell(prefix))
}
