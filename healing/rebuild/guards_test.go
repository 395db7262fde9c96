package rebuild

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// TestSourceReconfiguredDuringTheCloneIsDetected checks that the change is reported, so that the replica is left alone,
// and that the report contains no secret.
func TestSourceReconfiguredDuringTheCloneIsDetected(t *testing.T) {
	was := mysql.SourceConfig{Host: "db1", Port: 3306, User: "repl", Password: secret.New("hush")}
	serverDown := policy.Facts{Down: &policy.DownServer{}}
	for name, c := range map[string]struct {
		change  func(*mysql.SourceConfig)
		trigger string
		want    string // empty if the rebuild continues
	}{
		"unchanged":            {func(*mysql.SourceConfig) {}, "", ""},
		"user changed":         {func(s *mysql.SourceConfig) { s.User = "repl2" }, "", `replication was reconfigured: user changed from "repl" to "repl2"`},
		"two settings changed": {func(s *mysql.SourceConfig) { s.TLS, s.Delay = true, 60 }, "", "replication was reconfigured: delay changed from 0 to 60, tls changed from false to true"},
		"rollback":             {func(s *mysql.SourceConfig) { s.User = "repl2" }, state.TriggerRollback, ""},
	} {
		now := was
		now.Password = secret.Secret{} // the last known state has no password
		c.change(&now)
		o := &Options{Options: preflight.Options{Instance: mysqld.Instance{LastSeenReader: fixedLastSeen{mysqld.LastSeen{Source: &now}}}}}
		r := &Rebuild{opts: o, jobState: jobState{facts: serverDown}}
		r.journal.Record.Trigger, r.journal.OldSource, r.journal.SamePassword = c.trigger, was, true
		if got, err := r.configChange(t.Context(), policy.BeforeOffline, false); err != nil || got != c.want {
			t.Errorf("%s: %q, %v, want %q", name, got, err, c.want)
		}
	}
	r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{LastSeenReader: fixedLastSeen{}}}}, jobState: jobState{facts: serverDown}}
	if _, err := r.configChange(t.Context(), policy.BeforeOffline, false); !errors.Is(err, mysql.ErrNotReplica) {
		t.Errorf("without a source: %v", err)
	}
}

// gtidsOf returns a MariaDB set with one transaction for each letter. It leaves "?" unreadable.
func gtidsOf(letters string) string {
	if letters == "?" {
		return letters
	}

	var list []gtidset.MariaDBGTID
	for _, letter := range letters {
		list = append(list, gtidset.MariaDBGTID{ServerID: uint32(letter), Sequence: 1})
	}
	return gtidset.FromMariaDB(list).String()
}

// TestEachGTIDCheckRefusesTheSwapOnItsOwn checks that each refusal names the transactions concerned, and that an
// unreadable GTID set also refuses the swap.
func TestEachGTIDCheckRefusesTheSwapOnItsOwn(t *testing.T) {
	const (
		only       = "this node holds transactions that neither the copy nor the primary has: "
		purged     = "the primary has purged binary logs that the new server would need: "
		beyond     = "the clone has transactions that the primary lacks: "
		unreadable = `"?" is not a GTID set`
		donor      = "the clone may contain errant transactions from the donor: "
	)
	for name, c := range map[string]struct {
		own, copied, archived, executed, purged string
		dataless                                string // transactions that change no data
		donorExecuted                           string // the donor's set, if the clone does not reveal the donor's own writes
		old                                     string // the rebuild whose old datadir a rollback restores
		want                                    string
	}{
		"nothing is lost":                                    {own: "ab", copied: "abc", executed: "abcd", purged: "ab"},
		"the clone is behind this node":                      {own: "abc", copied: "ab", executed: "abc", purged: "a"},
		"errant transaction":                                 {own: "abx", copied: "ab", executed: "abc", purged: "a", want: only + gtidsOf("x")},
		"errant transaction, archived":                       {own: "abx", copied: "ab", archived: "x", executed: "abc", purged: "a"},
		"two errant transactions, one archived":              {own: "abxy", copied: "ab", archived: "x", executed: "abc", purged: "a", want: only + gtidsOf("y")},
		"errant transaction that changes no data":            {own: "abx", copied: "ab", dataless: "x", executed: "abc", purged: "a"},
		"two errant transactions, one changes no data":       {own: "abxy", copied: "ab", dataless: "x", executed: "abc", purged: "a", want: only + gtidsOf("y")},
		"the clone has a transaction that the primary lacks": {own: "abx", copied: "abx", executed: "abc", purged: "a", want: beyond + gtidsOf("x")},
		"purged since the clone":                             {own: "ab", copied: "ab", executed: "abcd", purged: "abc", want: purged + gtidsOf("c")},
		"purged, although this node has it":                  {own: "abc", copied: "ab", executed: "abcd", purged: "abc", want: purged + gtidsOf("c")},
		"the donor was errant":                               {own: "ab", copied: "abe", executed: "abcd", purged: "a", want: beyond + gtidsOf("e")},
		"the clone may have the donor's errant transaction":  {own: "ab", copied: "ab", donorExecuted: "abcs", executed: "abcd", purged: "a", want: donor + gtidsOf("s")},
		"the donor is ahead of the clone":                    {own: "ab", copied: "ab", donorExecuted: "abcd", executed: "abcd", purged: "a"},
		"unreadable set of the donor":                        {own: "ab", copied: "ab", donorExecuted: "?", executed: "abcd", purged: "a", want: unreadable},
		"a new primary lacks a cloned transaction":           {own: "ab", copied: "abc", executed: "abd", purged: "a", want: beyond + gtidsOf("c")},
		"rollback to data with an errant transaction":        {own: "ab", copied: "abe", executed: "abcd", purged: "a", old: "r0"},
		"rollback to data that needs purged logs":            {own: "ab", copied: "a", executed: "abcd", purged: "ab", old: "r0", want: "the primary has purged binary logs that the old server would need: " + gtidsOf("b")},
		"rollback would lose an errant transaction":          {own: "abx", copied: "a", executed: "ab", purged: "a", old: "r0", want: only + gtidsOf("x")},
		"unreadable set of this node":                        {own: "?", copied: "ab", executed: "abc", purged: "a", want: unreadable},
		"unreadable purged set":                              {own: "ab", copied: "ab", executed: "abc", purged: "?", want: unreadable},
		"unreadable set of the clone":                        {own: "ab", copied: "?", executed: "abc", purged: "", want: unreadable},
	} {
		t.Run(name, func(t *testing.T) {
			r, primary := &Rebuild{opts: &Options{}}, state.Observation{Executed: gtidsOf(c.executed), Purged: gtidsOf(c.purged)}
			r.journal.Executed, r.journal.RollbackID, r.journal.Archived.GTIDs, r.journal.Dataless.GTIDs, r.journal.DonorPosition = gtidsOf(c.copied), c.old, gtidsOf(c.archived), gtidsOf(c.dataless), &journal.DonorPosition{Executed: gtidsOf(c.donorExecuted)}
			got, err := r.lostGTIDs(gtidsOf(c.own), 2, primary)
			if got != "" {
				got = only + got
			} else if err == nil {
				got, err = r.whyCannotReplicate(2, primary, "")
			}
			if err != nil {
				got = err.Error()
			}
			if got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// lastSeenDatadir is a last known server state that consists only of the path of the datadir.
type lastSeenDatadir string

func (r lastSeenDatadir) LastSeen() (mysqld.LastSeen, error) {
	return mysqld.LastSeen{Datadir: string(r)}, nil
}

// TestInvariant9HiddenErrantTransactionBlocksTheSwap covers an errant transaction that was found earlier. The primary
// and the clone have since passed its sequence number, but do not contain it. The swap may proceed only once it is
// archived.
func TestInvariant9HiddenErrantTransactionBlocksTheSwap(t *testing.T) {
	stateDir, dir := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	last, _ := lastSeenDatadir(dir).LastSeen()
	if err := statedir.Store(filepath.Join(stateDir, "own.json"), map[string]preflight.ErrantRecord{last.DataID(): {GTIDs: gtidsOf("x"), Executed: gtidsOf("a")}}); err != nil {
		t.Fatal(err)
	}
	r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: stateDir, LastSeenReader: lastSeenDatadir(dir)}}}, journal: journal.Journal{CopyInfo: journal.CopyInfo{Executed: gtidsOf("abx")}}}
	primary := state.Observation{Flavor: "mariadb", Executed: gtidsOf("abxy")}
	if lost, err := r.lostGTIDs(gtidsOf("abx"), 2, primary); err != nil || lost != gtidsOf("x") {
		t.Errorf("before it is archived: %q, %v", lost, err)
	}
	r.journal.Archived.GTIDs = gtidsOf("x")
	if lost, err := r.lostGTIDs(gtidsOf("abx"), 2, primary); err != nil || lost != "" {
		t.Errorf("afterwards: %q, %v", lost, err)
	}
}

// fakeReplica is node db3, both as gossip reports it and as it answers a direct request.
type fakeReplica struct {
	model.Cluster
	model.Peers
	answer    state.Observation
	err       error
	isPrimary bool // it is the recorded primary
}

func (m fakeReplica) View() state.View {
	n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: "db3", ServerUUID: "u3", SourceUUID: "u1", Channels: 1, Reachable: true}}
	view := state.View{Self: "db2", Nodes: map[string]state.NodeView{"db3": n}}
	if m.isPrimary {
		view.Primary = &state.PrimaryRecord{Node: "db3", ServerUUID: "u3"}
	}
	return view
}

func (m fakeReplica) State(context.Context, string) (model.PeerState, error) {
	return model.PeerState{Observation: m.answer}, m.err
}

// TestReplicaCountsAsDepartedOnlyByItsDirectAnswer checks that a gossip report, however fresh, is not enough right
// before the server is stopped.
func TestReplicaCountsAsDepartedOnlyByItsDirectAnswer(t *testing.T) {
	at := func(uuid, source string) state.Observation {
		return state.Observation{Reachable: true, ServerUUID: uuid, Executed: "u1:1", Sources: []state.SourceStatus{{UUID: source, Receiver: state.ThreadStatus{Running: state.ThreadRunning}}}}
	}
	alone := state.Observation{Reachable: true, ServerUUID: "u3", Executed: "u1:1"}
	for name, c := range map[string]struct {
		replica  fakeReplica
		attached string
		left     bool
	}{
		"replicates from another node":                  {fakeReplica{answer: at("u3", "u1")}, "u3", true},
		"replicates from this node again":               {fakeReplica{answer: at("u3", "u2")}, "u3", false},
		"is the primary now":                            {fakeReplica{answer: alone, isPrimary: true}, "u3", true},
		"has no source, but is not the primary":         {fakeReplica{answer: alone}, "u3", false},
		"is the primary, but replicates from this node": {fakeReplica{answer: at("u3", "u2"), isPrimary: true}, "u3", false},
		"does not answer":                               {fakeReplica{err: errors.New("time-out")}, "u3", false},
		"another server answers":                        {fakeReplica{answer: at("u4", "u1")}, "u3", false},
		"the replica belongs to no node":                {fakeReplica{answer: at("u3", "u1")}, "u9", false},
		"its mysqld is down":                            {fakeReplica{}, "u3", false},
	} {
		r := &Rebuild{opts: &Options{Options: preflight.Options{Node: "db2", Policy: testPolicy, Peers: c.replica}, Cluster: c.replica}}
		obs := r.withoutDepartedReplicas(t.Context(), state.Observation{ServerUUID: "u2", Attached: []string{c.attached}})
		if left := !slices.Contains(obs.Attached, c.attached); left != c.left {
			t.Errorf("%s: left %t", name, left)
		}
	}
}
