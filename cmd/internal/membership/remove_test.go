package membership

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
)

// TestNodeRemovalKeepsQuorum checks that a running node is not removed if the remaining voters would have no quorum,
// because nothing could be changed afterwards.
func TestNodeRemovalKeepsQuorum(t *testing.T) {
	for _, c := range []struct{ voters, without, want string }{ // a name in capitals is a node that is down
		{"db1 db2 db3", "db3", ""},
		{"db1 db2", "db2", ""},
		{"db1 db2 DB3", "db2", "DB3"},
		{"db1 db2 DB3", "DB3", ""},
		{"db1 db2 db3 db4 DB5", "db4", ""},
		{"db1 db2 db3 DB4 DB5", "db3", "DB4 DB5"},
	} {
		all := []admin.Member{{Name: "db9", Alive: true}} // without a vote
		for name := range strings.FieldsSeq(c.voters) {
			all = append(all, admin.Member{Name: name, Voter: true, Alive: name == strings.ToLower(name)})
		}
		if got := strings.Join(votersMissingForQuorum(all, c.without), " "); got != c.want {
			t.Errorf("%s without %s: %q, want %q", c.voters, c.without, got, c.want)
		}
	}
}

// TestNoQuorumHintNamesTheRemoveCommand checks that the command lists all unreachable nodes.
func TestNoQuorumHintNamesTheRemoveCommand(t *testing.T) {
	if got := noQuorumHint([]string{"db2", "db3"}); !strings.Contains(got, "`resilver node remove db2 db3 --majority-lost`") {
		t.Error(got)
	}
}
