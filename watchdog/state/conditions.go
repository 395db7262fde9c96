package state

// ID names a condition. What each comes to is in the table of conditiontable.go. Those that
// were offered as reasons keep their text: they label metrics, and stand in stored records.
type ID string

// A replication thread stands at an error; errortable.go says which number is which.
const (
	RowMissing        ID = "row-missing"
	DuplicateKey      ID = "duplicate-key"
	ExtraRow          ID = "extra-row"
	TableMissing      ID = "table-missing"
	DatabaseMissing   ID = "database-missing"
	ObjectExists      ID = "object-exists"
	ObjectMissing     ID = "object-missing"
	SchemaMismatch    ID = "schema-mismatch"
	AccountMismatch   ID = "account-mismatch"
	OtherOutcome      ID = "other-outcome"
	LostEvents        ID = "lost-events"
	PositionTable     ID = "position-table"
	TablespaceMissing ID = "tablespace-missing"
	TableCorrupt      ID = "table-corrupt"
	Errant            ID = "errant" // the applier stands behind a transaction of this server's own (MariaDB)
	Ahead             ID = "ahead"  // the source lacks what this node has, and may have lost it

	Purged        ID = "purged"
	SourceDamaged ID = "source-damaged"

	AccessDenied    ID = "access-denied"
	AccountLocked   ID = "account-locked"
	PasswordExpired ID = "password-expired"
	Authentication  ID = "authentication"
	TLS             ID = "tls"

	SourceUnreachable  ID = "source-unreachable"
	TooManyConnections ID = "too-many-connections"
	Registration       ID = "registration"
	LockWait           ID = "lock-wait"
	Interrupted        ID = "interrupted"
	ApplierKilled      ID = "applier-killed"

	RelayLog      ID = "relay-log"
	EventDamaged  ID = "event-damaged"
	Resource      ID = "resource"
	Ownership     ID = "ownership"
	Configuration ID = "configuration"
	ServerLacks   ID = "server-lacks"
	Unrecognised  ID = "unrecognised"
)

// Replication does not get on, though no thread has an error.
const (
	Connecting      ID = "connecting"
	ThreadsStopped  ID = "threads-stopped"
	ReceiverStopped ID = "receiver-stopped"
	ApplierStopped  ID = "applier-stopped"
	NotStarted      ID = "not-started"
	Stalled         ID = "stalled"    // both threads run, and nothing comes though the source has more
	Recovering      ID = "recovering" // threads run again, but not long enough to trust
	Behind          ID = "lag"
	NoProgress      ID = "no-progress"
	CatchingUp      ID = "catching-up" // after a rebuild
)

// What comes with the fault of a thread.
const (
	Standstill   ID = "standstill"   // it is not only the source that is away
	GoesOn       ID = "goes-on"      // the thread tries again by itself
	HeldByHand   ID = "held-by-hand" // an operator has stopped a thread, so that none is started
	SetToWait    ID = "set-to-wait"  // by policy.errors, as the next three
	SetToRestart ID = "set-to-restart"
	SetToRefetch ID = "set-to-refetch"
	SetToRebuild ID = "set-to-rebuild"
)

// How a server is set up, or used.
const (
	NoSource    ID = "no-source" // a read-only server without a source
	ManySources ID = "many-sources"
	GroupMember ID = "group-member"
	OtherFlavor ID = "other-flavor" // it answers, and is neither MySQL nor MariaDB
	Filtered    ID = "filtered"
	Delayed     ID = "delayed"
	Offline     ID = "offline"     // offline_mode
	ReadOnly    ID = "read-only"   // of the primary
	Crowded     ID = "crowded"     // it has as many connections as it may
	LeftClosed  ID = "left-closed" // a rebuild that failed left it closed to clients
	SourceLeft  ID = "source-left" // of the primary: it was a replica, and its source is still configured
)

// A server does not answer its sidecar.
const (
	NotLookedAt  ID = "not-looked-at"
	NoAnswer     ID = "no-answer"     // a statement hung
	LookOutdated ID = "look-outdated" // and none has ended for too long
	OwnAccount   ID = "own-account"   // the sidecar's own account was refused
	ServerFull   ID = "server-full"   // it has as many connections as it may
	NotObserved  ID = "not-observed"
	Unsupported  ID = "unsupported"
	ServerDown   ID = "server-down"
	ServerDies   ID = "server-dies"   // by itself, or at each start
	StartRefused ID = "start-refused" // the start guard, or a condition of its unit
	OutOfMemory  ID = "out-of-memory" // the kernel killed it
	NoData       ID = "no-data"       // it has none yet: see FirstStartOf
	WipedFirst   ID = "wiped"         // an operator had its data removed before there was a copy
)

// A file system of the server's is why it hangs, is down, or a thread stands still.
const (
	DiskFull     ID = "disk-full" // or out of inodes
	DiskReadOnly ID = "disk-read-only"
	DiskSilent   ID = "disk-silent"  // it does not answer
	CommitsWait  ID = "commits-wait" // for that disk, of a server that has no thread which would show it
	DownForDisk  ID = "down-for-disk"
)

// What was found in a node's data, though it may replicate without an error.
const (
	OwnTransactions ID = "own-transactions"
	RowsSurplus     ID = "rows-surplus"  // rows that only this replica has, and no other difference
	RowsAlike       ID = "rows-alike"    // rows that other replicas have otherwise than the primary, too
	RowsUnproven    ID = "rows-unproven" // their tables are still being compared
	RowsDiffer      ID = "rows-differ"   // rows are missing, or are other ones
	ObjectsMissing  ID = "objects-missing"
	HalfRepaired    ID = "half-repaired" // an older release has left rows out
	OtherHistory    ID = "other-history" // an operator has said that these data do not count
	HistoryLost     ID = "history-lost"  // the primary lacks what it once had, and an operator must say which data count
)

// A server between two roles: neither the primary that the group has on record, nor a replica
// that gets what that one writes. between.go finds them.
const (
	Heir           ID = "heir"             // a statement has opened it in the primary's place
	Rival          ID = "rival"            // it accepts writes beside the primary, and follows nobody
	Returned       ID = "returned"         // it was the primary, and accepts writes as it is started
	Overtaken      ID = "overtaken"        // it has accepted writes since before another took its place
	FormerPrimary  ID = "former-primary"   // it was the primary, accepts no writes and has no source
	Detached       ID = "detached"         // a failover tool has taken it off its source
	Orphaned       ID = "orphaned"         // its source does not answer
	Forgotten      ID = "forgotten"        // its source was the primary, and is no node any more
	BelowClosed    ID = "below-closed"     // its source was the primary, and is closed
	AheadOfPrimary ID = "ahead-of-primary" // it has transactions that the primary lacks, and gets none
	OtherSource    ID = "other-source"     // it replicates, from another server that accepts writes
	Unattached     ID = "unattached"       // it accepts no writes, has no source, and never was the primary
)

// The record names this node, and may be out of date.
const (
	Removed     ID = "removed"     // from the cluster
	Unconfirmed ID = "unconfirmed" // since mysqld was started
	JustBack    ID = "just-back"   // and another server was opened meanwhile
)

// What a node's sidecar is busy with.
const (
	Drilling   ID = "drilling"
	Rebuilding ID = "rebuilding"
	Leaving    ID = "leaving" // the server is about to be ended, or is not verified yet
)

// How another node is known.
const (
	NoReport ID = "no-report" // none that is fresh
	Hearsay  ID = "hearsay"   // by gossip alone
)
