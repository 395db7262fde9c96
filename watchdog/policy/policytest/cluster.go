package policytest

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// HealthyObservation returns the observation of a healthy replica with the given changes applied.
func HealthyObservation(changes ...func(*state.Observation)) state.Observation {
	o := state.Observation{
		Reachable:     true,
		Flavor:        "mysql",
		Version:       "9.7.4",
		ReadOnly:      true,
		SuperReadOnly: true,
		Executed:      "u:1-10",
		Sources: []state.SourceStatus{{
			Host:         "db1",
			Port:         3306,
			AutoPosition: true,
			Lag:          state.Lag{Known: true},
			Receiver:     state.ThreadStatus{Running: state.ThreadRunning, State: "Waiting for source to send event"},
			Applier:      state.ThreadStatus{Running: state.ThreadRunning, State: "Replica has read all relay log; waiting for more updates"},
		}},
	}
	for _, change := range changes {
		change(&o)
	}
	return o
}

// WithApplierError returns a change for [HealthyObservation] that stops the applier with an error.
func WithApplierError(errno int, message string) func(*state.Observation) {
	return func(o *state.Observation) {
		o.Sources[0].Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: errno, Message: message, GTID: "u:11"}
		o.Sources[0].Lag = state.Lag{}
	}
}

// Down is a change for [HealthyObservation] that makes mysqld refuse connections.
func Down(o *state.Observation) {
	*o = state.Observation{Failure: state.FailureDown, Err: "connection refused"}
}

// WorkerErrorText formats text as MySQL reports an applier worker's error.
func WorkerErrorText(text string) string {
	return "Worker 1 failed executing transaction 'u:11' at source log , end_log_pos 442; " + text
}

// DumpThreadErrorText formats text as MySQL reports a fatal error of the source's binlog dump thread.
func DumpThreadErrorText(text string) string {
	return "Got fatal error 1236 from source when reading data from binary log: '" + text + "'"
}

// assessed is a state with its diagnosis.
type assessed struct {
	state.Diagnosis
	State state.State
	Lag   state.Lag
}

// assess returns the state and diagnosis of the test node db2 at the given time. The parameter in holds the server's
// observation. m holds what [state.Assess] has kept from earlier observations, and is returned updated.
func assess(m state.Memory, in state.Inputs, at time.Time) (assessed, state.Memory) {
	s, m := state.Assess(m, in, at)
	return assessed{state.Diagnose("db2", s, nil), s, s.Lag}, m
}

// AssessOnce returns the state and diagnosis of a server that has been observed only once.
func AssessOnce(obs state.Observation, dataConditions ...state.Condition) assessed {
	d, _ := assess(state.Memory{}, state.Inputs{Current: obs, DataConditions: dataConditions}, Now)
	return d
}

// ClusterWithRecordedPrimary returns [Cluster] with db1 recorded in Raft as the primary.
func ClusterWithRecordedPrimary() state.View {
	v := Cluster()
	v.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1", Since: state.StampOf(Now)}
	return v
}

// Promote makes a node writable and removes its source, as a manual promotion does.
func Promote(v state.View, name string) {
	Change(v, name, func(n *state.NodeView) {
		n.Writable, n.Promoted, n.Channels, n.SourceAddress, n.SourceUUID, n.BothStopped = true, true, 0, "", "", false
	})
}

// AttachTo makes a node a read-only replica of source.
func AttachTo(v state.View, name, source string) {
	Change(v, name, func(n *state.NodeView) {
		n.Writable, n.Promoted, n.BothStopped = false, false, false
		n.Channels, n.SourceAddress, n.SourceUUID = 1, v.Nodes[source].SQLAddress, "uuid-"+source
	})
}

// FormerPrimaryReturned returns the cluster as seen by the former primary db1, which has restarted and is writable. Meanwhile
// db2 was promoted manually, and db3 replicates from it.
func FormerPrimaryReturned() (state.View, model.ConsensusState, state.Observation) {
	v := Cluster()
	Change(v, "db2", func(n *state.NodeView) {
		n.Channels, n.SourceUUID, n.SourceAddress, n.Writable, n.Promoted = 0, "", "", true, true
	})
	Change(v, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", v.Nodes["db2"].SQLAddress })
	v.Self, v.Primary = "db1", &state.PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
	return v, model.ConsensusState{Quorum: true, Primary: v.Primary, FormerPrimaries: []string{"uuid-db0", "uuid-db1"}},
		state.Observation{Reachable: true, Flavor: "mysql", ServerUUID: "uuid-db1"}
}

// Now is the current time in all fixtures.
var Now = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// Cluster returns db2's view of a healthy cluster: the primary db1 and the replicas db2 and db3.
func Cluster() state.View {
	v := state.View{Self: "db2", Nodes: map[string]state.NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true}
		n.Report = state.Report{
			Node:       name,
			Health:     state.HealthHealthy,
			Class:      state.ClassHealthy,
			Reachable:  true,
			MayDonate:  true,
			SQLAddress: fmt.Sprintf("10.0.0.%d:3306", i+1),
			ServerUUID: "uuid-" + name,
			Flavor:     "mysql",
			Version:    "9.7.4",
		}
		if name == "db1" {
			n.Writable = true
		} else {
			n.Channels, n.SourceAddress, n.SourceUUID = 1, "10.0.0.1:3306", "uuid-db1"
		}
		v.Nodes[name] = n
	}
	return v
}

// Change applies f to one node of the view, in place, and returns the view.
func Change(v state.View, name string, f func(*state.NodeView)) state.View {
	n := v.Nodes[name]
	f(&n)
	v.Nodes[name] = n
	return v
}

// ReplicaObservation returns the observation of a healthy replica in [Cluster].
func ReplicaObservation() state.Observation {
	return state.Observation{
		At:            Now,
		Reachable:     true,
		Flavor:        "mysql",
		Version:       "9.7.4",
		VersionNumber: 90704,
		Executed:      "uuid-db1:1-100",
		ReadOnly:      true,
		SuperReadOnly: true,
		Sources: []state.SourceStatus{{
			Host:     "10.0.0.1",
			Port:     3306,
			UUID:     "uuid-db1",
			Lag:      state.Lag{Known: true},
			Receiver: state.ThreadStatus{Running: state.ThreadRunning},
			Applier:  state.ThreadStatus{Running: state.ThreadRunning},
		}},
	}
}
