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
	"resilver/watchdog/sys/retry"
)

// A donor candidate that lacks transactions of this node gets donorCatchUpTimeout to apply them.
const (
	donorCatchUpTimeout = 2 * time.Second
	donorPollInterval   = 50 * time.Millisecond
)

// queryPeers fetches the state of the donor candidates, or only of requestedDonor if that is set. It then fetches the
// primary's, so that the primary's GTID set is the most recent.
func (c *factCollector) queryPeers(requestedDonor string) {
	candidates := slices.Sorted(maps.Keys(c.view.Nodes))
	candidates = slices.DeleteFunc(candidates, func(node string) bool {
		return node == c.view.Self || !c.view.Nodes[node].Alive || (requestedDonor != "" && node != requestedDonor)
	})

	donors := make([]policy.DonorFacts, len(candidates))
	var queries sync.WaitGroup
	for i, node := range candidates {
		queries.Go(func() { donors[i] = c.queryPeer(node) })
	}
	queries.Wait()
	c.facts.Donors = donors

	switch c.role.Primary {
	case "":
		c.facts.PrimaryErr = c.role.Why
	case c.view.Self:
		c.facts.PrimaryErr = c.checker.Node + " is itself the primary"
	default:
		primary := c.queryPeer(c.role.Primary)
		c.facts.Primary, c.facts.PrimaryErr = primary.State, primary.Err
	}
}

// queryPeer asks one node's sidecar for its state. A failure is returned in the result's Err field.
func (c *factCollector) queryPeer(node string) policy.DonorFacts {
	ctx, cancel := context.WithTimeout(c.ctx, PeerTimeout)
	defer cancel()

	peerState, err := c.checker.Peers.State(ctx, node)
	if err != nil {
		return policy.DonorFacts{Node: node, Err: err.Error()}
	}
	return policy.DonorFacts{Node: node, State: &peerState}
}

// compareGTIDs records in c.facts the errant GTIDs of this node and of each donor candidate, and the transactions that
// each candidate lacks. On MariaDB it also stores this node's errant GTIDs in state_dir. It returns this node's
// executed GTID set, or "" if the sets cannot be compared.
func (c *factCollector) compareGTIDs() (executed string) {
	if reason := c.whyCannotCompare(); reason != "" {
		c.facts.Errant.Err = reason
		for i := range c.facts.Donors {
			donor := &c.facts.Donors[i]
			donor.Missing.Err, donor.Errant.Err, donor.Purged.Err = reason, reason, reason
		}
		return ""
	}

	// The outcome of checks[i] is stored in results[i].
	var checks []*gtids.ErrantCheck
	var results []*policy.CheckResult
	addCheck := func(set string, serverID uint32, result *policy.CheckResult) {
		checks = append(checks, &gtids.ErrantCheck{Set: set, ServerID: serverID})
		results = append(results, result)
	}

	executed, executedOrReceived, err := c.localGTIDs()
	switch {
	case err != nil && !c.facts.PredatesRestore:
		c.facts.Errant.Err = err.Error()
	case c.hasNothingToLose():
		c.facts.Errant = policy.CheckResultOf("", nil)
	default:
		addCheck(executedOrReceived, c.facts.Self.ServerID, &c.facts.Errant)
	}
	for i := range c.facts.Donors {
		donor := &c.facts.Donors[i]
		if donor.State == nil || !donor.State.Observation.Reachable {
			continue
		}
		c.checkDonorGTIDs(donor, executed)
		if c.restore.Replaces(donor.Node) { // confirming that would delay the first replica of a restored primary
			donor.Errant = policy.CheckResultOf("those from before the restore", nil)
			continue
		}
		addCheck(donor.State.Observation.Executed, donor.State.Observation.ServerID, &donor.Errant)
	}

	c.runErrantChecks(checks, func(check *gtids.ErrantCheck) bool {
		return check.Errant != "" && !c.isAlreadyConfirmed(check)
	})
	for i, check := range checks {
		*results[i] = policy.CheckResultOf(check.Errant, check.Err)
	}

	if c.facts.Errant.UnknownReason() == "" && !c.hasNothingToLose() {
		errant, err := c.mergeAndRecordErrant(c.facts.Errant.Problem)
		c.facts.Errant = policy.CheckResultOf(errant, err)
	}
	return executed
}

// whyCannotCompare returns why this node's or the primary's GTID set is unavailable, or "".
func (c *factCollector) whyCannotCompare() string {
	switch {
	case !c.isServerKnown():
		return "mysqld on " + c.checker.Node + " is unreachable: " + c.facts.Self.Err
	case c.facts.Primary != nil && !c.facts.Primary.Observation.Reachable:
		return fmt.Sprintf("mysqld on %s is unreachable: %s", c.role.Primary, c.facts.Primary.Observation.Err)
	}
	return c.facts.PrimaryErr
}

// runErrantChecks sets Errant in each check to the GTIDs of check.Set that the primary lacks. A replica can receive a
// transaction a moment before the primary lists it as executed, and the transaction then only appears errant. So if
// needsConfirmation is true for any result, the comparison is repeated with fresh GTID sets from the primary. That
// lasts at most Policy().ErrantConfirm.
func (c *factCollector) runErrantChecks(checks []*gtids.ErrantCheck, needsConfirmation func(*gtids.ErrantCheck) bool) {
	refetchPrimary := func(ctx context.Context) (model.PeerState, error) {
		return FetchPeerState(ctx, c.checker.Peers, c.role.Primary)
	}
	confirmFor := c.checker.Policy().ErrantConfirm

	gtids.FindErrant(c.ctx, checks, c.facts.Primary.Observation, 0, refetchPrimary)
	if slices.ContainsFunc(checks, needsConfirmation) {
		gtids.FindErrant(c.ctx, checks, c.facts.Primary.Observation, confirmFor, refetchPrimary)
	}
}

// isAlreadyConfirmed reports whether check.Errant is this node's errant GTID set, and equals the set that was recently
// read from its logs. Such a set need not be confirmed by another comparison with the primary.
func (c *factCollector) isAlreadyConfirmed(check *gtids.ErrantCheck) bool {
	c.checker.mu.Lock()
	defer c.checker.mu.Unlock()

	cached := c.checker.errantTrace
	return check.ServerID == c.facts.Self.ServerID && check.Errant == cached.set &&
		cached.serverUUID == c.facts.Self.ServerUUID && cached.isFresh()
}

// localGTIDs returns the local server's executed GTID set, and that set together with the GTIDs in its relay logs. If
// the server is down, both are read from its log files.
func (c *factCollector) localGTIDs() (executed, executedOrReceived string, err error) {
	if c.isDown() {
		return c.checker.GTIDsFromLogs(c.ctx, c.lastSeen)
	}
	executedOrReceived, err = c.facts.Self.ExecutedAndReceived()
	return c.facts.Self.Executed, executedOrReceived, err
}

// checkDonorGTIDs records which transactions a donor candidate lacks. donor.Purged gets those that are no longer in the
// primary's binary logs. donor.Missing gets those that a clone for this node must contain. The caller checks separately
// whether the candidate has errant GTIDs, because that may take repeated comparisons.
func (c *factCollector) checkDonorGTIDs(donor *policy.DonorFacts, localExecuted string) {
	donorExecuted := donor.State.Observation.Executed
	donor.Purged = policy.CheckResultOf(c.facts.Primary.Observation.PurgedBeyond(donorExecuted))

	if c.hasNothingToLose() {
		donor.Missing = policy.CheckResultOf("", nil)
		return
	}

	// Two healthy replicas take turns being a few transactions ahead. That must not refuse an operator's request,
	// which nothing retries.
	latest := donor.State.Observation
	_ = retry.Until(c.ctx, donorCatchUpTimeout, donorPollInterval, func() (bool, error) {
		donor.Missing = policy.CheckResultOf(c.missingOnDonor(localExecuted, latest.Executed))
		if donor.Missing.Problem == "" || !c.awaitDonors || !isReplicating(&latest) {
			return true, nil
		}

		peer, err := FetchPeerState(c.ctx, c.checker.Peers, donor.Node)
		latest = peer.Observation
		return err != nil, nil
	})
}

// isReplicating reports whether both replication threads of the observed server run.
func isReplicating(obs *state.Observation) bool {
	src := obs.Source()
	return src != nil && src.Receiver.Running == state.ThreadRunning && src.Applier.Running == state.ThreadRunning
}

// missingOnDonor returns the GTIDs that a donor must have but lacks: those that this node has executed, and the one at
// which its applier has stopped. GTIDs that the primary lacks are left out, because no donor will ever receive them.
func (c *factCollector) missingOnDonor(localExecuted, donorExecuted string) (string, error) {
	executed, err := c.sharedWithPrimary(localExecuted)
	if err != nil {
		return "", err
	}
	failing, err := c.sharedWithPrimary(c.failingGTID())
	if err != nil {
		return "", err
	}
	needed, err := gtidset.Union(executed, failing)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(needed, donorExecuted)
}

// sharedWithPrimary returns those of this node's GTIDs that the primary has.
func (c *factCollector) sharedWithPrimary(gtids string) (string, error) {
	// With the server_id cleared, the GTID domains that the primary has deleted do not count as shared. They are not
	// errant, but no donor needs them.
	primary := c.facts.Primary.Observation
	primary.ServerID = 0
	notOnPrimary, err := state.ErrantGTIDs(gtids, c.facts.Self.ServerID, primary)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(gtids, notOnPrimary)
}

// failingGTID returns the transaction at which the applier has stopped, or "".
func (c *factCollector) failingGTID() string {
	if src := c.facts.Self.Source(); src != nil {
		return src.Applier.GTID
	}
	return ""
}

// checkMethods records which of the configured clone methods are eligible on this node, and why the others are not.
// encrypted says whether the clone will be encrypted.
func (c *factCollector) checkMethods(encrypted bool) {
	c.facts.Methods = nil
	c.facts.MethodReasons = map[string]string{}
	for _, m := range c.checker.Methods {
		eligible, reason := m.Eligible(c.ctx, method.Facts{Flavor: c.facts.Self.Flavor, VersionNumber: c.facts.Self.VersionNumber, Encrypted: encrypted})
		if eligible {
			c.facts.Methods = append(c.facts.Methods, m.Name())
		} else {
			c.facts.MethodReasons[m.Name()] = reason
		}
	}
}

// checkPrimaryContents checks that a clone could contain the primary's data: encrypted data needs keys on this node, and
// tables of unsupported storage engines are not cloned. Neither matters if only a replica has such data.
func (c *factCollector) checkPrimaryContents() {
	if c.facts.Primary == nil {
		c.facts.Encrypted.Err = c.facts.PrimaryErr
		c.facts.Engines.Err = c.facts.PrimaryErr
		return
	}

	contents := c.facts.Primary.Contents
	var err error
	if contents.Err != "" {
		err = errors.New(contents.Err)
	}
	c.facts.Encrypted = policy.CheckResultOf("", err)
	if err == nil && len(contents.Encrypted) > 0 {
		c.facts.Encrypted = c.checkKeys()
		c.checkMethods(true) // the local checks could not know yet that the clone will be encrypted
	}
	c.facts.Engines = policy.CheckResultOf(model.AbbreviateList(contents.Engines), err)
}

// PeerTimeout limits one request to another sidecar.
const PeerTimeout = 10 * time.Second

// FetchExecutedGTIDs returns the current executed GTID set of a node's server.
func FetchExecutedGTIDs(ctx context.Context, peers model.Peers, node string) (string, error) {
	state, err := FetchPeerState(ctx, peers, node)
	return state.Observation.Executed, err
}

// FetchPeerState asks a node's sidecar for its state. It fails if that node's mysqld is unreachable or has an empty
// GTID set.
func FetchPeerState(ctx context.Context, peers model.Peers, node string) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, PeerTimeout)
	defer cancel()

	state, err := peers.State(ctx, node)
	switch {
	case err != nil:
		return state, err // the error already names the node
	case !state.Observation.Reachable:
		return state, fmt.Errorf("query %s: its mysqld is unreachable: %s", node, state.Observation.Err)
	case state.Observation.Executed == "":
		return state, fmt.Errorf("query %s: its GTID set is empty", node)
	}
	return state, nil
}
