package archiver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// acknowledgers are the replicas on which a lossless failover relies.
//
// The primary's own GTID set is no proof that a transaction survives such a failover. MariaDB lists a commit that still
// waits for its acknowledgement, and so does MySQL after a restart.
type acknowledgers struct {
	required int // how many must have applied a transaction; 0 without semi-sync
	nodes    []string
	applied  []gtidset.Set // of those that have answered
}

// queryAcknowledgers asks the semi-sync replicas what they have applied.
func (a *Archiver) queryAcknowledgers(ctx context.Context, cluster model.ConsensusState, self state.Observation) acknowledgers {
	if managed := cluster.Primary.SemiSync; managed == nil && (!self.SemiSync.On || self.SemiSync.FellBackToAsync) {
		return acknowledgers{}
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	names := slices.DeleteFunc(cluster.DataNodes(), func(name string) bool { return name == a.opts.Node })
	replicas := make([]state.Observation, len(names))

	var queries sync.WaitGroup
	for i, name := range names {
		queries.Go(func() {
			if peer, err := a.opts.PeerState(ctx, name); err == nil {
				replicas[i] = peer.Observation
			}
		})
	}
	queries.Wait()
	return acknowledgersOf(cluster.Primary.SemiSync, self, names, replicas)
}

// acknowledgersOf picks the acknowledgers among the observed replicas. managed is nil under an operator's own semi-sync.
func acknowledgersOf(managed *state.ManagedSemiSync, primary state.Observation, names []string, replicas []state.Observation) acknowledgers {
	var acks acknowledgers
	for i, replica := range replicas {
		mayAcknowledge := !replica.Reachable || replica.SemiSync.Replica || replica.SemiSync.ReplicaEnabled
		if managed != nil {
			mayAcknowledge = managed.Find(names[i]) != nil
		}
		if !mayAcknowledge {
			continue
		}

		acks.nodes = append(acks.nodes, names[i])
		if applied, err := gtidset.Parse(replica.Executed); err == nil && replica.Reachable {
			acks.applied = append(acks.applied, applied)
		}
	}

	if managed != nil {
		acks.required = max(managed.WaitFor, managed.Mode.MinWaitFor())
	} else {
		// Any further acknowledgements come from servers without a sidecar, on which no failover relies.
		acks.required = min(max(1, primary.SemiSync.RequiredAcks), len(acks.nodes))
	}
	return acks
}

// durable returns the leading samples whose transactions are archived already, or have been applied by enough replicas.
func (acks acknowledgers) durable(samples []sample, archived gtidset.Set) ([]sample, error) {
	for i, s := range slices.Backward(samples) {
		unarchived := s.executed.Position().Subtract(archived)
		holders := 0
		for _, applied := range acks.applied {
			if unarchived.Subset(applied) {
				holders++
			}
		}
		if unarchived.IsEmpty() || holders >= acks.required {
			return samples[:i+1], nil
		}
	}
	return nil, acks.lagError()
}

func (acks acknowledgers) lagError() error {
	if len(acks.nodes) == 0 {
		return errors.New("no semi-sync replica has the next transactions. Fix: restore replication (see `resilver status`)")
	}
	return fmt.Errorf("the next transactions are archived once %d of the semi-sync replicas (%s) can be reached and has applied them. "+
		"Fix: let those replicas catch up (see `resilver status`)", acks.required, strings.Join(acks.nodes, ", "))
}
