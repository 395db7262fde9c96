package sidecar

import (
	"context"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// handlePeerCheck serves `resilver doctor` on another node. It reports whether this node can connect back to the
// caller, and adds the local server's variables.
func (s *Sidecar) handlePeerCheck(ctx context.Context, caller string) (model.PeerCheck, error) {
	check := s.checkConnectionToCaller(ctx, caller)
	check.VirtualIP = new(s.virtualIPAddress())

	variables, err := s.readDoctorVariables(ctx)
	if err != nil {
		check.Err = err.Error()
	}
	check.Settings = variables
	check.Time = state.StampOf(time.Now())
	return check, nil
}

// checkConnectionToCaller tests whether this node can reach the ports of the sidecar named caller. Besides the results,
// it returns this node's time and release, and whether it has a webhook. It needs no mysqld, so an arbiter uses it too.
func (s *member) checkConnectionToCaller(ctx context.Context, caller string) model.PeerCheck {
	check := model.PeerCheck{
		ReceivedAt: state.StampOf(time.Now()),
		Release:    s.opts.Version,
	}
	check.HasWebhook = new(s.webhook != nil)
	check.PortChecks = s.roster().CheckPortsOf(ctx, caller)
	check.Time = state.StampOf(time.Now())
	return check
}
