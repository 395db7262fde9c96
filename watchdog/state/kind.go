package state

// Kind is a kind of operation that holds the rebuild lease or appears in the history. Code that treats kinds
// differently asks for a trait, so that a new kind needs only a row in kindTable.
//
// A Kind is never stored or sent to a peer. Those formats have a trigger, which [KindOf] decodes.
type Kind int

// The kinds of operation.
const (
	KindRebuild     Kind = iota // fixes a replica with a clone, or else a row repair or flashback
	KindProvision               // turns an empty server into a replica
	KindRollback                // restores the datadir that the last rebuild quarantined
	KindRestore                 // takes the whole cluster back to a backup
	KindDrill                   // makes and test-starts a clone, and discards it
	KindBackup                  // makes and test-starts a clone, and saves it
	KindRestoreTest             // restores a backup next to the live server, and discards the result
	KindScanRepair              // repairs rows that a scan found to differ from the primary's
	KindRestart                 // `resilver restart` of a replica
	KindFailover                // takes no lease, and only appears in the history

	kindCount
)

// The triggers, which name an operation in records, leases, journals and reports. They must not change.
const (
	TriggerAuto        = "auto"   // a rebuild that resilver started
	TriggerManual      = "manual" // a rebuild that an operator requested, or provisioning
	TriggerRollback    = "rollback"
	TriggerRestore     = "restore"
	TriggerDrill       = "drill"
	TriggerBackup      = "backup"
	TriggerRestoreTest = "restore-test"
	TriggerRestart     = "restart"
	TriggerFailover    = "failover"
	// TriggerScan has no special rules in the lease state machine, so that all releases agree. It counts as a rebuild
	// that was not needed: the budget is refunded and the outcome is Passed.
	TriggerScan = "scan"
)

// traits is a row of kindTable. The zero value of every field is invalid.
type traits struct {
	trigger  string
	noun     string // its name in messages
	activity string // what its node does, as in "db2 runs a drill"
	command  string // the resilver command that starts it

	effect   effect
	yielding Yielding
	donor    trait // it reserves another node to read from
	budgeted trait // the budgets and the cooldown limit it, and its failures are counted
	breaker  trait // an open circuit breaker stops it
	recorded trait // the history has an entry for it
}

type trait int

const (
	has trait = iota + 1
	lacks
)

// effect is what an operation does to the server of the node that runs it.
type effect int

const (
	leavesServer effect = iota + 1 // it works on a copy next to the live server
	keepsData                      // it restarts or reconfigures mysqld
	changesRows
	replacesData
)

// Yielding says for which other work an operation gives up the rebuild lease.
type Yielding int

// The ways of yielding.
const (
	YieldsNever         Yielding = iota + 1
	YieldsToNewRebuilds          // not to a node that has long needed one, and probably waits for an operator
	YieldsToRebuilds
	YieldsToRebuildsAndBackups
)

var kindTable = [kindCount]traits{
	KindRebuild: {
		trigger: TriggerManual, noun: "rebuild", activity: "rebuilds", command: "rebuild",
		effect: replacesData, yielding: YieldsNever, donor: has, budgeted: has, breaker: has, recorded: has,
	},
	KindProvision: {
		trigger: TriggerManual, noun: "provisioning", activity: "rebuilds", command: "rebuild",
		effect: replacesData, yielding: YieldsNever, donor: has, budgeted: lacks, breaker: has, recorded: has,
	},
	KindRollback: {
		trigger: TriggerRollback, noun: "rollback", activity: "restores its old datadir", command: "rollback",
		effect: replacesData, yielding: YieldsNever, donor: lacks, budgeted: lacks, breaker: lacks, recorded: has,
	},
	KindRestore: {
		trigger: TriggerRestore, noun: "restore", activity: "restores a backup", command: "restore",
		effect: replacesData, yielding: YieldsNever, donor: lacks, budgeted: lacks, breaker: lacks, recorded: has,
	},
	KindDrill: {
		trigger: TriggerDrill, noun: "drill", activity: "runs a drill", command: "drill",
		effect: leavesServer, yielding: YieldsToRebuilds, donor: has, budgeted: lacks, breaker: has, recorded: has,
	},
	// The breaker can stay open for days, and a cluster that cannot heal needs its backups most.
	KindBackup: {
		trigger: TriggerBackup, noun: "backup", activity: "runs a backup", command: "backup",
		effect: leavesServer, yielding: YieldsToNewRebuilds, donor: has, budgeted: lacks, breaker: lacks, recorded: has,
	},
	KindRestoreTest: {
		trigger: TriggerRestoreTest, noun: "restore test", activity: "runs a restore test", command: "backup test",
		effect: leavesServer, yielding: YieldsToRebuildsAndBackups, donor: lacks, budgeted: lacks, breaker: lacks, recorded: has,
	},
	KindScanRepair: {
		trigger: TriggerScan, noun: "row repair", activity: "repairs rows", command: "scan",
		effect: changesRows, yielding: YieldsNever, donor: has, budgeted: has, breaker: has, recorded: has,
	},
	KindRestart: {
		trigger: TriggerRestart, noun: "restart", activity: "restarts its mysqld", command: "restart",
		effect: keepsData, yielding: YieldsNever, donor: lacks, budgeted: lacks, breaker: lacks, recorded: lacks,
	},
	KindFailover: {
		trigger: TriggerFailover, noun: "failover", activity: "is being promoted", command: "switch",
		effect: keepsData, yielding: YieldsNever, donor: lacks, budgeted: lacks, breaker: lacks, recorded: has,
	},
}

// KindOf decodes the kind of a stored operation. A lease and a progress report do not mark provisioning, and so show it
// as a rebuild. A trigger from a later release also counts as a rebuild, for which other nodes take the most care.
func KindOf(trigger string, provisioning bool) Kind {
	if provisioning {
		return KindProvision
	}
	for kind := range kindCount {
		if kindTable[kind].trigger == trigger {
			return kind
		}
	}
	return KindRebuild
}

// Trigger returns the stored form of the kind. manual says that an operator has requested the operation.
func (k Kind) Trigger(manual bool) string {
	if k == KindRebuild && !manual {
		return TriggerAuto
	}
	return kindTable[k].trigger
}

// String returns the operation's name in messages, such as "restore test".
func (k Kind) String() string { return kindTable[k].noun }

// Activity says what the operation's node does, such as "runs a drill".
func (k Kind) Activity() string { return kindTable[k].activity }

// Command returns the resilver command that starts the operation, without flags, such as "backup test".
func (k Kind) Command() string { return kindTable[k].command }

// ChangesServer reports whether the operation touches its node's live server. If not, the node stays in service, its
// copy is never swapped in, and success is recorded as passed.
func (k Kind) ChangesServer() bool { return kindTable[k].effect != leavesServer }

// ChangesData reports whether the operation may change rows on its node, or replace the datadir.
func (k Kind) ChangesData() bool { return kindTable[k].effect == changesRows || k.ReplacesData() }

// ReplacesData reports whether the operation may replace its node's datadir.
func (k Kind) ReplacesData() bool { return kindTable[k].effect == replacesData }

// Yielding says for which other work the operation is cancelled.
func (k Kind) Yielding() Yielding { return kindTable[k].yielding }

// NeedsDonor reports whether the operation reserves another node to read from.
func (k Kind) NeedsDonor() bool { return kindTable[k].donor == has }

// Reseeds reports whether the operation brings its node's data in line with a donor's.
func (k Kind) Reseeds() bool { return k.NeedsDonor() && k.ChangesData() }

// Budgeted reports whether the operation is an attempt to heal: the budgets and the cooldown limit it, and repeated
// failures open the circuit breaker.
func (k Kind) Budgeted() bool { return kindTable[k].budgeted == has }

// StoppedByBreaker reports whether an open circuit breaker keeps the operation from starting.
func (k Kind) StoppedByBreaker() bool { return kindTable[k].breaker == has }

// Recorded reports whether the operation has an entry in the history.
func (k Kind) Recorded() bool { return kindTable[k].recorded == has }
