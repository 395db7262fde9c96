package cli

import (
	"context"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// withVoters is a daemon whose node list has these voters.
type withVoters struct {
	*daemon
	voters []string
}

func (d withVoters) Nodes(context.Context) (list admin.Nodes, _ error) {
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
		"db1 db2 db3": "", // it would make the number even
	} {
		socket := serve(t, withVoters{&daemon{statuses: []admin.Status{status}}, strings.Fields(voters)})
		if _, blocked := findPending(t.Context(), socket); blocked.what != want {
			t.Errorf("with the voters %s, it waits for %q", voters, blocked.what)
		}
	}
}
