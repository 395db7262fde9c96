package sidecar

import (
	"context"
	"errors"
	"log/slog"

	"resilver/config"
	"resilver/config/quote"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/vip"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// buildVirtualIP builds the manager of the virtual IP, if the configuration key node.virtual_ip is set. If that key has
// changed or was removed, it first removes the former address from this host. Nothing else would remove that address
// when another node becomes the primary.
func (s *Sidecar) buildVirtualIP() error {
	configured, isSet := s.cfg.VirtualIP()
	file := statedir.Open[string](s.files, statedir.VirtualIPFile)
	if saved := file.Get(); saved != configured.String() {
		if err := removeFormerVirtualIP(saved, configured); err != nil {
			s.opts.Logger.Error("cannot remove the former virtual IP; remove it with `ip address delete`", "address", saved, "error", err)
		} else {
			file.Set(configured.String())
		}
	}
	if !isSet {
		return nil
	}

	s.virtualIP = vip.NewManager(vip.Options{
		Address: vip.Host{VirtualIP: configured},
		Role:    s.virtualIPRole,
		Lease:   s.leaseHolder.WritableFor,
		Logger:  s.opts.Logger.With("address", configured.Addr),
	})
	return nil
}

// removeFormerVirtualIP removes a formerly configured virtual IP from this host. formerSetting is the previous value of
// the configuration key node.virtual_ip. It does nothing if that value holds no address, or holds the address that is
// still configured.
func removeFormerVirtualIP(formerSetting string, configured config.VirtualIP) error {
	former, err := config.ParseVirtualIP(formerSetting)
	if err != nil || former == configured {
		return nil //nolint:nilerr // none was saved
	}
	return vip.Host{VirtualIP: former}.Remove()
}

// virtualIPRole returns whether this node is the writable primary, and so should have the virtual IP. If mysqld does
// not respond, the answer is normally "not known". It is "no" if this node has the virtual IP and the mysqld process
// has exited.
func (s *Sidecar) virtualIPRole() vip.Role {
	serving := s.loop.Serving()
	role := vip.Role{WritablePrimary: serving.IsWritablePrimary(), ObservedAt: serving.Observation.At}

	if role.WritablePrimary == state.NotKnown && serving.State.Is(state.Dead) && s.virtualIP.Held() {
		// The check reads the datadir, whose disk may hang.
		exited, err := s.serverExited.Read(statedir.ShortTimeout, func() bool { return s.instance.Exited(context.Background()) })
		if exited && err == nil {
			role.WritablePrimary = state.No
		}
	}
	return role
}

func (s *Sidecar) runVirtualIP(ctx context.Context) error {
	if s.virtualIP == nil {
		return nil
	}
	return s.virtualIP.Run(ctx)
}

// virtualIPReport returns whether this host has the virtual IP, or the zero value if none is configured.
func (s *Sidecar) virtualIPReport() state.VirtualIPReport {
	if s.virtualIP == nil {
		return state.VirtualIPReport{}
	}
	configured, _ := s.cfg.VirtualIP()
	present, known := s.virtualIP.OnHost()
	return state.VirtualIPReport{Address: configured.Addr.String(), Held: present && known, Unknown: !known}
}

// virtualIPConditions returns the problems that keep clients from reaching this node at the virtual IP. A replica
// reports the problems that it would have as the primary, so that an operator learns of them before a failover.
func (s *Sidecar) virtualIPConditions() []state.Condition {
	if s.virtualIP == nil {
		return nil
	}
	configured, _ := s.cfg.VirtualIP()
	address := configured.Addr.String()
	node := s.cfg.Node.Name
	failed := func(cause, hint string) []state.Condition {
		return []state.Condition{{ID: state.VirtualIPFailed, Object: address + ": " + cause, CustomHint: hint}}
	}

	err := errors.Join(vip.CheckCapabilities(), s.virtualIP.Failure())
	switch {
	case errors.Is(err, vip.ErrNotAllowed):
		return failed(vip.ErrNotAllowed.Error(),
			"run `sudo resilver install` on "+node+"; without systemd, grant them as docs/virtual-ip.md describes")
	case errors.Is(err, vip.ErrNotOurs):
		return failed(vip.ErrNotOurs.Error(),
			"check node.virtual_ip on "+node+"; if it is right, remove the address from the network configuration and from other failover tools")
	case errors.Is(err, vip.ErrNoInterface):
		return failed(vip.ErrNoInterface.Error(),
			"check node.virtual_ip on "+node+"; for an address outside the subnet, name the interface, as in `"+quote.YAML(address+" dev eth0")+"`")
	case err != nil:
		return failed(state.OneLine(err.Error()), "check the network interface on "+node+"; resilver keeps retrying")
	}

	if obs := s.lastObservation(); obs.Reachable && !configured.IsCoveredBy(obs.BindAddress, obs.Flavor == "mariadb") {
		return failed("mysqld does not listen on it", "set `bind_address=*` in the option file on "+node+", and restart mysqld")
	}
	return nil
}

// runStandbyVirtualIP manages the virtual IP in the standby fence process, until ctx is cancelled. It acts only while
// that process has taken over the primary lease from a dead or frozen sidecar. The address has a limited lifetime on
// the network interface. This function extends that lifetime while the lease lasts, and otherwise removes the address.
// It never adds the address, because only the sidecar knows whether this node is the writable primary.
func runStandbyVirtualIP(ctx context.Context, setting string, holder *fence.LeaseHolder, log *slog.Logger) {
	configured, err := config.ParseVirtualIP(setting)
	if err != nil {
		log.Error("the fence process cannot renew the virtual IP", "error", err)
		return
	}

	manager := vip.NewManager(vip.Options{
		Address: vip.Host{VirtualIP: configured},
		Role:    func() vip.Role { return vip.Role{WritablePrimary: state.NotKnown} },
		Lease:   holder.WritableFor,
		Logger:  log.With("address", configured.Addr),
	})
	for retry.Wait(ctx, retry.UntilNextTick(vip.SyncInterval)) == nil {
		if holder.StandsIn() {
			manager.Sync()
		}
	}
}
