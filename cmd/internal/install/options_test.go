package install

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

// newReplicaServer returns a read-only replica whose replication threads are running.
func newReplicaServer(flavor string) *Server {
	s := &Server{Variables: map[string]string{"binlog_format": "ROW", "gtid_mode": "ON", "enforce_gtid_consistency": "ON"}}
	s.Observation = state.Observation{Flavor: flavor, LogBin: true, LogUpdates: true, ReadOnly: true, SuperReadOnly: true, Sources: []state.SourceStatus{{Receiver: state.ThreadStatus{Running: state.ThreadRunning}, Applier: state.ThreadStatus{Running: state.ThreadRunning}}}}
	return s
}

// TestOnlyMissingOptionsAreAdded also checks that an operator's options are never changed, and that options that need a
// restart are reported.
func TestOnlyMissingOptionsAreAdded(t *testing.T) {
	stock := newReplicaServer("mariadb") // as Debian's package leaves a replica
	stock.Observation.LogBin, stock.Observation.LogUpdates, stock.Observation.ReadOnly, stock.Variables["binlog_format"] = false, false, false, "MIXED"
	mysql := newReplicaServer("mysql")
	mysql.Observation.SuperReadOnly, mysql.InactivePlugins = false, []string{"auth_socket", "clone"}
	primary := newReplicaServer("mysql")
	primary.Observation.Sources, primary.Observation.ReadOnly, primary.Observation.SuperReadOnly = nil, false, false
	const gtids, rows = "--gtid_mode=ON --enforce_gtid_consistency=ON ", "--log_slave_updates --binlog_format=ROW "
	primary.StartupOptions = strings.Fields(gtids)
	if got := primary.findMissingOptions(primary.requiredOptions(false)); len(got.Lines) > 0 {
		t.Errorf("a primary that no sidecar would make writable gets %v", got.Lines)
	}
	empty, emptyMySQL := newReplicaServer("mariadb"), newReplicaServer("mysql") // freshly installed, and about to become replicas
	for _, s := range []*Server{empty, emptyMySQL} {
		s.Observation.Sources, s.isNewReplica, s.plannedServerID, s.StartupOptions = nil, true, ServerIDFromAddress("10.0.0.14"), nil
		s.Variables["server_id"], s.Variables["gtid_mode"], s.Variables["enforce_gtid_consistency"] = "1", "OFF", "OFF"
	}
	for name, c := range map[string]struct {
		server    *Server
		options   string
		lines     string
		globals   map[string]string
		restart   int
		conflicts int
	}{
		"nothing is missing":         {newReplicaServer("mariadb"), rows + "--read-only", "", nil, 0, 0},
		"set only at runtime":        {newReplicaServer("mariadb"), "", "log_slave_updates=ON binlog_format=ROW read_only=ON", nil, 0, 0},
		"a stock replica":            {stock, "", "log_slave_updates=ON binlog_format=ROW log_bin=binlog read_only=ON", map[string]string{"binlog_format": "ROW", "read_only": "ON"}, 2, 0},
		"restart not done yet":       {stock, "--log_slave_updates=1 --binlog-format=row --log-bin=mysql-bin --read_only=ON", "", map[string]string{"binlog_format": "ROW", "read_only": "ON"}, 2, 0},
		"set to something else":      {stock, "--binlog_format=STATEMENT --skip-log-bin --loose-log-replica-updates=0 --read_only=0", "", nil, 0, 4},
		"an empty server":            {empty, rows, "server_id=167772174 read_only=ON", map[string]string{"server_id": "167772174"}, 0, 0},
		"an empty MySQL":             {emptyMySQL, "", "server_id=167772174 enforce_gtid_consistency=ON gtid_mode=ON super_read_only=ON", map[string]string{"server_id": "167772174"}, 2, 0},
		"MySQL":                      {mysql, gtids, "plugin_load_add=auth_socket.so plugin_load_add=mysql_clone.so super_read_only=ON", map[string]string{"super_read_only": "ON"}, 0, 0},
		"the primary stays writable": {primary, gtids, "super_read_only=ON", nil, 0, 0},
		"one plugin is given":        {mysql, gtids + "--plugin-load-add=mysql_clone.so --super_read_only", "plugin_load_add=auth_socket.so", map[string]string{"super_read_only": "ON"}, 0, 0},
	} {
		c.server.StartupOptions = strings.Fields(c.options)
		got := c.server.findMissingOptions(c.server.requiredOptions(true))
		if c.globals == nil {
			c.globals = map[string]string{}
		}
		if strings.Join(got.Lines, " ") != c.lines || !reflect.DeepEqual(got.Globals, c.globals) || len(got.Restart) != c.restart || len(got.Conflicting) != c.conflicts {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// TestPrimaryIsNeverSetReadOnly checks that a leftover source configuration does not make a server count as a replica
// while clients write to it.
func TestPrimaryIsNeverSetReadOnly(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*Server)
		readOnly bool
		warnings int
	}{
		"a writable replica":               {func(*Server) {}, true, 0},
		"it has replicas":                  {func(s *Server) { s.Observation.Attached = []string{"x"} }, false, 1},
		"its applier is stopped":           {func(s *Server) { s.Observation.Sources[0].Applier.Running = state.ThreadStopped }, false, 1},
		"its receiver was stopped":         {func(s *Server) { s.Observation.Sources[0].Receiver.Running = state.ThreadStopped }, false, 1},
		"a read-only intermediate replica": {func(s *Server) { s.Observation.Attached, s.Observation.ReadOnly = []string{"x"}, true }, true, 0},
		"the primary":                      {func(s *Server) { s.Observation.Sources = nil }, false, 0},
		"an empty server that is new":      {func(s *Server) { s.Observation.Sources, s.isNewReplica = nil, true }, true, 0},
	} {
		s := newReplicaServer("mysql")
		s.Observation.ReadOnly, s.Observation.SuperReadOnly = false, false
		c.change(s)
		got := s.findMissingOptions(s.requiredOptions(false))
		if s.mustBeReadOnly() != c.readOnly || len(s.readOnlyWarnings(sandbox.ParseOptions(nil), false)) != c.warnings || (got.Globals["super_read_only"] == "ON") != c.readOnly {
			t.Errorf("%s: readOnly %v, %v, %+v", name, s.mustBeReadOnly(), s.readOnlyWarnings(sandbox.ParseOptions(nil), false), got)
		}
	}
	promoted := newReplicaServer("mariadb")
	promoted.Observation.Sources, promoted.Observation.ReadOnly = nil, false
	if got := promoted.readOnlyWarnings(sandbox.ParseOptions([]string{"--read_only=on"}), false); len(got) != 1 || !strings.Contains(got[0], "read-only after a restart") {
		t.Errorf("a promoted server that starts read-only: %q", got)
	}
}

func TestOwnOptionFileIsWhereMysqldReadsIt(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for _, name := range []string{"conf.d", "mariadb.conf.d"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	inner := write("inner.cnf", "!includedir "+dir+"/gone\n  !includedir mariadb.conf.d\n!includedir "+dir+"/conf.d/\n")
	outer := write("outer.cnf", "[mysqld]\n!include "+inner+"\n!include "+dir+"/outer.cnf\n")
	if got, want := locateOptionFiles([]string{"--defaults-file=" + outer}), (optionFileLocation{outer, dir + "/conf.d/resilver.cnf", dir + "/conf.d/zz-resilver.cnf", false, "[mysqld]"}); got != want {
		t.Errorf("%+v", got)
	}
	flat := write("my.cnf", "[mysqld]\n") // as Oracle's and Percona's packages for Red Hat have it
	if got, want := locateOptionFiles([]string{"--defaults-file=" + flat, "--defaults-group-suffix=@b"}), (optionFileLocation{flat, dir + "/resilver@b.cnf", dir + "/zz-resilver@b.cnf", true, "[mysqld@b]"}); got != want {
		t.Errorf("%+v", got)
	}
	if got := locateOptionFiles([]string{"--defaults-file=" + dir + "/none"}); got.mainFile != "" {
		t.Errorf("%+v", got)
	}
	m := Machine{}
	for range 2 {
		if err := m.appendLine(flat, "!include x"); err != nil {
			t.Fatal(err)
		}
	}
	if text, err := os.ReadFile(flat); err != nil || string(text) != "[mysqld]\n!include x\n" {
		t.Errorf("%q, %v", text, err)
	}
}

func TestOptionLinesAreAddedOnce(t *testing.T) {
	once := withLines("", "[mysqld]", []string{"read_only=ON"})
	if again := withLines(once, "[mysqld]", []string{"read_only=ON", "log_bin=binlog"}); again != once+"log_bin=binlog\n" || !strings.Contains(once, "[mysqld]\nread_only=ON\n") {
		t.Errorf("%q, then %q", once, again)
	}
}

// TestUninstallLetsPrimaryStartWritable matters because no sidecar would make the primary writable after its next
// start. A replica stays read-only.
func TestUninstallLetsPrimaryStartWritable(t *testing.T) {
	for readOnly, want := range map[bool]string{false: "[mysqld]\nlog_bin=binlog\n", true: "[mysqld]\nsuper_read_only=ON\nlog_bin=binlog\n"} {
		dir := t.TempDir()
		own, last := filepath.Join(dir, "resilver.cnf"), mysqld.LastSeen{Observation: state.Observation{Reachable: true, ReadOnly: readOnly}}
		last.CommandLine.Args = []string{"--defaults-file=" + filepath.Join(dir, "my.cnf")}
		p := &planner{}
		err := errors.Join(os.WriteFile(filepath.Join(dir, "my.cnf"), nil, 0o600), os.WriteFile(own, []byte("[mysqld]\nsuper_read_only=ON\nlog_bin=binlog\n"), 0o600),
			p.planWritableStart(last), p.Apply(t.Context(), func(string) {}))
		if text, _ := os.ReadFile(own); err != nil || string(text) != want {
			t.Errorf("read-only %t: %q, %v", readOnly, text, err)
		}
	}
}

func TestSyncBinlogIsSetUnlessConfigured(t *testing.T) {
	for _, c := range []struct {
		running, option           string
		lines, globals, conflicts int
	}{
		{running: "0", lines: 1, globals: 1},
		{running: "1"},
		{running: "1", option: "--sync-binlog=1"},
		{running: "0", option: "--sync_binlog=1", globals: 1},
		{running: "100", option: "--sync_binlog=100", conflicts: 1},
	} {
		server := &Server{Variables: map[string]string{"sync_binlog": c.running}}
		server.StartupOptions = strings.Fields(c.option)
		got := server.findMissingOptions([]option{server.syncBinlogOption()})

		if len(got.Lines) != c.lines || len(got.Globals) != c.globals || len(got.Conflicting) != c.conflicts {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// TestGTIDOptionsAreAddedTogether checks that either the next start has both GTID options, however the running values
// were set, or resilver adds neither.
func TestGTIDOptionsAreAddedTogether(t *testing.T) {
	const both = "enforce_gtid_consistency=ON gtid_mode=ON"
	for name, c := range map[string]struct {
		enforce, mode    string // the running values
		files, persisted string
		lines, untried   string
	}{
		"both off":                  {enforce: "OFF", mode: "OFF", lines: both, untried: both},
		"one by SET GLOBAL":         {enforce: "ON", mode: "OFF", lines: both, untried: "gtid_mode=ON"},
		"both by SET GLOBAL":        {enforce: "ON", mode: "ON", lines: both},
		"both by SET PERSIST":       {enforce: "ON", mode: "ON", persisted: "--gtid_mode=ON --enforce_gtid_consistency=ON", lines: both},
		"a persisted WARN":          {enforce: "WARN", mode: "OFF", persisted: "--enforce_gtid_consistency=WARN"},
		"WARN in a file, ON by now": {enforce: "ON", mode: "ON", files: "--enforce_gtid_consistency=WARN"},
	} {
		s := newReplicaServer("mysql")
		s.Variables["enforce_gtid_consistency"], s.Variables["gtid_mode"] = c.enforce, c.mode
		s.StartupOptions, s.Persisted = strings.Fields("--super_read_only "+c.files), strings.Fields(c.persisted)

		got := s.findMissingOptions(s.requiredOptions(true))
		if strings.Join(got.Lines, " ") != c.lines || strings.Join(got.Untried, " ") != c.untried || (len(got.Conflicting) > 0) != (c.lines == "") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestRestartMustKeepGTIDs(t *testing.T) {
	for name, c := range map[string]struct {
		files, persisted string
		refused          bool
	}{
		"only SET GLOBAL":  {},
		"a persisted WARN": {files: "--gtid_mode=ON", persisted: "--enforce_gtid_consistency=WARN", refused: true},
		"an old line":      {files: "--gtid_mode=OFF", refused: true},
	} {
		s := newReplicaServer("mysql")
		s.StartupOptions, s.Persisted = strings.Fields(c.files), strings.Fields(c.persisted)
		p := &planner{Options: Options{Server: s}, missingOptions: s.findMissingOptions(s.requiredOptions(true))}

		if problems := p.lostSettingErrors(); (len(problems) > 0) != c.refused {
			t.Errorf("%s: %v", name, problems)
		}
	}
}

func TestReplicaWithPersistedWritableIsSetReadOnly(t *testing.T) {
	s := newReplicaServer("mysql")
	s.Observation.SuperReadOnly, s.Persisted = false, []string{"--super_read_only=OFF"}

	got := s.findMissingOptions(s.requiredOptions(true))
	if got.Globals["super_read_only"] != "ON" || !strings.Contains(strings.Join(got.Conflicting, ""), "RESET PERSIST super_read_only") {
		t.Errorf("%+v", got)
	}
}
