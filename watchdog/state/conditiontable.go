package state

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
	words string // quote nobody; see Condition.Words for what stands in braces
	way   string // what ends it where no cure does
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
	stands         = "its replication does not run"
	silent         = "its mysqld does not answer"
	startsAgain    = "`START REPLICA` lets it go on"
	mendAccount    = "mend the replication account at the source"
	byHand         = "mend the data by hand, then `START REPLICA`"
	refetched      = "`STOP REPLICA; START REPLICA` fetches the relay logs anew, on MySQL with RESET REPLICA in between"
	noSourceWay    = "`resilver rejoin` makes it a replica of the primary; a new primary `SET GLOBAL read_only=OFF`; an empty server `resilver rebuild --provision`"
	unsupportedWay = "what it says names the way: an upgrade, or another setting"
)

// table has all conditions, the graver the later.
var table = []row{
	// What somebody wants so, or what goes with another condition.
	{Hearsay, unsaid, noClass, byClass, Give | Rely, nil, unsure, "it was not asked itself", ""},
	{Delayed, unsaid, noClass, byClass, Give | Prefer, nil, shown, "it is behind on purpose (delayed)", ""},
	{Filtered, unsaid, noClass, byClass, Give | Rely | Prefer, nil, shown, "it has replication filters, so its data are not whole (filtered)", ""},
	{Standstill, unsaid, noClass, byClass, Read | Count | Give | Rely | Lead, nil, shown, "replication does not run", ""},
	{Drilling, unsaid, noClass, byClass, Give, nil, Passes, "it is being drilled", ""},
	{Heir, unsaid, noClass, byClass, beside, nil, between | Passes, "a statement has opened it, and the group does not hold it for the primary yet", ""},
	{Rival, unsaid, noClass, byClass, beside, nil, between, "it accepts writes and follows nobody, but the primary is {node}", ""},
	{JustBack, unsaid, noClass, byClass, Write, nil, unsure, "mysqld has just come back, and a statement has opened {node}, which may be the primary now", ""},
	{Unconfirmed, unsaid, noClass, byClass, Write, nil, unsure | Passes, "mysqld was started, and no majority of the sidecars has said since that it is still the primary", ""},
	{ReadOnly, unsaid, noClass, byClass, Write, nil, 0, "the primary, but read-only", ""},
	{Removed, unsaid, noClass, byClass, Write, nil, 0, "this node was removed from the cluster", ""},
	// Both threads run, or there is none to run.
	{OtherSource, same, noClass, byClass, Rely | Lead, nil, between, "it replicates from {source}, but the primary is {node}", ""},
	{Behind, same, ClassLagging, byClass, Count, nil, late | Passes | lacking, "it is behind", ""},
	{NoProgress, same, ClassLagging, byClass, Count | Rely, nil, late | lacking, "it has applied nothing for a while", ""},
	{SourceLeft, same, noClass, byClass, 0, nil, 0, "the source {source} is left configured on this primary, which a restart makes replicate", ""},
	{LeftClosed, same, noClass, HealthBroken, Count | Rely | Lead, nil, 0, "it replicates, but rebuild {object} failed and left it closed to clients", "`resilver rebuild`, or turn offline_mode off"},
	// A replica whose rows differ goes on serving, as others may be no better; one that lacks a table,
	// too, as it may only be altered before the primary. What it has beyond the primary's data keeps no
	// node from leading. What it lacks does so only while another replica has it: without a primary
	// there are no writes. A donor's own transactions are asked for when it is weighed.
	{OwnTransactions, Errant, noClass, byClass, Rely, nil, OfData, "it has transactions of its own", ""},
	{RowsSurplus, same, noClass, byClass, Give, nil, OfData | Differs, "it has rows that the primary does not have", ""},
	{RowsAlike, same, noClass, byClass, Give | Rely, nil, OfData | Differs, "it has rows that are not the primary's, as other replicas do", ""},
	{RowsUnproven, same, noClass, byClass, Give | Rely, nil, OfData | Passes, "it has tables that are still being compared with the primary's", ""},
	{RowsDiffer, same, noClass, byClass, Give | Rely | Prefer, nil, OfData | Differs, "it has rows that are not the primary's", ""},
	{ObjectsMissing, same, noClass, HealthBroken, Count | Give | Rely | Prefer, nil, OfData | lacking, "it lacks tables, indexes or routines of the primary", ""},
	{Recovering, same, ClassUnknown, byClass, Count | Rely, nil, unsure | Passes, "threads run again; it is not proven yet that the fault is over", "passes by itself"},
	// A thread stands still. What forbids a copy comes after what calls for one.
	{ReceiverStopped, same, ClassStopped, byClass, faulty, nil, seenAt, stands, startsAgain},
	{ApplierStopped, same, ClassStopped, byClass, faulty, nil, seenAt, stands, startsAgain},
	{ThreadsStopped, same, ClassStopped, byClass, faulty, nil, seenAt, stands, startsAgain},
	{ApplierKilled, same, ClassStopped, byClass, faulty, byRestart, seenAt, stands, startsAgain},
	{Connecting, same, ClassTransient, byClass, unfed, nil, seenAt | cutOff | Passes, stands, "it goes on by itself once the source answers; where that is up, its error log says why it hangs up"},
	{SourceUnreachable, same, ClassTransient, byClass, unfed, byRestart, seenAt | cutOff | Passes, stands, "it goes on by itself once the source answers"},
	{TooManyConnections, same, ClassTransient, byClass, unfed, byRestart, seenAt | cutOff | Passes, stands, "it goes on by itself once the source has room; raise max_connections there"},
	{Registration, same, ClassTransient, byClass, unfed, byRestart, seenAt | cutOff | Passes, stands, "it goes on by itself once the source answers"},
	{Interrupted, same, ClassTransient, byClass, faulty, byRestart, seenAt | cutOff, stands, startsAgain},
	{Stalled, same, ClassTransient, byClass, faulty, byFetching, OfThread, stands, "see what the source's error log says, and whether the network between both loses large packets"},
	{AccessDenied, same, ClassCredential, byClass, faulty, byRestart, seenAt | OfLogin, stands, mendAccount},
	{AccountLocked, same, ClassCredential, byClass, faulty, byRestart, seenAt | OfLogin, stands, mendAccount + ": ALTER USER … ACCOUNT UNLOCK"},
	{PasswordExpired, same, ClassCredential, byClass, faulty, byRestart, seenAt | OfLogin, stands, mendAccount + ": its password has expired"},
	{Authentication, same, ClassCredential, byClass, faulty, byRestart, seenAt | OfLogin, stands, "give replication TLS or GET_SOURCE_PUBLIC_KEY=1, or the account a plugin that this server has"},
	{TLS, same, ClassCredential, byClass, faulty, byRestart, seenAt | OfLogin, stands, "mend certificates and SOURCE_SSL options of this replica"},
	{Unrecognised, same, ClassUnknown, byClass, faulty, nil, seenAt | OfFiles, stands, "mend it, or `resilver rebuild`; `policy.errors` says what to do with that number from now on"},
	{Purged, same, ClassPurged, byClass, faulty, byCopy, seenAt | NeedsCopy | lacking, stands, byHand},
	{SourceDamaged, same, ClassPurged, byClass, faulty, byCopy, seenAt | NeedsCopy, stands, byHand},
	{RowMissing, same, ClassDivergent, byClass, faulty, byCopy, diverges | OfRows | lacking, stands, byHand},
	{DuplicateKey, same, ClassDivergent, byClass, faulty, byCopy, diverges | OfRows, stands, byHand},
	{ExtraRow, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{TableMissing, same, ClassDivergent, byClass, faulty, byCopy, diverges | OfFiles | lacking, stands, byHand},
	{DatabaseMissing, same, ClassDivergent, byClass, faulty, byCopy, diverges | lacking, stands, byHand},
	{ObjectExists, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{ObjectMissing, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{SchemaMismatch, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{AccountMismatch, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{OtherOutcome, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{LostEvents, same, ClassDivergent, byClass, faulty, byCopy, diverges, stands, byHand},
	{Errant, same, ClassErrant, byClass, faulty, byCopy, seenAt | NeedsCopy, stands, byHand},
	// Locks and damaged files of its own hide what else is wrong, and go first.
	{LockWait, same, ClassTransient, byClass, faulty, byRestart, seenAt, stands, "end the session that holds the lock"},
	{PositionTable, same, ClassDivergent, byClass, faulty, byCopyLast, diverges | OfFiles, stands, byHand},
	{TablespaceMissing, same, ClassDivergent, byClass, faulty, byCopyLast, diverges | OfFiles, stands, byHand},
	{TableCorrupt, same, ClassDivergent, byClass, faulty, byCopyLast, diverges | OfFiles, stands, byHand},
	{RelayLog, same, ClassRelayLog, byClass, faulty, byRefetch, seenAt | OfFiles, stands, refetched},
	{EventDamaged, same, ClassRelayLog, byClass, faulty, byRefetch, seenAt | OfFiles, stands, refetched},
	{NotStarted, same, ClassRelayLog, byClass, faulty, byRefetch, seenAt, stands, startsAgain},
	{ServerLacks, same, ClassConfiguration, byClass, faulty, nil, seenAt, stands, "give this server the version, engine, plugin or character set that the source has; then `START REPLICA`"},
	{Configuration, same, ClassConfiguration, byClass, faulty, nil, seenAt, stands, "mend the setting that it names, in the option file too, then `START REPLICA`"},
	{Ahead, same, ClassUnknown, byClass, faulty, nil, seenAt, stands, "`resilver rejoin` where this node has transactions of its own; else the source lost some: see docs/errant.md"},
	{Resource, same, ClassResource, byClass, faulty, byRestart, seenAt | OfFiles, stands, "free some room"},
	{Ownership, same, ClassConfiguration, byClass, faulty, byRestart, seenAt, stands, "give the files back to mysqld's user: `chown -R mysql: DATADIR`"},
	// These say which cure that fault has.
	{SetToWait, unsaid, noClass, byClass, 0, []Rung{RungWait}, shown, "policy.errors has error {errno} wait for an operator", ""},
	{SetToRestart, unsaid, noClass, byClass, 0, byRestart, shown, "policy.errors has replication started again for error {errno}", ""},
	{SetToRefetch, unsaid, noClass, byClass, 0, []Rung{RungRefetch}, shown, "policy.errors has the relay logs fetched anew for error {errno}", ""},
	{SetToRebuild, unsaid, noClass, byClass, 0, byCopy, shown, "policy.errors has it rebuilt for error {errno}", ""},
	{GoesOn, unsaid, noClass, byClass, 0, nil, shown | holds | Passes, "its thread goes on by itself", ""},
	{HeldByHand, unsaid, noClass, byClass, 0, nil, shown | holds, "an operator has stopped replication", ""},
	// It is no replica of one source.
	{NoSource, same, ClassUnknown, byClass, everything, nil, shown, "it is read-only, and no source is configured", noSourceWay},
	{Unattached, NoSource, noClass, byClass, everything, nil, between, "it is read-only, and no source is configured", noSourceWay},
	{ManySources, same, ClassUnknown, byClass, Count | Give | Rely | Prefer, nil, shown, "it has several replication channels", "keep one channel: RESET REPLICA ALL FOR CHANNEL removes another"},
	{GroupMember, same, ClassUnknown, byClass, Count | Give | Rely | Prefer, nil, shown, "the server is a member of a replication group", "none of resilver's: such a member provisions itself"},
	{OtherFlavor, Unsupported, ClassUnknown, byClass, Count | Give | Rely | Prefer, nil, shown, "flavour {object} is not known here", unsupportedWay},
	{HalfRepaired, same, ClassDivergent, byClass, Read | beside, byCopy, OfData | Diverged | NeedsCopy, "it has rows that an older release has left half repaired", ""},
	// A change of the primary has left it behind.
	{FormerPrimary, same, noClass, byClass, beside, byFollowing, between, "it was the primary before {node}, is closed to writers, and has no source", ""},
	{Detached, OtherSource, noClass, byClass, Rely | Lead, byFollowing, between, "it was taken off its source; the primary is {node}", ""},
	{Orphaned, OtherSource, noClass, byClass, Rely | Lead, byFollowing, between, "it replicates from {source}, which does not answer; the primary is {node}", ""},
	{Forgotten, OtherSource, noClass, byClass, Rely | Lead, byFollowing, between, "it replicates from {source}, which was the primary before and is no node any more; the primary is {node}", ""},
	{BelowClosed, OtherSource, noClass, byClass, Rely | Lead, byFollowing, between, "it replicates from {source}, which was the primary before and is closed; the primary is {node}", ""},
	{AheadOfPrimary, Ahead, noClass, byClass, Rely | Lead, byFollowing, between, "it has transactions that its source {source} lacks; the primary is {node}", ""},
	// Where leading would lose what no operator has given up yet, it has to wait for his word.
	{OtherHistory, same, ClassDivergent, byClass, beside, byCopy, OfData | NeedsCopy, "it is of a history that an operator has given up", ""},
	{HistoryLost, same, ClassUnknown, byClass, beside, nil, OfData, "it is of another history than the primary, and an operator has to say which data count", ""},
	// Its server does not answer the sidecar. That says nothing of what clients find, unless it is down.
	{NotObserved, same, ClassUnknown, byClass, unlooked, nil, Unanswered | shown | unsure, silent, "mend what it says; mysqld's error log may say more"},
	{Unsupported, same, ClassUnknown, byClass, unlooked, nil, Unanswered | shown | unsure, silent, unsupportedWay},
	{OwnAccount, same, ClassUnknown, byClass, unlooked, nil, Unanswered | shown | unsure, silent, "`resilver install` makes the account; or compare mysql.user and mysql.password_file with what `resilver grants` prints"},
	{ServerFull, same, ClassUnknown, byClass, unlooked, nil, Unanswered | shown | unsure, silent, "end sessions, or `SET GLOBAL max_connections` to more: root (CONNECTION_ADMIN) gets in once more than others"},
	{NoAnswer, same, ClassUnknown, byClass, unlooked, nil, Unanswered | shown | unsure, silent, "its error log and `SHOW PROCESSLIST` say what it waits for"},
	{ServerDown, same, ClassUnreachable, byClass, everything, nil, ended, silent, "start mysqld; where it does not come up, `resilver rebuild`"},
	// What the machine tells and the server cannot: see Surroundings.
	{ServerDies, same, ClassUnreachable, byClass, everything, nil, ended | OfMachine, silent, "mend what its error log names, and start it; where it does not come up, `resilver rebuild`"},
	{OutOfMemory, same, ClassUnreachable, byClass, everything, nil, ended | OfMachine, silent, "give the machine or the unit more memory, or mysqld less (innodb_buffer_pool_size), and start it"},
	{StartRefused, same, ClassUnreachable, byClass, everything, nil, ended | OfMachine, silent, "it starts once what refuses it agrees: `resilver status` and the journal of its unit say more"},
	{DiskFull, same, ClassResource, byClass, Rely, nil, OfMachine, "a file system of its server is full", "remove what is not needed there, or make the file system larger: mysqld goes on by itself within a minute; where it is down, start it"},
	{DiskReadOnly, same, ClassResource, byClass, Rely, nil, OfMachine, "a file system of its server is read-only", "see in `dmesg` why, mend the disk, and mount it read-write; then start mysqld"},
	{DiskSilent, same, ClassResource, byClass, Rely, nil, OfMachine, "a file system of its server does not answer", "mend the disk, or the network to it: `dmesg` says more"},
	{CommitsWait, unsaid, noClass, byClass, Rely, nil, 0, "its commits wait for a disk", ""},
	{DownForDisk, unsaid, ClassUnreachable, byClass, everything, nil, ended, silent, ""},
	{NoData, unsaid, noClass, byClass, everything, nil, 0, "it has no data yet", "`resilver status` there says what it waits for"},
	{WipedFirst, same, noClass, byClass, everything, nil, 0, "it has no data", ""},
	// Two servers accept writes: nothing may hide that.
	{Returned, FormerPrimary, noClass, HealthBroken, Write | beside, nil, between | Closes, "it was the primary before {node}, and accepts writes since its start", ""},
	{Overtaken, FormerPrimary, noClass, HealthBroken, Write | beside, nil, between | Closes, "it accepts writes beside the primary, {node}", ""},
	// What clients are told first. A primary stays though it is crowded: no other node takes its writes.
	{Crowded, unsaid, noClass, byClass, Read, nil, shown, "no client gets in: it has as many connections as it may (max_connections)", ""},
	{CatchingUp, unsaid, noClass, HealthCatchingUp, Count, nil, Passes, "it catches up after a rebuild", ""},
	{Rebuilding, unsaid, noClass, HealthRebuilding, Count | Give | Lead, nil, Passes, "it is being rebuilt: {object}, step {step}", ""},
	{Leaving, unsaid, noClass, byClass, Read | Write, nil, Passes, "it is being exchanged for a new copy: {object}, step {step}", ""},
	{Offline, unsaid, noClass, byClass, everything, nil, shown | ofServer, "it is closed to clients (offline_mode)", ""},
	{LookOutdated, unsaid, noClass, byClass, everything, nil, unsure, "mysqld has not answered for {span}", ""},
	{NotLookedAt, unsaid, noClass, HealthUnknown, everything, nil, unsure | Passes | ofServer, "mysqld was not looked at yet", ""},
	{NoReport, same, ClassUnreachable, byClass, everything, nil, unsure | ofServer, "no fresh report", ""},
}

// gravities are the places of the conditions in table.
var gravities = func() map[ID]int {
	at := map[ID]int{}
	for i, r := range table {
		at[r.id] = i
	}
	return at
}()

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

// Way is what ends it where no cure does.
func (id ID) Way() string { return id.row().way }

// reason is what is offered for it, empty for nothing.
func (id ID) reason() ID {
	if r := id.row().reason; r != same {
		return r
	}
	return id
}
