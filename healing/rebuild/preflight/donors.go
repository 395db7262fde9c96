package preflight

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"resilver/healing/clone/method"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// queryPeers asks every other node for its state, and the primary once more after
// all others.
func (g *factCollector) queryPeers(from string) {
	names := slices.Sorted(maps.Keys(g.view.Nodes))
	names = slices.DeleteFunc(names, func(n string) bool {
		return n == g.view.Self || !g.view.Nodes[n].Alive || (from != "" && n != from)
	})
	facts := make([]policy.DonorFacts, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() { facts[i] = g.queryPeer(name) })
	}
	all.Wait()
	g.facts.Donors = facts
	switch p := g.role.Primary; p {
	case "":
		g.facts.PrimaryErr = g.role.Why
	case g.view.Self:
		g.facts.PrimaryErr = g.checker.Node + " is itself the primary"
	default:
		answer := g.queryPeer(p)
		g.facts.Primary, g.facts.PrimaryErr = answer.State, answer.Err
	}
}

func (g *factCollector) queryPeer(node string) policy.DonorFacts {
	ctx, cancel := context.WithTimeout(g.ctx, PeerTimeout)
	defer cancel()
	state, err := g.checker.Peers.State(ctx, node)
	if err != nil {
		return policy.DonorFacts{Node: node, Err: err.Error()}
	}
	return policy.DonorFacts{Node: node, State: &state}
}

// compareGTIDs compares what each node has executed; it returns what this one has.
func (g *factCollector) compareGTIDs() (executed string) {
	unknown := g.facts.PrimaryErr
	if g.facts.Primary != nil && !g.facts.Primary.Observation.Reachable {
		unknown = fmt.Sprintf("mysqld on %s is unreachable: %s", g.role.Primary, g.facts.Primary.Observation.Err)
	}
	if !g.isServerKnown() {
		unknown = "mysqld on " + g.checker.Node + " is unreachable: " + g.facts.Self.Err
	}
	if unknown != "" {
		g.facts.Errant.Err = unknown
		for i := range g.facts.Donors {
			d := &g.facts.Donors[i]
			d.Missing.Err, d.Errant.Err, d.Purged.Err = unknown, unknown, unknown
		}
		return ""
	}
	var claims []*gtids.ErrantCheck
	var answers []*policy.CheckResult
	ask := func(set string, id uint32, answer *policy.CheckResult) {
		claims, answers = append(claims, &gtids.ErrantCheck{Set: set, ServerID: id}), append(answers, answer)
	}
	executed, own, err := g.localGTIDs()
	switch {
	case err != nil:
		g.facts.Errant.Err = err.Error()
	case g.isWiped():
		g.facts.Errant = policy.CheckResultOf("", nil)
	default:
		ask(own, g.facts.Self.ServerID, &g.facts.Errant)
	}
	for i := range g.facts.Donors {
		d := &g.facts.Donors[i]
		if d.State != nil && d.State.Observation.Reachable {
			g.checkDonorGTIDs(d, executed)
			ask(d.State.Observation.Executed, d.State.Observation.ServerID, &d.Errant)
		}
	}
	// A replica can run ahead of its source's own set for a moment, so a first
	// difference counts only where it lasts.
	for _, patience := range []time.Duration{0, g.checker.Policy().ErrantConfirm} {
		gtids.FindErrant(g.ctx, claims, g.facts.Primary.Observation, patience, func(ctx context.Context) (model.PeerState, error) {
			return FetchPeerState(ctx, g.checker.Peers, g.role.Primary)
		})
		if !slices.ContainsFunc(claims, func(c *gtids.ErrantCheck) bool { return c.Errant != "" && !g.isAlreadyConfirmed(c) }) {
			break
		}
	}
	for i, c := range claims {
		*answers[i] = policy.CheckResultOf(c.Errant, c.Err)
	}
	if e := &g.facts.Errant; e.UnknownReason() == "" && !g.isWiped() {
		*e = policy.CheckResultOf(g.checker.mergeAndRecordErrant(e.Problem, g.facts.Primary.Observation))
	}
	return executed
}

// isAlreadyConfirmed says that a difference of this node's own has lasted before.
func (g *factCollector) isAlreadyConfirmed(c *gtids.ErrantCheck) bool {
	g.checker.mu.Lock()
	defer g.checker.mu.Unlock()
	was := g.checker.errantTrace
	return c.ServerID == g.facts.Self.ServerID && c.Errant == was.set && was.serverUUID == g.facts.Self.ServerUUID && was.isFresh()
}

// localGTIDs is what this node's server has executed, and all that it holds; of a
// dead one both are found in its files.
func (g *factCollector) localGTIDs() (executed, held string, err error) {
	if g.lastSeen != nil {
		return g.checker.GTIDsFromLogs(g.ctx, g.lastSeen)
	}
	held, err = g.facts.Self.ExecutedAndReceived()
	return g.facts.Self.Executed, held, err
}

// checkDonorGTIDs applies the donor rule, executed(recipient) ∩ executed(primary)
// and the failing transaction ⊆ executed(donor) ⊆ executed(primary), but for
// its end, which has to be confirmed.
func (g *factCollector) checkDonorGTIDs(d *policy.DonorFacts, executed string) {
	donor := d.State.Observation.Executed
	d.Purged = policy.CheckResultOf(g.facts.Primary.Observation.PurgedBeyond(donor))
	if g.isWiped() { // it needs nothing of what it had
		d.Missing = policy.CheckResultOf("", nil)
		return
	}
	d.Missing = policy.CheckResultOf(func() (string, error) {
		strict := g.facts.Primary.Observation
		strict.ServerID = 0 // what the primary has tidied away is not errant, and nobody needs it
		errant, err := state.ErrantGTIDs(executed, g.facts.Self.ServerID, strict)
		if err != nil {
			return "", err
		}
		shared, err := gtidset.Subtract(executed, errant)
		if err != nil {
			return "", err
		}
		needed, err := gtidset.Union(shared, g.failingGTID())
		if err != nil {
			return "", err
		}
		return gtidset.Subtract(needed, donor)
	}())
}

// failingGTID is the transaction that the applier stands at, empty for none.
func (g *factCollector) failingGTID() string {
	if src := g.facts.Self.Source(); src != nil {
		return src.Applier.GTID
	}
	return ""
}

// checkMethods asks which configured methods fit.
func (g *factCollector) checkMethods() {
	g.facts.MethodReasons = map[string]string{}
	for _, m := range g.checker.Methods {
		fits, why := m.Eligible(g.ctx, method.Facts{Flavor: g.facts.Self.Flavor, VersionNumber: g.facts.Self.VersionNumber})
		if fits {
			g.facts.Methods = append(g.facts.Methods, m.Name())
		} else {
			g.facts.MethodReasons[m.Name()] = why
		}
	}
}

// checkPrimaryContents: what the primary holds that a copy would not. Whatever a replica
// has beside that is its own affair.
func (g *factCollector) checkPrimaryContents() {
	if g.facts.Primary == nil {
		g.facts.Encrypted.Err, g.facts.Engines.Err = g.facts.PrimaryErr, g.facts.PrimaryErr
		return
	}
	c := g.facts.Primary.Contents
	var err error
	if c.Err != "" {
		err = errors.New(c.Err)
	}
	g.facts.Encrypted = policy.CheckResultOf(model.AbbreviateList(c.Encrypted), err)
	g.facts.Engines = policy.CheckResultOf(model.AbbreviateList(c.Engines), err)
}
