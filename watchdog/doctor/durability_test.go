package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// losslessCluster is a MariaDB cluster with safe settings, seen from the replica db2.
func losslessCluster() Facts {
	settings := func() map[string]string {
		return map[string]string{"rpl_semi_sync_master_enabled": "OFF", "rpl_semi_sync_master_timeout": "3600000", "rpl_semi_sync_master_wait_point": "AFTER_SYNC",
			"rpl_semi_sync_master_wait_no_slave": "ON", "sync_binlog": "1", "innodb_flush_log_at_trx_commit": "1", InitRplRole: "MASTER"}
	}
	lease := &state.PrimaryLease{FailoverAfter: 10 * time.Second, SemiSync: map[string]string{"timeout": "3600000"}}
	return Facts{Node: "db2", Settings: settings(), Failover: Failover{Auto: true, StandbyRunning: true, Primary: "db1", Lease: lease},
		Peers: []Peer{{Node: "db1", Alive: true, Response: &model.PeerCheck{Settings: settings()}}},
		Live:  map[string]LiveState{"db1": {SemiSync: state.SemiSync{On: true, Clients: 1, RequiredAcks: 1}}}}
}

func TestDurability(t *testing.T) {
	set := func(name, value string) func(*Facts) { return func(f *Facts) { f.Settings[name] = value } }
	live := func(s state.SemiSync) func(*Facts) { return func(f *Facts) { f.Live["db1"] = LiveState{SemiSync: s} } }
	for name, c := range map[string]struct {
		change    func(*Facts)
		text, fix string // of the only warning; empty: there is none
		lossless  bool
	}{
		"safe":                {change: func(*Facts) {}, lossless: true},
		"off":                 {change: live(state.SemiSync{}), text: "off on the primary db1", fix: "`SET GLOBAL rpl_semi_sync_master_enabled=ON` on db1"},
		"timed out":           {change: live(state.SemiSync{On: true, FellBackToAsync: true}), text: "timed out on the primary db1", fix: "rpl_semi_sync_slave_enabled=ON"},
		"no replicas":         {change: live(state.SemiSync{On: true, RequiredAcks: 1}), text: "db1 has 0 connected", fix: "START REPLICA"},
		"no live state":       {change: func(f *Facts) { f.Live = nil }, text: "db1 could not be read", fix: "on db1"},
		"default timeout":     {change: set("rpl_semi_sync_master_timeout", "10000"), text: "is 10000 on db2", fix: "SET GLOBAL rpl_semi_sync_master_timeout=36000000"},
		"MySQL's names":       {change: set("rpl_semi_sync_source_wait_no_replica", "OFF"), text: "is OFF on db2", fix: "rpl_semi_sync_source_wait_no_replica=ON"},
		"wait point":          {change: set("rpl_semi_sync_master_wait_point", "AFTER_COMMIT"), text: "AFTER_COMMIT on db2", fix: "=AFTER_SYNC"},
		"sync_binlog":         {change: set("sync_binlog", "0"), text: "sync_binlog is 0 on db2", fix: "SET GLOBAL sync_binlog=1"},
		"redo log":            {change: set("innodb_flush_log_at_trx_commit", "2"), text: "is 2 on db2", fix: "innodb_flush_log_at_trx_commit=1"},
		"init_rpl_role":       {change: set(InitRplRole, "SLAVE"), text: "is SLAVE on db2", fix: "restart"},
		"peer without plugin": {change: func(f *Facts) { f.Peers[0].Response.Settings = map[string]string{} }, text: "db1 reports no semi-sync", fix: loadPluginsHint},
		"unreachable peer":    {change: func(f *Facts) { f.Peers[0].Response = nil }, text: "settings of db1 could not be read", fix: "on db1"},
		"no failover, no semi-sync": {change: func(f *Facts) {
			f.Failover, f.Live, f.Settings["sync_binlog"] = Failover{Primary: "db1"}, map[string]LiveState{"db1": {}}, "0"
		}},
		"bypass": {lossless: true, change: func(f *Facts) {
			f.Live["db2"] = LiveState{Privileged: []string{"'app'@'%'", "'job'@'%' via role 'dba'"}, Grantees: []string{"'app'@'%'", "'dba'"}}
		}, text: "connected to db2: 'app'@'%', 'job'@'%' via role 'dba'", fix: "FROM 'app'@'%'; REVOKE READ_ONLY ADMIN ON *.* FROM 'dba';` on db1"},
	} {
		facts := losslessCluster()
		c.change(&facts)
		all := Evaluate(facts)
		if got := strings.Contains(fmt.Sprint(all), "no acknowledged write is lost"); got != c.lossless {
			t.Errorf("%s: promises a lossless failover: %v", name, got)
		}
		warnings := slices.DeleteFunc(all, func(f admin.Finding) bool {
			return f.Verdict != admin.Warn || !slices.Contains([]string{"semi-sync", "durability", "read-only-bypass"}, f.ID)
		})
		if c.text == "" && len(warnings) == 0 {
			continue
		}
		if c.text == "" || len(warnings) != 1 || !strings.Contains(warnings[0].Text, c.text) || !strings.Contains(warnings[0].Hint, c.fix) {
			t.Errorf("%s: %+v", name, warnings)
		}
	}
}
