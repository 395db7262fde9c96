package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// ran is a server whose data lie in a directory.
type ran struct{ dir string }

func (r ran) LastSeen() (mysqld.LastSeen, error) {
	return mysqld.LastSeen{Datadir: r.dir, Paths: map[string]string{"log_bin_basename": filepath.Join(r.dir, "bin")}}, nil
}

// others are nodes that a survey asks.
type others struct {
	model.Peers
	state model.PeerState
}

func (o *others) State(context.Context, string) (model.PeerState, error) { return o.state, nil }

// holding is a replica with rows of db1 that the new primary db2 never had.
func holding(t *testing.T) (*Checker, state.Observation, *others) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	db2 := &others{state: model.PeerState{Observation: state.Observation{Reachable: true, Flavor: "mariadb", ServerID: 2, ServerUUID: "server-id:2", Executed: "0-1-50,0-2-60", Replicated: "0-1-50"}}}
	s := &Checker{Options: Options{Instance: mysqld.Instance{StateDir: t.TempDir(), LastSeenReader: ran{dir}, Logger: slog.New(slog.DiscardHandler)},
		Node: "db3", Policy: func() policy.Policy { return policy.Policy{} }, Peers: db2}}
	return s, state.Observation{Reachable: true, Flavor: "mariadb", ServerID: 3, ServerUUID: "server-id:3", Datadir: dir, Executed: "0-1-70", Replicated: "0-1-70"}, db2
}

// errant is what a look finds that only this node has.
func errant(t *testing.T, s *Checker, self state.Observation, primary model.PeerState) string {
	g := factCollector{s: s, ctx: t.Context(), role: state.RoleVerdict{Role: state.RoleReplica, Primary: "p"}}
	g.f.Self, g.f.Primary = self, &primary
	g.compare()
	if g.f.Errant.UnknownReason() != "" {
		t.Fatal(g.f.Errant.UnknownReason())
	}
	return g.f.Errant.Problem
}

// TestInvariant9NumbersThatHideRows: db3 has rows of db1 that db2 never had. Once db1 is the
// primary again, without them, and has written past their numbers, they are db3's own still.
func TestInvariant9NumbersThatHideRows(t *testing.T) {
	s, db3, db2 := holding(t)
	if own := errant(t, s, db3, db2.state); own != "0-1-70" {
		t.Fatalf("beside db2 it has %q of its own", own)
	}
	db1 := db2.state
	db1.Observation.ServerID, db1.Observation.Executed, db1.Observation.Replicated = 1, "0-1-200,0-2-90", "0-2-90"
	if own := errant(t, s, db3, db1); own != "0-1-70" {
		t.Errorf("beside db1 it has %q of its own: a rebuild would lose 20 transactions", own)
	}
}

// TestForgetsWhatOnlyThisNodeHad: with other data, once it was taken back, and where the logs
// were begun again.
func TestForgetsWhatOnlyThisNodeHad(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *Checker, string){
		"other data": func(t *testing.T, s *Checker, _ string) {
			other, _, _ := holding(t)
			s.LastSeenReader = other.LastSeenReader
		},
		"taken back": func(t *testing.T, s *Checker, _ string) {
			if err := s.ClearErrant(); err != nil {
				t.Error(err)
			}
		},
		"reset by hand": func(t *testing.T, _ *Checker, dir string) { logs(t, dir, 1) },
	} {
		s, db3, db2 := holding(t)
		logs(t, db3.Datadir, 7)
		if own := errant(t, s, db3, db2.state); own != "0-1-70" {
			t.Fatalf("%s: it began with %q", name, own)
		}
		db1 := db2.state
		db1.Observation.Executed = "0-1-200,0-2-90"
		if own := errant(t, s, db3, db1); own != "0-1-70" {
			t.Fatalf("%s: it had %q", name, own)
		}
		if end(t, s, db3.Datadir); errant(t, s, db3, db1) != "" {
			t.Errorf("%s: nothing is forgotten", name)
		}
	}
}

// logs has a datadir hold one binary log, of that number.
func logs(t *testing.T, dir string, number int) {
	was, err := filepath.Glob(filepath.Join(dir, "bin.0*"))
	for _, file := range was {
		err = errors.Join(err, os.Remove(file))
	}
	if err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("bin.%06d", number)
	for file, text := range map[string]string{"bin.index": name + "\n", name: "\xfebin0123456789"} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRefusedForWhatNobodyKnows: a primary that lacks a transaction of this node is not followed,
// though nothing was found before its numbers hid it; with the same one in its logs it is.
func TestRefusedForWhatNobodyKnows(t *testing.T) {
	s, db3, db2 := holding(t)
	db2.state.Observation.Executed = "0-1-200"
	db3.Sources = []state.SourceStatus{{UUID: "server-id:2", Receiver: state.ThreadStatus{Running: state.ThreadStopped, Errno: 1236,
		Message: "Error: connecting slave requested to start from GTID 0-1-70, which is not in the master's binlog"}}}
	logs(t, db3.Datadir, 1)
	g := factCollector{s: s, ctx: t.Context(), role: state.RoleVerdict{Primary: "db2"}}
	g.f.Self, g.f.Primary, g.f.Errant = db3, &db2.state, policy.CheckResultOf("", nil)
	g.rejoins()
	if why := g.f.Rejoin.Purged.UnknownReason(); !strings.Contains(why, "db2 lacks 0-1-70") || !strings.Contains(why, "`resilver rebuild`") {
		t.Errorf("refused by its primary: %q", why)
	}
	g.f.Self.Sources[0].UUID = "server-id:1" // another one has refused it
	if err := g.unseen(); err != nil {
		t.Errorf("refused by another: %v", err)
	}
}
