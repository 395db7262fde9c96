package policy

import (
	"cmp"
	"fmt"
	"strings"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkFacts evaluates the safety checks that need responses from servers and disks. It does nothing until those have
// been gathered in Input.Facts.
func (e *evaluator) checkFacts(donors []model.Candidate) {
	facts := e.in.Facts
	if facts == nil {
		return
	}

	e.checkPrimaryAlive()
	e.checkErrant()
	e.listLocalObjects()

	e.fromResult("staging-place", facts.Staging)
	e.fromResult("starts-read-only", facts.StartsReadOnly)
	e.checkEncryption()
	e.fromResult("engines", facts.Engines)
	e.fromResult("service", facts.Service)
	e.fromResult("source-account", facts.Account)
	e.checkServerID()
	e.checkOfflineBlockers()
	e.checkSemiSync()

	e.checkDiskSpace()
	e.fromResult("memory", facts.Memory)
	e.checkVersions(donors)
}

// checkEncryption refuses to clone encrypted data to a node without usable keys. If the node needs a clone only because a
// crash may have damaged its tables, the hint also explains how to make it a replica manually, without a clone.
func (e *evaluator) checkEncryption() {
	facts := e.in.Facts
	guard := e.fromResult("encryption", facts.Encrypted)

	onlyCrashed := facts.Rejoin.Crash.Problem != "" && facts.Errant.Problem == "" && facts.Rejoin.Purged.Problem == ""
	if guard.Verdict == model.Fail && onlyCrashed {
		guard.Hint += "; " + withNode(manualRejoinHint, e.node())
	}
}

// checkDonors evaluates three safety checks on the donor candidates, which are ordered best first. "retention" requires
// that the primary still has the binary logs that a clone would need. "donor" requires an eligible candidate.
// "donor-not-backuping" fails if none is eligible but one is expected to become so soon.
func (e *evaluator) checkDonors(candidates []model.Candidate) {
	e.checkRetention(candidates)
	var reasons, temporary []string
	for _, c := range candidates {
		if c.Eligible {
			e.pass("donor", c.Name)
			e.pass("donor-not-backuping", c.Name)
			return
		}
		reasons = append(reasons, c.Name+": "+strings.Join(c.Reasons, "; "))
		if c.TemporarilyIneligible {
			temporary = append(temporary, c.Name+": "+strings.Join(c.Reasons, "; "))
		}
	}

	if invalid := InvalidDonorReason(e.in.View, e.in.From); invalid != "" {
		reasons = append(reasons, invalid)
	}

	guard := e.require("donor", false, "none", textOrNone(strings.Join(reasons, " | ")))
	if len(temporary) > 0 {
		chosen := e.in.operatorRequest()
		chosen.From = "NODE"
		chosen.Rejoin = false // `resilver rejoin` has no --from
		guard.Hint = "wait for a donor to become eligible, or choose one with `" + chosen.QuotedCommand() + "` on " + e.node()
	}

	e.require("donor-not-backuping", len(temporary) == 0, listOrNone(temporary), strings.Join(temporary, " | "))
}

// checkRetention requires that the clone has every transaction that the primary has purged. Otherwise the rebuilt
// replica would need binary logs that no longer exist. It judges by the best donor candidate or, if none is eligible,
// by one that has responded.
func (e *evaluator) checkRetention(candidates []model.Candidate) {
	if e.in.Facts == nil {
		return
	}

	result := CheckResult{Err: "no donor candidate responded"}
	for _, donor := range e.in.Facts.Donors {
		if len(candidates) > 0 && candidates[0].Eligible && donor.Node == candidates[0].Name {
			result = donor.Purged
			break
		}
		if donor.Purged.UnknownReason() == "" {
			result = donor.Purged
			if result.Problem == "" && e.in.Policy.Donor.Primary != config.PrimaryNever {
				break // this candidate has the purged transactions, and checkDonors says why it is ineligible
			}
		}
	}

	e.fromResult("retention", result)
}

// checkPrimaryAlive requires a writable primary with complete data.
func (e *evaluator) checkPrimaryAlive() {
	const id = "primary-alive"
	facts := e.in.Facts
	primary := e.localRole.Primary

	switch {
	case facts.PrimaryErr != "":
		e.unknown(id, facts.PrimaryErr)
	case facts.Primary != nil && facts.Primary.State(primary, primary).Has(state.RepairUnfinished) && e.in.Kind.ReplacesData():
		// The rows that the primary lacks may exist only on the local node.
		c := state.Condition{ID: state.RepairAtPrimary, Node: primary, Quoted: facts.Primary.Diagnosis.Detail}
		e.record(id, model.Fail, string(state.RepairUnfinished), c.Detail()).Hint = c.HintOn(primary)
	case facts.Primary != nil:
		obs := facts.Primary.Observation
		e.require(id, e.in.Lease.Primary.AcceptsReplicas(&obs), fmt.Sprintf("reachable %t, writable %t", obs.Reachable, obs.Writable()),
			"the primary's sidecar reports that it is not writable")
	default:
		e.unknown(id, "the primary is unknown")
	}
}

// listLocalObjects adds a safety check that lists the database objects, such as tables, that exist only on the local
// node. They will not be in the clone. They do not block the rebuild, because the old datadir keeps them. Refusing
// would often be wrong: an object that the primary dropped after replication broke also exists only on the local node.
// Only a failure to list the objects blocks the rebuild.
func (e *evaluator) listLocalObjects() {
	const id = "local-objects"
	facts := e.in.Facts
	local := facts.LocalObjects

	switch {
	case facts.Down != nil:
		e.pass(id, "unknown because mysqld is down; any local objects stay in the old datadir")
	case local.Deferred:
		e.pass(id, "not listed yet; a full rebuild lists them before it clones")
	case !local.Checked || local.Err != "":
		e.unknown(id, textOrNone(local.Err))
	default:
		e.pass(id, abbreviateObjects(local.Objects))
	}
}

// checkSemiSync requires that commits on the primary do not depend on the local node's acknowledgements. It goes by the
// current status, not the configuration: the check passes if the node's I/O thread has stopped, or if the primary has
// fallen back to asynchronous replication.
func (e *evaluator) checkSemiSync() {
	const id = "semi-sync"
	primary := e.in.Facts.Primary
	if primary == nil {
		e.unknown(id, "the primary was not queried")
		return
	}

	semiSync := primary.Observation.SemiSync
	remaining := semiSync.Clients - 1
	managed := e.in.Lease.Primary.ManagedSemiSync()
	if managed != nil { // resilver manages semi-sync, and lowers the required acknowledgements before the node stops
		semiSync.RequiredAcks = managed.Mode.MinWaitFor()
		remaining = max(0, remaining)
	}

	value := ""
	switch {
	case !semiSync.On:
		value = "off on the primary"
	case semiSync.FellBackToAsync:
		value = "the primary has fallen back to asynchronous replication"
	case !e.in.Facts.Self.SemiSync.Replica:
		value = e.node() + " is not an active semi-sync replica"
	case managed != nil && !managed.MustAcknowledge(e.node()):
		// The primary no longer waits for this node. Do not go by semiSync.Clients, the primary's count of semi-sync
		// replicas: it omits the node if the node reconnected after the primary was probed.
		value = "the primary has released " + e.node()
	case remaining >= semiSync.RequiredAcks:
		value = fmt.Sprintf("%d other semi-sync replicas", remaining)
	}

	if value != "" {
		e.pass(id, value)
		return
	}

	if managed != nil {
		guard := e.require(id, false, "the last semi-sync replica",
			"without "+e.node()+", commits on the primary would block, because policy.semi_sync is strict")
		guard.Hint = model.LastAcknowledgerFix
		guard.Overridable = false
		return
	}

	guard := e.require(id, false, fmt.Sprintf("%d other semi-sync replicas", remaining),
		"without "+e.node()+", commits on the primary would block until the semi-sync timeout")
	guard.Want = fmt.Sprintf("at least %d", semiSync.RequiredAcks)
}

// checkVersions requires that the requested clone method, or else any configured one, supports the server.
// It shows the method for the best of the donors.
func (e *evaluator) checkVersions(donors []model.Candidate) {
	reasons := e.in.incompatibleMethods()
	if len(reasons) == 0 {
		reasons = append(reasons, "not in rebuild.methods")
	}

	method := e.in.cloneMethod(bestDonor(donors), e.localRole.Primary)
	value := textOrNone(method)
	if unverified := e.in.Facts.VerifiedSeries.UnverifiedReason(&e.in.Facts.Self); unverified != "" {
		value += "; " + unverified
	}

	guard := e.require("versions", method != "", value, strings.Join(reasons, "; "))
	guard.Want = cmp.Or(e.in.Method, guard.Want)
}
