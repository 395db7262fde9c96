package role

import (
	"cmp"
	"context"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file describes the cluster to the promotion planner.

// candidacy takes a lock that cannot be looked for as absent: that alone must not prevent a failover.
func (k *Reconciler) candidacy(ctx context.Context) model.Candidacy {
	lock, err := k.opts.Server.PromotionLock(ctx)
	if err != nil {
		k.opts.Logger.Debug("cannot look for locks that block a promotion", "error", err)
	}
	return model.Candidacy{Priority: k.opts.Priority, Lock: lock, Diverged: k.savedSnapshot.Load().Diverged}
}

// cluster describes a switchover. refusedLogins keeps, between calls, which nodes could not replicate
// from which candidate.
func (f *switchoverFacts) cluster(maxLag time.Duration, order model.SwitchoverRequest, refusedLogins map[string]map[string]string) promotion.Cluster {
	own := f.primaryStatus()
	cluster := promotion.Cluster{Purpose: promotion.Switchover, MaxLag: maxLag, Request: order, Primary: promotion.Primary{
		Name: f.self, ServerUUID: own.Observation.ServerUUID, Zone: own.Report.Zone,
		Events: len(own.PrimarySettings.Events), Scheduler: own.PrimarySettings.Scheduler,
	}}
	if f.primaryNow.Reachable {
		cluster.Primary.LastSeen = &f.primaryNow
	}
	if own.PrimarySettings.SemiSync != nil {
		cluster.Primary.RequiredAcks = max(1, own.Observation.SemiSync.RequiredAcks)
	}

	for _, name := range f.nodes {
		s, err := f.statuses[name].value, f.statuses[name].err
		if refusedLogins[name] == nil {
			refusedLogins[name] = map[string]string{}
		}
		refusedLogins[name][f.candidate] = s.RepointBlocker

		node := promotion.Node{Name: name, PeerState: s.PeerState, Candidacy: s.Candidacy, PrimarySettings: s.PrimarySettings, WillRepoint: s.WillRepoint, RepointErrors: refusedLogins[name]}
		switch {
		case name != f.self && err != nil:
			cluster.Replicas = append(cluster.Replicas, promotion.Node{Name: name, UnreachableReason: err.Error()})
		case name != f.self:
			cluster.Replicas = append(cluster.Replicas, node)
		case err == nil:
			cluster.Primary.Node = &node
		}
	}
	return cluster
}

// cluster describes a failover.
func (q *failoverPlan) cluster() promotion.Cluster {
	r := q.record
	cluster := promotion.Cluster{Purpose: promotion.Failover, Forecast: q.attempt.forecast, MaxLag: q.maxLag, Request: q.request, Primary: promotion.Primary{
		Name: r.Node, ServerUUID: r.Server, Zone: q.view.Nodes[r.Node].Zone,
		Events: len(r.Lease.Events), Scheduler: r.Lease.Scheduler,
	}}
	if last := q.lastSeen(); last != nil {
		cluster.Primary.LastSeen = &state.Observation{Executed: last.Executed, Replicated: last.Replicated, ServerID: last.ServerID}
	}
	if r.Lease.SemiSync != nil {
		cluster.Primary.RequiredAcks = r.Lease.RequiredAcks()
	}

	for _, name := range q.members {
		if name == r.Node {
			continue
		}
		node := nodeOf(name, q.replicas[name])
		node.PromotionFailure, node.Stalled = q.attempt.failed[name], q.attempt.progress[name].stalled
		node.Abandoned = q.attempt.abandoned[name]
		if p, paused := q.pauseFor(name); paused && p.Node != "" {
			node.PausedBy = cmp.Or(p.By, "an operator")
		}
		cluster.Replicas = append(cluster.Replicas, node)
	}
	return cluster
}

// nodeOf takes a sidecar's answer, which is nil if there was none.
func nodeOf(name string, t *model.FailoverStatus) promotion.Node {
	switch {
	case t == nil:
		return promotion.Node{Name: name, UnreachableReason: "its sidecar is unreachable"}
	case !t.Observation.Reachable:
		return promotion.Node{Name: name, UnreachableReason: "mysqld is down or not responding"}
	case t.Report.Progress != nil && t.Report.Progress.OutOfService():
		return promotion.Node{Name: name, UnreachableReason: "a rebuild is replacing its data"}
	}
	return promotion.Node{Name: name, PeerState: t.PeerState, Candidacy: t.Candidacy, PrimarySettings: t.PrimarySettings, WillRepoint: t.WillRepoint}
}

// Advice is the answer to another tool that asks whether to promote this replica.
type Advice struct {
	reason    string
	betterLag time.Duration
}

// RefusalReason says why not, to a caller who accepts replicas with up to maxLag; empty if it may.
func (a Advice) RefusalReason(maxLag time.Duration) string {
	if a.betterLag > maxLag {
		return ""
	}
	return a.reason
}

// Advise asks the other replicas, and ranks this one among them.
func (k *Reconciler) Advise(ctx context.Context) Advice {
	v := k.opts.View()
	cluster := promotion.Cluster{Purpose: promotion.Advice}
	if r := k.record(); r != nil {
		cluster.Primary = promotion.Primary{Name: r.Node, ServerUUID: r.Server}
	}

	// A node that is gone is not asked: the caller may be waiting to fail it over.
	replicas := v.NamesWhere(func(name string, n state.NodeView) bool {
		return name == k.opts.Node || n.Alive && n.Reachable && n.Channels > 0 && name != cluster.Primary.Name
	})
	answers := askAll(replicas, func(name string) (model.FailoverStatus, error) {
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()
		return k.peer(name).FailoverStatus(ctx)
	})
	for name, a := range answers {
		if a.err == nil {
			cluster.Replicas = append(cluster.Replicas, nodeOf(name, &a.value))
		}
	}

	c := &gtidCalculator{gtidArithmetic: k.opts.Server, ctx: ctx}
	self := promotion.Rank(cluster, c).ByName(k.opts.Node)
	if self == nil || c.err != nil {
		return Advice{reason: "the replicas cannot be compared now"}
	}
	return Advice{reason: self.FirstRefusal().Reason, betterLag: self.BetterLag}
}

func reasonsOf(findings []promotion.Finding) (reasons []string) {
	for _, f := range findings {
		reasons = append(reasons, f.Reason)
	}
	return reasons
}

// gtidArithmetic is a server's GTID arithmetic.
type gtidArithmetic interface {
	ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
}

// gtidCalculator is promotion.GTIDArithmetic by a server. It keeps the first error, after which no result counts.
type gtidCalculator struct {
	gtidArithmetic
	ctx context.Context //nolint:containedctx // it lives for one comparison
	err error
}

func (c *gtidCalculator) Union(a, b string) (set string) {
	if a == "" || b == "" || a == b {
		return cmp.Or(a, b)
	}
	if c.err == nil {
		set, c.err = c.GTIDUnion(c.ctx, a, b)
	}
	return set
}

func (c *gtidCalculator) Missing(set string, holder uint32, server state.Observation) (rest string) {
	switch {
	case set == "" || set == server.Executed:
		return ""
	case server.Executed == "" && server.Replicated == "":
		return set
	case c.err == nil:
		rest, c.err = c.ErrantGTIDs(c.ctx, set, holder, server)
	}
	return rest
}
