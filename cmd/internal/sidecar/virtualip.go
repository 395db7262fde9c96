package sidecar

import (
	"context"

	"resilver/healing/topology/vip"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// buildVirtualIP builds the manager of the virtual IP, if the configuration key node.virtual_ip is set. If that key has
// changed or was removed, it first removes the former address from this host. Nothing else would remove that address
// when another node becomes the primary.
func (s *Sidecar) buildVirtualIP() error {
	configured, isSet := s.cfg.VirtualIP()
	file := statedir.Open[string](s.files, statedir.VirtualIPFile)
	if saved := file.Get(); saved != configured.String() {
		if err := vip.RemoveFormer(saved, configured); err != nil {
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

func (s *Sidecar) virtualIPRole() vip.Role {
	return s.virtualIP.RoleOf(s.loop.Serving(), func() bool {
		// The check reads the datadir, whose disk may hang.
		exited, err := s.serverExited.Read(statedir.ShortTimeout, func() bool { return s.instance.Exited(context.Background()) })
		return exited && err == nil
	})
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
