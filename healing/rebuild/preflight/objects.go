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

// cachedLocalObjects is a recent list of the objects, such as tables and accounts, that exist only on this node. It is
// cached because listing many tables is slow.
type cachedLocalObjects struct {
	nodes   string // the nodes that were compared with this one
	at      time.Time
	objects []string
}

const localObjectsCacheTTL = time.Minute

// ResetLocalObjectsCache discards the cached list of the database objects, such as tables and accounts, that exist only
// on this node. The next GatherFacts then lists them again. Otherwise a rebuild would not report objects that were
// created since the last listing.
func (c *Checker) ResetLocalObjectsCache() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.localObjects = cachedLocalObjects{}
}

// checkLocalObjects records the objects, such as tables and accounts, that a rebuild could lose. These are the objects
// of this node that the primary lacks, unless every other reachable donor candidate has them.
func (c *factCollector) checkLocalObjects() {
	if c.facts.Down != nil || !c.facts.Self.Reachable || c.facts.Primary == nil {
		return
	}

	objects, err := c.localObjects()
	if errors.Is(err, errStillListing) {
		c.facts.LocalObjects.Deferred = true
		return
	}

	c.facts.LocalObjects.Checked = true
	if err != nil {
		c.facts.LocalObjects.Err = err.Error()
		return
	}
	c.facts.LocalObjects.Objects = objects
}

// localObjects returns the database objects, such as tables and accounts, that exist only on this node. It uses the
// cache if possible. Otherwise the objects must be listed, which can be slow, and c.listings says how long to wait for
// that. With ListingsCurrent, it waits for a new list. With ListingsRecent, it waits briefly, and then returns an older
// list or errStillListing. With ListingsRecorded, it returns errStillListing at once.
func (c *factCollector) localObjects() ([]string, error) {
	nodes := []string{c.role.Primary}
	for _, donor := range c.facts.Donors {
		if donor.State != nil && donor.State.Observation.Reachable && donor.Node != c.role.Primary {
			nodes = append(nodes, donor.Node)
		}
	}
	cacheKey := strings.Join(nodes, " ")

	c.checker.mu.Lock()
	cached := c.checker.localObjects
	c.checker.mu.Unlock()
	if cached.nodes == cacheKey && time.Since(cached.at) < localObjectsCacheTTL && !c.rollback && !c.wipeFirst {
		return cached.objects, nil
	}

	list := func(ctx context.Context) ([]string, error) { return c.checker.listLocalObjects(ctx, nodes) }
	if c.listings == policy.ListingsRecorded {
		return nil, errStillListing
	}
	if c.listings == policy.ListingsRecent {
		// This result may be old, so it must not enter the cache. A rebuild clears the cache, and then expects
		// everything in it to be current.
		return c.checker.objectListing.recentResult(c.ctx, cacheKey, list)
	}

	objects, err := list(c.ctx)
	if err != nil {
		return nil, err
	}
	c.checker.mu.Lock()
	c.checker.localObjects = cachedLocalObjects{nodes: cacheKey, at: time.Now(), objects: objects}
	c.checker.mu.Unlock()
	return objects, nil
}

// listLocalObjects returns the names of the database objects, such as tables and accounts, that this node has and the
// primary lacks. nodes[0] must be the primary. If there are further nodes, an object that all of them have is omitted.
func (c *Checker) listLocalObjects(ctx context.Context, nodes []string) ([]string, error) {
	objects, err := c.Server.Objects(ctx)
	if err != nil {
		return nil, err
	}
	onPrimary, err := c.Peers.Objects(ctx, nodes[0])
	if err != nil {
		return nil, err
	}

	// The maintenance account is the one in debian.cnf. A rebuild keeps it, so it is omitted here. If its login cannot
	// be read, the rebuild cannot keep it, and it is listed like any other account.
	login, _ := c.MaintenanceLogin()
	objects = slices.DeleteFunc(withoutObjects(objects, onPrimary), login.Owns)
	if len(objects) > 0 && len(nodes) > 1 {
		objects = withoutObjects(objects, c.commonObjects(ctx, nodes[1:]))
	}

	var names []string
	for _, object := range objects {
		names = append(names, object.String())
	}
	return names, nil
}

// commonObjects returns the database objects, such as tables and accounts, that all of the nodes have. Each is given as
// its [mysql.Object.Key]. The result is empty if a node does not answer.
func (c *Checker) commonObjects(ctx context.Context, nodes []string) []string {
	count := map[string]int{}
	for _, node := range nodes {
		keys, _ := c.Peers.Objects(ctx, node)
		for _, key := range keys {
			count[key]++
		}
	}
	maps.DeleteFunc(count, func(_ string, n int) bool { return n < len(nodes) })
	return slices.Collect(maps.Keys(count))
}

// withoutObjects returns a copy of a list of database objects, without those whose Key() is in keys.
func withoutObjects(objects []mysql.Object, keys []string) []mysql.Object {
	excluded := map[string]bool{}
	for _, key := range keys {
		excluded[key] = true
	}
	return slices.DeleteFunc(slices.Clone(objects), func(o mysql.Object) bool { return excluded[o.Key()] })
}

// Provisioning turns an empty server into a replica with the ordinary steps of a rebuild, but other preconditions. The
// server must have no user data, no source and no replicas. It may be writable, and has no source configuration to keep.

// checkUserObjects records the database objects, such as tables and accounts, that users have created on this server.
// Only a server without any may be provisioned, which means filled with a clone to become a new replica. The list is
// never cached.
func (c *factCollector) checkUserObjects() {
	if !c.facts.Self.Reachable {
		return
	}
	objects, err := c.checker.Server.UserObjects(c.ctx, c.checker.OwnAccountNames(c.facts.Self))
	var names []string
	for _, o := range objects {
		names = append(names, o.String())
	}
	c.facts.Provision.UserObjects = policy.CheckResultOf(model.AbbreviateList(names), err)
}

// checkExtensions checks that this server's plugins, components and other unreplicated entries of the mysql schema can
// be read, or were recorded before mysqld went down. A clone has the donor's entries, so the rebuild must restore this
// server's own.
func (c *factCollector) checkExtensions() {
	var err error
	switch {
	case c.facts.Self.Reachable:
		_, err = c.checker.Server.Extensions(c.ctx)
	case c.isDown():
		_, err = c.lastSeen.KnownExtensions()
	default:
		return // a server in an unknown state is not rebuilt
	}
	c.facts.Extensions = policy.CheckResultOf("", err)
}
