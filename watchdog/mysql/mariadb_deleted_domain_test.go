package mysql

import (
	"strings"
	"testing"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// A domain that the primary itself wrote and has since deleted is not errant on its replicas. Everything else that the
// primary lacks is.
func TestMariaDBDeletedDomainsAreNotErrant(t *testing.T) {
	for name, c := range map[string]struct {
		set, primary string
		writer       uint32 // the primary's server_id
		want         string
	}{
		"a deleted domain":                  {"0-1-50,7-1-9", "0-1-50", 1, ""},
		"several":                           {"0-1-50,7-1-9,8-1-2", "0-1-50", 1, ""},
		"with what this server wrote there": {"0-1-50,7-1-9,7-3-10", "0-1-50", 1, "7-3-10"},
		"with an errant write":              {"0-1-50,0-3-51,7-1-9", "0-1-50", 1, "0-3-51"},
		"by a former primary":               {"0-1-50,7-2-9", "0-1-50", 1, "7-2-9"},
		"the primary is not known":          {"0-1-50,7-1-9", "0-1-50", 0, "7-1-9"},
		"in use again":                      {"0-1-50,7-1-9", "0-1-50,7-1-3", 1, "7-1-9"},
		"the primary lost its last commits": {"0-1-55,7-1-9", "0-1-50", 1, "0-1-55,7-1-9"},
		"the primary was reset":             {"0-1-55,7-1-9", "", 1, "0-1-55,7-1-9"},
		"same server_id as the primary":     {"0-3-55,7-3-9", "0-1-50", 3, "0-3-55,7-3-9"},
	} {
		got, err := state.ErrantGTIDs(c.set, 3, state.Observation{Executed: c.primary, ServerID: c.writer})
		if err != nil || got != c.want {
			t.Errorf("%s: %q, %v, want %q", name, got, err, c.want)
		}
	}
}

// After the source deletes a domain with DELETE_DOMAIN_ID, its replica keeps replicating and has no errant
// transactions.
func TestMariaDBReplicatesAfterADomainIsDeleted(t *testing.T) {
	p := mariaPair(t)
	ctx := t.Context()
	p.source.mustExec(t, "SET SESSION gtid_domain_id=7", "REPLACE INTO t.a VALUES (7301, 'in a domain of its own')", "SET SESSION gtid_domain_id=0",
		"REPLACE INTO t.a VALUES (7302, 'in the usual one')")
	p.waitHealthy(t)
	waitFor(t, "the domain to arrive", func() bool { return strings.Contains(p.replica.server.Observe(ctx).Executed, "7-1-1") })
	p.source.mustExec(t, "FLUSH BINARY LOGS", "FLUSH BINARY LOGS")
	waitFor(t, "the logs with the domain to go", func() bool {
		logs, err := p.source.root.Query("SHOW BINARY LOGS")
		if err != nil {
			t.Fatal(err)
		}
		defer logs.Close()
		var names []string
		for logs.Next() {
			var name, size string
			if err := logs.Scan(&name, &size); err != nil {
				t.Fatal(err)
			}
			names = append(names, name)
		}
		if err := logs.Err(); err != nil {
			t.Fatal(err)
		}
		p.source.mustExec(t, "PURGE BINARY LOGS TO "+quote.Literal(names[len(names)-1]))
		_, err = p.source.root.Exec("FLUSH BINARY LOGS DELETE_DOMAIN_ID=(7)")
		return err == nil
	})
	p.replica.mustExec(t, "STOP SLAVE", "START SLAVE")
	p.source.mustExec(t, "REPLACE INTO t.a VALUES (7303, 'later')")
	waitFor(t, "the replica to go on", func() bool { return p.replica.queryValue(t, "SELECT COUNT(*) FROM t.a WHERE id=7303") == "1" })
	source, replica := p.source.server.Observe(ctx), p.replica.server.Observe(ctx)
	if strings.Contains(source.Executed, "7-1-1") || strings.Contains(source.Purged, "7-1-1") || !strings.Contains(replica.Executed, "7-1-1") {
		t.Errorf("the source has %s and purged %s, the replica has %s", source.Executed, source.Purged, replica.Executed)
	}
	errant := func(set string) string {
		t.Helper()
		rest, err := state.ErrantGTIDs(set, replica.ServerID, source)
		if err != nil {
			t.Fatal(err)
		}
		return rest
	}
	if rest := errant(replica.Executed); rest != "" {
		t.Errorf("errant: %s", rest)
	}
	if rest := errant(replica.Executed + ",7-2-2"); rest != "7-2-2" {
		t.Errorf("errant with what the replica wrote itself: %q", rest)
	}
}
