// Package modeltest provides test fixtures: the responses of healthy nodes, and GTID sets.
// It may import only watchdog and config packages.
package modeltest

import (
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Server returns the state that a healthy node reports to its peers. name must be one of db1 to db9. If source names
// another such node, the node is a replica of it with both threads running. If source is empty, the node is the
// writable primary.
func Server(name, source, executed string) model.PeerState {
	id := name[2:]
	address := name + ":3306"
	primary := source == ""

	r := state.Report{
		Node:       name,
		Health:     state.HealthHealthy,
		Class:      state.ClassHealthy,
		Version:    "9.7.4",
		Flavor:     "mysql",
		SQLAddress: address,
		ServerUUID: "u" + id,
		Reachable:  true,
		Writable:   primary,
		MayDonate:  true,
		Executed:   executed,
	}
	obs := state.Observation{
		Reachable:     true,
		Flavor:        r.Flavor,
		Version:       r.Version,
		VersionNumber: 90704,
		ServerID:      uint32(id[0] - '0'),
		ServerUUID:    r.ServerUUID,
		Address:       address,
		ReadOnly:      !primary,
		SuperReadOnly: !primary,
		LogBin:        true,
		LogUpdates:    true,
		Executed:      executed,
		Bytes:         1 << 20,
	}

	if !primary {
		running := state.ThreadStatus{Running: state.ThreadRunning}
		r.Channels = 1
		r.SourceAddress = source + ":3306"
		r.SourceUUID = "u" + source[2:]
		obs.Sources = []state.SourceStatus{{
			Host:         source,
			Port:         3306,
			UUID:         r.SourceUUID,
			AutoPosition: true,
			Receiver:     running,
			Applier:      running,
			Lag:          state.Lag{Known: true},
		}}
	}
	return model.PeerState{Report: r, Observation: obs, Diagnosis: state.Diagnosis{Class: state.ClassHealthy}, Contents: model.Contents{Bytes: obs.Bytes}}
}
