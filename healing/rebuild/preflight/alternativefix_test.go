package preflight

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestFindsTableFileThatMysqldCannotAccess also checks that the root-owned files that packages leave in the datadir are
// ignored.
func TestFindsTableFileThatMysqldCannotAccess(t *testing.T) {
	for name, mode := range map[string]os.FileMode{"": 0, "shop/orders.ibd": 0o400, "ibdata1": 0o400, "debian-10.11.flag": 0o400} {
		dir := t.TempDir()
		for _, file := range []string{"ibdata1", "shop/orders.ibd", "shop/lines.frm", "debian-10.11.flag"} {
			path := filepath.Join(dir, file)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if name != "" {
			if err := os.Chmod(filepath.Join(dir, name), mode); err != nil {
				t.Fatal(err)
			}
		}
		uid := uint32(os.Getuid())
		if uid == 0 { // root may read everything, so the files get another owner
			uid = 4711
			if err := filepath.WalkDir(dir, func(path string, _ os.DirEntry, _ error) error { return os.Chown(path, 4711, 4711) }); err != nil {
				t.Fatal(err)
			}
		}
		found, err := findInaccessibleFile(dir, uid)
		if want := name != "" && !strings.HasSuffix(name, ".flag"); err != nil || (found != "") != want || want && !strings.Contains(found, name) {
			t.Errorf("%q: found %q, %v", name, found, err)
		}
	}
}

type objectPeers struct {
	model.Peers
	objects []string
	err     error
}

func (l objectPeers) Objects(context.Context, string) ([]string, error) { return l.objects, l.err }

// TestCloneDoesNotHelpIfPrimaryLacksTableToo applies only to DML statements. Row events and DDL refer to tables that
// did exist.
func TestCloneDoesNotHelpIfPrimaryLacksTableToo(t *testing.T) {
	const statement = "Error 'Tabelle 'lab.mine' existiert nicht' on query. Default database: 'it''s'. Query: '/* app */ INSERT INTO lab.copied SELECT * FROM lab.mine'"
	for _, c := range []struct {
		name, message string
		peers         objectPeers
		refuses, open bool
	}{
		{"lost", statement, objectPeers{objects: []string{"table lab.copied"}}, true, false},
		{"there", statement, objectPeers{objects: []string{"table lab.mine"}}, false, false},
		{"not known", statement, objectPeers{err: errors.New("no answer")}, false, true},
		{"a row", "Error executing row event: 'Table 'lab.mine' doesn't exist'", objectPeers{}, false, false},
		{"a definition", "Error 'Table 'lab.mine' doesn't exist' on query. Default database: ''. Query: 'ALTER TABLE lab.mine ADD c INT'", objectPeers{}, false, false},
	} {
		g := factCollector{checker: &Checker{Options: Options{Peers: c.peers}}, ctx: t.Context()}
		g.facts.Self.Sources = []state.SourceStatus{{Applier: state.ThreadStatus{Message: c.message}}}
		if why, err := g.checkTemporaryTable(); (why != "") != c.refuses || (err != nil) != c.open {
			t.Errorf("%s: %q, %v", c.name, why, err)
		}
	}
}

// TestIncidentInCurrentMariaDBLogIsReported matters because a clone, even a manual one, would stop at the same incident
// until the primary starts a new binary log.
func TestIncidentInCurrentMariaDBLogIsReported(t *testing.T) {
	for _, c := range []struct {
		flavor, primaryLog, want string
		errno                    int
	}{
		{"mariadb", "binlog.000003@4d2", "binlog.000003", 1590},
		{"mariadb", "binlog.000004@4d2", "", 1590},
		{"mariadb", "", "", 1590},
		{"mariadb", "binlog.000003@4d2", "", 1032},
		{"mysql", "binlog.000003@4d2", "", 13119},
	} {
		for _, manual := range []bool{false, true} {
			g := factCollector{manual: manual}
			g.facts.Self = state.Observation{Reachable: true, ReadOnly: true, Flavor: c.flavor, Sources: []state.SourceStatus{{
				Log:      "binlog.000003",
				Receiver: state.ThreadStatus{Running: state.ThreadRunning},
				Applier:  state.ThreadStatus{Running: state.ThreadStopped, Errno: c.errno, Message: "LOST_EVENTS"},
			}}}
			g.facts.Primary = &model.PeerState{Report: state.Report{Log: c.primaryLog}}

			g.checkAlternativeFix()

			if g.facts.IncidentLog != c.want {
				t.Errorf("%+v, manual %t: got %q", c, manual, g.facts.IncidentLog)
			}
		}
	}
}
