package state

// Escalation orders that several conditions share. Restarting the threads is cheap, so it comes first
// whenever the cause may have cleared. If only individual rows are wrong, a rebuild first tries to repair
// them.
var (
	restartOnly           = []Remedy{RemedyRestart}
	restartRefetchRebuild = []Remedy{RemedyRestart, RemedyRefetch, RemedyRebuild}
	restartThenRefetch    = []Remedy{RemedyRestart, RemedyRefetch}
	rebuildOnly           = []Remedy{RemedyRebuild}
	restartThenRebuild    = []Remedy{RemedyRestart, RemedyRebuild}
	repointThenRebuild    = []Remedy{RemedyRepoint, RemedyRebuild}
)

// Shared messages and hints. A hint suggests a rebuild only if the condition itself does not block one.
const (
	msgFileSystem    = "the file system of {path}[ ({object})]"
	msgNeverRebuilt  = "resilver never rebuilds the primary"
	msgLogsNeeded    = "the binary logs that it still needs"
	msgLogsUnapplied = "the binary logs of the transactions that it has not applied yet"
	hintNoAction     = "no action is needed"
	hintStartReplica = "run `START REPLICA[ {channel}]` on {self}"
	hintDiscards     = "; `accept` discards transactions that only other nodes have, so first run `resilver rejoin` on any node with errant transactions to archive them"
	hintStartServer  = "start mysqld on {self}; if it does not start, run `resilver rebuild` on {self}"
	hintFixAccount   = "fix the replication account on the source"
	hintRebuild      = "run `resilver rebuild` on {self}"
	hintRebuildOrFix = hintRebuild + ", or correct its data manually and run `START REPLICA[ {channel}]`"
	hintRefetch      = "if the source still has every transaction in the relay logs, run `STOP REPLICA[ {channel}]; <RESET REPLICA|CHANGE MASTER[ {channel}] TO MASTER_USE_GTID=slave_pos>; START REPLICA[ {channel}]` on {self} to fetch them again"

	// MariaDB refuses CHANGE MASTER until damaged metadata has been reset.
	hintResetMetadata = "if the source still has every transaction in the relay logs, run `STOP REPLICA[ {channel}]; <RESET REPLICA|RESET REPLICA[ {channel}]; CHANGE MASTER[ {channel}] TO MASTER_USE_GTID=slave_pos>; START REPLICA[ {channel}]` on {self} to fetch them again"

	hintRejoin      = "run `resilver rejoin` on {self} to archive any errant transactions and replicate from {node}"
	hintErrant      = "replay them on the primary, or run `resilver rejoin` on {self} to archive and remove them, which may need a rebuild (docs/errant.md)"
	hintSetReadOnly = "run `SET GLOBAL <super_|>read_only=ON` on {self}; `policy.former_primary: close` does this automatically"
	hintScan        = "[{way}; ]for details, run `resilver scan --status` on {self}"
	hintFreeSpace   = "free space on {self} or enlarge the file system; mysqld resumes within a minute, or must be started if it is down"
	hintGuards      = "{way}[ (other failed checks: {n}; see `resilver plan` on {self})]"
	hintNoSource    = "on {self}, run `resilver rejoin` to make it a replica, `SET GLOBAL read_only=OFF` if it is the new primary, or `resilver rebuild --provision` if it is empty"
	hintFenced      = "restore the network or start the unreachable sidecars; resilver then makes {self} writable or rejoins it as a replica. Only if quorum is lost for good and no other node was promoted, run `resilver open --no-majority` on {self}; otherwise that causes a split brain"
	hintUnsupported = "upgrade mysqld on {self}, or change the setting that the error names"
)

// The conditions of a node, from least to most severe. ROW ORDER MATTERS: it defines severity, and the ids
// feed tableChecksum, which is sent to peers. errors_*.go map replication errors to these conditions.
var (
	// Intentional states, and side effects of other conditions.
	SecondHand = register(conditionSpec{
		id:      "hearsay",
		forbids: Donate | HoldOnlyCopy,
		traits:  uncertain,
		message: "its status is second-hand, not from a direct query",
	})
	Delayed = register(conditionSpec{
		id:      "delayed",
		forbids: Donate | PromoteFirst,
		traits:  observable,
		message: "it is a delayed replica (delayed)",
	})
	Filtered = register(conditionSpec{
		id:      "filtered",
		forbids: Donate | HoldOnlyCopy | PromoteFirst,
		traits:  observable,
		message: "it has replication filters, so its data is incomplete (filtered)",
	})
	NotReplicating = register(conditionSpec{
		id:      "standstill",
		forbids: Read | CountAsServing | Donate | HoldOnlyCopy | Promote,
		traits:  observable,
		message: "replication is not running",
	})
	Drilling = register(conditionSpec{
		id:      "drilling",
		forbids: Donate,
		traits:  Temporary,
		message: "a drill (test rebuild) is running on it",
	})
	TestingRestore = register(conditionSpec{
		id:      "testing-restore",
		traits:  Temporary,
		message: "a restore test is running on it",
	})
	ExternallyPromoted = register(conditionSpec{
		id:      "heir",
		forbids: forbiddenOutsideTopology,
		traits:  betweenRoles | Temporary,
		message: "it was promoted outside resilver and is not yet recorded as the primary",
		hint:    "with automatic failover, declare it the primary as the top of `resilver status` says; otherwise resilver records it automatically",
	})
	SecondWriter = register(conditionSpec{
		id:      "rival",
		forbids: forbiddenOutsideTopology,
		traits:  betweenRoles,
		message: "it is writable and has no source, but the primary is {node}",
		hint:    "run `SET GLOBAL read_only=ON` on {self}[, or `resilver accept --role-only {object}` if it should be the primary]",
	})
	JustRestarted = register(conditionSpec{
		id:      "just-back",
		forbids: Write,
		traits:  uncertain,
		message: "mysqld has just restarted, and {node} was made writable and may be the primary now",
	})
	PrimaryUnconfirmed = register(conditionSpec{
		id:      "unconfirmed",
		forbids: Write,
		traits:  uncertain | Temporary,
		message: "mysqld has restarted, and no quorum has confirmed yet that it is still the primary",
	})
	ReadOnly = register(conditionSpec{
		id:      "read-only",
		forbids: Write,
		message: "the primary is read-only",
		hint:    "run `resilver open` on {self}",
	})
	Removed = register(conditionSpec{
		id:      "removed",
		forbids: Write,
		message: "it was removed from the cluster",
	})

	// Clients and replication work despite these.
	WarmingUp = register(conditionSpec{
		id:      "warming-up",
		reason:  sameAsID,
		traits:  noExtraData | Temporary,
		message: "it is loading its buffer pool, and gets no reads while a warm replica serves them[, for at most {limit} after mysqld started]",
		hint:    "wait, or end the wait on all nodes with `resilver config set policy.warmup_timeout=0s`",
	})
	BinlogsDeleted = register(conditionSpec{
		id:      "binlogs-deleted",
		reason:  sameAsID,
		traits:  observable | noExtraData,
		message: "binary logs[ before {object}] were deleted, but are still in mysqld's index",
		hint:    "run `PURGE BINARY LOGS TO '{object}'` on {self}, and leave old logs to binlog_expire_logs_seconds",
	})
	ProbeIncomplete = register(conditionSpec{
		id:      "probe-incomplete",
		reason:  sameAsID,
		traits:  observable | noExtraData,
		message: "the health check cannot read a value[ ({object})]",
		hint:    "fix the reported error; check mysqld's error log on {self}",
	})
	SocketDeleted = register(conditionSpec{
		id:      "socket-deleted",
		reason:  sameAsID,
		forbids: Donate,
		traits:  observable | noExtraData | appliesToPrimary,
		message: "mysqld's socket file was deleted; its sidecar can still connect, but only until that sidecar restarts",
		hint:    "run `resilver restart` on {self}; if that is refused, restart mysqld with its service manager",
	})

	// MariaDB runs on data of another release series. See healing/node/mysqld/dataseries.go.
	UpgradeSkipped = register(conditionSpec{
		id:      "upgrade-skipped",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "mysqld was upgraded[ from {object}], but mariadb-upgrade has not run or has not finished",
		hint:    "unless it is still running, run `mariadb-upgrade --force` as root on {self}",
	})
	DataNewer = register(conditionSpec{
		id:      "data-newer",
		reason:  sameAsID,
		forbids: Donate,
		traits:  noExtraData | appliesToPrimary,
		message: "mysqld runs on data that a newer release series[ ({object})] has upgraded, which MariaDB does not support",
		hint:    "run `resilver rebuild` on {self}, after a switchover if it is the primary; or install the newer series again",
	})

	// A source outside the cluster. See healing/topology/external.
	ExternalSource = register(conditionSpec{
		id:      "external-source",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "the primary replicates from {source}, outside the cluster; that channel will not move to a new primary",
		hint:    "after a failover, set it up again on the new primary (docs/external-source.md)",
	})
	ExternalSourceStopped = register(conditionSpec{
		id:      "external-source-stopped",
		reason:  "external-source",
		traits:  noExtraData,
		message: "the primary's replication from {source}, outside the cluster, is not running",
		hint:    "fix any error and " + hintStartReplica + ", or remove the channel if you no longer need it (docs/external-source.md)",
	})
	ExternalSourceRemoved = register(conditionSpec{
		id:      "external-source-removed",
		reason:  "external-source",
		traits:  noExtraData,
		message: "as the primary it replicated from {source}, outside the cluster[, up to {object}]; no node does that now",
		hint:    "set that channel up on the primary (docs/external-source.md); if you no longer need it, run `rm {path}` on {self}",
	})

	// Pending work for the node's role.
	OnRoleRan = register(conditionSpec{
		id:      "on-role-ran",
		message: "the node.on_role hook ran for role {object}",
	})
	OnRoleFailed = register(conditionSpec{
		id:      "on-role-failed",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "the node.on_role hook failed for role {object}",
		hint:    "fix the hook on {self}; resilver retries it automatically",
	})
	VirtualIPFailed = register(conditionSpec{
		id:      "virtual-ip-failed",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "it cannot serve clients at the virtual IP {object}",
		hint:    "{way}",
	})
	ChangingReadOnly = register(conditionSpec{
		id:      "in-hand",
		forbids: Write,
		traits:  Temporary,
		message: "its sidecar is changing read_only",
	})
	SwitchingOver = register(conditionSpec{
		id:      "switching",
		traits:  replacesReason | Temporary,
		message: "a switchover[ from {source} to {node}] is in progress",
		hint:    "[resilver keeps retrying; if that fails, finish the promotion manually and run `resilver accept --role-only {object}` on any node]",
	})
	Restoring = register(conditionSpec{
		id:      "restoring",
		traits:  replacesReason | Temporary,
		message: "the cluster is being restored[ from backup {source}][, with {node} as its primary]",
	})
	AwaitingReplica = register(conditionSpec{
		id:      "awaiting-replica",
		traits:  replacesReason | Temporary,
		message: "it was restored from a backup, and becomes writable once a replica has been rebuilt, because semi-sync needs one",
		hint:    "wait, and check that a replica is being rebuilt; to accept writes without one, run `resilver config set policy.semi_sync=auto` if resilver manages semi-sync, or else `resilver open` on {self}",
	})
	AwaitingQuorum = register(conditionSpec{
		id:      "unopened",
		traits:  replacesReason | Temporary,
		message: "it started read-only and becomes writable once a quorum of sidecars confirms that it is the primary",
		hint:    "start the unreachable sidecars; if quorum cannot be restored, run `resilver open --no-majority` on {self}",
	})
	KeptReadOnly = register(conditionSpec{
		id:      "kept-closed",
		traits:  replacesReason,
		message: "resilver keeps it read-only to prevent split brain, because {node} is writable and has no source",
		hint:    "if {node} has the right data, run `resilver accept --role-only {node}` on any node; otherwise set {node} read-only",
	})

	// Failover.
	CrashLoop = register(conditionSpec{
		id:      "crash-loop",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "mysqld keeps crashing[ (at least {n} times within {span})]",
		hint:    "check mysqld's error log on {self}",
	})
	NotCandidate = register(conditionSpec{
		id:      "no-candidate",
		forbids: Promote,
		message: "it is excluded from promotion (node.candidate)",
	})
	FailoverInactive = register(conditionSpec{
		id:      "unleased",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "automatic failover is inactive although policy.failover is auto: {object}",
		hint:    "{way}",
	})
	Fenced = register(conditionSpec{
		id:      "fenced",
		forbids: Write,
		traits:  replacesReason | Temporary,
		message: "it is fenced: resilver keeps it read-only because no quorum of sidecars has renewed its lease, and another node may be the primary by now",
		hint:    hintFenced,
	})
	FailingOver = register(conditionSpec{
		id:      "failing-over",
		traits:  replacesReason | Temporary,
		message: "the primary[ {source}] has failed, and a failover[ to {node}] is in progress[ (transactions left to apply: {n})]",
		hint:    "[resilver keeps retrying; if that fails, finish the promotion manually and run `resilver accept --role-only {object}` on any node]",
	})
	// FailoverBlocked has in N how many members the cluster had when the failover was checked; 0 without a quorum.
	FailoverBlocked = register(conditionSpec{
		id:      "not-failed-over",
		traits:  replacesReason,
		message: "the primary[ {source}] has failed, and automatic failover is blocked: {object}",
		hint:    "{way}",
	})

	// The new primary accepts writes despite this condition.
	EventsStopped = register(conditionSpec{
		id:      "events-stopped",
		reason:  sameAsID,
		traits:  noExtraData,
		message: "scheduled events do not run, because resilver could not start the event scheduler after a failover",
		hint:    "as root, run `SET GLOBAL event_scheduler=ON` on {node}, and set it in its option file",
	})

	// Clients can write to a replica. Any errant transactions that result are a separate condition.
	WritableReplica = register(conditionSpec{
		id:      "writable-replica",
		reason:  sameAsID,
		health:  HealthBroken,
		traits:  noExtraData,
		message: "it is a replica, but it is writable; the primary is {node}",
		hint:    "run `SET GLOBAL <super_|>read_only=ON` on {self}; to promote it safely, use `resilver switch`",
	})

	// The primary keeps its role and its clients: no other node could take the writes.
	SemiSyncWait = register(conditionSpec{
		id:      "semi-sync-wait",
		reason:  sameAsID,
		health:  HealthBroken,
		traits:  noExtraData,
		message: "commits are waiting for a semi-sync acknowledgement[ ({object})]",
		hint:    "get a replica to acknowledge again; the top of `resilver status` says how",
	})

	// mysqld runs, but clients cannot commit. See healing/topology/liveness.
	CommitsStalled = register(conditionSpec{
		id:      "commits-stalled",
		reason:  sameAsID,
		health:  HealthBroken,
		traits:  noExtraData,
		message: "commits are waiting, and none completes",
		hint:    "look for a lock or a large transaction in `SHOW PROCESSLIST` on {self}",
	})
	SQLPortUnreachable = register(conditionSpec{
		id:      "sql-port-unreachable",
		reason:  sameAsID,
		health:  HealthBroken,
		traits:  noExtraData,
		message: "the replicas cannot connect to its SQL port[ ({object})], so clients probably cannot either",
		hint:    "check the firewall and the network of {self}",
	})
	DiskHung = register(conditionSpec{
		id:      "disk-hung",
		reason:  sameAsID,
		health:  HealthBroken,
		forbids: Write | HoldOnlyCopy | Promote,
		traits:  noExtraData,
		message: "the file system of {path} completes no writes",
		hint:    "check `dmesg` on {self}, and repair or unfreeze the disk",
	})

	// Reasons why a restarted primary stays read-only.
	CrashCheck = register(conditionSpec{
		id:      "crash-check",
		forbids: Write,
		traits:  replacesReason | Temporary,
		message: "mysqld was restarted and may have lost transactions[: {object}]",
		hint:    "[{way}]",
	})
	PrimaryBehind = register(conditionSpec{
		id:      "primary-behind",
		forbids: Write,
		traits:  replacesReason,
		message: "mysqld was restarted and lacks transactions that were replicated[ to {object}]",
		hint:    "{way}",
	})

	// Both replication threads run, or the node has no source.
	OtherSource = register(conditionSpec{
		id:      "other-source",
		reason:  sameAsID,
		health:  HealthBroken,
		forbids: HoldOnlyCopy | Promote,
		traits:  betweenRoles,
		message: "it replicates from {source}, but the primary is {node}",
		hint:    hintRejoin,
	})
	Lagging = register(conditionSpec{
		id:      "lag",
		reason:  sameAsID,
		class:   ClassLagging,
		forbids: CountAsServing,
		traits:  lagOnly | Temporary | noExtraData,
		message: "replication is {lag} behind[ (limit {limit})][; its source {source} is itself {span} behind]",
	})
	SourceNotReplicating = register(conditionSpec{
		id:      "source-stands",
		reason:  "lag",
		class:   ClassLagging,
		forbids: CountAsServing,
		traits:  lagOnly | Temporary | noExtraData,
		message: "replication is {lag} behind[ (limit {limit})]; its source {source} is unreachable or not replicating",
	})
	NotReceiving = register(conditionSpec{
		id:      "not-receiving",
		reason:  "lag",
		class:   ClassLagging,
		forbids: CountAsServing,
		traits:  lagOnly,
		message: "it is {lag} behind the primary {node}, whose transactions do not arrive through its source {source}",
		hint:    "fix replication on that source, or " + hintRejoin,
	})
	NoProgress = register(conditionSpec{
		id:      "no-progress",
		reason:  sameAsID,
		class:   ClassLagging,
		forbids: CountAsServing | HoldOnlyCopy,
		traits:  lagOnly | noExtraData,
		message: "replication is {lag} behind[ (limit {limit})] and has applied nothing[ for {span}], because of a long transaction or a lock",
	})
	LeftoverSource = register(conditionSpec{
		id:      "source-left",
		reason:  sameAsID,
		message: "the primary still has {source} configured as its source, and would replicate from it after a restart",
		hint:    "run `RESET REPLICA[ {channel}] ALL` on {self}",
	})
	LeftOffline = register(conditionSpec{
		id:      "left-closed",
		reason:  sameAsID,
		health:  HealthBroken,
		forbids: CountAsServing | HoldOnlyCopy | Promote,
		message: "it replicates, but rebuild {object} failed and left offline_mode on",
		hint:    "run `resilver rebuild` or `SET GLOBAL offline_mode=OFF` on {self}",
	})

	// Data differences. A replica with differing rows keeps serving, because the others may be no better. So
	// does one that lacks a table, because a schema change may simply have reached it before the primary. Extra
	// data never prevents promotion. Missing data prevents it only while another replica has that data, since a
	// cluster without a primary accepts no writes. Donor selection queries errant transactions itself.
	ErrantTransactions = register(conditionSpec{
		id:      "own-transactions",
		reason:  "errant",
		forbids: HoldOnlyCopy,
		traits:  DataFault,
		message: "it has errant transactions[ that the primary {node} lacks]",
		hint:    hintErrant,
	})
	RowsExtra = register(conditionSpec{
		id:      "rows-surplus",
		reason:  sameAsID,
		forbids: Donate,
		traits:  DataFault | ChecksumMismatch | Drifted,
		message: "it has extra rows that the primary lacks",
		hint:    hintScan,
	})
	RowsDifferOnSeveral = register(conditionSpec{
		id:      "rows-alike",
		reason:  sameAsID,
		forbids: Donate | HoldOnlyCopy,
		traits:  DataFault | ChecksumMismatch | Drifted,
		message: "its rows differ from the primary's, and so do those of other replicas",
		hint:    hintScan,
	})
	RowsUnverified = register(conditionSpec{
		id:      "rows-unproven",
		reason:  sameAsID,
		forbids: Donate | HoldOnlyCopy,
		traits:  DataFault | Temporary,
		message: "its tables are still being compared with the primary's",
	})
	RowsUnverifiable = register(conditionSpec{
		id:      "rows-unprovable",
		reason:  "rows-unproven",
		forbids: Donate | HoldOnlyCopy,
		traits:  DataFault | Temporary,
		message: "a table that had differing rows can no longer be compared with the primary's",
		hint:    "unless the table was renamed or dropped on the primary, drop it on {self} or add it to verify.exclude",
	})
	RowsDiffer = register(conditionSpec{
		id:      "rows-differ",
		reason:  sameAsID,
		forbids: Donate | HoldOnlyCopy | PromoteFirst,
		traits:  DataFault | ChecksumMismatch | Drifted,
		message: "its rows differ from the primary's",
		hint:    hintScan,
	})
	ObjectsMissing = register(conditionSpec{
		id:      "objects-missing",
		reason:  sameAsID,
		health:  HealthBroken,
		forbids: CountAsServing | Donate | HoldOnlyCopy | PromoteFirst,
		traits:  DataFault | noExtraData | Drifted,
		message: "it lacks tables, indexes or routines of the primary[ {node}]",
		hint:    "run `resilver rebuild` on {self}, or create a missing index or routine on {self} with sql_log_bin=0; list intended differences in verify.primary_only",
	})
	Recovering = register(conditionSpec{
		id:      "recovering",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: CountAsServing | HoldOnlyCopy,
		traits:  uncertain | Temporary,
		message: "replication is running again, but the recovery is not confirmed yet",
		hint:    hintNoAction,
	})

	// mysqld crashed with durability settings that can lose rows. See healing/topology/recovery.
	CrashUnverified = register(conditionSpec{
		id:      "crash-unverified",
		reason:  sameAsID,
		forbids: Donate | HoldOnlyCopy | PromoteFirst,
		traits:  appliesToPrimary | Temporary,
		message: "mysqld crashed[ with {object}] and may lack rows; its tables are being compared with another node's",
	})
	CrashPossibleLoss = register(conditionSpec{
		id:      "crash-possible-loss",
		reason:  sameAsID,
		message: "POSSIBLE DATA LOSS: mysqld crashed[ with {object}] and may have lost writes that it acknowledged shortly before",
		hint:    "check the application's last writes, then run `resilver accept {node}` on any node to clear this warning" + hintDiscards,
	})

	// Fetching such transactions again would apply them out of order, so only a clone helps.
	TransactionsSkipped = register(conditionSpec{
		id:       "transactions-skipped",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenOutsideTopology | PromoteFirst,
		remedies: rebuildOnly,
		traits:   DataFault | NeedsCopy | noExtraData | Drifted,
		message:  "replication has skipped transactions without an error, so its data is wrong",
		hint:     hintRebuild,
	})

	// A replication thread has stopped. Conditions that rule out a rebuild rank above those that need one.
	ReceiverStopped = register(conditionSpec{
		id:      "receiver-stopped",
		reason:  sameAsID,
		class:   ClassStopped,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "the replication I/O thread is stopped without an error[; resilver holds it for a {by}]",
		hint:    hintStartReplica,
	})
	ApplierStopped = register(conditionSpec{
		id:      "applier-stopped",
		reason:  sameAsID,
		class:   ClassStopped,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "the replication SQL thread is stopped without an error[; resilver holds it for a {by}]",
		hint:    hintStartReplica,
	})
	ThreadsStopped = register(conditionSpec{
		id:      "threads-stopped",
		reason:  sameAsID,
		class:   ClassStopped,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "both replication threads are stopped without an error[; resilver holds them for a {by}]",
		hint:    hintStartReplica,
	})
	ApplierKilled = register(conditionSpec{
		id:       "applier-killed",
		reason:   sameAsID,
		class:    ClassStopped,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | autoRestarted,
		message:  "the replication SQL thread was killed",
		hint:     hintStartReplica,
	})
	Connecting = register(conditionSpec{
		id:      "connecting",
		reason:  sameAsID,
		class:   ClassTransient,
		forbids: forbiddenWithoutSource,
		traits:  threadTraits | sourceLost | Temporary,
		message: "the replication I/O thread is connecting",
		hint:    "replication resumes once the source responds; if the source is up, check its error log",
	})
	SourceUnreachable = register(conditionSpec{
		id:       "source-unreachable",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenWithoutSource,
		remedies: restartOnly,
		traits:   threadTraits | sourceLost | Temporary,
		message:  "it cannot reach its source",
		hint:     "replication resumes automatically once the source responds",
	})
	TooManyConnections = register(conditionSpec{
		id:       "too-many-connections",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenWithoutSource,
		remedies: restartOnly,
		traits:   threadTraits | sourceLost | Temporary,
		message:  "its source has too many connections",
		hint:     "raise max_connections on the source; replication then resumes automatically",
	})
	Registration = register(conditionSpec{
		id:       "registration",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenWithoutSource,
		remedies: restartOnly,
		traits:   threadTraits | sourceLost | Temporary,
		message:  "it could not register with its source",
		hint:     "replication resumes automatically once the source responds",
	})
	Interrupted = register(conditionSpec{
		id:       "interrupted",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | sourceLost | autoRestarted,
		message:  "replication was interrupted",
		hint:     hintStartReplica,
	})
	Stalled = register(conditionSpec{
		id:       "stalled",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenByFault,
		remedies: restartThenRefetch,
		traits:   ThreadFault,
		message:  "both replication threads are running, but it has received nothing[ for {span}] although its source is ahead",
		hint:     "check the source's error log, and whether the network to {self} drops large packets",
	})
	AccessDenied = register(conditionSpec{
		id:       "access-denied",
		reason:   sameAsID,
		class:    ClassCredential,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | LoginFault,
		message:  "its source denies access to the replication account",
		hint:     hintFixAccount,
	})
	AccountLocked = register(conditionSpec{
		id:       "account-locked",
		reason:   sameAsID,
		class:    ClassCredential,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | LoginFault,
		message:  "the replication account is locked",
		hint:     hintFixAccount + ": ALTER USER … ACCOUNT UNLOCK",
	})
	PasswordExpired = register(conditionSpec{
		id:       "password-expired",
		reason:   sameAsID,
		class:    ClassCredential,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | LoginFault,
		message:  "the password of the replication account has expired",
		hint:     hintFixAccount + ": ALTER USER … IDENTIFIED BY …",
	})
	Authentication = register(conditionSpec{
		id:       "authentication",
		reason:   sameAsID,
		class:    ClassCredential,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | LoginFault,
		message:  "it cannot authenticate to its source",
		hint:     "enable TLS or GET_SOURCE_PUBLIC_KEY=1 for replication on {self}, or give the account an authentication plugin that {self} has",
	})
	TLS = register(conditionSpec{
		id:       "tls",
		reason:   sameAsID,
		class:    ClassCredential,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | LoginFault,
		message:  "the TLS connection to its source fails",
		hint:     "check the certificates and SOURCE_SSL options on {self}",
	})
	Unrecognised = register(conditionSpec{
		id:      "unrecognised",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenByFault,
		traits:  threadTraits | FileFault,
		message: "replication stopped with an error that resilver does not recognise",
		hint:    "fix the error manually, or run `resilver rebuild` on {self}; `policy.errors` can set an automatic action for this error number",
	})
	Purged = register(conditionSpec{
		id:       "purged",
		reason:   sameAsID,
		class:    ClassPurged,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   threadTraits | NeedsCopy | noExtraData,
		message:  "its source has purged binary logs that it needs",
		hint:     hintRebuild,
	})
	SourceBinlogCorrupt = register(conditionSpec{
		id:       "source-damaged",
		reason:   sameAsID,
		class:    ClassPurged,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   threadTraits | NeedsCopy,
		message:  "its source cannot read the binary log that it needs",
		hint:     hintRebuild,
	})
	RowMissing = register(conditionSpec{
		id:       "row-missing",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | RowFault | noExtraData | Drifted,
		message:  "replication stopped at a missing row",
		hint:     hintRebuildOrFix,
	})
	DuplicateKey = register(conditionSpec{
		id:       "duplicate-key",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | RowFault | Drifted,
		message:  "replication stopped at a duplicate key",
		hint:     hintRebuildOrFix,
	})
	ExtraRow = register(conditionSpec{
		id:       "extra-row",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "replication stopped at an extra row that the source lacks",
		hint:     hintRebuildOrFix,
	})
	TableMissing = register(conditionSpec{
		id:       "table-missing",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | FileFault | noExtraData | Drifted,
		message:  "replication stopped at a missing table",
		hint:     hintRebuildOrFix,
	})
	DatabaseMissing = register(conditionSpec{
		id:       "database-missing",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | noExtraData | Drifted,
		message:  "replication stopped at a missing database",
		hint:     hintRebuildOrFix,
	})
	ObjectExists = register(conditionSpec{
		id:       "object-exists",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "replication stopped because an object to create already exists",
		hint:     hintRebuildOrFix,
	})
	ObjectMissing = register(conditionSpec{
		id:       "object-missing",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "replication stopped because an object to alter or drop is missing",
		hint:     hintRebuildOrFix,
	})
	SchemaMismatch = register(conditionSpec{
		id:       "schema-mismatch",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "a table definition differs from the source's",
		hint:     hintRebuildOrFix,
	})
	AccountMismatch = register(conditionSpec{
		id:       "account-mismatch",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "accounts or privileges differ from the source's",
		hint:     hintRebuildOrFix,
	})
	ResultMismatch = register(conditionSpec{
		id:       "other-outcome",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits | Drifted,
		message:  "a transaction had a different result than on the source",
		hint:     hintRebuildOrFix,
	})
	LostEvents = register(conditionSpec{
		id:       "lost-events",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   divergenceTraits,
		message:  "its source made changes that are missing from the binary log",
		hint:     "all replicas stop at this event; run `FLUSH BINARY LOGS` on the primary, then `resilver rebuild --override not-systemic` on each replica",
	})
	StoppedByErrant = register(conditionSpec{
		id:       "errant",
		reason:   sameAsID,
		class:    ClassErrant,
		forbids:  forbiddenByFault,
		remedies: rebuildOnly,
		traits:   threadTraits | NeedsCopy,
		message:  "replication stopped because of errant transactions",
		hint:     hintErrant,
	})

	// Local locks and corrupt files mask other faults, so they rank higher and are handled first.
	LockWait = register(conditionSpec{
		id:       "lock-wait",
		reason:   sameAsID,
		class:    ClassTransient,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits,
		message:  "the replication SQL thread gave up waiting for a lock",
		hint:     "on {self}, kill the session that holds the lock, then run `START REPLICA[ {channel}]`",
	})
	PositionTable = register(conditionSpec{
		id:       "position-table",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: restartThenRebuild,
		traits:   divergenceTraits | FileFault,
		message:  "its replication position table is unusable",
		hint:     hintRebuildOrFix,
	})
	TablespaceMissing = register(conditionSpec{
		id:       "tablespace-missing",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: restartThenRebuild,
		traits:   divergenceTraits | FileFault,
		message:  "a tablespace file is missing",
		hint:     hintRebuild,
	})
	TableCorrupt = register(conditionSpec{
		id:       "table-corrupt",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenByFault,
		remedies: restartThenRebuild,
		traits:   divergenceTraits | FileFault,
		message:  "a table is corrupt",
		hint:     hintRebuildOrFix,
	})
	RelayLog = register(conditionSpec{
		id:       "relay-log",
		reason:   sameAsID,
		class:    ClassRelayLog,
		forbids:  forbiddenByFault,
		remedies: restartRefetchRebuild,
		traits:   threadTraits | FileFault,
		message:  "its relay logs cannot be read",
		hint:     hintRefetch,
	})
	EventCorrupt = register(conditionSpec{
		id:       "event-damaged",
		reason:   sameAsID,
		class:    ClassRelayLog,
		forbids:  forbiddenByFault,
		remedies: restartRefetchRebuild,
		traits:   threadTraits | FileFault,
		message:  "it received a corrupt binary log event",
		hint:     hintRefetch,
	})
	NotStarted = register(conditionSpec{
		id:       "not-started",
		reason:   sameAsID,
		class:    ClassRelayLog,
		forbids:  forbiddenByFault,
		remedies: restartRefetchRebuild,
		traits:   threadTraits,
		message:  "replication did not start when mysqld started",
		hint:     hintStartReplica + "; if that fails, and " + hintResetMetadata,
	})
	FeatureMissing = register(conditionSpec{
		id:      "server-lacks",
		reason:  sameAsID,
		class:   ClassConfiguration,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "mysqld lacks a feature that its source uses",
		hint:    "install the source's version, storage engine, plugin or character set on {self}, then run `START REPLICA[ {channel}]`",
	})
	Configuration = register(conditionSpec{
		id:      "configuration",
		reason:  sameAsID,
		class:   ClassConfiguration,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "a server setting prevents replication",
		hint:    "correct the setting that the error names, also in the option file, then run `START REPLICA[ {channel}]` on {self}",
	})
	AheadOfSource = register(conditionSpec{
		id:      "ahead",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenByFault,
		traits:  threadTraits,
		message: "it has transactions that its source lacks",
		hint:    "if they are errant transactions, run `resilver rejoin` on {self}; if the source has lost them, see docs/errant.md",
	})
	Resource = register(conditionSpec{
		id:       "resource",
		reason:   sameAsID,
		class:    ClassResource,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits | FileFault,
		message:  "mysqld has run out of disk space or memory",
		hint:     "free disk space or memory on {self}",
	})
	Ownership = register(conditionSpec{
		id:       "ownership",
		reason:   sameAsID,
		class:    ClassConfiguration,
		forbids:  forbiddenByFault,
		remedies: restartOnly,
		traits:   threadTraits,
		message:  "mysqld lacks permission to use its files",
		hint:     "on {self}, run `chown -R mysql: {path}`, then `START REPLICA[ {channel}]`",
	})

	// A crash explains the faults above, and determines which node's data is replaced.
	CrashDamaged = register(conditionSpec{
		id:       "crash-damaged",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  Read | forbiddenOutsideTopology | PromoteFirst,
		remedies: rebuildOnly,
		traits:   DataFault | NeedsCopy,
		message:  "mysqld crashed[ with {object}], and its data no longer matches the primary's",
		hint:     hintRebuild,
	})
	CrashDispute = register(conditionSpec{
		id:      "crash-dispute",
		reason:  sameAsID,
		traits:  blocksRemedies,
		message: "its data differs from that of the primary {node}, which crashed and may have lost rows; resilver will not repair or rebuild this replica",
		hint:    "to keep the data of {self}, run `resilver switch {object}` while it still replicates; to keep the primary's, run `resilver accept {node}` (both on any data node)" + hintDiscards,
	})

	// These conditions override the remedies of the faults above.
	PolicyWait = register(conditionSpec{
		id:       "set-to-wait",
		remedies: []Remedy{RemedyWait},
		traits:   observable,
		message:  "policy.errors leaves error {errno} to an operator",
	})
	PolicyRestart = register(conditionSpec{
		id:       "set-to-restart",
		remedies: restartOnly,
		traits:   observable,
		message:  "policy.errors restarts replication on error {errno}",
	})
	PolicyRefetch = register(conditionSpec{
		id:       "set-to-refetch",
		remedies: []Remedy{RemedyRefetch},
		traits:   observable,
		message:  "policy.errors refetches the relay logs on error {errno}",
	})
	PolicyRebuild = register(conditionSpec{
		id:       "set-to-rebuild",
		remedies: rebuildOnly,
		traits:   observable,
		message:  "policy.errors rebuilds the replica on error {errno}",
	})
	ThreadRetrying = register(conditionSpec{
		id:      "goes-on",
		traits:  observable | blocksRemedies | Temporary,
		message: "the replication thread retries automatically",
	})
	StoppedByOperator = register(conditionSpec{
		id:      "held-by-hand",
		traits:  observable | blocksRemedies,
		message: "an operator has stopped replication",
	})

	// The node is not a supported single-source replica.
	NoSource = register(conditionSpec{
		id:      "no-source",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: allUses,
		traits:  observable,
		message: "it is read-only, and no source is configured",
		hint:    hintNoSource,
	})
	Unattached = register(conditionSpec{
		id:      "unattached",
		reason:  "no-source",
		forbids: allUses,
		traits:  betweenRoles,
		message: "it is read-only, and no source is configured",
		hint:    hintNoSource,
	})
	MultiSource = register(conditionSpec{
		id:      "many-sources",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: CountAsServing | Donate | HoldOnlyCopy | PromoteFirst,
		traits:  observable,
		message: "it has several replication channels[: {n}]",
		hint:    "remove all but one channel on {self} with RESET REPLICA ALL FOR CHANNEL",
	})
	GroupMember = register(conditionSpec{
		id:      "group-member",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: CountAsServing | Donate | HoldOnlyCopy | PromoteFirst,
		traits:  observable,
		message: "mysqld is a member of a replication group",
		hint:    "use the group's own recovery; resilver does not support Group Replication or Galera",
	})
	UnsupportedFlavor = register(conditionSpec{
		id:      "other-flavor",
		reason:  "unsupported",
		class:   ClassUnknown,
		forbids: CountAsServing | Donate | HoldOnlyCopy | PromoteFirst,
		traits:  observable,
		message: "the server flavour {object} is not supported",
		hint:    hintUnsupported,
	})
	RepairUnfinished = register(conditionSpec{
		id:       "half-repaired",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  Read | forbiddenOutsideTopology,
		remedies: rebuildOnly,
		traits:   DataFault | Diverged | NeedsCopy,
		message:  "an older release left a row repair unfinished",
		hint:     "run `resilver rebuild` on {self}; if you have corrected the rows manually, run `rm {path}` instead",
	})

	// The node was left behind when the primary changed.
	ExternalSourceLeft = register(conditionSpec{
		id:      "external-source-left",
		reason:  "former-primary",
		health:  HealthBroken,
		forbids: Read | forbiddenOutsideTopology,
		traits:  blocksRemedies,
		message: "former primary (replaced by {node}) that still has the source {source}, outside the cluster",
		hint:    "resilver saves its position and removes that channel, except during a pause or in observe mode; docs/external-source.md has the manual steps",
	})
	FormerPrimary = register(conditionSpec{
		id:       "former-primary",
		reason:   sameAsID,
		forbids:  forbiddenOutsideTopology,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "former primary (replaced by {node}), read-only and not replicating",
		hint:     hintRejoin,
	})
	SourceMetadataLost = register(conditionSpec{
		id:       "source-metadata-lost",
		reason:   "other-source",
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "it has no source, because its master.info is damaged; the primary is {node}",
		hint:     hintRejoin,
	})
	Detached = register(conditionSpec{
		id:       "detached",
		reason:   "other-source",
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "it was detached from its source; the primary is {node}",
		hint:     hintRejoin,
	})
	Orphaned = register(conditionSpec{
		id:       "orphaned",
		reason:   "other-source",
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "its source {source} is unreachable; the primary is {node}",
		hint:     hintRejoin,
	})
	SourceRemoved = register(conditionSpec{
		id:       "forgotten",
		reason:   "other-source",
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "its source {source} is a former primary that has left the cluster; the primary is {node}",
		hint:     hintRejoin,
	})
	SourceDemoted = register(conditionSpec{
		id:       "below-closed",
		reason:   "other-source",
		health:   HealthBroken,
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "its source {source} is a read-only former primary; the primary is {node}",
		hint:     hintRejoin,
	})
	AheadOfPrimary = register(conditionSpec{
		id:       "ahead-of-primary",
		reason:   "ahead",
		forbids:  HoldOnlyCopy | Promote,
		remedies: repointThenRebuild,
		traits:   betweenRoles,
		message:  "it has transactions that its source {source} lacks; the primary is {node}",
		hint:     hintRejoin,
	})

	// Promoting such a node would lose data, so an operator must first agree to discard that data.
	DiscardedHistory = register(conditionSpec{
		id:       "other-history",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  forbiddenOutsideTopology,
		remedies: rebuildOnly,
		traits:   DataFault | NeedsCopy,
		message:  "it has a GTID history that an operator has discarded",
	})
	HistoryLost = register(conditionSpec{
		id:      "history-lost",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenOutsideTopology,
		traits:  DataFault,
		message: "its GTID history has diverged from the primary's; resilver rebuilds nothing until you choose the source of truth",
		hint:    "run `resilver accept {node}` on any node to rebuild the others from {node}; to keep another node's data, promote that node first and accept it",
	})
	PredatesRestore = register(conditionSpec{
		id:       "predates-restore",
		reason:   sameAsID,
		class:    ClassDivergent,
		forbids:  allUses,
		remedies: rebuildOnly,
		traits:   DataFault | NeedsCopy,
		message:  "its data is from before the restore[ of backup {object}], and must be replaced with a clone",
	})

	// mysqld does not answer the sidecar. Unless it is down, it may still be serving clients.
	ProbeFailed = register(conditionSpec{
		id:      "not-observed",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenUnobserved,
		traits:  Unresponsive | observable | uncertain,
		message: "the health check of mysqld failed",
		hint:    "fix the reported error; check mysqld's error log on {self}",
	})
	Unsupported = register(conditionSpec{
		id:      "unsupported",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenUnobserved,
		traits:  Unresponsive | observable | uncertain,
		message: "its mysqld is not supported",
		hint:    hintUnsupported,
	})
	SidecarLoginFailed = register(conditionSpec{
		id:      "own-account",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenUnobserved,
		traits:  Unresponsive | observable | uncertain,
		message: "the sidecar cannot log in to mysqld[ at {path}]",
		hint:    "run `resilver install` on {self} to create the account or renew its password, or compare mysql.user and mysql.password_file with the output of `resilver grants`",
	})
	ServerFull = register(conditionSpec{
		id:      "server-full",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenUnobserved,
		traits:  Unresponsive | observable | uncertain,
		message: "mysqld has no connection left for the sidecar",
		hint:    "on {self}, kill sessions or raise the limit with `SET GLOBAL max_connections`; one connection is reserved for root (CONNECTION_ADMIN)",
	})
	ProbeTimedOut = register(conditionSpec{
		id:      "no-answer",
		reason:  sameAsID,
		class:   ClassUnknown,
		forbids: forbiddenUnobserved,
		traits:  Unresponsive | observable | uncertain,
		message: "mysqld does not respond in time",
		hint:    "check the error log and `SHOW PROCESSLIST` on {self}",
	})
	ServerDown = register(conditionSpec{
		id:      "server-down",
		reason:  sameAsID,
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits,
		message: "mysqld is not responding[ at {path}]",
		hint:    hintStartServer + "; if it is running, correct mysql.socket",
	})
	NotListening = register(conditionSpec{
		id:      "not-listening",
		reason:  "server-down",
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits,
		message: "mysqld is running[ as process {n}] but not responding",
		hint:    "wait if it is still starting; restart mysqld on {self} if its socket file was deleted; otherwise correct mysql.socket",
	})
	StoppedForRebuild = register(conditionSpec{
		id:      "held-down",
		reason:  "server-down",
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits,
		message: "mysqld is kept stopped for a rebuild",
		hint:    "run `resilver history` on {self} to see the rebuild's result",
	})
	ShutDown = register(conditionSpec{
		id:      "shut-down",
		reason:  "server-down",
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits,
		message: "mysqld is down[: {object}]",
		hint:    hintStartServer,
	})

	// Faults that only the host can report. See [HostStatus].
	ServerCrashed = register(conditionSpec{
		id:      "server-dies",
		reason:  sameAsID,
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits | HostFault,
		message: "mysqld exited unexpectedly[ ({object})][, {n} times in a row]",
		hint:    "check mysqld's error log on {self}, fix the cause and start it; if it does not start, run `resilver rebuild` on {self}",
	})
	OutOfMemory = register(conditionSpec{
		id:      "out-of-memory",
		reason:  sameAsID,
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits | HostFault,
		message: "the kernel's out-of-memory killer killed mysqld",
		hint:    "on {self}, give the host or the unit more memory or lower innodb_buffer_pool_size, then start mysqld",
	})
	StartRefused = register(conditionSpec{
		id:      "start-refused",
		reason:  sameAsID,
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits | HostFault,
		message: "a pre-start check prevents mysqld from starting",
		hint:    "for the reason, check `resilver status` and the journal of mysqld's unit on {self}",
	})
	DiskFull = register(conditionSpec{
		id:      "disk-full",
		reason:  sameAsID,
		class:   ClassResource,
		forbids: HoldOnlyCopy,
		traits:  HostFault,
		message: msgFileSystem + " is full[: {free} free of {size}]",
		hint:    hintFreeSpace,
	})
	NoInodes = register(conditionSpec{
		id:      "no-inodes",
		reason:  "disk-full",
		class:   ClassResource,
		forbids: HoldOnlyCopy,
		traits:  HostFault,
		message: msgFileSystem + " has run out of inodes",
		hint:    hintFreeSpace,
	})
	DiskReadOnly = register(conditionSpec{
		id:      "disk-read-only",
		reason:  sameAsID,
		class:   ClassResource,
		forbids: HoldOnlyCopy,
		traits:  HostFault,
		message: msgFileSystem + " is read-only",
		hint:    "on {self}, check `dmesg`, repair the disk, remount it read-write and start mysqld",
	})
	DiskUnresponsive = register(conditionSpec{
		id:      "disk-silent",
		reason:  sameAsID,
		class:   ClassResource,
		forbids: HoldOnlyCopy,
		traits:  HostFault,
		message: msgFileSystem + " is not responding",
		hint:    "check `dmesg` on {self}, and repair the disk or its network connection",
	})
	CommitsWaitForDisk = register(conditionSpec{
		id:      "commits-wait",
		forbids: HoldOnlyCopy,
		message: "commits are waiting for the disk",
	})
	DownForDisk = register(conditionSpec{
		id:      "down-for-disk",
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  downTraits,
		message: "mysqld is down because of a disk problem",
	})
	NoData = register(conditionSpec{
		id:      "no-data",
		forbids: allUses,
		traits:  replacesReason,
		message: "it has no data yet",
		hint:    "run `resilver status` on {self} to see what it is waiting for",
	})
	WaitsToStart = register(conditionSpec{
		id:      "waits-to-start",
		forbids: allUses,
		traits:  replacesReason,
		message: "it is waiting to start mysqld[: {object}]",
	})
	Starting = register(conditionSpec{
		id:      "starting",
		forbids: allUses,
		traits:  replacesReason,
		message: "it is starting for the first time[: {object}]",
		hint:    "wait; if this takes minutes, check the resilver log of {self}, or its container log",
	})
	WipedFirst = register(conditionSpec{
		id:      "wiped",
		reason:  sameAsID,
		forbids: allUses,
		message: "it has no data[ since {at}][: wiped by {by}][ (rebuild {object})]",
	})

	// Split brain ranks above the faults so that none of them hides it.
	RestartedWritable = register(conditionSpec{
		id:      "returned",
		reason:  "former-primary",
		health:  HealthBroken,
		forbids: Write | forbiddenOutsideTopology,
		traits:  betweenRoles | NeedsReadOnly,
		message: "former primary (replaced by {node}), writable since its restart: risk of split brain",
		hint:    hintSetReadOnly,
	})
	SupersededWritable = register(conditionSpec{
		id:      "overtaken",
		reason:  "former-primary",
		health:  HealthBroken,
		forbids: Write | forbiddenOutsideTopology,
		traits:  betweenRoles | NeedsReadOnly,
		message: "it is writable although the primary is {node}: risk of split brain",
		hint:    hintSetReadOnly,
	})

	// Health checks report these first. A primary at max_connections stays in service, because no other node can
	// take its writes.
	ConnectionsExhausted = register(conditionSpec{
		id:      "crowded",
		forbids: Read,
		traits:  observable,
		message: "clients cannot connect: mysqld has too many connections (max_connections)",
	})
	CatchingUp = register(conditionSpec{
		id:      "catching-up",
		health:  HealthCatchingUp,
		forbids: CountAsServing,
		traits:  Temporary,
		message: "it is catching up after a rebuild",
	})
	RestartFailed = register(conditionSpec{
		id:      "restart-failed",
		reason:  sameAsID,
		traits:  blocksRemedies,
		message: "mysqld has not responded since `resilver restart`",
		hint:    "read mysqld's error log on {self}; unless it is still starting, correct its option files and start it",
	})
	// A restarting replica may still be promoted: it can be the only candidate of a failover.
	Restarting = register(conditionSpec{
		id:      "restarting",
		reason:  sameAsID,
		health:  HealthCatchingUp,
		forbids: Read | CountAsServing | Donate | HoldOnlyCopy,
		traits:  blocksRemedies | noExtraData | Temporary,
		message: "`resilver restart` is restarting its mysqld",
		hint:    hintNoAction,
	})
	Rebuilding = register(conditionSpec{
		id:      "rebuilding",
		health:  HealthRebuilding,
		forbids: CountAsServing | Donate | Promote,
		traits:  Temporary,
		message: "it is being rebuilt: {object}, step {step}",
	})
	Swapping = register(conditionSpec{
		id:      "leaving",
		forbids: Read | Write,
		traits:  Temporary,
		message: "its datadir is being swapped: {object}, step {step}",
	})
	Offline = register(conditionSpec{
		id:      "offline",
		forbids: allUses,
		traits:  observable | appliesToPrimary,
		message: "it rejects client connections (offline_mode)",
		hint:    "run `SET GLOBAL offline_mode=OFF` on {self}",
	})
	ObservationStale = register(conditionSpec{
		id:      "look-outdated",
		forbids: allUses,
		traits:  uncertain,
		message: "mysqld has not responded[ for {span}]",
	})
	ChangedUnobserved = register(conditionSpec{
		id:      "changed-unobserved",
		forbids: allUses,
		traits:  uncertain,
		message: "no health check has succeeded since mysqld was restarted or set read-only",
	})
	NotProbedYet = register(conditionSpec{
		id:      "not-looked-at",
		health:  HealthUnknown,
		forbids: allUses,
		traits:  uncertain | Temporary | appliesToPrimary,
		message: "mysqld has not been checked yet",
	})
	SidecarUnreachable = register(conditionSpec{
		id:      "no-report",
		reason:  sameAsID,
		class:   ClassUnreachable,
		forbids: allUses,
		traits:  uncertain | appliesToPrimary,
		message: "sidecar unreachable (service stopped, host down or network partition)",
		hint:    "start {self} or its resilver service, or restore the network",
	})
)

// Outlooks say what will happen to a node next. They are only displayed and affect no decision. An outlook's
// hint replaces that of the fault. An outlook with the trait [Temporary] suppresses the hint, because the
// operator need not act.
var (
	Undecided = register(conditionSpec{
		id:      "undecided",
		traits:  Temporary,
		message: "resilver is choosing a recovery action",
	})
	RestartScheduled = register(conditionSpec{
		id:      "restarted-at",
		traits:  Temporary,
		message: msgRestart + " once the cause is fixed[, not before {at}]",
	})
	RefetchScheduled = register(conditionSpec{
		id:      "refetched-at",
		traits:  Temporary,
		message: msgRefetch + " once the cause is fixed[, not before {at}]",
	})
	RepointScheduled = register(conditionSpec{
		id:      "follows-at",
		traits:  Temporary,
		message: "resilver will repoint it to {node}[ at {at}] if the safety checks pass",
	})
	RebuildScheduled = register(conditionSpec{
		id:      "rebuilt-at",
		traits:  Temporary,
		message: "unless it recovers, resilver will repair or rebuild it[ at {at}]",
	})
	RebuildImminent = register(conditionSpec{
		id:      "rebuilt-soon",
		traits:  Temporary,
		message: "resilver is about to repair or rebuild it",
	})
	RetryScheduled = register(conditionSpec{
		id:      "tried-again",
		traits:  Temporary,
		message: "resilver will retry[ at {at}], because the last rebuild was aborted",
	})
	RecoveryBlocked = register(conditionSpec{
		id:      "not-cured",
		traits:  blockedByGuard,
		message: "automatic recovery is blocked by safety check {object}",
		hint:    hintGuards,
	})
	RejoinBlocked = register(conditionSpec{
		id:      "not-following",
		traits:  blockedByGuard,
		message: "rejoining {node} is blocked by safety check {object}",
		hint:    hintGuards,
	})
	SwapBlocked = register(conditionSpec{
		id:      "copy-waits",
		traits:  blockedByGuard,
		message: "its clone is ready, but the swap is blocked by safety check {object}",
		hint:    hintGuards + "; to discard the clone, run `resilver cancel` on {self}",
	})
	RebuildBlocked = register(conditionSpec{
		id:      "not-rebuilt",
		traits:  blockedByGuard,
		message: "the rebuild is blocked by safety check {object}",
		hint:    hintGuards,
	})

	// `resilver plan` shows these for a healthy node.
	HealthyReplica = register(conditionSpec{
		id:      "follows",
		message: "both replication threads are running",
	})
	HealthyPrimary = register(conditionSpec{
		id:      "leads",
		message: "writable, and no source is configured",
	})

	// Outlooks of a current or former primary.
	NeverRebuilt = register(conditionSpec{
		id:      "never-rebuilt",
		message: msgNeverRebuilt,
	})
	PrimaryUnhealthy = register(conditionSpec{
		id:      "primary-ails",
		message: msgNeverRebuilt,
		hint:    "fix mysqld on {self}, or promote another node first",
	})
	PrimaryReadOnly = register(conditionSpec{
		id:      "primary-closed",
		message: msgNeverRebuilt,
		hint:    "run `resilver open` on {self}, or promote another node",
	})
	RepairAtPrimary = register(conditionSpec{
		id:      "repair-at-primary",
		message: "{node} was promoted during a row repair by an older release, and may lack rows",
		hint:    "copy the missing rows to {node} from a node that has them, with `SET SESSION sql_log_bin=0`, then run `resilver accept {node}`" + hintDiscards,
	})
	SettingReadOnly = register(conditionSpec{
		id:      "being-closed",
		message: "resilver is setting it read-only",
	})
	ReadOnlyPending = register(conditionSpec{
		id:      "closing-waits",
		message: "resilver is waiting to set it read-only",
	})

	// A rebuild is refused altogether, or does not start automatically.
	DownWithoutSource = register(conditionSpec{
		id:      "down-alone",
		message: "it had no source",
		hint:    "start mysqld on {self}; if it cannot be started, move its datadir aside, because it may have the only copy of some writes, initialise an empty datadir and run `resilver rebuild --provision` on {self}",
	})
	MaybeAlive = register(conditionSpec{
		id:      "maybe-alive",
		message: "resilver knows too little about its mysqld to rebuild it",
		hint:    "start mysqld on {self}; if it does not start, fix the cause in its error log, then run `resilver plan` on {self}",
	})

	// Only releases before 0.6 report these two. Removing them changes tableChecksum, by which 0.6 decides whether it
	// can describe this release's conditions.
	DrillRequired = register(conditionSpec{
		id:      "not-proven",
		message: "it runs an earlier resilver release, which needs a drill before it rebuilds {object} automatically",
		hint:    "upgrade resilver on {self}",
	})
	ManualRebuildOnly = register(conditionSpec{
		id:      "by-word-only",
		message: "it runs an earlier resilver release, which does not start this rebuild of {object} automatically",
		hint:    "run `resilver rebuild --follow` on {self}",
	})

	// The primary's binary logs lack, or will soon lack, transactions that the node needs. A node whose I/O
	// thread still runs has them in its relay logs.
	BinlogsExpiring = register(conditionSpec{
		id:      "logs-going",
		message: msgLogsNeeded + " expire on the primary at {at}[, in {span}]; after that it needs a full rebuild",
	})
	BinlogsPurged = register(conditionSpec{
		id:      "logs-gone",
		message: msgLogsNeeded + " have been purged on the primary, so it needs a full rebuild",
	})
	UnappliedExpiring = register(conditionSpec{
		id:      "unapplied-going",
		message: msgLogsUnapplied + " expire on the primary at {at}[, in {span}]; after that, losing its relay logs means a full rebuild",
	})
	UnappliedPurged = register(conditionSpec{
		id:      "unapplied-gone",
		message: msgLogsUnapplied + " have been purged on the primary, so losing its relay logs means a full rebuild",
	})
	Unlogged = register(conditionSpec{
		id:      "unlogged",
		message: "{node} has transactions that are not in its binary logs, for example from a dump restored with SET GTID_PURGED; only a full rebuild transfers them, and it replaces all data with that of {node}",
	})
)
