package state

import (
	"testing"
	"time"
)

// TestAFormerPrimaryIsPromotedAgain also checks that the statement of its first promotion does not count again.
func TestAFormerPrimaryIsPromotedAgain(t *testing.T) {
	open := Observation{Reachable: true, ServerUUID: "uuid-db1", MadeWritable: true}
	closed := Observation{Reachable: true, ServerUUID: "uuid-db1", ReadOnly: true}
	follows, halted := open, open
	follows.Sources = replicaObservation().Sources
	halted.Sources = []SourceStatus{{Receiver: ThreadStatus{Running: ThreadStopped}, Applier: ThreadStatus{Running: ThreadStopped}}}
	for name, c := range map[string]struct {
		since []Observation
		want  bool
	}{
		"writable throughout":                     {nil, false},
		"with a source from before":               {[]Observation{halted}, false},
		"read-only since":                         {[]Observation{closed}, true},
		"a replica since, though never read-only": {[]Observation{follows}, true},
	} {
		var r promotion
		v, former := clusterWithRecord(), []string{"uuid-db1"}
		r.detect(v, nil, &open, time.Minute)
		v.Primary = &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
		for _, obs := range c.since {
			r.detect(v, former, &obs, time.Minute)
		}
		if got := r.detect(v, former, &open, time.Minute); got != c.want {
			t.Errorf("%s: promoted is %t", name, got)
		}
	}
}

// TestOvertaken checks when a server that a statement has made writable must be set read-only because there is another
// primary.
func TestOvertaken(t *testing.T) {
	open := Observation{Reachable: true, ServerUUID: "uuid-db1", MadeWritable: true}
	closed := Observation{Reachable: true, ServerUUID: "uuid-db1", ReadOnly: true}
	former := []string{"uuid-db1"}
	for name, c := range map[string]struct {
		before, since []Observation // another took its place, or was named
		by            string        // the operator who named that
		want          bool
	}{
		"writable throughout":                                 {[]Observation{open}, []Observation{open}, "", true},
		"made writable again since":                           {[]Observation{open}, []Observation{open, closed, open}, "", false},
		"made writable at an unknown time":                    {nil, []Observation{open}, "", false},
		"nor that, but an operator named the other":           {nil, []Observation{open}, "ann", true},
		"an operator did, and it was made writable since":     {[]Observation{open}, []Observation{closed, open}, "ann", false},
		"a replica that was made writable beside the primary": {[]Observation{closed, open}, []Observation{open}, "ann", true},
	} {
		var r promotion
		v := clusterWithRecord()
		v.Primary = &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2", By: c.by}
		for _, obs := range c.before {
			r.detect(v, nil, &obs, time.Minute)
		}
		promoted := false
		for _, obs := range c.since {
			promoted = r.detect(v, former, &obs, time.Minute)
		}
		if got := r.isSuperseded(ClusterRecord{Primary: v.Primary}); got != c.want || got && promoted {
			t.Errorf("%s: overtaken %t, promoted %t", name, got, promoted)
		}
	}
}
