package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// handlePeerCheck serves `resilver doctor` on another node. It reports whether this node can connect back to the
// caller, and adds the local server's variables.
func (s *Sidecar) handlePeerCheck(ctx context.Context, caller string) (model.PeerCheck, error) {
	check := s.checkConnectionToCaller(ctx, caller)
	check.VirtualIP = new(s.virtualIPAddress())

	variables, err := s.checkup().Variables(ctx)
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

// liveStateTimeout limits how long doctor waits for the nodes' semi-sync states.
const liveStateTimeout = 5 * time.Second

// gatherLiveStates asks this node and its peers for their semi-sync state, and for the connected accounts that can
// write despite read_only. It returns the answers by node name, and omits nodes that do not respond.
func (s *Sidecar) gatherLiveStates(ctx context.Context, peers []doctor.Peer) map[string]doctor.LiveState {
	ctx, cancel := context.WithTimeout(ctx, liveStateTimeout)
	defer cancel()

	sidecars := map[string]model.Peer{s.cfg.Node.Name: s.role}
	for _, p := range peers {
		if p.HasSettings() {
			sidecars[p.Node] = s.peerPort.Client().Peer(p.Node)
		}
	}

	var mu sync.Mutex
	var requests sync.WaitGroup
	states := map[string]doctor.LiveState{}
	for node, sidecar := range sidecars {
		requests.Go(func() {
			// SwitchoverStatus makes a sidecar test its login to the node that is named as the next primary. Naming the
			// sidecar's own node avoids that test.
			status, err := sidecar.SwitchoverStatus(ctx, node)
			if err != nil {
				s.opts.Logger.Debug("cannot read a node's semi-sync state", "node", node, "error", err)
				return
			}

			mu.Lock()
			defer mu.Unlock()
			states[node] = doctor.LiveState{
				SemiSync:   status.Observation.SemiSync,
				Privileged: status.PrimarySettings.Privileged,
				Grantees:   status.PrimarySettings.Grantees,
			}
		})
	}
	requests.Wait()
	return states
}

// gatherSemiSyncFacts returns the input for the checks of `resilver doctor` on semi-sync that resilver manages. If
// there is a primary and resilver is to manage semi-sync, it asks every node for its semi-sync status and for any
// obstacles to managing it. liveStates holds the nodes' current semi-sync states by node name.
func (s *Sidecar) gatherSemiSyncFacts(ctx context.Context, liveStates map[string]doctor.LiveState) doctor.SemiSync {
	cluster := s.raft.State()
	facts := doctor.SemiSync{Mode: s.semiSyncMode(), Record: cluster.Primary.ManagedSemiSync()}
	if cluster.Primary == nil || !facts.Wanted() {
		return facts
	}

	ctx, cancel := context.WithTimeout(ctx, liveStateTimeout)
	defer cancel()

	request := facts.Request(liveStates, cluster.Primary.Node, s.latest.Observation())
	facts.Nodes = s.role.SemiSyncOfAll(ctx, request)
	return facts
}
