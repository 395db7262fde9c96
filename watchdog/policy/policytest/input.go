package policytest

import (
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// InState returns the state of a replica that has had the condition id for two minutes, and for which the first
// recovery step is due. An empty id gives a healthy replica.
func InState(id state.ID) state.State {
	s := state.State{Role: state.RoleReplica, Direct: true, Since: state.StampOf(Now.Add(-2 * time.Minute))}
	if id != "" {
		s = s.With(state.Condition{ID: id, Since: s.Since, GTID: "uuid-db1:101"})
	}
	s.Escalation.Remedies = id.Remedies()
	if len(s.Escalation.Remedies) > 0 {
		s.Escalation.Remedy = s.Escalation.Remedies[0]
	} else if !s.CaughtUp() {
		s.Escalation.Remedy = state.RemedyWait
	}
	return s
}

// HealthyPeer returns the response of a healthy node with the given observation.
func HealthyPeer(obs state.Observation) *model.PeerState {
	return &model.PeerState{Observation: obs, Diagnosis: state.Diagnosis{Class: state.ClassHealthy}, Contents: model.Contents{Bytes: 1}}
}

// NoProblem is a check that ran and found no problem.
var NoProblem = policy.CheckResult{Checked: true}

// Broken returns an input for which every safety check of a rebuild passes. Replication on the local node db2 has been
// stopped on a missing row for long enough, and all servers have been queried.
func Broken() policy.Input {
	v := Cluster()
	Change(v, "db2", func(n *state.NodeView) {
		n.Health, n.Class, n.Reason = state.HealthBroken, state.ClassDivergent, "row-missing"
	})

	primary := ReplicaObservation()
	primary.ReadOnly, primary.SuperReadOnly, primary.Sources = false, false, nil
	self := ReplicaObservation()
	self.ServerID = 2

	return policy.Input{
		View:   v,
		State:  InState(state.RowMissing),
		Lease:  model.ConsensusState{Quorum: true, ClusterID: "c"},
		Policy: DefaultPolicy(),
		Facts: &policy.Facts{
			Self:            self,
			Primary:         HealthyPeer(primary),
			FreeBytes:       100,
			RequiredBytes:   10,
			Methods:         []string{"clone", "xtrabackup"},
			Errant:          NoProblem,
			LocalObjects:    policy.LocalObjects{Checked: true},
			Staging:         NoProblem,
			Memory:          NoProblem,
			StartsReadOnly:  NoProblem,
			NextServerID:    policy.NextServerID{ID: 2, Source: policy.ByOptionFiles},
			OfflineBlockers: policy.OfflineBlockers{CheckResult: NoProblem},
			Account:         NoProblem,
			Service:         NoProblem,
			Encrypted:       NoProblem,
			Engines:         NoProblem,
			Donors: []policy.DonorFacts{
				{Node: "db1", State: HealthyPeer(primary), Missing: NoProblem, Errant: NoProblem, Purged: NoProblem},
				{
					Node:    "db3",
					State:   HealthyPeer(ReplicaObservation()),
					Missing: NoProblem,
					Errant:  NoProblem,
					Purged:  NoProblem,
				},
			},
		},
	}
}

// MakeDead changes the input from [Broken] so that db2's mysqld is confirmed dead.
func MakeDead(in *policy.Input) {
	in.Facts.Down = &policy.DownServer{Since: Now.Add(-time.Minute), Dead: NoProblem}
	in.Facts.Self.Reachable, in.Facts.Self.Err = false, "connection refused"
	in.State = InState(state.ServerDown)
	Change(in.View, "db2", func(n *state.NodeView) { n.Reachable = false })
}

// DefaultPolicy returns the default policy, except that replicas are never repointed automatically and errant GTIDs
// count without a confirmation delay.
func DefaultPolicy() policy.Policy {
	c := config.Default()
	c.Policy.Follow, c.Policy.ErrantConfirm = config.FollowNever, 0
	return policy.Policy{Policy: c.Policy, Donor: c.Donor, MaxReportAge: 5 * time.Second}
}
