package mysql

import (
	"errors"
	"slices"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// testUserObjectsAreFound checks that a freshly initialised server with resilver's accounts has no user objects, and
// that everything a user creates is found, wherever it is.
func testUserObjectsAreFound(t *testing.T, n *node, accounts ...string) {
	t.Helper()
	list := func() []string {
		objects, err := n.server.UserObjects(t.Context(), accounts)
		if err != nil {
			t.Fatal(err)
		}
		keys := []string{}
		for _, o := range objects {
			keys = append(keys, o.Key())
		}
		return keys
	}
	if got := list(); len(got) > 0 {
		t.Fatalf("an initialised server has %v", got)
	}
	want := []string{}
	for _, m := range slices.Concat(sampleObjects, []struct{ key, statement, definition string }{
		{"account root@%", "CREATE USER root@'%'", ""},
		{"account resilver@10.%", "CREATE USER resilver@'10.%'", ""},
		{"account hanna@localhost", "CREATE ROLE hanna@localhost", ""},
		{"table mysql.mine", "CREATE TABLE mysql.mine (id INT PRIMARY KEY)", ""},
		{"table sys.mine", "CREATE TABLE sys.mine (id INT PRIMARY KEY)", ""},
	}) {
		if m.key == "account hanna@localhost" && n.isMariaDB {
			m.key, m.statement = "account hanna@", "CREATE ROLE hanna"
		}
		n.mustExec(t, m.statement)
		want = append(want, m.key)
	}
	got := list()
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

func TestUserObjects(t *testing.T) {
	testtier.Integration(t)
	testUserObjectsAreFound(t, startScratchServer(t, "foreign", "--event-scheduler=OFF"))
}

func TestMariaDBUserObjects(t *testing.T) {
	n := mariaNode(t, "foreign", 4, "skip_networking=ON")
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	testUserObjectsAreFound(t, n)
}
