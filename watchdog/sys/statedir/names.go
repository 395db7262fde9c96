package statedir

import (
	"path/filepath"
	"slices"
	"time"
)

// Name is a registered JSON file in state_dir; see [Open].
type Name struct {
	file          string
	wait          time.Duration // how long File.Update waits for the disk
	removeIfEmpty bool          // the file does not exist while its value is zero or an empty map
	consequence   string        // logged if the file cannot be read or written
}

// In returns the path of the file in stateDir.
func (n Name) In(stateDir string) string { return filepath.Join(stateDir, n.file) }

// The files that a sidecar opens as a [File]. Those with ShortTimeout are saved under locks that health checks need.
var (
	ConfirmedFile = register(Name{file: "confirmed.json", wait: ShortTimeout,
		consequence: "after a restart the sidecar needs quorum to identify the primary"})
	CorrectionsFile = register(Name{file: "corrections.json", wait: SyncTimeout,
		consequence: "with an older Raft leader, a failover may be reported as lossless although it was not"})
	CrashFile = register(Name{file: "crash.json", wait: SyncTimeout,
		consequence: "a crash of mysqld may go unnoticed"})
	DatalessFile = register(Name{file: "dataless.json", removeIfEmpty: true,
		consequence: "errant GTIDs that change no data will be checked again"})
	ErrantFile = register(Name{file: "own.json",
		consequence: "errant transactions cannot be checked"})
	ErrantFindingFile = register(Name{file: "errant.json", wait: SyncTimeout, removeIfEmpty: true,
		consequence: "after a restart the sidecar does not show errant transactions until its next check"})
	ExternalSourceFile = register(Name{file: "external-source.json", removeIfEmpty: true,
		consequence: "if mysqld has an external source, check that it runs only on the primary"})
	HealGateFile = register(Name{file: "heals.json", wait: SyncTimeout,
		consequence: "after a restart the sidecar repeats the doctor checks before it heals"})
	HistoryFile = register(Name{file: "witness.json",
		consequence: "transactions that the primary has lost may go unnoticed"})
	HookFile = register(Name{file: "on-role.json", wait: SyncTimeout,
		consequence: "the node.on_role hook may miss a role change or run twice"})
	OutboxFile = register(Name{file: "notify.json",
		consequence: "webhook messages may be repeated or lost"})
	RemediesFile = register(Name{file: "cures.json", wait: ShortTimeout,
		consequence: "recovery actions may be missing from the history"})
	RestartFile = register(Name{file: "restart.json",
		consequence: "if a restart leaves mysqld stopped, start mysqld manually"})
	RevokedSecretsFile = register(Name{file: "ended-secrets.json", removeIfEmpty: true,
		consequence: "a revoked cluster secret may be accepted again after a restart"})
	RoleFile = register(Name{file: "role.json", wait: SyncTimeout,
		consequence: "a primary that was set read-only manually may become writable after its next restart"})
	SchemaFile = register(Name{file: "schema.json", wait: SyncTimeout, removeIfEmpty: true,
		consequence: "after a restart the sidecar does not show schema differences until its next check"})
	SessionsFile = register(Name{file: "sessions-ended.json",
		consequence: "replicas may have to log in again"})
	SkippedFile = register(Name{file: "skipped.json", wait: ShortTimeout, removeIfEmpty: true,
		consequence: "after a restart of the sidecar only a scan finds that replication has skipped transactions"})
	SourceFile = register(Name{file: "source.json", wait: ShortTimeout,
		consequence: "a replica that misses a role change may keep replicating through the former primary"})
	VerifiedSeriesFile = register(Name{file: "proven.json", wait: SyncTimeout,
		consequence: "the drill must be repeated"})
	VirtualIPFile = register(Name{file: "virtual-ip.json", wait: SyncTimeout,
		consequence: "if node.virtual_ip changes, the former address may stay on this host"})

	ThreadsFile        = register(Name{file: "threads.json", removeIfEmpty: true, consequence: threadsLeftStopped})
	LegacyRepointFile  = register(Name{file: "follow.json", removeIfEmpty: true, consequence: threadsLeftStopped})
	LegacyPasswordFile = register(Name{file: "threads-stopped.json", removeIfEmpty: true, consequence: threadsLeftStopped})
)

const threadsLeftStopped = "replication threads may stay stopped after a restart of the sidecar; check `resilver status`"

// registered begins with the files that their packages read and write directly, grouped by why they are not a [File].
// Only package initialization changes it. The files in raft/, such as removed.json, belong to package consensus.
var registered = []string{
	// Not JSON.
	"attach.secret", "events.log", "events.log.1", "fence.lease", "gossip.key", "lock", "mysql.password",
	"starts-closed.env", "supervise.sock",
	// Several processes read and change them, so a copy in memory would go stale.
	"fence.json", "first-start.json", "hold.json",
	// The journal: it is renamed from one of these names to another, which works on a full disk.
	"copy.json", "journal.json", "journal.reserve",
	// A change must not apply unless it is on disk; a File keeps it after a failed write.
	"backup.json", "closed.json", "wiped.json",
	// The value in memory has fields that JSON omits, and changes far more often than it is saved.
	"last.json", "scan.json",
	// It is written only after events.log, in the same queue, and its modification time is a heartbeat.
	"events.json",
	// A File logs decoding errors, which may quote the password.
	"source-account.secret",
}

func register(name Name) Name {
	registered = append(registered, name.file)
	return name
}

// Names returns the sorted names of all files that resilver creates directly in state_dir.
func Names() []string { return slices.Sorted(slices.Values(registered)) }
