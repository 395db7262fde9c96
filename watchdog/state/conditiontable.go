package state

import "hash/crc32"

// ID names a condition. Those that are offered as reasons keep their text: they label metrics,
// and stand in stored records.
type ID string

// Use is what a node may be wanted for; several may be asked for at once.
type Use uint8

// The uses that a condition can forbid.
const (
	Read   Use = 1 << iota // clients read from it
	Write                  // clients write to it
	Count                  // it is one of those that keep the service up
	Give                   // others are copied from it
	Rely                   // data elsewhere are removed, because it has them
	Lead                   // it becomes the primary
	Prefer                 // it becomes the primary though another replica could

	everything = Read | Write | Count | Give | Rely | Lead | Prefer
	unfed      = Count | Give | Rely          // all replicas lose their source at once, and one has to lead
	faulty     = Count | Give | Rely | Prefer // Standstill says whether it serves meanwhile
	unlooked   = Count | Give | Rely | Prefer
	beside     = Count | Give | Rely | Lead // its data are not the cluster's
)

// Trait is what conditions have in common, and what is asked of them in place of their names.
type Trait uint32

// The traits.
const (
	Passes     Trait = 1 << iota // it ends by itself
	OfThread                     // a fault of replication, which lasts until it is proven over
	OfData                       // found by comparing its data with the primary's
	OfMachine                    // told by its file systems, or by the manager of its server
	OfFiles                      // the operating system may have had a word in the error
	OfRows                       // the fault lies in single rows, which may be repaired
	Differs                      // a comparison has found rows that are not the primary's
	Diverged                     // its data are not its source's: where several have that, the cause is upstream
	NeedsCopy                    // a copy cures it, and mostly nothing milder
	OfLogin                      // the source refuses the account
	Unanswered                   // the server does not answer its sidecar
	Dead                         // as it is down
	Closes                       // the server is to be closed to writers
	refusal                      // a guard keeps the node from what would help
	restarts                     // its way is what the sidecar tries by itself
	explains                     // it is said in the place of the reason
	lacking                      // the node lacks something, and has nothing that its source has not
	late                         // both threads run, and are behind
	cutOff                       // at a receiver: it would run if its source were there
	between                      // the server is between two roles
	holds                        // no cure is tried against what is less grave
	shown                        // one look at the server tells it, without the past
	unsure                       // what it forbids is not known to be wrong, only not known to be right
	ofServer                     // it keeps even the primary from giving a copy

	seenAt   = OfThread | shown
	diverges = seenAt | Diverged | NeedsCopy
	ended    = Unanswered | Dead | shown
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
	cures []Rung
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
	byRestart   = []Rung{RungRestart}
	byRefetch   = []Rung{RungRestart, RungRefetch, RungRebuild}
	byFetching  = []Rung{RungRestart, RungRefetch}
	byCopy      = []Rung{RungRebuild}
	byCopyLast  = []Rung{RungRestart, RungRebuild}
	byFollowing = []Rung{RungFollow, RungRebuild}
)

// Words and ways that several have. A rebuild is named only where it is not refused in that very state.
const (
	disk           = "the file system of {path}[ ({object})]"
	isPrimary      = "this is the primary, which is never rebuilt"
	logsNeeded     = "the primary's binary logs that it needs"
	logsUnapplied  = "the primary's binary logs of what it has yet to apply"
	passes         = "passes by itself"
	startsAgain    = "`START REPLICA[ {channel}]` lets it go on"
	startsServer   = "start mysqld; where it does not come up, `resilver rebuild`"
	mendAccount    = "mend the replication account at the source"
	copies         = "`resilver rebuild` copies it anew"
	byHand         = copies + "; or mend the data by hand, then `START REPLICA[ {channel}]`"
	refetched      = "where the source still has all that is in the relay logs, `STOP REPLICA[ {channel}]; <RESET REPLICA|CHANGE MASTER[ {channel}] TO MASTER_USE_GTID=slave_pos>; START REPLICA[ {channel}]` fetches them anew"
	rejoins        = "`resilver rejoin` there has it follow {node}, and keeps what only it has in an archive"
	archives       = "replay them at the primary; or `resilver rejoin` there, which saves them in an archive and undoes them there (docs/errant.md)"
	closes         = "`SET GLOBAL <super_|>read_only=ON` closes it; with `policy.former_primary: close` its sidecar does"
	scanWay        = "[{way}; ]`resilver scan --status` there says more"
	makesRoom      = "remove what is not needed there, or make the file system larger: mysqld goes on by itself within a minute; where it is down, start it"
	guardsWay      = "{way}[ (and {n} more, see `resilver plan` there)]"
	noSourceWay    = "`resilver rejoin` makes it a replica of the primary; a new primary `SET GLOBAL read_only=OFF`; an empty server `resilver rebuild --provision`"
	fencedWay      = "restore the network or start the unreachable sidecars, and resilver makes it writable again or rejoins it as a replica; only if the quorum is lost for good and no other node was promoted, `resilver open --no-majority` there"
	unsupportedWay = "what it says names the way: an upgrade, or another setting"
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
func is(id, reason ID, class Class, health Health, forbids Use, cures []Rung, traits Trait, words, way string) ID {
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
	Hearsay     = is("hearsay", unsaid, noClass, byClass, Give|Rely, nil, unsure, "it was not asked itself", "")
	Delayed     = is("delayed", unsaid, noClass, byClass, Give|Prefer, nil, shown, "it is behind on purpose (delayed)", "")
	Filtered    = is("filtered", unsaid, noClass, byClass, Give|Rely|Prefer, nil, shown, "it has replication filters, so its data are not whole (filtered)", "")
	Standstill  = is("standstill", unsaid, noClass, byClass, Read|Count|Give|Rely|Lead, nil, shown, "replication does not run", "")
	Drilling    = is("drilling", unsaid, noClass, byClass, Give, nil, Passes, "it is being drilled", "")
	Heir        = is("heir", unsaid, noClass, byClass, beside, nil, between|Passes, "a statement has opened it, and the group does not hold it for the primary yet", passes)
	Rival       = is("rival", unsaid, noClass, byClass, beside, nil, between, "it accepts writes and follows nobody, but the primary is {node}", "`SET GLOBAL read_only=ON` there[, or `resilver accept --role-only {object}` if it is to be the primary]")
	JustBack    = is("just-back", unsaid, noClass, byClass, Write, nil, unsure, "mysqld has just come back, and a statement has opened {node}, which may be the primary now", "")
	Unconfirmed = is("unconfirmed", unsaid, noClass, byClass, Write, nil, unsure|Passes, "mysqld was started, and no majority of the sidecars has said since that it is still the primary", "")
	ReadOnly    = is("read-only", unsaid, noClass, byClass, Write, nil, 0, "the primary, but read-only", "`resilver open` there")
	Removed     = is("removed", unsaid, noClass, byClass, Write, nil, 0, "this node was removed from the cluster", "")

	// What is left to do for its role.
	OnRoleRan    = is("on-role-ran", unsaid, noClass, byClass, 0, nil, 0, "the program of node.on_role has run for the role {object}", "")
	OnRoleFailed = is("on-role-failed", same, noClass, byClass, 0, nil, lacking, "the program of node.on_role has failed for the role {object}", "mend what it says: it is run again by itself")
	InHand       = is("in-hand", unsaid, noClass, byClass, Write, nil, Passes, "its sidecar is closing or opening it", "")
	Switching    = is("switching", unsaid, noClass, byClass, 0, nil, explains|Passes, "the primary is being switched[ from {source} to {node}]", "[it is tried again; where that does not help, do the rest by hand, and end it by `resilver accept --role-only {object}`]")
	Unopened     = is("unopened", unsaid, noClass, byClass, 0, nil, explains|Passes, "it was started closed, and is opened once a majority of the sidecars has confirmed that it is the primary", "start the sidecars that are silent; where no majority will come, `resilver open --no-majority` there")
	KeptClosed   = is("kept-closed", unsaid, noClass, byClass, 0, nil, explains, "it is not opened while {node} accepts writes and follows nobody", "`resilver accept --role-only {node}` if the data there count; else close that server")

	// Of failovers.
	NoCandidate   = is("no-candidate", unsaid, noClass, byClass, Lead, nil, 0, "it is not to become the primary (node.candidate)", "")
	Unleased      = is("unleased", same, noClass, byClass, 0, nil, lacking, "it would not be failed over, though policy.failover is auto: {object}", "{way}")
	Fenced        = is("fenced", unsaid, noClass, byClass, Write, nil, explains|Passes, "it is fenced: resilver keeps it read-only because no quorum of sidecars has renewed its lease, and another node may be the primary by now", fencedWay)
	FailingOver   = is("failing-over", unsaid, noClass, byClass, 0, nil, explains|Passes, "the primary[ {source}] is dead, and is being failed over[ to {node}]", "[it is tried again; where that does not help, do the rest by hand, and end it by `resilver accept --role-only {object}`]")
	NotFailedOver = is("not-failed-over", unsaid, noClass, byClass, 0, nil, explains, "the primary[ {source}] is dead, and is not failed over: {object}", "{way}")

	// The new primary takes writes all the same.
	EventsStopped = is("events-stopped", same, noClass, byClass, 0, nil, lacking, "scheduled events do not run, because resilver could not start the event scheduler after a failover", "as root, run `SET GLOBAL event_scheduler=ON` on {node}, and set it in its option file")

	// Clients can write to a replica. What they have written is a condition of its own.
	WritableReplica = is("writable-replica", same, noClass, HealthBroken, 0, nil, lacking, "it is a replica, but it is writable; the primary is {node}", "`SET GLOBAL <super_|>read_only=ON` there; if you are promoting it, `resilver switch` does that safely")

	// The primary keeps its role and its clients: no other node could take the writes.
	SemiSyncWait = is("semi-sync-wait", same, noClass, HealthBroken, 0, nil, lacking, "commits are waiting for a semi-sync acknowledgement[ ({object})]", "get a replica to acknowledge again; the first line of `resilver status` says how")

	// Of a restarted primary that stays read-only.
	CrashCheck    = is("crash-check", unsaid, noClass, byClass, Write, nil, explains|Passes, "mysqld was restarted and may have lost transactions[: {object}]", "[{way}]")
	PrimaryBehind = is("primary-behind", unsaid, noClass, byClass, Write, nil, explains, "mysqld was restarted and lacks transactions that were replicated[ to {object}]", "{way}")

	// Both threads run, or there is none to run.
	OtherSource  = is("other-source", same, noClass, byClass, Rely|Lead, nil, between, "it replicates from {source}, but the primary is {node}", rejoins)
	Behind       = is("lag", same, ClassLagging, byClass, Count, nil, late|Passes|lacking, "{lag} behind[, allowed are {limit}][; its source {source} is {span} behind itself]", "")
	SourceStands = is("source-stands", "lag", ClassLagging, byClass, Count, nil, late|Passes|lacking, "{lag} behind[, allowed are {limit}]; its source {source} does not replicate, or is not heard", "")
	NoProgress   = is("no-progress", same, ClassLagging, byClass, Count|Rely, nil, late|lacking, "{lag} behind[, allowed are {limit}]; it has applied nothing[ for {span}]: a long transaction, or a lock", "")
	SourceLeft   = is("source-left", same, noClass, byClass, 0, nil, 0, "the source {source} is left configured on this primary, which a restart makes replicate", "`RESET REPLICA[ {channel}] ALL` removes it")
	LeftClosed   = is("left-closed", same, noClass, HealthBroken, Count|Rely|Lead, nil, 0, "it replicates, but rebuild {object} failed and left it closed to clients", "`resilver rebuild`, or `SET GLOBAL offline_mode=OFF`")

	// A replica whose rows differ goes on serving, as others may be no better; one that lacks a table,
	// too, as it may only be altered before the primary. What it has beyond the primary's data keeps no
	// node from leading. What it lacks does so only while another replica has it: without a primary
	// there are no writes. A donor's own transactions are asked for when it is weighed.
	OwnTransactions = is("own-transactions", "errant", noClass, byClass, Rely, nil, OfData, "it has transactions of its own[, which the primary {node} lacks]", archives)
	RowsSurplus     = is("rows-surplus", same, noClass, byClass, Give, nil, OfData|Differs, "it has rows that the primary does not have", scanWay)
	RowsAlike       = is("rows-alike", same, noClass, byClass, Give|Rely, nil, OfData|Differs, "it has rows that are not the primary's, as other replicas do", scanWay)
	RowsUnproven    = is("rows-unproven", same, noClass, byClass, Give|Rely, nil, OfData|Passes, "it has tables that are still being compared with the primary's", "")
	RowsUnprovable  = is("rows-unprovable", "rows-unproven", noClass, byClass, Give|Rely, nil, OfData|Passes, "it has a table whose rows have differed, and that cannot be compared with the primary's", "it passes where the primary has renamed or dropped it; else drop it there, or name it in verify.exclude")
	RowsDiffer      = is("rows-differ", same, noClass, byClass, Give|Rely|Prefer, nil, OfData|Differs, "it has rows that are not the primary's", scanWay)
	ObjectsMissing  = is("objects-missing", same, noClass, HealthBroken, Count|Give|Rely|Prefer, nil, OfData|lacking, "it lacks tables, indexes or routines of the primary[ {node}]", "`resilver rebuild` brings it back; what holds no rows, as an index or a routine, can be made there with SET sql_log_bin = 0 (verify.primary_only, where that is on purpose)")
	Recovering      = is("recovering", same, ClassUnknown, byClass, Count|Rely, nil, unsure|Passes, "threads run again; it is not proven yet that the fault is over", passes)

	// After a crash that the durability settings may have made lose rows: see healing/recovery.
	CrashUnverified   = is("crash-unverified", same, noClass, byClass, Give|Rely|Prefer, nil, ofServer|Passes, "mysqld crashed[ with {object}] and may lack rows; its tables are being compared with another node's", "")
	CrashPossibleLoss = is("crash-possible-loss", same, noClass, byClass, 0, nil, 0, "POSSIBLE DATA LOSS: mysqld crashed[ with {object}] and may have lost writes that it acknowledged shortly before", "check the application's last writes, then run `resilver accept {node}` to clear this warning")

	// A thread stands still. What forbids a copy comes after what calls for one.
	ReceiverStopped    = is("receiver-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "receiver is stopped without an error", startsAgain)
	ApplierStopped     = is("applier-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "applier is stopped without an error", startsAgain)
	ThreadsStopped     = is("threads-stopped", same, ClassStopped, byClass, faulty, nil, seenAt, "both threads are stopped without an error", startsAgain)
	ApplierKilled      = is("applier-killed", same, ClassStopped, byClass, faulty, byRestart, seenAt|restarts, "its applier was killed", startsAgain)
	Connecting         = is("connecting", same, ClassTransient, byClass, unfed, nil, seenAt|cutOff|Passes, "receiver is connecting", "it goes on by itself once the source answers; where that is up, its error log says why it hangs up")
	SourceUnreachable  = is("source-unreachable", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Passes, "it does not reach its source", "it goes on by itself once the source answers")
	TooManyConnections = is("too-many-connections", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Passes, "its source has no connection left for it", "it goes on by itself once the source has room; raise max_connections there")
	Registration       = is("registration", same, ClassTransient, byClass, unfed, byRestart, seenAt|cutOff|Passes, "its source has not let it register", "it goes on by itself once the source answers")
	Interrupted        = is("interrupted", same, ClassTransient, byClass, faulty, byRestart, seenAt|cutOff|restarts, "replication was interrupted", startsAgain)
	Stalled            = is("stalled", same, ClassTransient, byClass, faulty, byFetching, OfThread, "both threads run, but nothing has come[ for {span}], though its source has more", "see what the source's error log says, and whether the network between both loses large packets")
	AccessDenied       = is("access-denied", same, ClassCredential, byClass, faulty, byRestart, seenAt|OfLogin, "its source refuses the replication account", mendAccount)
	AccountLocked      = is("account-locked", same, ClassCredential, byClass, faulty, byRestart, seenAt|OfLogin, "the replication account is locked", mendAccount+": ALTER USER … ACCOUNT UNLOCK")
	PasswordExpired    = is("password-expired", same, ClassCredential, byClass, faulty, byRestart, seenAt|OfLogin, "the password of the replication account has expired", mendAccount+": ALTER USER … IDENTIFIED BY …")
	Authentication     = is("authentication", same, ClassCredential, byClass, faulty, byRestart, seenAt|OfLogin, "it cannot prove its password to its source", "give replication TLS or GET_SOURCE_PUBLIC_KEY=1, or the account a plugin that this server has")
	TLS                = is("tls", same, ClassCredential, byClass, faulty, byRestart, seenAt|OfLogin, "TLS with its source fails", "mend certificates and SOURCE_SSL options of this replica")
	Unrecognised       = is("unrecognised", same, ClassUnknown, byClass, faulty, nil, seenAt|OfFiles, "replication stands, and the cause is not known here", "mend it, or `resilver rebuild`; `policy.errors` says what to do with that number from now on")
	Purged             = is("purged", same, ClassPurged, byClass, faulty, byCopy, seenAt|NeedsCopy|lacking, "its source has purged what it needs", copies)
	SourceDamaged      = is("source-damaged", same, ClassPurged, byClass, faulty, byCopy, seenAt|NeedsCopy, "its source cannot read the binary log that it needs", copies)
	RowMissing         = is("row-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|OfRows|lacking, "a row of its source is missing", byHand)
	DuplicateKey       = is("duplicate-key", same, ClassDivergent, byClass, faulty, byCopy, diverges|OfRows, "a row that its source has added is there already", byHand)
	ExtraRow           = is("extra-row", same, ClassDivergent, byClass, faulty, byCopy, diverges, "a row that its source does not have is in the way", byHand)
	TableMissing       = is("table-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|OfFiles|lacking, "a table of its source is missing", byHand)
	DatabaseMissing    = is("database-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges|lacking, "a database of its source is missing", byHand)
	ObjectExists       = is("object-exists", same, ClassDivergent, byClass, faulty, byCopy, diverges, "what its source has created is there already", byHand)
	ObjectMissing      = is("object-missing", same, ClassDivergent, byClass, faulty, byCopy, diverges, "what its source has changed or dropped is missing", byHand)
	SchemaMismatch     = is("schema-mismatch", same, ClassDivergent, byClass, faulty, byCopy, diverges, "a table is defined otherwise than at its source", byHand)
	AccountMismatch    = is("account-mismatch", same, ClassDivergent, byClass, faulty, byCopy, diverges, "accounts or rights are not those of its source", byHand)
	OtherOutcome       = is("other-outcome", same, ClassDivergent, byClass, faulty, byCopy, diverges, "a transaction has ended otherwise than at its source", byHand)
	LostEvents         = is("lost-events", same, ClassDivergent, byClass, faulty, byCopy, diverges, "its source has not logged all that it wrote", "all replicas stop at this event; run `FLUSH BINARY LOGS` on the primary, then `resilver rebuild --override not-systemic` on each replica")
	Errant             = is("errant", same, ClassErrant, byClass, faulty, byCopy, seenAt|NeedsCopy, "its applier stands behind a transaction of its own", archives)

	// Locks and damaged files of its own hide what else is wrong, and go first.
	LockWait          = is("lock-wait", same, ClassTransient, byClass, faulty, byRestart, seenAt, "its applier has given up waiting for a lock", "end the session that holds the lock, then `START REPLICA[ {channel}]`")
	PositionTable     = is("position-table", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|OfFiles, "its table of replication positions cannot be used", byHand)
	TablespaceMissing = is("tablespace-missing", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|OfFiles, "the file of a table is missing", copies)
	TableCorrupt      = is("table-corrupt", same, ClassDivergent, byClass, faulty, byCopyLast, diverges|OfFiles, "a table is damaged", byHand)
	RelayLog          = is("relay-log", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt|OfFiles, "its relay logs cannot be read", refetched)
	EventDamaged      = is("event-damaged", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt|OfFiles, "an event has arrived damaged", refetched)
	NotStarted        = is("not-started", same, ClassRelayLog, byClass, faulty, byRefetch, seenAt, "mysqld was started, and replication did not start with it", startsAgain+"; if that fails, and "+refetched)
	ServerLacks       = is("server-lacks", same, ClassConfiguration, byClass, faulty, nil, seenAt, "its server lacks something that its source uses", "give this server the version, engine, plugin or character set that the source has; then `START REPLICA[ {channel}]`")
	Configuration     = is("configuration", same, ClassConfiguration, byClass, faulty, nil, seenAt, "a setting keeps it from replicating", "mend the setting that it names, in the option file too, then `START REPLICA[ {channel}]`")
	Ahead             = is("ahead", same, ClassUnknown, byClass, faulty, nil, seenAt, "it has transactions that its source lacks", "`resilver rejoin` where this node has transactions of its own; else the source lost some: see docs/errant.md")
	Resource          = is("resource", same, ClassResource, byClass, faulty, byRestart, seenAt|OfFiles, "its server has run out of room or memory", "free some room")
	Ownership         = is("ownership", same, ClassConfiguration, byClass, faulty, byRestart, seenAt, "mysqld may not use its own files", "give the files back to mysqld's user: `chown -R mysql: {path}`, then `START REPLICA[ {channel}]`")

	// A crash explains the faults above, and decides whose data are replaced.
	CrashDamaged = is("crash-damaged", same, ClassDivergent, byClass, Read|beside|Prefer, byCopy, OfData|NeedsCopy, "mysqld crashed[ with {object}], and its data no longer match the primary's", copies)
	CrashDispute = is("crash-dispute", same, noClass, byClass, 0, nil, holds, "its data differ from those of the primary {node}, which crashed and may be the one that lost rows; nothing is repaired or rebuilt here", "to keep this node's data, run `resilver switch {object}` while it still replicates; to keep the primary's, run `resilver accept {node}`")

	// These say which cure that fault has.
	SetToWait    = is("set-to-wait", unsaid, noClass, byClass, 0, []Rung{RungWait}, shown, "policy.errors has error {errno} wait for an operator", "")
	SetToRestart = is("set-to-restart", unsaid, noClass, byClass, 0, byRestart, shown, "policy.errors has replication started again for error {errno}", "")
	SetToRefetch = is("set-to-refetch", unsaid, noClass, byClass, 0, []Rung{RungRefetch}, shown, "policy.errors has the relay logs fetched anew for error {errno}", "")
	SetToRebuild = is("set-to-rebuild", unsaid, noClass, byClass, 0, byCopy, shown, "policy.errors has it rebuilt for error {errno}", "")
	GoesOn       = is("goes-on", unsaid, noClass, byClass, 0, nil, shown|holds|Passes, "its thread goes on by itself", "")
	HeldByHand   = is("held-by-hand", unsaid, noClass, byClass, 0, nil, shown|holds, "an operator has stopped replication", "")

	// It is no replica of one source.
	NoSource     = is("no-source", same, ClassUnknown, byClass, everything, nil, shown, "it is read-only, and no source is configured", noSourceWay)
	Unattached   = is("unattached", "no-source", noClass, byClass, everything, nil, between, "it is read-only, and no source is configured", noSourceWay)
	ManySources  = is("many-sources", same, ClassUnknown, byClass, Count|Give|Rely|Prefer, nil, shown, "it has several replication channels[: {n}]", "keep one channel: RESET REPLICA ALL FOR CHANNEL removes another")
	GroupMember  = is("group-member", same, ClassUnknown, byClass, Count|Give|Rely|Prefer, nil, shown, "the server is a member of a replication group", "none of resilver's: such a member provisions itself")
	OtherFlavor  = is("other-flavor", "unsupported", ClassUnknown, byClass, Count|Give|Rely|Prefer, nil, shown, "flavour {object} is not known here", unsupportedWay)
	HalfRepaired = is("half-repaired", same, ClassDivergent, byClass, Read|beside, byCopy, OfData|Diverged|NeedsCopy, "it has rows that an older release has left half repaired", "`resilver rebuild`; or, where you have mended them yourself, `rm {path}`")

	// A change of the primary has left it behind.
	FormerPrimary  = is("former-primary", same, noClass, byClass, beside, byFollowing, between, "it was the primary before {node}, is closed to writers, and has no source", rejoins)
	Detached       = is("detached", "other-source", noClass, byClass, Rely|Lead, byFollowing, between, "it was taken off its source; the primary is {node}", rejoins)
	Orphaned       = is("orphaned", "other-source", noClass, byClass, Rely|Lead, byFollowing, between, "it replicates from {source}, which does not answer; the primary is {node}", rejoins)
	Forgotten      = is("forgotten", "other-source", noClass, byClass, Rely|Lead, byFollowing, between, "it replicates from {source}, which was the primary before and is no node any more; the primary is {node}", rejoins)
	BelowClosed    = is("below-closed", "other-source", noClass, byClass, Rely|Lead, byFollowing, between, "it replicates from {source}, which was the primary before and is closed; the primary is {node}", rejoins)
	AheadOfPrimary = is("ahead-of-primary", "ahead", noClass, byClass, Rely|Lead, byFollowing, between, "it has transactions that its source {source} lacks; the primary is {node}", rejoins)

	// Where leading would lose what no operator has given up yet, it has to wait for his word.
	OtherHistory = is("other-history", same, ClassDivergent, byClass, beside, byCopy, OfData|NeedsCopy, "it is of a history that an operator has given up", "")
	HistoryLost  = is("history-lost", same, ClassUnknown, byClass, beside, nil, OfData, "it is of another history than the primary, and nothing is rebuilt until an operator says which data count", "`resilver accept {node}` rebuilds the others from it; to keep another node's data, promote that node first and accept it")

	// Its server does not answer the sidecar. That says nothing of what clients find, unless it is down.
	NotObserved  = is("not-observed", same, ClassUnknown, byClass, unlooked, nil, Unanswered|shown|unsure, "mysqld cannot be looked at", "mend what it says; mysqld's error log may say more")
	Unsupported  = is("unsupported", same, ClassUnknown, byClass, unlooked, nil, Unanswered|shown|unsure, "its server is not supported", unsupportedWay)
	OwnAccount   = is("own-account", same, ClassUnknown, byClass, unlooked, nil, Unanswered|shown|unsure, "mysqld does not let the sidecar in[ at {path}]", "`resilver install` makes the account; or compare mysql.user and mysql.password_file with what `resilver grants` prints")
	ServerFull   = is("server-full", same, ClassUnknown, byClass, unlooked, nil, Unanswered|shown|unsure, "mysqld has no connection left for the sidecar", "end sessions, or `SET GLOBAL max_connections` to more: root (CONNECTION_ADMIN) gets in once more than others")
	NoAnswer     = is("no-answer", same, ClassUnknown, byClass, unlooked, nil, Unanswered|shown|unsure, "mysqld does not answer in time", "its error log and `SHOW PROCESSLIST` say what it waits for")
	ServerDown   = is("server-down", same, ClassUnreachable, byClass, everything, nil, ended, "mysqld does not answer[ at {path}]", startsServer+"; where it runs, correct mysql.socket")
	NotListening = is("not-listening", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld runs[ as process {n}] and does not answer", "wait where it is still starting, else correct mysql.socket")
	HeldDown     = is("held-down", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld is held down for a rebuild", "`resilver history` says how that has ended")
	ShutDown     = is("shut-down", "server-down", ClassUnreachable, byClass, everything, nil, ended, "mysqld is down[: {object}]", startsServer)

	// What the machine tells and the server cannot: see Surroundings.
	ServerDies   = is("server-dies", same, ClassUnreachable, byClass, everything, nil, ended|OfMachine, "mysqld ended by itself[ ({object})][, {n} times in a row]", "mend what its error log names, and start it; where it does not come up, `resilver rebuild`")
	OutOfMemory  = is("out-of-memory", same, ClassUnreachable, byClass, everything, nil, ended|OfMachine, "the kernel killed mysqld for want of memory", "give the machine or the unit more memory, or mysqld less (innodb_buffer_pool_size), and start it")
	StartRefused = is("start-refused", same, ClassUnreachable, byClass, everything, nil, ended|OfMachine, "mysqld is not let start", "it starts once what refuses it agrees: `resilver status` and the journal of its unit say more")
	DiskFull     = is("disk-full", same, ClassResource, byClass, Rely, nil, OfMachine, disk+" is full[: {free} free of {size}]", makesRoom)
	NoInodes     = is("no-inodes", "disk-full", ClassResource, byClass, Rely, nil, OfMachine, disk+" takes no further file: it has no inode left", makesRoom)
	DiskReadOnly = is("disk-read-only", same, ClassResource, byClass, Rely, nil, OfMachine, disk+" is read-only", "see in `dmesg` why, mend the disk, and mount it read-write; then start mysqld")
	DiskSilent   = is("disk-silent", same, ClassResource, byClass, Rely, nil, OfMachine, disk+" does not answer", "mend the disk, or the network to it: `dmesg` says more")
	CommitsWait  = is("commits-wait", unsaid, noClass, byClass, Rely, nil, 0, "its commits wait for a disk", "")
	DownForDisk  = is("down-for-disk", unsaid, ClassUnreachable, byClass, everything, nil, ended, "mysqld is down for a disk", "")
	NoData       = is("no-data", unsaid, noClass, byClass, everything, nil, explains, "it has no data yet", "`resilver status` there says what it waits for")
	WaitsToStart = is("waits-to-start", unsaid, noClass, byClass, everything, nil, explains, "it does not start its server yet[: {object}]", "")
	Starting     = is("starting", unsaid, noClass, byClass, everything, nil, explains, "this is its first start[: {object}]", "wait; where it lasts for minutes, its container's log says why")
	WipedFirst   = is("wiped", same, noClass, byClass, everything, nil, 0, "no data here[ since {at}][: wiped by {by}][ (rebuild {object})]", "")

	// Two servers accept writes: nothing may hide that.
	Returned  = is("returned", "former-primary", noClass, HealthBroken, Write|beside, nil, between|Closes, "it was the primary before {node}, and accepts writes since its start", closes)
	Overtaken = is("overtaken", "former-primary", noClass, HealthBroken, Write|beside, nil, between|Closes, "it accepts writes beside the primary, {node}", closes)

	// What clients are told first. A primary stays though it is crowded: no other node takes its writes.
	Crowded      = is("crowded", unsaid, noClass, byClass, Read, nil, shown, "no client gets in: it has as many connections as it may (max_connections)", "")
	CatchingUp   = is("catching-up", unsaid, noClass, HealthCatchingUp, Count, nil, Passes, "it catches up after a rebuild", "")
	Rebuilding   = is("rebuilding", unsaid, noClass, HealthRebuilding, Count|Give|Lead, nil, Passes, "it is being rebuilt: {object}, step {step}", "")
	Leaving      = is("leaving", unsaid, noClass, byClass, Read|Write, nil, Passes, "it is being exchanged for a new copy: {object}, step {step}", "")
	Offline      = is("offline", unsaid, noClass, byClass, everything, nil, shown|ofServer, "it is closed to clients (offline_mode)", "`SET GLOBAL offline_mode=OFF` there")
	LookOutdated = is("look-outdated", unsaid, noClass, byClass, everything, nil, unsure, "mysqld has not answered[ for {span}]", "")
	NotLookedAt  = is("not-looked-at", unsaid, noClass, HealthUnknown, everything, nil, unsure|Passes|ofServer, "mysqld was not looked at yet", "")
	NoReport     = is("no-report", same, ClassUnreachable, byClass, everything, nil, unsure|ofServer, "its sidecar is not heard: it was stopped, or the node is down or cut off", "start it, or mend the network")
)

// The outlook of a node: what becomes of it. Its way stands for that of the fault, and so does
// silence where it Passes: nobody has to do anything.
var (
	Undecided    = next("undecided", Passes, "what is done about it is being decided", "")
	RestartedAt  = next("restarted-at", Passes, restarting+" once its cause is gone[, from {at} on]", "")
	RefetchedAt  = next("refetched-at", Passes, refetching+" once its cause is gone[, from {at} on]", "")
	FollowsAt    = next("follows-at", Passes, "it follows {node} by itself[ from {at} on]", "")
	RebuiltAt    = next("rebuilt-at", Passes, "it is rebuilt[ at {at}], unless it recovers by itself", "")
	RebuiltSoon  = next("rebuilt-soon", Passes, "it is rebuilt in a moment", "")
	TriedAgain   = next("tried-again", Passes, "it is tried again[ at {at}]: the last rebuild was given up", "")
	NotCured     = next("not-cured", refusal, "not cured: {object}", guardsWay)
	NotFollowing = next("not-following", refusal, "it does not follow {node} yet: {object}", guardsWay)
	CopyWaits    = next("copy-waits", refusal, "its finished copy waits: {object}", guardsWay+"; `resilver cancel` there gives it up")
	NotRebuilt   = next("not-rebuilt", refusal, "not rebuilt: {object}", guardsWay)

	// What a plan says of a node that is in no condition.
	Follows = next("follows", 0, "both threads run", "")
	Leads   = next("leads", 0, "writable, and no source is configured", "")

	// Of a primary, present or former.
	NeverRebuilt    = next("never-rebuilt", 0, isPrimary, "")
	PrimaryAils     = next("primary-ails", 0, isPrimary, "mend it, or make another node the primary first")
	PrimaryClosed   = next("primary-closed", 0, isPrimary, "`resilver open` there, or make another node the primary")
	RepairAtPrimary = next("repair-at-primary", 0, "{node} was made the primary in the middle of an older release's repair, and may lack rows", "copy the rows that it lacks from a node that has them, with `SET SESSION sql_log_bin=0`, then `resilver accept {node}`")
	BeingClosed     = next("being-closed", 0, "it is being closed to writers", "")
	ClosingWaits    = next("closing-waits", 0, "it is being closed to writers; that has to wait", "")

	// No copy is let begin, whoever asks; or none by itself.
	DownAlone  = next("down-alone", 0, "it followed nobody", "start mysqld; where it does not come up, initialise an empty server there, then `resilver rebuild --provision`")
	MaybeAlive = next("maybe-alive", 0, "too little is known of its server to make it anew", "start mysqld; where it does not come up, mend what its error log names, then `resilver plan`")
	NotProven  = next("not-proven", 0, "not proven yet on {object}: a copy heals this node by itself only once a drill has passed on it", "`resilver drill --follow` there")
	ByWordOnly = next("by-word-only", 0, "by a copy only on an operator's word: not proven yet on {object}", "`resilver rebuild --follow` there")

	// The primary will not have what it lacks. A node that still receives has that in its relay logs.
	LogsGoing      = next("logs-going", 0, logsNeeded+" are purged from {at} on[, in {span}]: a whole copy is due then", "")
	LogsGone       = next("logs-gone", 0, logsNeeded+" are purged already: a whole copy is due", "")
	UnappliedGoing = next("unapplied-going", 0, logsUnapplied+" are purged from {at} on[, in {span}]: if it must receive that anew, a whole copy is due then", "")
	UnappliedGone  = next("unapplied-gone", 0, logsUnapplied+" are purged already: if it must receive that anew, a whole copy is due", "")
	Unlogged       = next("unlogged", 0, "{node} has transactions which its binary logs do not have, as after a dump with SET GTID_PURGED was restored there: only a copy brings that, and takes over all other data of {node} too", "")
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
func (id ID) isFault() bool { return id.row().class != noClass || id == NotLookedAt }

// Cures are what may end it without an operator, the mildest first.
func (id ID) Cures() []Rung { return id.row().cures }

// reason is what is offered for it, empty for nothing.
func (id ID) reason() ID {
	if r := id.row().reason; r != same {
		return r
	}
	return id
}
