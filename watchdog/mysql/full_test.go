package mysql

import (
	"database/sql"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestFull: a server with no connection left is up, and said to be full: by a session
// that is in, and where the watchdog itself gets none.
func TestFull(t *testing.T) {
	testtier.Integration(t)
	lab.full(t)
}

func TestMariaDBFull(t *testing.T) { mariaPair(t).full(t) }

func (p *pair) full(t *testing.T) {
	if obs := p.healthy(t); obs.AtMaxConnections() || obs.WhyNoCloneConnections() != "" {
		t.Error("full before it is")
	}
	n := p.replica
	most := n.value(t, "SELECT @@GLOBAL.max_connections")
	n.must(t, "SET GLOBAL max_connections=10") // MariaDB's least
	defer n.must(t, "SET GLOBAL max_connections="+most)
	var in []*sql.Conn
	defer func() {
		for _, c := range in {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
	}()
	n.own.Observe(t.Context()) // and keeps its session
	crowd := open(t, Options{Socket: n.socket, User: "root"})
	crowd.db.SetMaxOpenConns(0)
	for len(in) < 20 { // root gets in once more than others
		c, err := crowd.db.Conn(t.Context())
		if errno(err) == 1040 {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		in = append(in, c)
	}
	if obs := n.own.Observe(t.Context()); !obs.Reachable || !obs.AtMaxConnections() || obs.WhyNoCloneConnections() == "" {
		t.Errorf("from within: reachable %t, full %t: %s", obs.Reachable, obs.AtMaxConnections(), obs.Err)
	}
	late := open(t, Options{Socket: n.socket, User: "root"})
	obs := late.Observe(t.Context())
	if obs.Failure != state.FailureFull {
		t.Errorf("from without: %q, %s", obs.Failure, obs.Err)
	}
}
