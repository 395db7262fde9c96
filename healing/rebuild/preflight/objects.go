package preflight

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
)

// cachedLocalObjects is what was made by SQL on this node alone, as found a while ago: the
// list takes long where there are many tables.
type cachedLocalObjects struct {
	nodes   string // who were asked beside the primary
	at      time.Time
	objects []string
}

// localObjectsCacheTTL is how long that stands.
const localObjectsCacheTTL = time.Minute

// ResetLocalObjectsCache has the next Gather list that anew: what was made here since would go
// unnamed with the old datadir.
func (s *Checker) ResetLocalObjectsCache() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.localObjects = cachedLocalObjects{}
}

// checkLocalObjects lists what neither the primary has nor the copy would bring: what the
// primary lacks, and one of the candidates at least.
func (g *factCollector) checkLocalObjects() {
	if g.facts.Down != nil || !g.facts.Self.Reachable || g.facts.Primary == nil {
		return
	}
	objects, err := g.localObjects()
	if errors.Is(err, errStillListing) {
		g.facts.LocalObjects.Deferred = true
		return
	}
	g.facts.LocalObjects.Checked = true
	if err != nil {
		g.facts.LocalObjects.Err = err.Error()
		return
	}
	g.facts.LocalObjects.Objects = objects
}

func (g *factCollector) localObjects() ([]string, error) {
	names := []string{g.role.Primary}
	for _, d := range g.facts.Donors {
		if d.State != nil && d.State.Observation.Reachable && d.Node != g.role.Primary {
			names = append(names, d.Node)
		}
	}
	donors := strings.Join(names, " ")
	g.checker.mu.Lock()
	was := g.checker.localObjects
	g.checker.mu.Unlock()
	if was.nodes == donors && time.Since(was.at) < localObjectsCacheTTL && !g.rollback && !g.wipeFirst {
		return was.objects, nil
	}
	list := func(ctx context.Context) ([]string, error) { return g.checker.listLocalObjects(ctx, names) }
	switch g.listings {
	case policy.ListingsRecorded:
		return nil, errStillListing
	case policy.ListingsRecent: // kept apart from the cache, which a rebuild resets and then relies on
		return g.checker.objectListing.recent(g.ctx, donors, list)
	case policy.ListingsCurrent:
	}
	objects, err := list(g.ctx)
	if err != nil {
		return nil, err
	}
	g.checker.mu.Lock()
	g.checker.localObjects = cachedLocalObjects{nodes: donors, at: time.Now(), objects: objects}
	g.checker.mu.Unlock()
	return objects, nil
}

// listLocalObjects compares this node's objects with those of nodes, the first of which is the primary.
func (s *Checker) listLocalObjects(ctx context.Context, nodes []string) ([]string, error) {
	left, err := s.Server.Objects(ctx)
	if err != nil {
		return nil, err
	}
	there, err := s.Peers.Objects(ctx, nodes[0])
	if err != nil {
		return nil, err
	}
	login, _ := s.MaintenanceLogin() // a login that cannot be read is not kept, so its account is listed
	left = slices.DeleteFunc(withoutObjects(left, there), login.Owns)
	if len(left) > 0 && len(nodes) > 1 {
		left = withoutObjects(left, s.commonObjects(ctx, nodes[1:]))
	}
	var names []string
	for _, o := range left {
		names = append(names, o.String())
	}
	return names, nil
}

// commonObjects are the objects that all of these nodes have; one that does not answer
// has none.
func (s *Checker) commonObjects(ctx context.Context, nodes []string) []string {
	count := map[string]int{}
	for _, node := range nodes {
		keys, _ := s.Peers.Objects(ctx, node)
		for _, key := range keys {
			count[key]++
		}
	}
	maps.DeleteFunc(count, func(_ string, n int) bool { return n < len(nodes) })
	return slices.Collect(maps.Keys(count))
}

// withoutObjects leaves out the objects with these keys.
func withoutObjects(list []mysql.Object, keys []string) []mysql.Object {
	have := map[string]bool{}
	for _, key := range keys {
		have[key] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(o mysql.Object) bool { return have[o.Key()] })
}

// A rebuild that provisions makes a replica of an empty server by the ordinary
// steps. It differs in what it looks for: not a broken replica of the primary,
// but a server that holds no user's data, has no source, and is followed by no
// node; writable it may be. And there is no source configuration to take over.

// checkUserObjects asks what users have made here, always anew.
func (g *factCollector) checkUserObjects() {
	if !g.facts.Self.Reachable {
		return
	}
	objects, err := g.checker.Server.UserObjects(g.ctx, g.checker.Accounts(g.facts.Self))
	var names []string
	for _, o := range objects {
		names = append(names, o.String())
	}
	g.facts.Provision.UserObjects = policy.CheckResultOf(model.AbbreviateList(names), err)
}
