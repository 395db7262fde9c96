package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestLogins(t *testing.T) {
	login := func(o model.LoginOutcome, why string) *model.LoginResult {
		return &model.LoginResult{Outcome: o, User: "repl", Reason: why}
	}
	in, refused := login(model.LoginOK, ""), login(model.LoginRefused, "Access denied")
	unreached, untried := login(model.LoginUnreachable, "no route"), login(model.LoginUntested, "PARSEC")
	const (
		passes = "pass : the replication account "
		denied = " after a failover, because it refuses the account repl: Access denied -> recreate the account on the primary"
	)
	for name, c := range map[string]struct {
		at, from [2]*model.LoginResult // db1 and db3, as db2 sees them
		want     []string              // beginnings
	}{
		"none was tried": {},
		"all let it in":  {[2]*model.LoginResult{in, in}, [2]*model.LoginResult{in, in}, []string{passes + "can log in to db1, db2 and db3 ->"}},
		"one way":        {at: [2]*model.LoginResult{in, in}, want: []string{passes + "can log in to db1 and db3 ->"}},
		"another refuses": {[2]*model.LoginResult{in, refused}, [2]*model.LoginResult{in, in},
			[]string{"warn db3: db2 could not replicate from db3" + denied, passes + "can log in to db1 and db2 ->"}},
		"this one refuses all": {[2]*model.LoginResult{in, in}, [2]*model.LoginResult{refused, refused},
			[]string{"warn db2: db1 and db3 could not replicate from db2" + denied, passes + "can log in to db1 and db3 ->"}},
		"this one refuses one host": {from: [2]*model.LoginResult{refused, in}, want: []string{"warn db2: db1 could not replicate from db2" + denied}},
		"out of reach": {at: [2]*model.LoginResult{nil, unreached},
			want: []string{"warn db3: db2 could not replicate from db3 after a failover, because its mysqld is unreachable: no route -> allow connections from db2"}},
		"untried": {[2]*model.LoginResult{in, untried}, [2]*model.LoginResult{login("of a later release", "new"), nil},
			[]string{passes + "can log in to db1 ->", "pass : the replication login could not be tested from db1 to db2 (new), from db2 to db3 (PARSEC) ->"}},
	} {
		facts := healthyReplicaFacts()
		for i := range facts.Peers {
			facts.Peers[i].Login, facts.Peers[i].LoginHere = c.at[i], c.from[i]
		}
		var got []string
		for _, f := range Evaluate(facts) {
			if f.ID == "replication-account" {
				got = append(got, fmt.Sprintf("%s %s: %s -> %s", f.Verdict, f.Node, f.Text, f.Hint))
			}
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
