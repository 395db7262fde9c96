package vip

import (
	"errors"

	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// Conditions returns the problems that keep clients from reaching this node at the virtual IP. A replica
// reports the problems that it would have as the primary, so that an operator learns of them before a failover.
func (m *Manager) Conditions(configured config.VirtualIP, s *pass.Snapshot) []state.Condition {
	address := configured.Addr.String()
	node := s.View.Self
	failed := func(cause, hint string) []state.Condition {
		return []state.Condition{{ID: state.VirtualIPFailed, Object: address + ": " + cause, CustomHint: hint}}
	}

	err := errors.Join(CheckCapabilities(), m.Failure())
	switch {
	case errors.Is(err, ErrNotAllowed):
		return failed(ErrNotAllowed.Error(),
			"run `sudo resilver install` on "+node+"; without systemd, grant them as docs/virtual-ip.md describes")
	case errors.Is(err, ErrNotOurs):
		return failed(ErrNotOurs.Error(),
			"check node.virtual_ip on "+node+"; if it is right, remove the address from the network configuration and from other failover tools")
	case errors.Is(err, ErrNoInterface):
		return failed(ErrNoInterface.Error(),
			"check node.virtual_ip on "+node+"; for an address outside the subnet, name the interface, as in `"+quote.YAML(address+" dev eth0")+"`")
	case err != nil:
		return failed(state.OneLine(err.Error()), "check the network interface on "+node+"; resilver keeps retrying")
	}

	if obs := &s.Local; obs.Reachable && !configured.IsCoveredBy(obs.BindAddress, obs.Flavor == "mariadb") {
		return failed("mysqld does not listen on it", "set `bind_address=*` in the option file on "+node+", and restart mysqld")
	}
	return nil
}

// RoleOf returns whether this node is the writable primary, and so should have the virtual IP. If mysqld does not
// respond, the answer is normally "not known". It is "no" if this host has the address and the process has exited.
func (m *Manager) RoleOf(serving state.Serving, exited func() bool) Role {
	role := Role{WritablePrimary: serving.IsWritablePrimary(), ObservedAt: serving.Observation.At}
	if role.WritablePrimary == state.NotKnown && serving.State.Is(state.Dead) && m.Held() && exited() {
		role.WritablePrimary = state.No
	}
	return role
}
