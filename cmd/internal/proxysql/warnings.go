package proxysql

import (
	"context"
	"slices"
	"time"
)

// zeroVariables have an unwanted effect unless they are 0. They are global and may serve other clusters, so they
// are only reported.
var zeroVariables = []struct{ name, effect string }{
	{"mysql-auto_increment_delay_multiplex", "clients that insert into AUTO_INCREMENT tables cannot be drained, and get errors in a switchover"},
	{"mysql-connection_delay_multiplex_ms", "busy clients cannot be drained, and get errors in a switchover"},
	{"mysql-query_retries_on_failure", "an autocommit write may run twice in a failover"},
}

// warnAboutSetup logs warnings about two mistakes in ProxySQL's configuration. One is a nonzero value in one of
// zeroVariables, the global variables that cause errors or repeated writes when the primary changes. The other is an
// ONLINE server in the writer hostgroup that is not in resilver's configuration.
func (c *Controller) warnAboutSetup(ctx context.Context, current table) {
	for _, variable := range zeroVariables {
		value, err := c.admin.variable(ctx, variable.name)
		if err != nil {
			c.Logger.Warn("cannot check a ProxySQL variable", "error", err)
		} else if value != "0" {
			c.Logger.Warn("a ProxySQL variable is not 0; read docs/proxysql.md before you change it", "variable", variable.name, "value", value, "effect", variable.effect)
		}
	}

	for key := range current {
		managed := slices.ContainsFunc(c.sidecars, func(s *sidecar) bool { return s.keyIn(key.hostgroup) == key })
		if !managed && key.hostgroup == c.Config.Hostgroups.Writer && current.status(key) == online {
			c.Logger.Warn("the writer hostgroup has an ONLINE server that is not configured; delete its row, or use the same spelling in servers",
				"hostgroup", key.hostgroup, "host", key.host, "port", key.port)
		}
	}
}

// conflict is a period in which several nodes claim to be the primary.
type conflict struct {
	since  time.Time // zero if there is none
	logged bool
}

// warnAboutConflict logs an error if several nodes keep claiming to be the primary. It logs each conflict once, and
// only after the conflict has lasted longer than a health check result can be out of date. That time is the poll
// interval plus the request timeout.
func (c *Controller) warnAboutConflict(desired plan) {
	outdatedFor := c.Config.Sidecars.Interval + c.Config.Sidecars.Timeout
	switch {
	case len(desired.claimants) < 2:
		c.conflict = conflict{}
	case c.conflict.since.IsZero():
		c.conflict.since = time.Now()
	case !c.conflict.logged && time.Since(c.conflict.since) > outdatedFor:
		c.conflict.logged = true
		c.Logger.Error("several nodes claim to be the primary; run `resilver status` on each", "nodes", desired.claimants, "writer", desired.writer)
	}
}
