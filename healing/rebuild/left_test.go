package rebuild

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// movedReplica is db3, as the view has it and as it answers.
type movedReplica struct {
	watchdog.Cluster
	watchdog.Peers
	answer state.Observation
	err    error
	leads  bool // the group has it on record as the primary
}

func (m movedReplica) View() state.View {
	n := state.NodeView{Alive: true, Heard: true, Report: state.Report{Node: "db3", ServerUUID: "u3", SourceUUID: "u1", Channels: 1, Reachable: true}}
	view := state.View{Self: "db2", Nodes: map[string]state.NodeView{"db3": n}}
	if m.leads {
		view.Primary = &state.PrimaryRecord{Node: "db3", Server: "u3"}
	}
	return view
}

func (m movedReplica) State(context.Context, string) (watchdog.PeerState, error) {
	return watchdog.PeerState{Observation: m.answer}, m.err
}

// TestOnlyItsOwnAnswerExcusesAReplica: right before the server is stopped a report is not
// enough, however fresh.
func TestOnlyItsOwnAnswerExcusesAReplica(t *testing.T) {
	at := func(uuid, source string) state.Observation {
		return state.Observation{Reachable: true, ServerUUID: uuid, Executed: "u1:1", Sources: []state.SourceStatus{{UUID: source, Receiver: state.ThreadStatus{Running: state.ThreadRunning}}}}
	}
	alone := state.Observation{Reachable: true, ServerUUID: "u3", Executed: "u1:1"}
	for name, c := range map[string]struct {
		there    movedReplica
		attached string
		left     bool
	}{
		"it has left":             {movedReplica{answer: at("u3", "u1")}, "u3", true},
		"it is back":              {movedReplica{answer: at("u3", "u2")}, "u3", false},
		"it is the primary now":   {movedReplica{answer: alone, leads: true}, "u3", true},
		"it only has no source":   {movedReplica{answer: alone}, "u3", false},
		"the primary follows it":  {movedReplica{answer: at("u3", "u2"), leads: true}, "u3", false},
		"it does not answer":      {movedReplica{err: errors.New("time-out")}, "u3", false},
		"another server answers":  {movedReplica{answer: at("u4", "u1")}, "u3", false},
		"a server of no node":     {movedReplica{answer: at("u3", "u1")}, "u9", false},
		"its mysqld is not there": {movedReplica{}, "u3", false},
	} {
		r := &Rebuild{o: &Options{Options: survey.Options{Node: "db2", Policy: anyPolicy, Peers: c.there}, Cluster: c.there}}
		obs := r.withoutLeft(t.Context(), state.Observation{ServerUUID: "u2", Attached: []string{c.attached}})
		if left := !slices.Contains(obs.Attached, c.attached); left != c.left {
			t.Errorf("%s: left %t", name, left)
		}
	}
}

// listing is a server without a source that lists a replica.
type listing struct{ mysqld.Server }

func (listing) Observe(context.Context) state.Observation {
	return state.Observation{Reachable: true, ServerUUID: "u2", ReadOnly: true, Attached: []string{"u3"}}
}

func (listing) SourceConfig(context.Context) (replica.SourceConfig, error) {
	return replica.SourceConfig{}, replica.ErrNotReplica
}

// TestAReplicaThatHasLeftHoldsUpNobody: nor one that was the primary, and has no source.
func TestAReplicaThatHasLeftHoldsUpNobody(t *testing.T) {
	for _, left := range []bool{true, false} {
		source := map[bool]string{true: "u1", false: "u2"}[left]
		there := movedReplica{answer: state.Observation{Reachable: true, ServerUUID: "u3", Executed: "u1:1", Sources: []state.SourceStatus{{UUID: source, Receiver: state.ThreadStatus{Running: state.ThreadRunning}}}}}
		r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{Server: listing{}}, Node: "db2", Policy: anyPolicy, Peers: there}, Cluster: there}, j: journal.Journal{Provision: true, UUID: "u2"}}
		synctest.Test(t, func(t *testing.T) {
			err := r.unchanged(t.Context()) // what is wrong with the primary comes later
			if attached := err != nil && strings.Contains(err.Error(), "attached"); attached == left {
				t.Errorf("it has left: %t: %v", left, err)
			}
		})
	}
}
