package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
)

// readDoctorVariables reads the server settings that doctor checks.
func (s *Sidecar) readDoctorVariables(ctx context.Context) (map[string]string, error) {
	settings, err := s.server.Variables(ctx, doctor.SettingNames()...)
	if err != nil {
		return settings, err
	}
	role, err := s.server.InitRplRole(ctx)
	if role != "" {
		settings[doctor.InitRplRole] = role
	}
	return settings, err
}

// liveStateTimeout bounds the question for a node's live state.
const liveStateTimeout = 5 * time.Second

// gatherLiveStates asks every node for its semi-sync state and its privileged clients. Nodes that do
// not answer are left out.
func (s *Sidecar) gatherLiveStates(ctx context.Context, peers []doctor.Peer) map[string]doctor.LiveState {
	ctx, cancel := context.WithTimeout(ctx, liveStateTimeout)
	defer cancel()
	parties := map[string]model.Peer{s.cfg.Node.Name: s.role}
	for _, p := range peers {
		if p.HasSettings() {
			parties[p.Node] = s.peerPort.Client().Peer(p.Node)
		}
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	states := map[string]doctor.LiveState{}
	for node, party := range parties {
		all.Go(func() {
			standing, err := party.SwitchoverStatus(ctx, node) // naming the node itself as the next primary avoids a test login
			if err != nil {
				s.opts.Logger.Debug("cannot read a node's semi-sync state", "node", node, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			states[node] = doctor.LiveState{SemiSync: standing.Observation.SemiSync, Privileged: standing.PrimarySettings.Privileged, Grantees: standing.PrimarySettings.Grantees}
		})
	}
	all.Wait()
	return states
}
