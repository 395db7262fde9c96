package state

import (
	"strings"
	"testing"
	"time"
)

func disconnectReplicas(v View) {
	for _, name := range []string{"db2", "db3"} {
		change(v, name, func(n *NodeView) { n.Conditions = []Condition{{ID: SourceUnreachable, Thread: receiver}} })
	}
}

func TestWaitingIsAdvisedOnlyIfAFailoverWillStart(t *testing.T) {
	const wait = "wait for the automatic failover"
	hostDies := func(v View, _ *ClusterRecord) {
		markDead(v, "db1")
		disconnectReplicas(v)
	}
	primary := func(edit func(*NodeView)) func(View, *ClusterRecord) {
		return func(v View, _ *ClusterRecord) {
			change(v, "db1", func(n *NodeView) { n.Writable = false })
			change(v, "db1", edit)
		}
	}

	for name, c := range map[string]struct {
		happens      func(View, *ClusterRecord)
		unknown      bool
		reason, hint string
	}{
		"the host is down": {happens: hostDies, reason: "is unreachable", hint: wait},
		"mysqld has crashed": {
			happens: primary(func(n *NodeView) { n.Reachable, n.Conditions = false, []Condition{{ID: ServerCrashed}} }),
			reason:  "not responding", hint: wait,
		},
		"the cluster is paused": {
			happens: func(v View, c *ClusterRecord) { hostDies(v, c); c.Paused = true },
			hint:    "`resilver switch`",
		},
		"semi-sync does not protect the last commits": {
			happens: func(v View, c *ClusterRecord) { hostDies(v, c); v.Primary.SemiSync = &ManagedSemiSync{} },
			hint:    "automatic failover is suspended",
		},
		"semi-sync protects them": {
			happens: func(v View, c *ClusterRecord) { hostDies(v, c); v.Primary.SemiSync = &ManagedSemiSync{Guaranteed: 1} },
			hint:    wait,
		},
		"only the sidecar is down": {
			happens: func(v View, _ *ClusterRecord) { markDead(v, "db1") },
			unknown: true, hint: "its resilver service",
		},
		"it was set read-only": {happens: primary(func(*NodeView) {}), reason: "is read-only", hint: "`resilver open`"},
		"it was restored with a new UUID": {
			happens: primary(func(n *NodeView) { n.ServerUUID = "restored" }),
			hint:    "`resilver accept db1`",
		},
		"its socket file is gone": {
			happens: primary(func(n *NodeView) { n.Reachable, n.Conditions = false, []Condition{{ID: NotListening}} }),
			unknown: true, hint: ForceCommand,
		},
		"it restarted while probes fail": {
			happens: primary(func(n *NodeView) {
				n.Reachable, n.NotSeenWritable, n.Conditions = false, true, []Condition{{ID: ProbeFailed}}
			}),
			unknown: true, reason: "may be read-only",
		},
		"this node is the first to boot": {
			happens: func(v View, c *ClusterRecord) { delete(v.Nodes, "db1"); c.Quorum = false },
			unknown: true, reason: "is unreachable", hint: "start db1",
		},
		"this node was removed": {
			happens: func(_ View, c *ClusterRecord) { c.Quorum, c.Removed = false, true },
			unknown: true, reason: "no longer a member", hint: "on another node",
		},
	} {
		v := clusterWithRecord()
		v.Primary.Lease = &PrimaryLease{FailoverAfter: 10 * time.Second}
		cluster := ClusterRecord{Quorum: true, Members: v.Names()}
		c.happens(v, &cluster)

		w := WritesOf(v, cluster, time.Minute)
		explained := strings.Contains(w.Reason, c.reason) && strings.Contains(w.Hint, c.hint)
		if w.Node != "" || w.Unknown != c.unknown || !explained || strings.Contains(w.Hint, wait) != (c.hint == wait) {
			t.Errorf("%s: %+v", name, w)
		}
	}
}

func TestFailedProbePresumesWritableOnlyForTheSameProcess(t *testing.T) {
	before := PartialObservation{SocketCreatedAt: now.Add(-time.Hour)}
	for name, c := range map[string]struct {
		wasReadOnly bool
		failed      Observation
		presumed    bool
	}{
		"nothing has changed":           {failed: Observation{Partial: before}, presumed: true},
		"a connection broke":            {failed: Observation{Failure: FailureDown}, presumed: true},
		"it was read-only":              {wasReadOnly: true},
		"it was set read-only":          {failed: Observation{Partial: PartialObservation{ReadOnly: true}}},
		"it has a new socket":           {failed: Observation{Partial: PartialObservation{SocketCreatedAt: now.Add(time.Second)}}},
		"its service manager saw it go": {failed: Observation{Host: &HostStatus{Service: &ServiceStatus{}}}},
	} {
		last := Observation{At: now, Reachable: true, ReadOnly: c.wasReadOnly}
		denied := Observation{Failure: FailureDenied}

		var report Report
		evidence{}.next(&last, &c.failed).next(&last, &denied).addTo(&report, &last, &denied)
		if report.NotSeenWritable == c.presumed {
			t.Errorf("%s: presumed writable: %t", name, !c.presumed)
		}
	}
}
