package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
)

// readDoctorVariables reads the server variables that `resilver doctor` checks.
func (s *Sidecar) readDoctorVariables(ctx context.Context) (map[string]string, error) {
	variables, err := s.server.Variables(ctx, doctor.SettingNames()...)
	if err != nil {
		return variables, err
	}
	role, err := s.server.InitRplRole(ctx)
	if role != "" {
		variables[doctor.InitRplRole] = role
	}
	return variables, err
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
