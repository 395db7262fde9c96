package state

import "hash/crc32"

// ID identifies a condition. The values of ids that serve as reasons must not change: they are metric labels
// and are stored in records.
type ID string

// Use is a bit set of the things that a node can be used for.
type Use uint8

// The uses that a condition can forbid.
const (
	Read           Use = 1 << iota // serve reads
	Write                          // serve writes
	CountAsServing                 // count as one of the nodes that keep the service up
	Donate                         // be the donor of a clone
	HoldOnlyCopy                   // hold data that is about to be deleted from another node
	Promote                        // become the primary
	PromoteFirst                   // be promoted by resilver, or recommended to another tool while other replicas qualify

	allUses = Read | Write | CountAsServing | Donate | HoldOnlyCopy | Promote | PromoteFirst

	// All replicas lose their source together, so one of them must remain promotable.
	forbiddenWithoutSource = CountAsServing | Donate | HoldOnlyCopy
	// Whether a faulty replica still serves reads depends on [NotReplicating].
	forbiddenByFault    = CountAsServing | Donate | HoldOnlyCopy | PromoteFirst
	forbiddenUnobserved = CountAsServing | Donate | HoldOnlyCopy | PromoteFirst
	// The data of a node outside the replication topology is not the cluster's data.
	forbiddenOutsideTopology = CountAsServing | Donate | HoldOnlyCopy | Promote
)

// Trait is a bit set of properties that conditions share. Callers test traits instead of listing ids.
type Trait uint32

// The traits of conditions.
const (
	Temporary        Trait = 1 << iota // clears without an operator
	ThreadFault                        // a replication fault, which lasts until recovery is confirmed
	DataFault                          // found by comparing the node's data with the primary's
	HostFault                          // reported by a file system or the service manager
	FileFault                          // the error may come from the operating system
	RowFault                           // affects individual rows, which may be repairable
	ChecksumMismatch                   // a scan found rows that differ from the primary's
	Diverged                           // data differs from the source's; on several nodes, the cause is upstream
	Drifted                            // data has differed from the primary's since some unknown time, so its earlier clones may too
	NeedsCopy                          // a rebuild fixes it, and usually nothing less does
	LoginFault                         // the source rejects the replication account
	Unresponsive                       // mysqld does not answer its sidecar
	Dead                               // mysqld is down
	NeedsReadOnly                      // mysqld must be set read-only
	blockedByGuard                     // a safety check blocks the remedy
	autoRestarted                      // the hint only repeats what the sidecar does automatically
	replacesReason                     // displayed instead of the node's reason
	noExtraData                        // the node may lack data, but has none that its source lacks
	lagOnly                            // both threads run, but the replica lags
	sourceLost                         // the I/O thread would run if the source were reachable
	betweenRoles                       // the server is neither the primary nor a proper replica of it
	blocksRemedies                     // suppresses the remedies of less severe conditions
	observable                         // detectable from a single observation
	uncertain                          // its forbidden uses are not known to be safe, rather than known to be unsafe
	appliesToPrimary                   // prevents even the primary from being a donor

	threadTraits     = ThreadFault | observable
	divergenceTraits = threadTraits | Diverged | NeedsCopy
	downTraits       = Unresponsive | Dead | observable
)

// conditionSpec is a row of the condition table.
type conditionSpec struct {
	id ID

	// reason, class and health appear in status, metrics and records. A node takes each from the most severe of
	// its conditions that sets it.
	reason ID
	class  Class
	health Health

	forbids Use
	// remedies are the automatic recovery actions, least invasive first. The most severe condition with a class
	// or remedies decides. If it has no remedies, an operator must act.
	remedies []Remedy
	traits   Trait

	// message describes the condition and never quotes a server. [Condition.render] defines the template syntax.
	message string
	// hint tells the operator how to fix the condition. Text in backquotes must be runnable as it is.
	hint string
}

// Special values of conditionSpec fields. Rows omit the empty ones.
const (
	sameAsID        ID     = "=" // the reason is the id
	noReason        ID     = ""
	noClass         Class  = ""
	healthFromClass Health = ""
)

// register fills these variables during package initialisation.
var (
	conditionTable []conditionSpec // all rows, in source order
	severities     = map[ID]int{}  // index into conditionTable
	// tableChecksum is the CRC of all ids in order. Sidecars gossip it to learn whether they can render each
	// other's conditions.
	tableChecksum uint32
)

// register appends a condition's definition to conditionTable and returns its ID. Conditions rank by the order of these
// calls, which initialise package variables. Go keeps the source order only if no definition refers to the variable of
// another. So a definition must spell out another's ID as a string.
func register(spec conditionSpec) ID {
	severities[spec.id] = len(conditionTable)
	tableChecksum = crc32.Update(tableChecksum, crc32.IEEETable, []byte(spec.id))
	conditionTable = append(conditionTable, spec)
	return spec.id
}

// severity returns the condition's rank, which is its index in conditionTable. A higher rank is more severe. An ID from
// a newer release ranks above all others.
func (id ID) severity() int {
	if i, known := severities[id]; known {
		return i
	}
	return len(conditionTable)
}

// spec returns the condition's definition in conditionTable. It returns an empty definition for the empty ID, and
// unknownSpec for an ID that this release does not know.
func (id ID) spec() *conditionSpec {
	if i, known := severities[id]; known {
		return &conditionTable[i]
	}
	if id == "" {
		return &conditionSpec{}
	}
	return &unknownSpec
}

// unknownSpec stands in for a condition from a newer release. To be safe, it forbids everything.
var unknownSpec = conditionSpec{
	reason:  sameAsID,
	class:   ClassUnknown,
	forbids: allUses,
	traits:  uncertain | appliesToPrimary,
	message: "it is in a state that this release does not know",
}

// Is reports whether the condition has any of the traits in t.
func (id ID) Is(t Trait) bool { return id.spec().traits&t != 0 }

// isFault reports whether the condition counts as a fault: the node lags, or is not known to replicate. The faults are
// the conditions that have a class, and [NotProbedYet].
func (id ID) isFault() bool { return id.spec().class != noClass || id == NotProbedYet }

// Remedies returns the condition's automatic recovery actions, least invasive first.
func (id ID) Remedies() []Remedy { return id.spec().remedies }

// reason returns the name under which status and metrics show the condition, or "" if they do not show it. Several
// conditions can share one reason.
func (id ID) reason() ID {
	if r := id.spec().reason; r != sameAsID {
		return r
	}
	return id
}
