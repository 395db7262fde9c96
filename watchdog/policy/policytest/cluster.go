package policytest

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// seen builds the observation of a healthy replica, changed by each change.
func Seen(changes ...func(*state.Observation)) state.Observation {
	o := state.Observation{Reachable: true, Flavor: "mysql", Version: "9.7.4", ReadOnly: true, SuperReadOnly: true, Executed: "u:1-10",
		Sources: []state.SourceStatus{{Host: "db1", Port: 3306, AutoPosition: true, Lag: state.Lag{Known: true},
			Receiver: state.ThreadStatus{Running: state.ThreadRunning, State: "Waiting for source to send event"},
			Applier:  state.ThreadStatus{Running: state.ThreadRunning, State: "Replica has read all relay log; waiting for more updates"}}}}
	for _, change := range changes {
		change(&o)
	}
	return o
}

func OnApplier(errno int, message string) func(*state.Observation) {
	return func(o *state.Observation) {
		o.Sources[0].Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: errno, Message: message, GTID: "u:11"}
		o.Sources[0].Lag = state.Lag{}
	}
}

func Down(o *state.Observation) {
	*o = state.Observation{Failure: state.FailureDown, Err: "connection refused"}
}

// worker is how MySQL words a worker's error.
func Worker(text string) string {
	return "Worker 1 failed executing transaction 'u:11' at source log , end_log_pos 442; " + text
}

// dump is how MySQL words the last word of the source's dump thread.
func Dump(text string) string {
	return "Got fatal error 1236 from source when reading data from binary log: '" + text + "'"
}

// assessed is a state with what is said of it.
type assessed struct {
	state.Diagnosis
	State state.State
	Lag   state.Lag
}

func assess(m state.Memory, in state.Inputs, at time.Time) (assessed, state.Memory) {
	s, m := state.Assess(m, in, at)
	return assessed{state.Diagnose("db2", s, nil), s, s.Lag}, m
}

// once assesses a server that was never seen before.
func Once(obs state.Observation, doubts ...state.Condition) assessed {
	d, _ := assess(state.Memory{}, state.Inputs{Current: obs, DataConditions: doubts}, Now)
	return d
}

// What happens to the nodes of cluster(), whose primary db1 the group has recorded.
func Agreed() state.View {
	v := Cluster()
	v.Primary = &state.PrimaryRecord{Node: "db1", Server: "uuid-db1", Since: state.StampOf(Now)}
	return v
}

func Promote(v state.View, name string) {
	Change(v, name, func(n *state.NodeView) {
		n.Writable, n.Promoted, n.Channels, n.SourceAddress, n.SourceUUID, n.BothStopped = true, true, 0, "", "", false
	})
}

func AttachTo(v state.View, name, source string) {
	Change(v, name, func(n *state.NodeView) {
		n.Writable, n.Promoted, n.BothStopped = false, false, false
		n.Channels, n.SourceAddress, n.SourceUUID = 1, v.Nodes[source].SQLAddress, "uuid-"+source
	})
}

// returned is db1, the primary until a statement opened db2, which db3 follows by now. It
// was started again, and accepts writes.
func Returned() (state.View, model.LeaseState, state.Observation) {
	v := Cluster()
	Change(v, "db2", func(n *state.NodeView) {
		n.Channels, n.SourceUUID, n.SourceAddress, n.Writable, n.Promoted = 0, "", "", true, true
	})
	Change(v, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", v.Nodes["db2"].SQLAddress })
	v.Self, v.Primary = "db1", &state.PrimaryRecord{Node: "db2", Server: "uuid-db2"}
	return v, model.LeaseState{Quorum: true, Primary: v.Primary, FormerPrimaries: []string{"uuid-db0", "uuid-db1"}},
		state.Observation{Reachable: true, Flavor: "mysql", ServerUUID: "uuid-db1"}
}

var Now = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// cluster is db1 the primary with two replicas, all healthy, seen from db2.
func Cluster() state.View {
	v := state.View{Self: "db2", Nodes: map[string]state.NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true}
		n.Report = state.Report{
			Node: name, Health: state.HealthHealthy, Class: state.ClassHealthy, Reachable: true, MayDonate: true,
			SQLAddress: fmt.Sprintf("10.0.0.%d:3306", i+1), ServerUUID: "uuid-" + name, Flavor: "mysql", Version: "9.7.4",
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

func Change(v state.View, name string, f func(*state.NodeView)) state.View {
	n := v.Nodes[name]
	f(&n)
	v.Nodes[name] = n
	return v
}

func ReplicaObservation() state.Observation {
	return state.Observation{
		At: Now, Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Executed: "uuid-db1:1-100",
		ReadOnly: true, SuperReadOnly: true,
		Sources: []state.SourceStatus{{
			Host: "10.0.0.1", Port: 3306, UUID: "uuid-db1", Lag: state.Lag{Known: true},
			Receiver: state.ThreadStatus{Running: state.ThreadRunning}, Applier: state.ThreadStatus{Running: state.ThreadRunning},
		}},
	}
}
