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
	"resilver/watchdog/sys/statedir"
)

// lastSeenInDir describes a server whose data and binary logs are in dir.
type lastSeenInDir struct{ dir string }

func (r lastSeenInDir) LastSeen() (mysqld.LastSeen, error) {
	return mysqld.LastSeen{Datadir: r.dir, Paths: map[string]string{"log_bin_basename": filepath.Join(r.dir, "bin")}}, nil
}

// statePeers reports the same state for every node.
type statePeers struct {
	model.Peers
	state model.PeerState
}

func (o *statePeers) State(context.Context, string) (model.PeerState, error) { return o.state, nil }

// replicaWithErrantRows returns a replica with rows from db1 that the new primary db2 never received.
func replicaWithErrantRows(t *testing.T) (*Checker, state.Observation, *statePeers) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	db2 := &statePeers{state: model.PeerState{Observation: state.Observation{Reachable: true, Flavor: "mariadb", ServerID: 2, ServerUUID: "server-id:2", Executed: "0-1-50,0-2-60", Replicated: "0-1-50"}}}
	s := &Checker{Options: Options{Instance: mysqld.Instance{StateDir: t.TempDir(), LastSeenReader: lastSeenInDir{dir}, Logger: slog.New(slog.DiscardHandler)},
		Node: "db3", Policy: func() policy.Policy { return policy.Policy{} }, Peers: db2}}
	s.Files = s.StateFiles()
	return s, state.Observation{Reachable: true, Flavor: "mariadb", ServerID: 3, ServerUUID: "server-id:3", Datadir: dir, Executed: "0-1-70", Replicated: "0-1-70"}, db2
}

// findErrantSet returns the errant GTIDs that one comparison with the primary finds.
func findErrantSet(t *testing.T, s *Checker, self state.Observation, primary model.PeerState) string {
	g := factCollector{checker: s, ctx: t.Context(), role: state.RoleVerdict{Role: state.RoleReplica, Primary: "p"}}
	g.facts.Self, g.facts.Primary = self, &primary
	g.compareGTIDs()
	if g.facts.Errant.UnknownReason() != "" {
		t.Fatal(g.facts.Errant.UnknownReason())
	}
	return g.facts.Errant.Problem
}

// TestInvariant9HiddenErrantGTIDsAreRemembered gives db3 rows from db1 that db2 never received. They must stay errant
// after db1 has become the primary again without them, and has written past their sequence numbers.
func TestInvariant9HiddenErrantGTIDsAreRemembered(t *testing.T) {
	s, db3, db2 := replicaWithErrantRows(t)
	if own := findErrantSet(t, s, db3, db2.state); own != "0-1-70" {
		t.Fatalf("beside db2 it has %q of its own", own)
	}
	s.Files = nil // only what is on disk counts
	db1 := db2.state
	db1.Observation.ServerID, db1.Observation.Executed, db1.Observation.Replicated = 1, "0-1-200,0-2-90", "0-2-90"
	if own := findErrantSet(t, s, db3, db1); own != "0-1-70" {
		t.Errorf("beside db1 it has %q of its own: a rebuild would lose 20 transactions", own)
	}
}

func TestUnsavedErrantRecordIsAnErrorUntilItIsOnDisk(t *testing.T) {
	s, _, db2 := replicaWithErrantRows(t)
	record := func() error { return s.recordErrant("0-1-70", s.markData(), db2.state.Observation) }

	s.Files.Path = filepath.Join(s.StateDir, "missing")
	for attempt := range 2 {
		if record() == nil {
			t.Errorf("attempt %d succeeded without a write", attempt)
		}
	}

	s.Files.Path = s.StateDir
	err := record()
	if _, statErr := os.Stat(statedir.ErrantFile.In(s.StateDir)); err != nil || statErr != nil {
		t.Errorf("after the disk returned: %v, %v", err, statErr)
	}
}

func TestDamagedErrantRecordIsAnErrorUntilItIsDeleted(t *testing.T) {
	s, _, db2 := replicaWithErrantRows(t)
	primary := db2.state.Observation
	path := statedir.ErrantFile.In(s.StateDir)
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}

	if s.recordErrant("0-1-70", s.markData(), primary) == nil || s.ClearErrant() == nil {
		t.Error("the damaged file was replaced")
	}
	if _, err := s.AddHiddenErrant("", primary); err == nil {
		t.Error("the damaged file counts as no errant transactions")
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := s.AddHiddenErrant("", primary); err != nil {
		t.Error(err)
	}
}

// TestErrantRecordIsDroppedWhenObsolete covers replaced data, a rollback of the transactions, and reset binary logs.
func TestErrantRecordIsDroppedWhenObsolete(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *Checker, string){
		"data replaced": func(t *testing.T, s *Checker, _ string) {
			other, _, _ := replicaWithErrantRows(t)
			s.LastSeenReader = other.LastSeenReader
		},
		"rolled back": func(t *testing.T, s *Checker, _ string) {
			if err := s.ClearErrant(); err != nil {
				t.Error(err)
			}
		},
		"reset by hand": func(t *testing.T, _ *Checker, dir string) { writeOnlyBinlog(t, dir, 1) },
	} {
		s, db3, db2 := replicaWithErrantRows(t)
		writeOnlyBinlog(t, db3.Datadir, 7)
		if own := findErrantSet(t, s, db3, db2.state); own != "0-1-70" {
			t.Fatalf("%s: it began with %q", name, own)
		}
		db1 := db2.state
		db1.Observation.Executed = "0-1-200,0-2-90"
		if own := findErrantSet(t, s, db3, db1); own != "0-1-70" {
			t.Fatalf("%s: it had %q", name, own)
		}
		if end(t, s, db3.Datadir); findErrantSet(t, s, db3, db1) != "" {
			t.Errorf("%s: nothing is forgotten", name)
		}
	}
}

// TestComparisonOfReplacedDataIsNotRecorded ends a comparison after a rebuild or a rollback that began during it. A
// record would report errant transactions that no log holds, and so could never be archived.
func TestComparisonOfReplacedDataIsNotRecorded(t *testing.T) {
	for name, replace := range map[string]func(*Checker, string){
		"rebuilt": func(s *Checker, _ string) {
			other, _, _ := replicaWithErrantRows(t)
			s.LastSeenReader = other.LastSeenReader
		},
		"rolled back": func(_ *Checker, dir string) { writeOnlyBinlog(t, dir, 1) },
	} {
		s, db3, db2 := replicaWithErrantRows(t)
		writeOnlyBinlog(t, db3.Datadir, 7)
		comparison := factCollector{checker: s, ctx: t.Context(), observed: s.markData()}
		comparison.facts.Primary = &db2.state

		replace(s, db3.Datadir)
		if _, err := comparison.mergeAndRecordErrant("0-1-70"); !errors.Is(err, errDataReplaced) {
			t.Errorf("%s: the comparison ended with %v", name, err)
		}

		db2.state.Observation.Executed = "0-1-200,0-2-90"
		if errant := findErrantSet(t, s, db3, db2.state); errant != "" {
			t.Errorf("%s: the new data has the errant GTIDs %s", name, errant)
		}
	}
}

// writeOnlyBinlog replaces the binary logs in dir with a single one of that number.
func writeOnlyBinlog(t *testing.T, dir string, number int) {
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

// TestUnrecordedErrantTransactionBlocksRejoin covers a transaction that the primary's sequence numbers hid before it
// was detected. The node may rejoin if the primary's logs have the same transaction.
func TestUnrecordedErrantTransactionBlocksRejoin(t *testing.T) {
	s, db3, db2 := replicaWithErrantRows(t)
	db2.state.Observation.Executed = "0-1-200"
	db3.Sources = []state.SourceStatus{{UUID: "server-id:2", Receiver: state.ThreadStatus{Running: state.ThreadStopped, Errno: 1236,
		Message: "Error: connecting slave requested to start from GTID 0-1-70, which is not in the master's binlog"}}}
	writeOnlyBinlog(t, db3.Datadir, 1)
	g := factCollector{checker: s, ctx: t.Context(), role: state.RoleVerdict{Primary: "db2"}}
	g.facts.Self, g.facts.Primary, g.facts.Errant = db3, &db2.state, policy.CheckResultOf("", nil)
	g.checkRejoin()
	if why := g.facts.Rejoin.Purged.UnknownReason(); !strings.Contains(why, "db2 lacks 0-1-70") || !strings.Contains(why, "`resilver rebuild`") {
		t.Errorf("refused by its primary: %q", why)
	}
	g.facts.Self.Sources[0].UUID = "server-id:1" // the refusal came from another source
	if err := g.checkUnrecordedErrant(); err != nil {
		t.Errorf("refused by another: %v", err)
	}
}
