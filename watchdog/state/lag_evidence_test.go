package state

import (
	"testing"
	"time"
)

// quietReplica assesses db2, whose threads run and which receives nothing.
type quietReplica struct {
	Inputs
	memory Memory
}

func newQuietReplica() *quietReplica {
	r := &quietReplica{Inputs: Inputs{Current: replicaObservation(), View: clusterWithRecord()}}
	r.Current.Sources[0].AutoPosition = true
	r.Limits = Limits{MaxReportAge: 8 * time.Second, MaxLag: 10 * time.Second}
	r.primaryReports("uuid-db1:1-100")
	return r
}

func (r *quietReplica) primaryReports(executed string, conditions ...Condition) {
	change(r.View, "db1", func(n *NodeView) { n.Alive, n.Executed, n.Conditions = true, executed, conditions })
}

func (r *quietReplica) requireLag(t *testing.T, at, want time.Duration) {
	t.Helper()
	var s State
	s, r.memory = Assess(r.memory, r.Inputs, now.Add(at))
	if s.Lag.Behind != want {
		t.Errorf("after %s the lag is %s, want %s", at, s.Lag.Behind, want)
	}
}

func TestLagOfAnIsolatedReplica(t *testing.T) {
	r := newQuietReplica()
	r.requireLag(t, 0, 0)
	r.requireLag(t, time.Hour, 0)

	markDead(r.View, "db1") // this may be only its sidecar
	r.requireLag(t, time.Hour+15*time.Second, 0)

	r.PrimaryLinkDown = true
	r.requireLag(t, time.Hour+20*time.Second, 20*time.Second)

	r.PrimaryLinkDown = false
	r.primaryReports("uuid-db1:1-500")
	r.requireLag(t, time.Hour+25*time.Second, 25*time.Second)
}

func TestLagCountsTransactionsFromAnExternalSource(t *testing.T) {
	r := newQuietReplica()
	r.primaryReports("uuid-db1:1-100,uuid-old:1-5", Condition{ID: ExternalSource})
	r.requireLag(t, 0, 0)
	r.requireLag(t, 20*time.Second, 20*time.Second)
}

func TestLagOutlastsAStopOfTheExternalSource(t *testing.T) {
	r := newQuietReplica()
	r.primaryReports("uuid-db1:1-100,uuid-old:1-5", Condition{ID: ExternalSource})
	r.requireLag(t, 0, 0)

	r.primaryReports("uuid-db1:1-100,uuid-old:1-5", Condition{ID: ExternalSourceStopped})
	r.requireLag(t, 20*time.Second, 20*time.Second)
}

func TestIsolationFromAPrimaryThatHasWrittenNothing(t *testing.T) {
	r := newQuietReplica()
	r.Current.Executed = "uuid-db3:1-100"
	r.primaryReports("uuid-db3:1-100")
	r.requireLag(t, 0, 0)
	r.requireLag(t, time.Hour, 0)

	markDead(r.View, "db1")
	r.PrimaryLinkDown = true
	r.requireLag(t, time.Hour+5*time.Second, 5*time.Second)
}

func TestTransactionsLostInAFailoverAreNotLag(t *testing.T) {
	r := newQuietReplica()
	r.primaryReports("uuid-db1:1-105")
	r.requireLag(t, 0, 0)

	markDead(r.View, "db1")
	r.View.Primary = &PrimaryRecord{Node: "db3", ServerUUID: "uuid-db3"}
	change(r.View, "db3", func(n *NodeView) { n.Writable, n.Channels, n.Executed = true, 0, "uuid-db1:1-100" })
	change(r.View, "db2", func(n *NodeView) { n.SourceUUID = "uuid-db3" })
	r.Current.Sources[0].UUID = "uuid-db3"
	r.requireLag(t, time.Minute, 0)
}

func TestLagIncludesTheTimeWithoutProbes(t *testing.T) {
	r := newQuietReplica()
	r.View.Primary = &PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1"}
	r.requireLag(t, 0, 0)

	before := r.Current
	r.Current = Observation{Failure: FailureHung}
	r.primaryReports("uuid-db1:1-500")
	r.requireLag(t, time.Second, 0)

	r.Current = before
	r.requireLag(t, 21*time.Second, 20*time.Second)
}
