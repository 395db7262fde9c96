package state

import (
	"fmt"
	"time"
)

var now = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// cluster returns db2's view of a healthy cluster: the primary db1 and two replicas.
func cluster() View {
	v := View{Self: "db2", Nodes: map[string]NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		n := NodeView{Alive: true, HasReport: true}
		n.Report = Report{
			Node: name, Health: HealthHealthy, Class: ClassHealthy, Reachable: true, MayDonate: true,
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

func change(v View, name string, f func(*NodeView)) View {
	n := v.Nodes[name]
	f(&n)
	v.Nodes[name] = n
	return v
}

func replicaObservation() Observation {
	return Observation{
		At: now, Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Executed: "uuid-db1:1-100",
		ReadOnly: true, SuperReadOnly: true,
		Sources: []SourceStatus{{
			Host: "10.0.0.1", Port: 3306, UUID: "uuid-db1", Lag: Lag{Known: true},
			Receiver: ThreadStatus{Running: ThreadRunning}, Applier: ThreadStatus{Running: ThreadRunning},
		}},
	}
}
