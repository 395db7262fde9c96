package cli

import (
	"context"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// daemonWithVoters is a daemon whose node list has these voters.
type daemonWithVoters struct {
	*fakeDaemon
	voters []string
}

func (d daemonWithVoters) Nodes(context.Context) (list admin.Nodes, _ error) {
	for _, name := range d.voters {
		list.Nodes = append(list.Nodes, admin.Member{Name: name, Voter: true})
	}
	return list, nil
}

func TestWaitForAnArbitersVote(t *testing.T) {
	status := admin.Status{Node: "arb", Quorum: true, Arbiters: []admin.ArbiterStatus{{Name: "arb"}}, Writes: &state.Writes{Node: "db1"}}
	for voters, want := range map[string]string{
		"db1 db2":     "arb to get its vote",
		"arb db1 db2": "",
		"db1 db2 db3": "", // the arbiter's vote would make the number of voters even
	} {
		socket := serve(t, daemonWithVoters{&fakeDaemon{statuses: []admin.Status{status}}, strings.Fields(voters)})
		if _, blocked := fetchWaitReason(t.Context(), socket); blocked.waitingFor != want {
			t.Errorf("with the voters %s, it waits for %q", voters, blocked.waitingFor)
		}
	}
}

// daemonWithTakenLease is a daemon whose plan fails because the rebuild lease is taken.
type daemonWithTakenLease struct{ *fakeDaemon }

func (daemonWithTakenLease) Plan(context.Context, admin.PlanRequest) (admin.Plan, error) {
	var plan admin.Plan
	plan.Guards = []model.Guard{{ID: "lease", Verdict: model.Fail, Reason: "rebuild lease held"}}
	return plan, nil
}

func TestWaitDoesNotBlameTheNodesOwnLease(t *testing.T) {
	empty := admin.Status{Node: "db2", Quorum: true, Nodes: []admin.NodeStatus{{Name: "db2"}}, Writes: &state.Writes{Node: "db1"}}
	own, other := empty, empty
	own.Lease = &model.LeaseInfo{Holder: "db2", Donor: "db1"}
	other.Lease = &model.LeaseInfo{Holder: "db3", Donor: "db1"}

	for name, c := range map[string]struct {
		statuses []admin.Status
		want     string
	}{
		"before the first report of progress": {[]admin.Status{own}, "the clone of db1 onto db2"},
		"granted between two requests":        {[]admin.Status{empty, own}, "the clone of db1 onto db2"},
		"held by another node":                {[]admin.Status{other}, "db2 to become a replica: safety check lease"},
	} {
		socket := serve(t, daemonWithTakenLease{&fakeDaemon{statuses: c.statuses}})
		if _, reason := fetchWaitReason(t.Context(), socket); !strings.HasPrefix(reason.waitingFor, c.want) {
			t.Errorf("%s: it waits for %q", name, reason.waitingFor)
		}
	}
}
