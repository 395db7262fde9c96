package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

func healthyReplicaFacts() Facts {
	return Facts{Node: "db2", Socket: "/s", Quorum: true, Role: state.RoleVerdict{Role: state.RoleReplica, Primary: "db1"},
		Server:   state.Observation{Reachable: true, ReadOnly: true, Flavor: "mysql", Version: "9.7.4"},
		Guards:   []model.Guard{{ID: "role-known", Verdict: model.Pass, Value: "replica"}, {ID: "mode", Verdict: model.Pass}},
		Settings: map[string]string{"server_id": "2", "sql_mode": "A,B"},
		Peers:    []Peer{respondingPeer("db1", "1", 0), respondingPeer("db3", "3", 0)}}
}

var began = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// respondingPeer returns a peer that responds within 100 ms, and whose clock is ahead by the given time.
func respondingPeer(node, id string, ahead time.Duration) Peer {
	host := "10.0.0." + id
	ways := func(host string) []model.PortCheck {
		return []model.PortCheck{{Port: "peer", Net: "tcp", Address: host + ":7374", Connected: true}, {Port: "gossip", Net: "udp", Address: host + ":7373"}}
	}
	return Peer{Node: node, Alive: true, PortChecks: ways(host), SentAt: began, ReceivedAt: began.Add(100 * time.Millisecond),
		Response: &model.PeerCheck{ReceivedAt: state.StampOf(began.Add(ahead + 50*time.Millisecond)), Time: state.StampOf(began.Add(ahead + 50*time.Millisecond)),
			PortChecks: ways("10.0.0.2"), Settings: map[string]string{"server_id": id, "sql_mode": "A,B"}}}
}

// problemsOf returns the findings that do not pass, in the form "fail ports db3".
func problemsOf(f Findings) []string {
	var out []string
	for _, one := range f.Sorted() {
		if one.Verdict != model.Pass {
			out = append(out, strings.TrimSpace(fmt.Sprintf("%s %s %s", one.Verdict, one.ID, one.Node)))
		}
	}
	return out
}

func guard(id string, v model.Verdict, reason string) model.Guard {
	return model.Guard{ID: id, Verdict: v, Value: "seen", Want: "wanted", Reason: reason}
}

func TestEvaluate(t *testing.T) {
	down := state.Observation{Err: "connect to /s: server is down: dial unix /s: connect: no such file or directory", Failure: state.FailureDown}
	for name, c := range map[string]struct {
		but        func(*Facts)
		want       []string
		text, cure string // parts of the first finding
	}{
		"healthy": {but: func(*Facts) {}},
		"a right": {func(f *Facts) { f.Grants = []string{"GRANT X, Y ON *.* TO 'r'"} }, []string{"fail rights"}, "lacks X, Y on *.*", "root user on db2: SET sql_log_bin=0; GRANT X, Y ON *.* TO 'r';"},
		"a right, on a replica of MySQL": {func(f *Facts) { f.Grants, f.Settings["super_read_only"] = []string{"GRANT X ON *.* TO 'r'"}, "ON" }, []string{"fail rights"}, "",
			"root user on db2: SET GLOBAL super_read_only=OFF; SET sql_log_bin=0; GRANT X ON *.* TO 'r'; SET GLOBAL super_read_only=ON;"},
		"consequences are not reported": {func(f *Facts) {
			f.Grants, f.MissingForDonor = []string{"GRANT X ON *.* TO 'r'"}, []string{"not known: account may not do this"}
			f.Guards = append(f.Guards, guard("source-account", model.Unknown, "account may not do this"))
		}, []string{"fail rights"}, "", ""},
		"a right to repair rows": {func(f *Facts) { f.RepairGrants = []string{"GRANT INSERT ON *.* TO 'r'"} }, []string{"warn repair"}, "full rebuild: the sidecar's account lacks INSERT on *.*", "repair.max_rows"},
		"a right to compare rows": {func(f *Facts) { f.ChecksumGrants = []string{"GRANT SELECT ON *.* TO 'r'"} }, []string{"warn scan"}, "cannot compare the replicas' rows with the primary's: the sidecar's account lacks SELECT on *.*",
			"root user on db2: SET sql_log_bin=0; GRANT SELECT ON *.* TO 'r'; or set `scan.every: 0s`"},
		"both": {func(f *Facts) {
			f.RepairGrants, f.ChecksumGrants = []string{"GRANT SELECT, INSERT ON *.* TO 'r'"}, []string{"GRANT SELECT ON *.* TO 'r'"}
		}, []string{"warn repair"}, "full rebuild, and scans cannot compare the replicas' rows", "GRANT SELECT, INSERT"},
		"no server": {func(f *Facts) {
			f.Server = down
			f.Guards = append(f.Guards, guard("server", model.Fail, "down"), guard("service", model.Fail, "stopped"), guard("errant", model.Unknown, "not asked"))
		}, []string{"fail server"}, "is not responding at /s: no such file or directory", "start mysqld"},
		"no account": {func(f *Facts) { f.Server = state.Observation{Failure: state.FailureDenied, Err: "1698"} }, []string{"fail server"}, "the sidecar cannot log in", "resilver grants"},
		"a server that is refused": {func(f *Facts) {
			f.Server = state.Observation{Failure: state.FailureUnsupported, Err: "this server is not supported: 8.0.30: before 8.0.37 CLONE is choosy: upgrade it"}
		}, []string{"fail server"}, "8.0.30: before 8.0.37 CLONE is choosy: upgrade it", "upgrade mysqld on db2"},
		"a plugin": {func(f *Facts) {
			f.MissingForDonor = []string{"the clone plugin is not active: plugin_load_add=mysql_clone.so"}
		}, []string{"warn copied-from"}, "plugin_load_add", "option file"},
		"observes": {func(f *Facts) { f.Observe = true }, []string{"warn mode"}, "policy.mode is observe", "resilver mode heal"},
		"unit": {func(f *Facts) {
			f.UnitProblems = []Problem{{"it has no start guard", "install the drop-in"}}
			f.Guards = append(f.Guards, guard("service", model.Fail, "x"))
		}, []string{"fail unit"}, "no start guard", "install the drop-in"},
		"socket": {func(f *Facts) { f.Sockets = []string{"mariadb.socket"} }, []string{"warn socket"}, "mariadb.socket", "FlushPending=yes"},
		"a missing table": {func(f *Facts) {
			f.State = f.State.With(state.Condition{ID: state.ObjectsMissing, Node: "db1"})
		}, []string{"warn copied-from"}, "it lacks tables", "resilver rebuild"},
		"broken":        {func(f *Facts) { f.State = f.State.With(state.Condition{ID: state.RowMissing}) }, []string{"warn replication"}, "missing row (row-missing)", "resilver plan"},
		"too large":     {func(f *Facts) { f.Bytes, f.MaxBytes = 2, 1 }, []string{"fail size"}, "policy.max_bytes", "resilver rebuild"},
		"never drilled": {func(f *Facts) { f.UnverifiedReason = "tests do not cover MySQL 8.0" }, []string{"warn series"}, "tests do not cover MySQL 8.0", "resilver drill"},
		"a guard":       {func(f *Facts) { f.Guards = append(f.Guards, guard("staging-place", model.Fail, "two mounts")) }, []string{"fail staging-place"}, "two mounts", "on db2, change the reported option or mount"},
		"a measure":     {func(f *Facts) { f.Guards = append(f.Guards, guard("keep-serving", model.Fail, "too few")) }, []string{"fail keep-serving"}, "too few (seen; required: wanted)", "heal the other nodes"},
		"lease held":    {func(f *Facts) { f.Guards = append(f.Guards, guard("lease", model.Fail, "held by db3")) }, []string{"warn lease"}, "held by db3", "wait for the other rebuild"},
		"no quorum":     {func(f *Facts) { f.Guards = append(f.Guards, guard("lease", model.Unknown, "no quorum")) }, []string{"fail lease"}, "could not be checked: no quorum", "a majority"},
		"paused":        {func(f *Facts) { f.Guards = append(f.Guards, guard("paused", model.Fail, "by ann")) }, []string{"warn paused"}, "by ann", "resilver resume"},
		"a donor serves": {func(f *Facts) {
			f.Guards = append(f.Guards, guard("donor", model.Fail, "db3 serves"), guard("donor-not-backuping", model.Fail, "db3 serves"))
		}, []string{"warn donor-not-backuping"}, "", ""},
		"one cause": {func(f *Facts) {
			f.Guards = []model.Guard{guard("role-known", model.Unknown, "db1 is silent"), guard("not-primary", model.Unknown, "db1 is silent"),
				guard("primary-alive", model.Unknown, "no answer"), guard("errant", model.Unknown, "db1 was not asked"), guard("disk-space", model.Fail, "full")}
		}, []string{"fail role-known", "fail disk-space"}, "could not be checked: db1 is silent", "unreachable sidecar"},
		"the primary": {func(f *Facts) { f.Role.Role, f.Guards = state.RolePrimary, nil }, nil, "", ""},
		"the primary starts read-only": {func(f *Facts) {
			f.Role.Role, f.Guards, f.ReadOnlySources = state.RolePrimary, nil, []string{"/etc/my.cnf:4"}
		}, []string{"warn next-start"},
			"no node will accept writes: read_only is set in /etc/my.cnf:4", "policy.open_primary=auto"},
		"the primary is made writable after a start": {func(f *Facts) {
			f.Role.Role, f.Guards, f.ReadOnlySources, f.AutoSetWritable = state.RolePrimary, nil, []string{"/etc/my.cnf:4"}, true
		}, nil, "", ""},
		"the primary starts writable": {func(f *Facts) { f.Role.Role, f.Guards, f.StartsWritable = state.RolePrimary, nil, true }, []string{"warn next-start"},
			"even if another node is the primary by then", "policy.open_primary=auto`, so that resilver makes the primary writable once a quorum confirms its role; then add super_read_only=ON"},
		"a replica that writes": {func(f *Facts) { f.Server.ReadOnly = false }, []string{"warn read-only"},
			"db2 is writable", "SET GLOBAL super_read_only=ON"},
		"a replica that opens": {func(f *Facts) { f.StartsWritable = true }, []string{"warn next-start"}, "after its next restart", "super_read_only=ON"},
		"perhaps the primary": {func(f *Facts) {
			f.Server.ReadOnly = false
			f.Role.Role, f.Guards = state.RoleUnknown, []model.Guard{guard("starts-read-only", model.Fail, "no option file says read_only=ON")}
		}, nil, "", ""},
		"the primary without quorum": {func(f *Facts) { f.Role.Role, f.Quorum = state.RolePrimary, false }, []string{"fail lease"}, "no quorum", "start the unreachable sidecars"},
		"twins":                      {func(f *Facts) { f.Settings["server_id"] = "3" }, []string{"fail identity"}, "db2 and db3 have the same server_id, 3", "unique server_id"},
		"sql_mode":                   {func(f *Facts) { f.Settings["sql_mode"] = "A,C" }, []string{"warn options"}, "sql_mode differs: B on db1 and db3; C on db2", "option files"},
	} {
		facts := healthyReplicaFacts()
		c.but(&facts)
		f := Evaluate(facts)
		got := problemsOf(f)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
			continue
		}
		if ok := len(got) == 0 || !strings.HasPrefix(got[0], "fail"); f.OK() != ok {
			t.Errorf("%s: ok is %t", name, f.OK())
		}
		if first := f.Sorted()[0]; !strings.Contains(first.Text, c.text) || !strings.Contains(first.Hint, c.cure) {
			t.Errorf("%s: it says %q -> %q", name, first.Text, first.Hint)
		}
		requireHints(t, name, f)
	}
}

// requireHints checks that every finding that does not pass has a hint without links.
func requireHints(t *testing.T, name string, f Findings) {
	t.Helper()
	for _, one := range f {
		if (one.Hint == "") != (one.Verdict == model.Pass) || strings.Contains(one.Hint, "](") || one.Text == "" && one.Verdict != model.Pass {
			t.Errorf("%s: %+v", name, one)
		}
	}
}

func TestPeers(t *testing.T) {
	closed := func(p *Peer, err string, open bool) {
		p.PortChecks[0].Err, p.PortChecks[0].Connected = err, open
	}
	for name, c := range map[string]struct {
		but        func(*Peer)
		want       []string
		text, cure string
	}{
		"no answer":      {func(p *Peer) { p.Response, p.Err = nil, "busy" }, []string{"warn ports db3"}, "did not respond: busy", "journalctl -u resilver"},
		"firewall there": {func(p *Peer) { closed(p, "dial tcp 10.0.0.3:7374: i/o timeout", false) }, []string{"fail ports db3"}, "db2 cannot reach the peer port of db3, tcp 10.0.0.3:7374: no response", "allow connections from db2 to port 7374/tcp on db3"},
		"firewall back": {func(p *Peer) {
			p.Response.PortChecks[0].Err, p.Response.PortChecks[0].Connected = "dial tcp 10.0.0.2:7374: connect: no route to host", false
		}, []string{"fail ports db3"}, "db3 cannot reach the peer port of db2, tcp 10.0.0.2:7374: no route to host", "7374/tcp on db2"},
		"another CA":      {func(p *Peer) { closed(p, "TLS handshake with 10.0.0.3:7374: x509: unknown authority", true) }, []string{"fail ports db3"}, "x509", "certificates"},
		"udp alone":       {func(p *Peer) { p.PortChecks[1].Err = "no answer" }, []string{"warn ports db3"}, "gossip port of db3, udp 10.0.0.3:7373: no answer", "7373/udp"},
		"clock ahead":     {func(p *Peer) { *p = respondingPeer("db3", "3", 3*time.Second) }, []string{"warn clock db3"}, "db3 is 3s ahead of that of db2", "timedatectl"},
		"clock behind":    {func(p *Peer) { *p = respondingPeer("db3", "3", -3*time.Second) }, []string{"warn clock db3"}, "db3 is 3s behind that of db2", "timedatectl"},
		"clock near":      {func(p *Peer) { *p = respondingPeer("db3", "3", 1900*time.Millisecond) }, nil, "", ""},
		"a slow way":      {func(p *Peer) { p.ReceivedAt = p.ReceivedAt.Add(5 * time.Second) }, nil, "", ""},
		"options unknown": {func(p *Peer) { p.Response.Err = "down" }, []string{"warn options db3"}, "could not read the mysqld options of db3: down", "resilver doctor"},
		"dead": {func(p *Peer) {
			p.Alive, p.Response = false, nil
			closed(p, "dial tcp: connect: connection refused", false)
		}, []string{"warn peers db3"}, "sidecar on db3 is unreachable: connection refused", "start resilver on db3"},
		"dead, but no why": {func(p *Peer) { p.Alive, p.Response = false, nil }, []string{"warn peers db3"}, "unreachable", "systemctl status resilver"},
		"never responded": {func(p *Peer) {
			*p = Peer{PortChecks: []model.PortCheck{{Port: "gossip", Net: "tcp", Address: "10.0.0.3:7373", Err: "EOF", Connected: true}}}
		}, []string{"warn peers"}, "no sidecar has ever responded at 10.0.0.3:7373", "gossip_key_file"},
	} {
		facts := healthyReplicaFacts()
		c.but(&facts.Peers[1])
		f := Evaluate(facts)
		if got := problemsOf(f); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
			continue
		}
		if first := f.Sorted()[0]; !strings.Contains(first.Text, c.text) || !strings.Contains(first.Hint, c.cure) {
			t.Errorf("%s: it says %q -> %q", name, first.Text, first.Hint)
		}
		requireHints(t, name, f)
		if facts.Quorum = false; name == "dead" && !slices.Contains(problemsOf(Evaluate(facts)), "fail peers db3") {
			t.Error("a silent node is no failure without a quorum")
		}
	}
}

// TestEveryGuardHasAPlainTextHint checks that the hints from the manual can be printed in a terminal.
func TestEveryGuardHasAPlainTextHint(t *testing.T) {
	for _, id := range policy.GuardIDs() {
		if cure := guardHint(id, "db2"); cure == "" || strings.Contains(cure, "](") {
			t.Errorf("%s: %q", id, cure)
		}
	}
}

func TestReportDoesNotIdentifyTheServer(t *testing.T) {
	all := map[string]string{}
	for _, name := range SettingNames() {
		all[name] = "x"
	}
	got := ReportedVariables(all)
	for _, name := range []string{"server_id", "server_uuid", "time_zone", "system_time_zone", "innodb_data_file_path", "version"} {
		if got[name] != "" {
			t.Errorf("it tells %s", name)
		}
	}
	if got["binlog_format"] == "" || got["sync_binlog"] == "" {
		t.Errorf("it tells only %v", got)
	}
}

func TestSettingsAreComparedAcrossNodes(t *testing.T) {
	var f Findings
	f.compareSettings(map[string]map[string]string{
		"db1": {"version": "10.11.18-MariaDB-log", "time_zone": "SYSTEM", "system_time_zone": "CET", "log_slave_updates": "ON"},
		"db2": {"version": "10.11.19-MariaDB", "time_zone": "CET", "log_slave_updates": "OFF"},
		"db3": {"version": "11.8.2-MariaDB", "time_zone": "CET"},
	})
	var got []string
	for _, one := range f {
		got = append(got, one.Text)
	}
	want := []string{"version differs: MariaDB 10.11 on db1 and db2; MariaDB 11.8 on db3", "log_slave_updates differs: OFF on db2; ON on db1", "options that match on db1, db2 and db3: 1"}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	f = nil
	if f.compareSettings(map[string]map[string]string{"db1": {}}); len(f) > 0 {
		t.Errorf("one node alone: %v", f)
	}
}
