package rebuild

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/archive"
	"resilver/watchdog/state"
)

const ownUUID = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

// newRebuildWithStagedClone returns a rebuild whose clone has the server_uuid of the live datadir, and the path of the
// clone's auto.cnf.
func newRebuildWithStagedClone(t *testing.T, flavor string) (*Rebuild, string) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	autoCnf := filepath.Join(dir, "auto.cnf")
	must(t, os.WriteFile(autoCnf, []byte("[auto]\nserver-uuid="+ownUUID+"\n"), 0o640))
	staged, err := datadir.RefOf(dir)
	must(t, err)

	opts := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}}
	r := &Rebuild{opts: opts, log: slog.New(slog.DiscardHandler)}
	r.journal.UUID = ownUUID
	r.journal.Staged = staged
	r.journal.Flavor = flavor
	return r, autoCnf
}

// TestCloneGetsANewUUIDIfArchivedGTIDsUseTheOldOne also checks that the server_uuid is kept otherwise, and changes only
// once.
func TestCloneGetsANewUUIDIfArchivedGTIDsUseTheOldOne(t *testing.T) {
	r, file := newRebuildWithStagedClone(t, "mysql")
	self := archive.Finder{Self: state.Observation{Flavor: "mysql", ServerUUID: ownUUID}}
	if err := r.preventGTIDReuse("7583e806-e72e-11f1-8eee-02fc00000001:8", self); err != nil || r.journal.RebuiltUUID() != ownUUID {
		t.Fatalf("a foreign transaction: server_uuid %s, %v", r.journal.RebuiltUUID(), err)
	}
	if err := r.preventGTIDReuse(ownUUID+":1-3", self); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil || r.journal.RebuiltUUID() == ownUUID || string(text) != "[auto]\nserver-uuid="+r.journal.RebuiltUUID()+"\n" ||
		!regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`).MatchString(r.journal.RebuiltUUID()) {
		t.Fatalf("server_uuid %s, in the copy: %s, %v", r.journal.RebuiltUUID(), text, err)
	}
	was := r.journal.RebuiltUUID()
	if err := r.assignNewUUID(); err != nil || r.journal.RebuiltUUID() != was {
		t.Errorf("it got a third one: %s, %v", r.journal.RebuiltUUID(), err)
	}
	kept, err := journal.Load(r.opts.StateDir)
	if err != nil || kept.RebuiltUUID() != was {
		t.Errorf("the journal has %+v, %v", kept, err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := r.assignNewUUID(); err == nil {
		t.Error("a copy without auto.cnf got one")
	}
}

// TestMariaDBRefusesIfAGTIDCouldBeReused checks against the primary's position, and against the clone's once that is
// known.
func TestMariaDBRefusesIfAGTIDCouldBeReused(t *testing.T) {
	r, file := newRebuildWithStagedClone(t, "mariadb")
	r.facts.Self = state.Observation{Flavor: "mariadb", ServerID: 2}
	self := archive.Finder{Self: r.facts.Self, Primary: state.Observation{Executed: "0-1-10"}}
	if err := r.preventGTIDReuse("0-2-10", self); err != nil {
		t.Error(err)
	}
	if err := r.preventGTIDReuse("0-2-11", self); err == nil {
		t.Error("0-2-11 could be given again")
	}
	r.journal.Executed = "0-1-9"
	if err := r.checkGTIDReuse("0-2-10"); err == nil {
		t.Error("0-2-10 could be given again by a copy that ends before")
	}
	if err := r.assignNewUUID(); err != nil || r.journal.NewUUID != "" {
		t.Errorf("server_uuid %q, %v", r.journal.NewUUID, err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}
