package policy_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// provisionInput returns a request to provision db2, which is empty, writable and without a source.
func provisionInput() policy.Input {
	in := Broken()
	in.State = InState("")
	in.Kind, in.Manual = state.KindProvision, true
	in.Facts.Provision = policy.ProvisionFacts{UserObjects: NoProblem}
	self := &in.Facts.Self
	self.Executed, self.Sources, self.ServerUUID = "", nil, "uuid-db2"
	self.ReadOnly, self.SuperReadOnly = false, false
	in.Facts.Errant, in.Facts.LocalObjects = NoProblem, policy.LocalObjects{}
	Change(in.View, "db2", func(n *state.NodeView) {
		n.Channels, n.SourceAddress, n.SourceUUID, n.Writable = 0, "", "", true
		n.Health, n.Class, n.Reason = state.HealthHealthy, state.ClassHealthy, ""
	})
	return in
}

// TestProvisionGuard changes one thing per case. Exactly the named guards must fail, with all overrides and with none.
func TestProvisionGuard(t *testing.T) {
	text := func(s string) policy.CheckResult { return policy.CheckResult{Checked: true, Problem: s} }
	old := func(n *state.NodeView) { n.Age = time.Hour }
	alone := func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" }
	writable := func(n *state.NodeView) { alone(n); n.Writable = true }
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string // with all overrides
		words string
	}{
		{"as it is", func(*policy.Input) {}, "", ""},
		{"read-only", func(in *policy.Input) { Change(in.View, "db2", func(n *state.NodeView) { n.Writable = false }) }, "", ""},
		{"observe", func(in *policy.Input) { in.Policy.Mode = config.ModeObserve }, "", ""},
		{"a policy's", func(in *policy.Input) { in.Manual = false }, "provision", "requires a manual rebuild"},
		{"wiping first", func(in *policy.Input) { in.WipeFirst = true }, "provision wipe-first", "requires a manual rebuild"},
		{"wiped", func(in *policy.Input) { in.Wiped = &model.Wiped{Rebuild: "r1"} }, "provision", "without --provision"},
		{"dead", MakeDead, "provision", "cannot query mysqld"},
		{"down, and unknown", func(in *policy.Input) { MakeDead(in); in.Facts.Down.Dead = policy.CheckResult{} }, "provision server", "cannot query mysqld"},

		{"a replica", func(in *policy.Input) { in.Facts.Self.Sources = ReplicaObservation().Sources }, "provision", "db2 replicates from 10.0.0.1:3306"},
		{"a replica of many", func(in *policy.Input) {
			in.Facts.Self.Sources = append(ReplicaObservation().Sources, ReplicaObservation().Sources...)
		}, "provision", "db2 replicates from"},
		{"a replica, by gossip", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress = 1, "10.0.0.1:3306" })
		}, "provision", "reports a replication source"},
		{"a Group Replication member", func(in *policy.Input) { in.Facts.Self.GroupMember = true }, "asynchronous", ""},
		{"followed", func(in *policy.Input) { in.Facts.Self.Attached = []string{"uuid-db9"} }, "provision", "other servers replicate from db2"},
		{"followed, by server", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", "elsewhere:3306" })
		}, "provision", "db3 is configured to replicate from db2"},
		{"followed, by address of a server that is gone", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-gone", "10.0.0.2:3306" })
		}, "provision", "db3 is configured to replicate from db2"},
		{"followed, by an old report", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.Age, n.Alive = "uuid-db2", time.Hour, false })
		}, "provision donor", "db3 is configured to replicate from db2"},
		{"same server_uuid as another", func(in *policy.Input) { Change(in.View, "db3", func(n *state.NodeView) { n.ServerUUID = "uuid-db2" }) }, "provision", "db3 has the same server_uuid, uuid-db2"},

		{"not empty", func(in *policy.Input) { in.Facts.Provision.UserObjects = text("table shop.orders (InnoDB)") }, "provision", "shop.orders"},
		{"perhaps not empty", func(in *policy.Input) { in.Facts.Provision.UserObjects = policy.CheckResult{Err: "no answer"} }, "provision", "no answer"},
		{"not checked", func(in *policy.Input) { in.Facts.Provision = policy.ProvisionFacts{} }, "provision", "not checked"},
		{"errant", func(in *policy.Input) { in.Facts.Errant = text("uuid-db2:1") }, "provision", "uuid-db2:1"},
		{"errant unknown", func(in *policy.Input) { in.Facts.Errant = policy.CheckResult{Err: "no answer"} }, "provision", "no answer"},
		{"errant, that could be archived", func(in *policy.Input) {
			in.Policy.Errant, in.Facts.Archive, in.Facts.Errant = config.ErrantArchive, NoProblem, text("uuid-db2:1")
		}, "provision", "uuid-db2:1"},

		{"it is the primary", func(in *policy.Input) {
			Change(in.View, "db1", func(n *state.NodeView) {
				n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = false, 1, "uuid-db2", "10.0.0.2:3306"
			})
			Change(in.View, "db3", func(n *state.NodeView) { n.SourceUUID, n.SourceAddress = "uuid-db2", "10.0.0.2:3306" })
		}, "provision", "is configured to replicate from db2"},
		{"unreachable itself", func(in *policy.Input) { Change(in.View, "db2", old) }, "provision", "no recent status report from db2"},
		{"the primary is unreachable", func(in *policy.Input) { Change(in.View, "db1", old) }, "provision", "found 0 primaries"},
		{"the primary is gone", func(in *policy.Input) { delete(in.View.Nodes, "db1") }, "provision", "found 0 primaries"},
		{"the primary is read-only", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Writable = false }) }, "provision", "not writable"},
		{"the primary does not answer its sidecar", func(in *policy.Input) { Change(in.View, "db1", func(n *state.NodeView) { n.Reachable = false }) }, "provision", "is not writable"},
		{"the primary has a source", func(in *policy.Input) {
			Change(in.View, "db1", func(n *state.NodeView) { n.Channels, n.SourceAddress = 1, "10.9.9.9:3306" })
		}, "provision", "is itself a replica"},
		{"two primaries", func(in *policy.Input) { Change(in.View, "db3", writable) }, "provision", "several nodes are writable: db1, db3"},
		{"two are followed", func(in *policy.Input) {
			Change(in.View, "db4", func(n *state.NodeView) {
				*n = in.View.Nodes["db3"]
				n.Node, n.ServerUUID, n.SQLAddress, n.SourceUUID, n.SourceAddress = "db4", "uuid-db4", "10.0.0.4:3306", "uuid-db5", "10.0.0.5:3306"
			})
			Change(in.View, "db5", func(n *state.NodeView) {
				*n = in.View.Nodes["db3"]
				n.Node, n.ServerUUID, n.SQLAddress = "db5", "uuid-db5", "10.0.0.5:3306"
				alone(n)
			})
		}, "provision", "found 2 primaries"},
		{"it has no replicas, and another node is unreachable", func(in *policy.Input) { Change(in.View, "db3", func(n *state.NodeView) { alone(n); old(n) }) }, "provision donor", "db1 has no known replicas"},
		{"an unknown source, and the primary is unreachable", func(in *policy.Input) {
			Change(in.View, "db1", old)
			Change(in.View, "db4", func(n *state.NodeView) {
				*n = in.View.Nodes["db3"]
				n.Node, n.ServerUUID, n.SQLAddress = "db4", "uuid-db4", "10.0.0.4:3306"
				writable(n)
			})
		}, "provision", "db4 has no known replicas"},
		{"a new cluster", func(in *policy.Input) { Change(in.View, "db3", alone) }, "", ""},
		{"the only other node", func(in *policy.Input) { delete(in.View.Nodes, "db3") }, "", ""},
		{"the primary reports that it is not writable", func(in *policy.Input) { in.Facts.Primary.Observation.ReadOnly = true }, "primary-alive", ""},
		{"no donor", func(in *policy.Input) { in.Facts.Donors = nil }, "donor retention", ""},
		{"no account", func(in *policy.Input) { in.Facts.Account = text("set mysql.replication") }, "source-account", ""},
		{"no room", func(in *policy.Input) { in.Facts.FreeBytes = 0 }, "disk-space", ""},
		{"starts writable", func(in *policy.Input) { in.Facts.StartsReadOnly = text("run with --no-defaults") }, "starts-read-only", ""},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann", Reason: "upgrade"}} }, "paused", ""},
	} {
		in := provisionInput()
		c.spoil(&in)
		in.Override = policy.GuardIDs()
		d := policy.Decide(in, Now)
		got, want := strings.Fields(policy.JoinGuardIDs(model.Failing(d.Guards))), strings.Fields(c.want)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || d.WouldAct != (len(want) == 0) {
			t.Errorf("%s: failing %v, want %v; would act %t", c.name, got, want, d.WouldAct)
		}
		if i := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == "provision" }); i < 0 || !strings.Contains(d.Guards[i].Reason, c.words) || (c.words == "") != (d.Guards[i].Reason == "") {
			t.Errorf("%s: want the words %q: %+v", c.name, c.words, d.Guards[max(i, 0)])
		}
		if in.Override = nil; len(want) > 0 && policy.Decide(in, Now).WouldAct {
			t.Errorf("%s: without overrides it would act", c.name)
		}
	}
	in := provisionInput()
	in.Facts = nil
	if policy.Decide(in, Now).WouldAct {
		t.Error("it would act without facts")
	}
	if slices.Contains(policy.OverridableGuardIDs(), "provision") {
		t.Error("provision is overridable")
	}
}

// TestEmptyNodeIsLeftAloneWithoutProvision covers automatic and manual rebuilds.
func TestEmptyNodeIsLeftAloneWithoutProvision(t *testing.T) {
	for _, manual := range []bool{false, true} {
		in := provisionInput()
		in.Manual, in.Kind, in.Facts.LocalObjects = manual, state.KindRebuild, policy.LocalObjects{Checked: true}
		in.Override = policy.GuardIDs()
		if d := policy.Decide(in, Now); d.WouldAct {
			t.Errorf("by an operator %t: it would act: %+v", manual, d.Guards)
		}
	}
}
