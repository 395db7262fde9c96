package role

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// fixedRecord is a cluster whose record never changes.
type fixedRecord struct {
	Consensus
	record *state.PrimaryRecord
}

func (c fixedRecord) Primary() *state.PrimaryRecord { return c.record }
func (fixedRecord) State() model.ConsensusState     { return model.ConsensusState{} }

// truncatingPeers are sidecars whose GTID sets cannot be compared.
type truncatingPeers struct{ Peers }

func (truncatingPeers) Peer(node string) model.Peer { return truncatingPeer{name: node} }

type truncatingPeer struct {
	model.Peer
	name string
}

func (p truncatingPeer) FailoverStatus(context.Context) (model.FailoverStatus, error) {
	status := model.FailoverStatus{PeerState: modeltest.Server(p.name, "db1", "")}
	status.Observation.Executed = modeltest.UUID("db1")
	return status, nil
}

func TestFailedForecastIsNotReady(t *testing.T) {
	record := &state.PrimaryRecord{Node: "db1", Lease: &state.PrimaryLease{Members: []string{"db2", "db3"}}}
	r := &Reconciler{opts: Options{
		Node:          "db1",
		Consensus:     fixedRecord{record: record},
		Peers:         truncatingPeers{},
		View:          func() state.View { return state.View{} },
		MaxLag:        func() time.Duration { return time.Minute },
		FailoverAfter: func(context.Context) (time.Duration, state.Condition) { return time.Minute, state.Condition{} },
		Logger:        slog.New(slog.DiscardHandler),
	}}

	if forecast, err := r.Readiness(t.Context()); err == nil || forecast == nil || forecast.Ready || forecast.Fix == "" {
		t.Errorf("%+v, %v", forecast, err)
	}
}

func TestForecastWithoutReplicasNamesAFix(t *testing.T) {
	plan := &failoverPlan{record: &state.PrimaryRecord{Node: "db1"}}

	if found := plan.forecastCandidate(); found.Reason == "" || found.Fix == "" {
		t.Errorf("%+v", found)
	}
}

func TestFailoverIsNotReadyUntilTheArbiterVotes(t *testing.T) {
	members := []string{"arbiter", "db1", "db2"}
	for wantReady, voters := range map[bool][]string{false: members[1:], true: members} {
		plan := &failoverPlan{
			record:    &state.PrimaryRecord{Node: "db1", Lease: &state.PrimaryLease{Members: members}},
			consensus: model.ConsensusState{Voters: voters},
			replicas:  map[string]*model.FailoverStatus{"db2": {}},
			arbiters:  map[string]*model.FailoverStatus{"arbiter": {}},
		}

		if found := plan.forecastQuorum(); (found.Reason == "") != wantReady {
			t.Errorf("%v can vote: %+v", voters, found)
		}
	}
}
