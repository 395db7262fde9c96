package cli

import (
	"context"
	"strings"
	"testing"

	"resilver/watchdog/admin"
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
