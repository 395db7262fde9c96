package mysql

import (
	"database/sql"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// A server with no connection left counts as running and full, both when the probe already has a session and when it
// cannot get one.
func TestConnectionLimitIsReported(t *testing.T) {
	testtier.Integration(t)
	lab.testConnectionLimit(t)
}

func TestMariaDBConnectionLimitIsReported(t *testing.T) { mariaPair(t).testConnectionLimit(t) }

func (p *pair) testConnectionLimit(t *testing.T) {
	if obs := p.waitHealthy(t); obs.AtMaxConnections() || obs.WhyNoCloneConnections() != "" {
		t.Error("full before it is")
	}
	n := p.replica
	most := n.queryValue(t, "SELECT @@GLOBAL.max_connections")
	n.mustExec(t, "SET GLOBAL max_connections=10") // MariaDB's minimum
	defer n.mustExec(t, "SET GLOBAL max_connections="+most)
	var in []*sql.Conn
	defer func() {
		for _, c := range in {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
	}()
	n.server.Observe(t.Context()) // the probe keeps its session open
	crowd := openServer(t, Options{Socket: n.socket, User: "root"})
	crowd.db.SetMaxOpenConns(0)
	for len(in) < 20 { // root may use one connection above the limit
		c, err := crowd.db.Conn(t.Context())
		if errno(err) == 1040 {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		in = append(in, c)
	}
	if obs := n.server.Observe(t.Context()); !obs.Reachable || !obs.AtMaxConnections() || obs.WhyNoCloneConnections() == "" {
		t.Errorf("from within: reachable %t, full %t: %s", obs.Reachable, obs.AtMaxConnections(), obs.Err)
	}
	late := openServer(t, Options{Socket: n.socket, User: "root"})
	obs := late.Observe(t.Context())
	if obs.Failure != state.FailureFull {
		t.Errorf("from without: %q, %s", obs.Failure, obs.Err)
	}
}
