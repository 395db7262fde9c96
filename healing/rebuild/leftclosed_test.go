package rebuild

import (
	"testing"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// A copy that an earlier rebuild left closed is opened as the server was
// before it; what a person has opened since is open.
func TestOpenAs(t *testing.T) {
	on := "ON"
	closed := replica.Persisted{"offline_mode": &on}
	free := replica.Persisted{"offline_mode": nil}
	failed := journal.Journal{Step: state.StepSettle, EndedIn: state.StepVerify, Label: journal.Label{Record: watchdog.Record{ID: "r1", Outcome: watchdog.Failed}, Persisted: free, Staged: datadir.Ref{Path: "/d.resilver/new", Dev: 1, Ino: 3}, Replaced: journal.Replaced{Live: datadir.Ref{Path: "/d", Dev: 1, Ino: 2}}}, Placing: journal.Placing{Closed: &replica.Openness{}}}
	for name, test := range map[string]struct {
		ino       uint64
		persisted replica.Persisted
		offline   bool
		want      bool
	}{
		"as it was left":         {3, closed, true, false},
		"opened by a person":     {3, free, false, false},
		"closed for good":        {3, free, true, false},
		"another datadir, open":  {4, free, false, false},
		"another datadir, close": {4, closed, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			first := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: dir}}}, j: failed}
			if err := first.keepClosed(t.Context()); err != nil {
				t.Fatal(err)
			}
			next := &Rebuild{o: first.o, j: journal.Journal{Label: journal.Label{Persisted: test.persisted, Replaced: journal.Replaced{Live: datadir.Ref{Path: "/d", Dev: 1, Ino: test.ino}}}, Placing: journal.Placing{Closed: &replica.Openness{OfflineMode: test.offline}}}}
			persisted, offline, err := next.openAs()
			if err != nil || offline != test.want || allOn(persisted) != test.want {
				t.Errorf("persisted %v, offline %t, %v", persisted, offline, err)
			}
		})
	}
}
