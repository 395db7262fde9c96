package state

import "hash/crc32"

// ID names a condition. Those that are offered as reasons keep their text: they label metrics,
// and stand in stored records.
type ID string

// Use is what a node may be wanted for; several may be asked for at once.
type Use uint8

// The uses that a condition can forbid.
const (
	Read           Use = 1 << iota // clients read from it
	Write                          // clients write to it
	CountAsServing                 // it is one of those that keep the service up
	Donate                         // others are copied from it
	HoldOnlyCopy                   // data elsewhere are removed, because it has them
	Promote                        // it becomes the primary
	PromoteFirst                   // it becomes the primary though another replica could

	everything = Read | Write | CountAsServing | Donate | HoldOnlyCopy | Promote | PromoteFirst
	unfed      = CountAsServing | Donate | HoldOnlyCopy                // all replicas lose their source at once, and one has to lead
	faulty     = CountAsServing | Donate | HoldOnlyCopy | PromoteFirst // Standstill says whether it serves meanwhile
	unlooked   = CountAsServing | Donate | HoldOnlyCopy | PromoteFirst
	beside     = CountAsServing | Donate | HoldOnlyCopy | Promote // its data are not the cluster's
)

// Trait is what conditions have in common, and what is asked of them in place of their names.
type Trait uint32

// The traits.
const (
	Temporary        Trait = 1 << iota // it ends by itself
	ThreadFault                        // a fault of replication, which lasts until it is proven over
	DataFault                          // found by comparing its data with the primary's
	HostFault                          // told by its file systems, or by the manager of its server
	FileFault                          // the operating system may have had a word in the error
	RowFault                           // the fault lies in single rows, which may be repaired
	ChecksumMismatch                   // a comparison has found rows that are not the primary's
	Diverged                           // its data are not its source's: where several have that, the cause is upstream
	NeedsCopy                          // a copy cures it, and mostly nothing milder
	LoginFault                         // the source refuses the account
	Unresponsive                       // the server does not answer its sidecar
	Dead                               // as it is down
	NeedsReadOnly                      // the server is to be closed to writers
	refusal                            // a guard keeps the node from what would help
	restarts                           // its way is what the sidecar tries by itself
	explains                           // it is said in the place of the reason
	lacking                            // the node lacks something, and has nothing that its source has not
	late                               // both threads run, and are behind
	cutOff                             // at a receiver: it would run if its source were there
	between                            // the server is between two roles
	holds                              // no cure is tried against what is less grave
	shown                              // one look at the server tells it, without the past
	unsure                             // what it forbids is not known to be wrong, only not known to be right
	ofServer                           // it keeps even the primary from giving a copy

	seenAt   = ThreadFault | shown
	diverges = seenAt | Diverged | NeedsCopy
	ended    = Unresponsive | Dead | shown
)

// row is what a condition comes to.
type row struct {
	id ID
	// Reason and class are what status, metrics and records offer: of all conditions of a node
	// the gravest that has one gives it. So it is with health.
	reason  ID
	class   Class
	health  Health
	forbids Use
	// cures may help, the mildest first. Of the conditions that have a class or cures the gravest
	// decides; where that has none, only an operator can help.
	cures []Remedy
	is    Trait
	// Words say what is so, and quote nobody. Way is what an operator does about it; between
	// backquotes stands what he can run as it is. See fill for what stands in brackets.
	words, way string
}

// What a row says where it has nothing of its own.
const (
	same    ID     = "=" // the reason is the id
	unsaid  ID     = ""
	noClass Class  = ""
	byClass Health = ""
)

// Cures that several conditions have. A restart of the threads costs nothing, so it comes first
// wherever the cause may have gone. Where single rows are at fault, the rebuild repairs these first.
var (
	byRestart   = []Remedy{RemedyRestart}
	byRefetch   = []Remedy{RemedyRestart, RemedyRefetch, RemedyRebuild}
	byFetching  = []Remedy{RemedyRestart, RemedyRefetch}
	byCopy      = []Remedy{RemedyRebuild}
	byCopyLast  = []Remedy{RemedyRestart, RemedyRebuild}
	byFollowing = []Remedy{RemedyRepoint, RemedyRebuild}
)

// Words and ways that several have. A rebuild is named only where it is not refused in that very state.
const (
	disk           = "the file system of {path}[ ({object})]"
	isPrimary      = "resilver never rebuilds the primary"
	logsNeeded     = "the binary logs that it still needs"
	logsUnapplied  = "the binary logs of the transactions that it has not applied yet"
	passes         = "no action is needed"
	startsAgain    = "run `START REPLICA[ {channel}]` on {self}"
	startsServer   = "start mysqld on {self}; if it does not start, run `resilver rebuild` on {self}"
	mendAccount    = "fix the replication account on the source"
	copies         = "run `resilver rebuild` on {self}"
	byHand         = copies + ", or correct its data manually and run `START REPLICA[ {channel}]`"
	refetched      = "if the source still has every transaction in the relay logs, run `STOP REPLICA[ {channel}]; <RESET REPLICA|CHANGE MASTER[ {channel}] TO MASTER_USE_GTID=slave_pos>; START REPLICA[ {channel}]` on {self} to fetch them again"
	rejoins        = "run `resilver rejoin` on {self} to archive any errant transactions and replicate from {node}"
	archives       = "replay them on the primary, or run `resilver rejoin` on {self} to archive them and roll them back (docs/errant.md)"
	closes         = "run `SET GLOBAL <super_|>read_only=ON` on {self}; `policy.former_primary: close` does this automatically"
	scanWay        = "[{way}; ]for details, run `resilver scan --status` on {self}"
	makesRoom      = "free space on {self} or enlarge the file system; mysqld resumes within a minute, or must be started if it is down"
	guardsWay      = "{way}[ (other failed checks: {n}; see `resilver plan` on {self})]"
	noSourceWay    = "on {self}, run `resilver rejoin` to make it a replica, `SET GLOBAL read_only=OFF` if it is the new primary, or `resilver rebuild --provision` if it is empty"
	fencedWay      = "restore the network or start the unreachable sidecars; resilver then makes {self} writable or rejoins it as a replica. Only if quorum is lost for good and no other node was promoted, run `resilver open --no-majority` on {self}; otherwise that causes a split brain"
	unsupportedWay = "upgrade mysqld on {self}, or change the setting that the error names"
)

// What is fills: all rows in the order of their lines, the place of each, and a checksum of their
// ids, by which sidecars know that they word the same conditions.
var (
	table     []row
	gravities = map[ID]int{}
	edition   uint32
)

// is enters a condition into the table. Go does that line by line, as long as no row names
// another by its variable.
func is(id, reason ID, class Class, health Health, forbids Use, cures []Remedy, traits Trait, words, way string) ID {
	gravities[id], edition = len(table), crc32.Update(edition, crc32.IEEETable, []byte(id))
	table = append(table, row{id, reason, class, health, forbids, cures, traits, words, way})
	return id
}

// next enters what becomes of a node: that is only said, and nothing goes by it.
func next(id ID, traits Trait, words, way string) ID {
	return is(id, unsaid, noClass, byClass, 0, nil, traits, words, way)
}

// The conditions that a node can be in, the graver the later. errortable.go says which error of a
// thread is which.
var (
	// What somebody wants so, or what goes with another condition.
	SecondHand         = is("hearsay", unsaid, noClass, byClass, Donate|HoldOnlyCopy, nil, unsure, "its status is second-hand, not from a direct query", "")
	Delayed            = is("delayed", unsaid, noClass, byClass, Donate|PromoteFirst, nil, shown, "it is a delayed replica (delayed)", "")
	Filtered           = is("filtered", unsaid, noClass, byClass, Donate|HoldOnlyCopy|PromoteFirst, nil, shown, "it has replication filters, so its data is incomplete (filtered)", "")
	NotReplicating     = is("standstill", unsaid, noClass, byClass, Read|CountAsServing|Donate|HoldOnlyCopy|Promote, nil, shown, "replication is not running", "")
	Drilling           = is("drilling", unsaid, noClass, byClass, Donate, nil, Temporary, "a drill (test rebuild) is running on it", "")
	ExternallyPromoted = is("heir", unsaid, noClass, byClass, beside, nil, between|Temporary, "it was promoted outside resilver and is not yet recorded as the primary", passes)
	SecondWriter       = is("rival", unsaid, noClass, byClass, beside, nil, between, "it is writable and has no source, but the primary is {node}", "run `SET GLOBAL read_only=ON` on {self}[, or `resilver accept --role-only {object}` if it should be the primary]")
	JustRestarted      = is("just-back", unsaid, noClass, byClass, Write, nil, unsure, "mysqld has just restarted, and {node} was made writable and may be the primary now", "")
	PrimaryUnconfirmed = is("unconfirmed", unsaid, noClass, byClass, Write, nil, unsure|Temporary, "mysqld has restarted, and no quorum has confirmed yet that it is still the primary", "")
	ReadOnly           = is("read-only", unsaid, noClass, byClass, Write, nil, 0, "the primary is read-only", "run `resilver open` on {self}")
	Removed            = is("removed", unsaid, noClass, byClass, Write, nil, 0, "it was removed from the cluster", "")

	// What is left to do for its role.
	OnRoleRan        = is("on-role-ran", unsaid, noClass, byClass, 0, nil, 0, "the node.on_role hook ran for role {object}", "")
	OnRoleFailed     = is("on-role-failed", same, noClass, byClass, 0, nil, lacking, "the node.on_role hook failed for role {object}", "fix the hook on {self}; resilver retries it automatically")
	ChangingReadOnly = is("in-hand", unsaid, noClass, byClass, Write, nil, Temporary, "its sidecar is changing read_only", "")
	SwitchingOver    = is("switching", unsaid, noClass, byClass, 0, nil, explains|Temporary, "a switchover[ from {source} to {node}] is in progress", "[resilver keeps retrying; if that fails, finish the promotion manually and run `resilver accept --role-only {object}` on any node]")
	AwaitingQuorum   = is("unopened", unsaid, noClass, byClass, 0, nil, explains|Temporary, "it started read-only and becomes writable once a quorum of sidecars confirms that it is the primary", "start the unreachable sidecars; if quorum cannot be restored, run `resilver open --no-majority` on {self}")
	KeptReadOnly     = is("kept-closed", unsaid, noClass, byClass, 0, nil, explains, "resilver keeps it read-only to prevent split brain, because {node} is writable and has no source", "if {node} has the right data, run `resilver accept --role-only {node}` on any node; otherwise set {node} read-only")

	// Of failovers.
	NotCandidate     = is("no-candidate", unsaid, noClass, byClass, Promote, nil, 0, "it is excluded from promotion (node.candidate)", "")
	FailoverInactive = is("unleased", same, noClass, byClass, 0, nil, lacking, "automatic failover is inactive although policy.failover is auto: {object}", "{way}")
	Fenced           = is("fenced", unsaid, noClass, byClass, Write, nil, explains|Temporary, "it is fenced: resilver keeps it read-only because no quorum of sidecars has renewed its lease, and another node may be the primary by now", fencedWay)
	FailingOver      = is("failing-over", unsaid, noClass, byClass, 0, nil, explains|Temporary, "the primary[ {source}] has failed, and a failover[ to {node}] is in progress", "[resilver keeps retrying; if that fails, finish the promotion manually and run `resilver accept --role-only {object}` on any node]")
	FailoverBlocked  = is("not-failed-over", unsaid, noClass, byClass, 0, nil, explains, "the primary[ {source}] has failed, and automatic failover is blocked: {object}", "{way}")

	// The new primary takes writes all the same.
	EventsStopped = is("events-stopped", same, noClass, byClass, 0, nil, lacking, "scheduled events do not run, because resilver could not start the event scheduler after a failover", "as root, run `SET GLOBAL event_scheduler=ON` on {node}, and set it in its option file")

	// Clients can write to a replica. What they have written is a condition of its own.
	WritableReplica = is("writable-replica", same, noClass, HealthBroken, 0, nil, lacking, "it is a replica, but it is writable; the primary is {node}", "run `SET GLOBAL <super_|>read_only=ON` on {self}; to promote it safely, use `resilver switch`")

	// The primary keeps its role and its clients: no other node could take the writes.
	SemiSyncWait = is("semi-sync-wait", same, noClass, HealthBroken, 0, nil, lacking, "commits are waiting for a semi-sync acknowledgement[ ({object})]", "get a replica to acknowledge again; the top of `resilver status` says how")

	// Of a restarted primary that stays read-only.
	CrashCheck    = is("crash-check", unsaid, noClass, byClass, Write, nil, explains|Temporary, "mysqld was restarted and may have lost transactions[: {object}]", "[{way}]")
	PrimaryBehind = is("primary-behind", unsaid, noClass, byClass, Write, nil, explains, "mysqld was restarted and lacks transactions that were replicated[ to {object}]", "{way}")

	// Both threads run, or there is none to run.
	OtherSource          = is("other-source", same, noClass, byClass, HoldOnlyCopy|Promote, nil, between, "it replicates from {source}, but the primary is {node}", rejoins)
	Lagging              = is("lag", same, ClassLagging, byClass, CountAsServing, nil, late|Temporary|lacking, "replication is {lag} behind[ (limit {limit})][; its source {source} is itself {span} behind]", "")
	SourceNotReplicating = is("source-stands", "lag", ClassLagging, byClass, CountAsServing, nil, late|Temporary|lacking, "replication is {lag} behind[ (limit {limit})]; its source {source} is unreachable or not replicating", "")
	NoProgress           = is("no-progress", same, ClassLagging, byClass, CountAsServing|HoldOnlyCopy, nil, late|lacking, "replication is {lag} behind[ (limit {limit})] and has applied nothing[ for {span}], because of a long transaction or a lock", "")
	LeftoverSource       = is("source-left", same, noClass, byClass, 0, nil, 0, "the primary still has {source} configured as its source, and would replicate from it after a restart", "run `RESET REPLICA[ {channel}] ALL` on {self}")
	LeftOffline          = is("left-closed", same, noClass, HealthBroken, CountAsServing|HoldOnlyCopy|Promote, nil, 0, "it replicates, but rebuild {object} failed and left offline_mode on", "run `resilver rebuild` or `SET GLOBAL offline_mode=OFF` on {self}")

	// A replica whose rows differ goes on serving, as others may be no better; one that lacks a table,
	// too, as it may only be altered before the primary. What it has beyond the primary's data keeps no
	// node from leading. What it lacks does so only while another replica has it: without a primary
	// there are no writes. A donor's own transactions are asked for when it is weighed.
	ErrantTransactions  = is("own-transactions", "errant", noClass, byClass, HoldOnlyCopy, nil, DataFault, "it has errant transactions[ that the primary {node} lacks]", archives)
	RowsExtra           = is("rows-surplus", same, noClass, byClass, Donate, nil, DataFault|ChecksumMismatch, "it has extra rows that the primary lacks", scanWay)
	RowsDifferOnSeveral = is("rows-alike", same, noClass, byClass, Donate|HoldOnlyCopy, nil, DataFault|ChecksumMismatch, "its rows differ from the primary's, and so do those of other replicas", scanWay)
	RowsUnverified      = is("rows-unproven", same, noClass, byClass, Donate|HoldOnlyCopy, nil, DataFault|Temporary, "its tables are still being compared with the primary's", "")
	RowsUnverifiable    = is("rows-unprovable", "rows-unproven", noClass, byClass, Donate|HoldOnlyCopy, nil, DataFault|Temporary, "a table that had differing rows can no longer be compared with the primary's", "unless the table was renamed or dropped on the primary, drop it on {self} or add it to verify.exclude")
	RowsDiffer          = is("rows-differ", same, noClass, byClass, Donate|HoldOnlyCopy|PromoteFirst, nil, DataFault|ChecksumMismatch, "its rows differ from the primary's", scanWay)
	ObjectsMissing      = is("objects-missing", same, noClass, HealthBroken, CountAsServing|Donate|HoldOnlyCopy|PromoteFirst, nil, DataFault|lacking, "it lacks tables, indexes or routines of the primary[ {node}]", "run `resilver rebuild` on {self}, or create a missing index or routine on {self} with sql_log_bin=0; list intended differences in verify.primary_only")
	Recovering          = is("recovering", same, ClassUnknown, byClass, CountAsServing|HoldOnlyCopy, nil, unsure|Temporary, "replication is running again, but the recovery is not confirmed yet", passes)

	// After a crash that the durability settings may have made lose rows: see healing/topology/recovery.
	CrashUnverified   = is("crash-unverified", same, noClass, byClass, Donate|HoldOnlyCopy|PromoteFirst, nil, ofServer|Temporary, "mysqld crashed[ with {object}] and may lack rows; its tables are being compared with another node's", "")
	CrashPossibleLoss = is("crash-possible-loss", same, noClass, byClass, 0, nil, 0, "POSSIBLE DATA LOSS: mysqld crashed[ with {object}] and may have lost writes that it acknowledged shortly before", "check the application's last writes, then run `resilver accept {node}` on any node to clear this warning")

	// A thread stands still. What forbids a copy comes after what calls for one.
	ReceiverStopped     = is("receiver-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "the replication I/O thread is stopped without an error", startsAgain)
	ApplierStopped      = is("applier-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "the replication SQL thread is stopped without an error", startsAgain)
	ThreadsStopped      = is("threads-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "both replication threads are stopped without an error", startsAgain)
	ApplierKilled       = is("applier-killed", same, ClassStopped, byClass, faulty, byRestart, seenAt|restarts, "the replication SQL thread was killed", startsAgain)
	Connecting          = is("connecting", same, ClassTransient, byClass, unfed, nil, seenAt|cutOff|Temporary, "the replication I/O thread is connecting", "replication resumes once the source responds; if the source is up, check its error log")
	SourceUnreachable   = is("source-unreachable", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Temporary, "it cannot reach its source", "replication resumes automatically once the source responds")
	TooManyConnections  = is("too-many-connections", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Temporary, "its source has too many connections", "raise max_connections on the source; replication then resumes automatically")
	Registration        = is("registration", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Temporary, "it could not register with its source", "replication resumes automatically once the source responds")
	Interrupted         = is("interrupted", same, ClassTransient, byClass, faulty, byRestart, seenAt|cutOff|restarts, "replication was interrupted", startsAgain)
	Stalled             = is("stalled", same, ClassTransient, byClass, faulty, byFetching, ThreadFault, "both replication threads are running, but it has received nothing[ for {span}] although its source is ahead", "check the source's error log, and whether the network to {self} drops large packets")
	AccessDenied        = is("access-denied", same, ClassCredential, byClass, faulty, byRestart, seenAt|LoginFault, "its source denies access to the replication account", mendAccount)
	AccountLocked       = is("account-locked", same, ClassCredential, byClass, faulty, byRestart, seenAt|LoginFault, "the replication account is locked", mendAccount+": ALTER USER … ACCOUNT UNLOCK")
	PasswordExpired     = is("password-expired", same, ClassCredential, byClass, faulty, byRestart, seenAt|LoginFault, "the password of the replication account has expired", mendAccount+": ALTER USER … IDENTIFIED BY …")
	Authentication      = is("authentication", same, ClassCredential, byClass, faulty, byRestart, seenAt|LoginFault, "it cannot authenticate to its source", "enable TLS or GET_SOURCE_PUBLIC_KEY=1 for replication on {self}, or give the account an authentication plugin that {self} has")
	TLS                 = is("tls", same, ClassCredential, byClass, faulty, byRestart, seenAt|LoginFault, "the TLS connection to its source fails", "check the certificates and SOURCE_SSL options on {self}")
	Unrecognised        = is("unrecognised", same, ClassUnknown, byClass, faulty, nil, seenAt|FileFault, "replication stopped with an error that resilver does not recognise", "fix the error manually, or run `resilver rebuild` on {self}; `policy.errors` can set an automatic action for this error number")
	Purged              = is("purged", same, ClassPurged, byClass, faulty, byCopy, seenAt|NeedsCopy|lacking, "its source has purged binary logs that it needs", copies)
	SourceBinlogCorrupt = is("source-damaged", same, ClassPurged, byClass, faulty, byCopy, seenAt|NeedsCopy, "its source cannot read the binary log that it needs", copies)
	RowMissing          = is("row-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|RowFault|lacking, "replication stopped at a missing row", byHand)
	DuplicateKey        = is("duplicate-key", same, ClassDivergent, byClass, faulty, byCopy, diverges|RowFault, "replication stopped at a duplicate key", byHand)
	ExtraRow            = is("extra-row", same, ClassDivergent, byClass, faulty, byCopy, diverges, "replication stopped at an extra row that the source lacks", byHand)
	TableMissing        = is("table-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|FileFault|lacking, "replication stopped at a missing table", byHand)
	DatabaseMissing     = is("database-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|lacking, "replication stopped at a missing database", byHand)
	ObjectExists        = is("object-exists", same, ClassDivergent, byClass, faulty, byCopy, diverges, "replication stopped because an object to create already exists", byHand)
	ObjectMissing       = is("object-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges, "replication stopped because an object to alter or drop is missing", byHand)
	SchemaMismatch      = is("schema-mismatch", same, ClassDivergent, byClass, faulty, byCopy, diverges, "a table definition differs from the source's", byHand)
	AccountMismatch     = is("account-mismatch", same, ClassDivergent, byClass, faulty, byCopy, diverges, "accounts or privileges differ from the source's", byHand)
	ResultMismatch      = is("other-outcome", same, ClassDivergent, byClass, faulty, byCopy, diverges, "a transaction had a different result than on the source", byHand)
	LostEvents          = is("lost-events", same, ClassDivergent, byClass, faulty, byCopy, diverges, "its source made changes that are missing from the binary log", "all replicas stop at this event; run `FLUSH BINARY LOGS` on the primary, then `resilver rebuild --override not-systemic` on each replica")
	StoppedByErrant     = is("errant", same, ClassErrant, byClass, faulty, byCopy, seenAt|NeedsCopy, "replication stopped because of errant transactions", archives)

	// Locks and damaged files of its own hide what else is wrong, and go first.
	LockWait          = is("lock-wait", same, ClassTransient, byClass, faulty, byRestart, seenAt, "the replication SQL thread gave up waiting for a lock", "on {self}, kill the session that holds the lock, then run `START REPLICA[ {channel}]`")
	PositionTable     = is("position-table", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|FileFault, "its replication position table is unusable", byHand)
	TablespaceMissing = is("tablespace-missing", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|FileFault, "a tablespace file is missing", copies)
	TableCorrupt      = is("table-corrupt", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|FileFault, "a table is corrupt", byHand)
	RelayLog          = is("relay-log", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt|FileFault, "its relay logs cannot be read", refetched)
	EventCorrupt      = is("event-damaged", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt|FileFault, "it received a corrupt binary log event", refetched)
	NotStarted        = is("not-started", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt, "replication did not start when mysqld started", startsAgain+"; if that fails, and "+refetched)
	FeatureMissing    = is("server-lacks", same, ClassConfiguration, byClass, faulty, nil, seenAt, "mysqld lacks a feature that its source uses", "install the source's version, storage engine, plugin or character set on {self}, then run `START REPLICA[ {channel}]`")
	Configuration     = is("configuration", same, ClassConfiguration, byClass, faulty, nil, seenAt, "a server setting prevents replication", "correct the setting that the error names, also in the option file, then run `START REPLICA[ {channel}]` on {self}")
	AheadOfSource     = is("ahead", same, ClassUnknown, byClass, faulty, nil, seenAt, "it has transactions that its source lacks", "if they are errant transactions, run `resilver rejoin` on {self}; if the source has lost them, see docs/errant.md")
	Resource          = is("resource", same, ClassResource, byClass, faulty, byRestart, seenAt|FileFault, "mysqld has run out of disk space or memory", "free disk space or memory on {self}")
	Ownership         = is("ownership", same, ClassConfiguration, byClass, faulty, byRestart, seenAt, "mysqld lacks permission to use its files", "on {self}, run `chown -R mysql: {path}`, then `START REPLICA[ {channel}]`")

	// A crash explains the faults above, and decides whose data are replaced.
	CrashDamaged = is("crash-damaged", same, ClassDivergent, byClass, Read|beside|PromoteFirst, byCopy, DataFault|NeedsCopy, "mysqld crashed[ with {object}], and its data no longer matches the primary's", copies)
	CrashDispute = is("crash-dispute", same, noClass, byClass, 0, nil, holds, "its data differs from that of the primary {node}, which crashed and may have lost rows; resilver will not repair or rebuild this replica", "to keep the data of {self}, run `resilver switch {object}` while it still replicates; to keep the primary's, run `resilver accept {node}` (both on any node)")

	// These say which cure that fault has.
	PolicyWait        = is("set-to-wait", unsaid, noClass, byClass, 0, []Remedy{RemedyWait}, shown, "policy.errors leaves error {errno} to an operator", "")
	PolicyRestart     = is("set-to-restart", unsaid, noClass, byClass, 0, byRestart, shown, "policy.errors restarts replication on error {errno}", "")
	PolicyRefetch     = is("set-to-refetch", unsaid, noClass, byClass, 0, []Remedy{RemedyRefetch}, shown, "policy.errors refetches the relay logs on error {errno}", "")
	PolicyRebuild     = is("set-to-rebuild", unsaid, noClass, byClass, 0, byCopy, shown, "policy.errors rebuilds the replica on error {errno}", "")
	ThreadRetrying    = is("goes-on", unsaid, noClass, byClass, 0, nil, shown|holds|Temporary, "the replication thread retries automatically", "")
	StoppedByOperator = is("held-by-hand", unsaid, noClass, byClass, 0, nil, shown|holds, "an operator has stopped replication", "")

	// It is no replica of one source.
	NoSource          = is("no-source", same, ClassUnknown, byClass, everything, nil, shown, "it is read-only, and no source is configured", noSourceWay)
	Unattached        = is("unattached", "no-source", noClass, byClass, everything, nil, between, "it is read-only, and no source is configured", noSourceWay)
	MultiSource       = is("many-sources", same, ClassUnknown, byClass, CountAsServing|Donate|HoldOnlyCopy|PromoteFirst, nil, shown, "it has several replication channels[: {n}]", "remove all but one channel on {self} with RESET REPLICA ALL FOR CHANNEL")
	GroupMember       = is("group-member", same, ClassUnknown, byClass, CountAsServing|Donate|HoldOnlyCopy|PromoteFirst, nil, shown, "mysqld is a member of a replication group", "use the group's own recovery; resilver does not support Group Replication or Galera")
	UnsupportedFlavor = is("other-flavor", "unsupported", ClassUnknown, byClass, CountAsServing|Donate|HoldOnlyCopy|PromoteFirst, nil, shown, "the server flavour {object} is not supported", unsupportedWay)
	RepairUnfinished  = is("half-repaired", same, ClassDivergent, byClass, Read|beside, byCopy, DataFault|Diverged|NeedsCopy, "an older release left a row repair unfinished", "run `resilver rebuild` on {self}; if you have corrected the rows manually, run `rm {path}` instead")

	// A change of the primary has left it behind.
	FormerPrimary  = is("former-primary", same, noClass, byClass, beside, byFollowing, between, "former primary (replaced by {node}), read-only and not replicating", rejoins)
	Detached       = is("detached", "other-source", noClass, byClass, HoldOnlyCopy|Promote, byFollowing, between, "it was detached from its source; the primary is {node}", rejoins)
	Orphaned       = is("orphaned", "other-source", noClass, byClass, HoldOnlyCopy|Promote, byFollowing, between, "its source {source} is unreachable; the primary is {node}", rejoins)
	SourceRemoved  = is("forgotten", "other-source", noClass, byClass, HoldOnlyCopy|Promote, byFollowing, between, "its source {source} is a former primary that has left the cluster; the primary is {node}", rejoins)
	SourceDemoted  = is("below-closed", "other-source", noClass, byClass, HoldOnlyCopy|Promote, byFollowing, between, "its source {source} is a read-only former primary; the primary is {node}", rejoins)
	AheadOfPrimary = is("ahead-of-primary", "ahead", noClass, byClass, HoldOnlyCopy|Promote, byFollowing, between, "it has transactions that its source {source} lacks; the primary is {node}", rejoins)

	// Where leading would lose what no operator has given up yet, it has to wait for his word.
	DiscardedHistory = is("other-history", same, ClassDivergent, byClass, beside, byCopy, DataFault|NeedsCopy, "it has a GTID history that an operator has discarded", "")
	HistoryLost      = is("history-lost", same, ClassUnknown, byClass, beside, nil, DataFault, "its GTID history has diverged from the primary's; resilver rebuilds nothing until you choose the source of truth", "run `resilver accept {node}` on any node to rebuild the others from {node}; to keep another node's data, promote that node first and accept it")

	// Its server does not answer the sidecar. That says nothing of what clients find, unless it is down.
	ProbeFailed        = is("not-observed", same, ClassUnknown, byClass, unlooked, nil, Unresponsive|shown|unsure, "the health check of mysqld failed", "fix the reported error; check mysqld's error log on {self}")
	Unsupported        = is("unsupported", same, ClassUnknown, byClass, unlooked, nil, Unresponsive|shown|unsure, "its mysqld is not supported", unsupportedWay)
	SidecarLoginFailed = is("own-account", same, ClassUnknown, byClass, unlooked, nil, Unresponsive|shown|unsure, "the sidecar cannot log in to mysqld[ at {path}]", "run `resilver install` on {self} to create the account, or compare mysql.user and mysql.password_file with the output of `resilver grants`")
	ServerFull         = is("server-full", same, ClassUnknown, byClass, unlooked, nil, Unresponsive|shown|unsure, "mysqld has no connection left for the sidecar", "on {self}, kill sessions or raise the limit with `SET GLOBAL max_connections`; one connection is reserved for root (CONNECTION_ADMIN)")
	ProbeTimedOut      = is("no-answer", same, ClassUnknown, byClass, unlooked, nil, Unresponsive|shown|unsure, "mysqld does not respond in time", "check the error log and `SHOW PROCESSLIST` on {self}")
	ServerDown         = is("server-down", same, ClassUnreachable, byClass, everything, nil, ended, "mysqld is not responding[ at {path}]", startsServer+"; if it is running, correct mysql.socket")
	NotListening       = is("not-listening", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld is running[ as process {n}] but not responding", "wait if it is still starting; otherwise correct mysql.socket on {self}")
	StoppedForRebuild  = is("held-down", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld is kept stopped for a rebuild", "run `resilver history` on {self} to see the rebuild's result")
	ShutDown           = is("shut-down", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld is down[: {object}]", startsServer)

	// What the machine tells and the server cannot: see Surroundings.
	ServerCrashed      = is("server-dies", same, ClassUnreachable, byClass, everything, nil, ended|HostFault, "mysqld exited unexpectedly[ ({object})][, {n} times in a row]", "check mysqld's error log on {self}, fix the cause and start it; if it does not start, run `resilver rebuild` on {self}")
	OutOfMemory        = is("out-of-memory", same, ClassUnreachable, byClass, everything, nil, ended|HostFault, "the kernel's out-of-memory killer killed mysqld", "on {self}, give the host or the unit more memory or lower innodb_buffer_pool_size, then start mysqld")
	StartRefused       = is("start-refused", same, ClassUnreachable, byClass, everything, nil, ended|HostFault, "a pre-start check prevents mysqld from starting", "for the reason, check `resilver status` and the journal of mysqld's unit on {self}")
	DiskFull           = is("disk-full", same, ClassResource, byClass, HoldOnlyCopy, nil, HostFault, disk+" is full[: {free} free of {size}]", makesRoom)
	NoInodes           = is("no-inodes", "disk-full", ClassResource, byClass, HoldOnlyCopy, nil, HostFault, disk+" has run out of inodes", makesRoom)
	DiskReadOnly       = is("disk-read-only", same, ClassResource, byClass, HoldOnlyCopy, nil, HostFault, disk+" is read-only", "on {self}, check `dmesg`, repair the disk, remount it read-write and start mysqld")
	DiskUnresponsive   = is("disk-silent", same, ClassResource, byClass, HoldOnlyCopy, nil, HostFault, disk+" is not responding", "check `dmesg` on {self}, and repair the disk or its network connection")
	CommitsWaitForDisk = is("commits-wait", unsaid, noClass, byClass, HoldOnlyCopy, nil, 0, "commits are waiting for the disk", "")
	DownForDisk        = is("down-for-disk", unsaid, ClassUnreachable, byClass, everything, nil, ended, "mysqld is down because of a disk problem", "")
	NoData             = is("no-data", unsaid, noClass, byClass, everything, nil, explains, "it has no data yet", "run `resilver status` on {self} to see what it is waiting for")
	WaitsToStart       = is("waits-to-start", unsaid, noClass, byClass, everything, nil, explains, "it is waiting to start mysqld[: {object}]", "")
	Starting           = is("starting", unsaid, noClass, byClass, everything, nil, explains, "it is starting for the first time[: {object}]", "wait; if this takes minutes, check the container log of {self}")
	WipedFirst         = is("wiped", same, noClass, byClass, everything, nil, 0, "it has no data[ since {at}][: wiped by {by}][ (rebuild {object})]", "")

	// Two servers accept writes: nothing may hide that.
	RestartedWritable  = is("returned", "former-primary", noClass, HealthBroken, Write|beside, nil, between|NeedsReadOnly, "former primary (replaced by {node}), writable since its restart: risk of split brain", closes)
	SupersededWritable = is("overtaken", "former-primary", noClass, HealthBroken, Write|beside, nil, between|NeedsReadOnly, "it is writable although the primary is {node}: risk of split brain", closes)

	// What clients are told first. A primary stays though it is crowded: no other node takes its writes.
	ConnectionsExhausted = is("crowded", unsaid, noClass, byClass, Read, nil, shown, "clients cannot connect: mysqld has too many connections (max_connections)", "")
	CatchingUp           = is("catching-up", unsaid, noClass, HealthCatchingUp, CountAsServing, nil, Temporary, "it is catching up after a rebuild", "")
	Rebuilding           = is("rebuilding", unsaid, noClass, HealthRebuilding, CountAsServing|Donate|Promote, nil, Temporary, "it is being rebuilt: {object}, step {step}", "")
	Swapping             = is("leaving", unsaid, noClass, byClass, Read|Write, nil, Temporary, "its datadir is being swapped: {object}, step {step}", "")
	Offline              = is("offline", unsaid, noClass, byClass, everything, nil, shown|ofServer, "it rejects client connections (offline_mode)", "run `SET GLOBAL offline_mode=OFF` on {self}")
	ObservationStale     = is("look-outdated", unsaid, noClass, byClass, everything, nil, unsure, "mysqld has not responded[ for {span}]", "")
	NotProbedYet         = is("not-looked-at", unsaid, noClass, HealthUnknown, everything, nil, unsure|Temporary|ofServer, "mysqld has not been checked yet", "")
	SidecarUnreachable   = is("no-report", same, ClassUnreachable, byClass, everything, nil, unsure|ofServer, "sidecar unreachable (service stopped, host down or network partition)", "start {self} or its resilver service, or restore the network")
)

// The outlook of a node: what becomes of it. Its way stands for that of the fault, and so does
// silence where it Passes: nobody has to do anything.
var (
	Undecided        = next("undecided", Temporary, "resilver is choosing a recovery action", "")
	RestartScheduled = next("restarted-at", Temporary, restarting+" once the cause is fixed[, not before {at}]", "")
	RefetchScheduled = next("refetched-at", Temporary, refetching+" once the cause is fixed[, not before {at}]", "")
	RepointScheduled = next("follows-at", Temporary, "resilver will repoint it to {node}[ at {at}] if the safety checks pass", "")
	RebuildScheduled = next("rebuilt-at", Temporary, "unless it recovers, resilver will repair or rebuild it[ at {at}]", "")
	RebuildImminent  = next("rebuilt-soon", Temporary, "resilver is about to repair or rebuild it", "")
	RetryScheduled   = next("tried-again", Temporary, "resilver will retry[ at {at}], because the last rebuild was aborted", "")
	RecoveryBlocked  = next("not-cured", refusal, "automatic recovery is blocked by safety check {object}", guardsWay)
	RejoinBlocked    = next("not-following", refusal, "rejoining {node} is blocked by safety check {object}", guardsWay)
	SwapBlocked      = next("copy-waits", refusal, "its clone is ready, but the swap is blocked by safety check {object}", guardsWay+"; to discard the clone, run `resilver cancel` on {self}")
	RebuildBlocked   = next("not-rebuilt", refusal, "the rebuild is blocked by safety check {object}", guardsWay)

	// What a plan says of a node that is in no condition.
	HealthyReplica = next("follows", 0, "both replication threads are running", "")
	HealthyPrimary = next("leads", 0, "writable, and no source is configured", "")

	// Of a primary, present or former.
	NeverRebuilt     = next("never-rebuilt", 0, isPrimary, "")
	PrimaryUnhealthy = next("primary-ails", 0, isPrimary, "fix mysqld on {self}, or promote another node first")
	PrimaryReadOnly  = next("primary-closed", 0, isPrimary, "run `resilver open` on {self}, or promote another node")
	RepairAtPrimary  = next("repair-at-primary", 0, "{node} was promoted during a row repair by an older release, and may lack rows", "copy the missing rows to {node} from a node that has them, with `SET SESSION sql_log_bin=0`, then run `resilver accept {node}`")
	SettingReadOnly  = next("being-closed", 0, "resilver is setting it read-only", "")
	ReadOnlyPending  = next("closing-waits", 0, "resilver is waiting to set it read-only", "")

	// No copy is let begin, whoever asks; or none by itself.
	DownWithoutSource = next("down-alone", 0, "it had no source", "start mysqld on {self}; if it does not start, initialise an empty datadir and run `resilver rebuild --provision` on {self}")
	MaybeAlive        = next("maybe-alive", 0, "resilver knows too little about its mysqld to rebuild it", "start mysqld on {self}; if it does not start, fix the cause in its error log, then run `resilver plan` on {self}")
	DrillRequired     = next("not-proven", 0, "rebuilds are untested on {object}, so automatic rebuilds are off until a drill (test rebuild) has passed", "run `resilver drill --follow` on {self}")
	ManualRebuildOnly = next("by-word-only", 0, "a full rebuild must be started manually, because rebuilds are untested on {object}", "run `resilver rebuild --follow` on {self}")

	// The primary will not have what it lacks. A node that still receives has that in its relay logs.
	BinlogsExpiring   = next("logs-going", 0, logsNeeded+" expire on the primary at {at}[, in {span}]; after that it needs a full rebuild", "")
	BinlogsPurged     = next("logs-gone", 0, logsNeeded+" have been purged on the primary, so it needs a full rebuild", "")
	UnappliedExpiring = next("unapplied-going", 0, logsUnapplied+" expire on the primary at {at}[, in {span}]; after that, losing its relay logs means a full rebuild", "")
	UnappliedPurged   = next("unapplied-gone", 0, logsUnapplied+" have been purged on the primary, so losing its relay logs means a full rebuild", "")
	Unlogged          = next("unlogged", 0, "{node} has transactions that are not in its binary logs, for example from a dump restored with SET GTID_PURGED; only a full rebuild transfers them, and it replaces all data with that of {node}", "")
)

// gravity is the place of a condition in table. One that only a later release knows is the gravest.
func (id ID) gravity() int {
	if i, known := gravities[id]; known {
		return i
	}
	return len(table)
}

// row is what a condition comes to; one that only a later release knows forbids everything.
func (id ID) row() *row {
	if i, known := gravities[id]; known {
		return &table[i]
	} else if id == "" {
		return &row{}
	}
	return &laterRow
}

var laterRow = row{reason: same, class: ClassUnknown, forbids: everything, is: unsure | ofServer, words: "it is in a state that this release does not know"}

// Is says that the condition has one of these traits.
func (id ID) Is(t Trait) bool { return id.row().is&t != 0 }

// isFault says that it keeps a node from replicating, or from doing so in time, as far as is known.
func (id ID) isFault() bool { return id.row().class != noClass || id == NotProbedYet }

// Remedies are what may end it without an operator, the mildest first.
func (id ID) Remedies() []Remedy { return id.row().cures }

// reason is what is offered for it, empty for nothing.
func (id ID) reason() ID {
	if r := id.row().reason; r != same {
		return r
	}
	return id
}
