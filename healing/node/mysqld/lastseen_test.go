package mysqld

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

var firstProbeAt = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

func replicaObservation(at time.Time) state.Observation {
	return state.Observation{
		At:         at,
		Reachable:  true,
		Flavor:     "mysql",
		ServerUUID: "u",
		Datadir:    "/d/",
		StartedAt:  firstProbeAt.Add(-time.Hour),
		ReadOnly:   true,
		LogBin:     true,
		LogUpdates: true,
		Executed:   modeltest.GTIDs("u:1"),
		Sources:    []state.SourceStatus{{Host: "10.0.0.1", Port: 3306, User: "repl", Retrieved: modeltest.GTIDs("s:1")}},
	}
}

func TestReadOnlySinceResetsAfterProbeGapOrWritable(t *testing.T) {
	const pause = 8 * time.Second
	var l LastSeen
	at := firstProbeAt
	see := func(after time.Duration, writable bool) {
		at = at.Add(after)
		obs := replicaObservation(at)
		obs.ReadOnly = !writable
		l.update(obs, state.RoleReplica, 1, pause)
	}
	since := func(want time.Time) {
		t.Helper()
		if !l.ReadOnlySince.Equal(want) {
			t.Errorf("at %s it is read-only since %s, want %s", at, l.ReadOnlySince, want)
		}
	}
	see(0, false)
	since(firstProbeAt)
	for range 9 {
		see(7*time.Second, false)
	}
	since(firstProbeAt)
	if !l.wasContinuouslyReadOnly() {
		t.Error("a minute is not long")
	}
	see(9*time.Second, false) // longer than the allowed gap
	since(at)
	if l.wasContinuouslyReadOnly() {
		t.Error("it was interrupted")
	}
	see(time.Second, true)
	since(time.Time{})
	see(time.Second, false)
	since(at)
}

// Only the GTID sets change with each transaction. Everything else that a rebuild relies on is saved as soon as it
// changes.
func TestFingerprintsSeparateGTIDsFromOtherChanges(t *testing.T) {
	var was LastSeen
	was.update(replicaObservation(firstProbeAt), state.RoleReplica, 1, time.Minute)
	for name, c := range map[string]struct {
		change       func(*state.Observation)
		steady, sets bool // whether each fingerprint changes
	}{
		"time":                        {func(*state.Observation) {}, false, false},
		"executed":                    {func(o *state.Observation) { o.Executed = modeltest.GTIDs("u:1-2") }, false, true},
		"received":                    {func(o *state.Observation) { o.Sources[0].Retrieved = modeltest.GTIDs("s:1-2") }, false, true},
		"start time read imprecisely": {func(o *state.Observation) { o.StartedAt = o.StartedAt.Add(time.Second) }, false, false},
		"restarted":                   {func(o *state.Observation) { o.StartedAt = o.StartedAt.Add(time.Minute) }, true, false},
		"promoted":                    {func(o *state.Observation) { o.Sources = nil }, true, true},
		"made writable":               {func(o *state.Observation) { o.ReadOnly = false }, true, false},
		"repointed":                   {func(o *state.Observation) { o.Sources[0].Host = "10.0.0.2" }, true, false},
		"delayed":                     {func(o *state.Observation) { o.Sources[0].Delay = time.Hour }, true, false},
		"filtered":                    {func(o *state.Observation) { o.Sources[0].Filters = "db=a" }, true, false},
		"joined Group Replication":    {func(o *state.Observation) { o.GroupMember = true }, true, false},
	} {
		now, obs := was, replicaObservation(firstProbeAt.Add(time.Second))
		c.change(&obs)
		now.update(obs, state.RoleReplica, 1, time.Minute)
		if (now.stableFingerprint() != was.stableFingerprint()) != c.steady || (now.gtidFingerprint() != was.gtidFingerprint()) != c.sets {
			t.Errorf("%s: steady %t, sets %t", name, now.stableFingerprint() != was.stableFingerprint(), now.gtidFingerprint() != was.gtidFingerprint())
		}
	}
}

func TestInvariant13LastSeenFileHoldsNoSecret(t *testing.T) {
	dir := t.TempDir()
	l := LastSeen{Datadir: "/d", Source: &mysql.SourceConfig{User: "repl", Password: secret.New("hunter2")}, ReadAt: state.StampOf(firstProbeAt)}
	l.update(replicaObservation(firstProbeAt), state.RoleReplica, 7, time.Minute)
	if err := l.Save(dir); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(lastSeenPath(dir))
	if err != nil || strings.Contains(string(b), "hunter2") {
		t.Errorf("%v: %s", err, b)
	}
	back, err := LoadLastSeen(dir)
	if err != nil || back.stableFingerprint() != func() string { l.Source.Password = secret.Secret{}; return l.stableFingerprint() }() || back.gtidFingerprint() != l.gtidFingerprint() {
		t.Errorf("it comes back as %+v, %v", back, err)
	}
	if err := os.WriteFile(lastSeenPath(dir), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if l, err := LoadLastSeen(dir); err == nil || l.Datadir != "" {
		t.Errorf("a damaged file is %+v, %v", l, err)
	}
}

// Unlogged transactions can be ruled out only if the server was read-only.
func TestGTIDsFromLogsNeedsCompleteLogsOrReadOnly(t *testing.T) {
	received := "7583e806-e72e-11f1-8eee-02fc00000001:17-20" // in the relay logs
	for name, c := range map[string]struct {
		spoil func(t *testing.T, l *LastSeen)
		err   string
	}{
		"complete logs": {func(*testing.T, *LastSeen) {}, ""},
		"no binary log, long read-only": {func(_ *testing.T, l *LastSeen) {
			l.Observation.LogBin, l.ReadOnlySince = false, state.StampOf(firstProbeAt.Add(-time.Hour))
		}, ""},
		"no binary log": {func(_ *testing.T, l *LastSeen) { l.Observation.LogBin = false }, "does not write all transactions to a binary log"},
		"no binary log, recently writable": {func(_ *testing.T, l *LastSeen) {
			l.Observation.LogBin, l.ReadOnlySince = false, state.StampOf(firstProbeAt.Add(-time.Second))
		}, "does not write all transactions to a binary log"},
		"only its own writes are logged": {func(_ *testing.T, l *LastSeen) { l.Observation.LogUpdates = false }, "does not write all transactions to a binary log"},
		"binary log lost": {func(t *testing.T, l *LastSeen) {
			t.Helper()
			l.ReadOnlySince = state.StampOf(firstProbeAt.Add(-time.Hour))
			if err := os.Remove(filepath.Join(l.Datadir, "binlog.000002")); err != nil {
				t.Fatal(err)
			}
		}, "binlog.000002"},
		"relay logs lost": {func(t *testing.T, l *LastSeen) {
			t.Helper()
			if err := os.Remove(filepath.Join(l.Datadir, "relay.index")); err != nil {
				t.Fatal(err)
			}
		}, "relay logs"},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS("../../../watchdog/mysql/binlog/testdata/mysql")); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"ibdata1", "mysql.ibd"} {
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		l := LastSeen{Datadir: dir, Observation: replicaObservation(firstProbeAt), Paths: map[string]string{
			"log_bin_basename": filepath.Join(dir, "binlog"), "log_bin_index": filepath.Join(dir, "binlog.index"),
			"relay_log_basename": filepath.Join(dir, "relay"), "relay_log_index": "./relay.index",
		}}
		c.spoil(t, &l)
		executed, held, err := (&Instance{}).GTIDsFromLogs(t.Context(), &l)
		if c.err == "" && (err != nil || !strings.Contains(executed, modeltest.GTIDs("u:1")) || !strings.Contains(held, modeltest.GTIDs("s:1")) || modeltest.Subtract(received, held) != "") {
			t.Errorf("%s: executed %q, held %q, %v", name, executed, held, err)
		}
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: executed %q, held %q, %v, want an error with %q", name, executed, held, err, c.err)
		}
	}
}

func TestUnreadTablespacesDifferFromNone(t *testing.T) {
	if _, err := (&LastSeen{}).KnownExternalTablespaces(); !errors.Is(err, errTablespacesUnknown) {
		t.Errorf("got %v", err)
	}
	if own, err := (&LastSeen{ExternalTablespaces: []string{}}).KnownExternalTablespaces(); err != nil || len(own) > 0 {
		t.Errorf("got %v, %v", own, err)
	}
}
