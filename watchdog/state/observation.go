package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Thread is the running state of a replication thread, as in SHOW REPLICA STATUS.
type Thread string

// The states of a replication thread. MySQL's applier knows only yes and no.
const (
	ThreadRunning    Thread = "yes"
	ThreadStopped    Thread = "no"
	ThreadConnecting Thread = "connecting"
	ThreadUnknown    Thread = "unknown"
)

// ThreadStatus is the state and last error of a replication thread.
type ThreadStatus struct {
	Running Thread
	State   string // the server's description of the current activity
	Errno   int    // 0: none
	Message string // the most detailed text: on MySQL that of the failing worker
	Since   Stamp  // the server's time of the error; absent on MariaDB
	// GTID is the transaction the thread failed at, where the server names it.
	GTID string
}

// SourceStatus is one replication channel of a replica.
type SourceStatus struct {
	Channel      string
	Host         string
	Port         int
	User         string
	UUID         string // the source's server_uuid, empty until it first connected
	Receiver     ThreadStatus
	Applier      ThreadStatus
	Retrieved    string        // GTIDs received by this channel
	Read         string        // how far the receiver has read in the source's log
	Log          string        // the source's binary log that the SQL thread is applying
	LogPosition  string        `json:"-"` // how far it has applied that log
	Lag          Lag           // the server's estimate; the watchdog loop raises it if gossip shows more lag
	Delay        time.Duration // configured SOURCE_DELAY
	AutoPosition bool
	Filters      string // replication filters in one line, empty: none
}

// Address is the source as this replica dials it, host:port.
func (s *SourceStatus) Address() string { return fmt.Sprintf("%s:%d", s.Host, s.Port) }

// filtersOut reports whether a MariaDB replica's filters skip the transactions of a server in a domain.
func (s *SourceStatus) filtersOut(domain, server string) bool {
	for filter := range strings.SplitSeq(s.Filters, "; ") {
		name, list, _ := strings.Cut(filter, "=")
		ids := strings.FieldsFunc(list, func(r rune) bool { return r < '0' || r > '9' })
		switch name {
		case "Replicate_Ignore_Server_Ids":
			if slices.Contains(ids, server) {
				return true
			}
		case "Replicate_Ignore_Domain_Ids":
			if slices.Contains(ids, domain) {
				return true
			}
		case "Replicate_Do_Domain_Ids":
			if !slices.Contains(ids, domain) {
				return true
			}
		}
	}
	return false
}

// BothStopped reports whether both threads are stopped, with or without an error.
func (s *SourceStatus) BothStopped() bool {
	return s.Receiver.Running == ThreadStopped && s.Applier.Running == ThreadStopped
}

// Observation is the result of one probe of mysqld. If a field cannot be read, Reachable is false and Err says why,
// except for the values that Unread can list.
type Observation struct {
	At        time.Time
	Reachable bool
	Err       string       // why it is not reachable, in one line
	Failure   ProbeFailure `json:"Trouble"`
	// Partial is what a failed probe has found nevertheless.
	Partial PartialObservation `json:"-"`
	// Unread has the error for each optional value that a successful probe could not read.
	Unread map[ProbeValue]string `json:",omitempty"`
	// SocketDeleted is true if the server has answered although its socket file is gone.
	SocketDeleted bool `json:",omitempty"`
	// Host is the host's status, or nil if it was not queried. See [Observation.NeedsHostStatus].
	Host *HostStatus `json:"-"`

	Flavor        string // mysql | mariadb
	Version       string
	VersionNumber int // 9.7.4 is 90704
	ServerID      uint32
	ServerUUID    string // on MariaDB, which has no UUID: server-id:<server_id>
	Address       string // host:port at which the server expects replicas to reach it
	BindAddress   string // its bind_address
	Datadir       string
	RunID         RunID `json:",omitempty"`
	// StartedAt is by the wall clock as it was at the start. Use [Observation.Run] to recognise a process.
	StartedAt time.Time
	// LoadingBufferPool is true while InnoDB loads the pages that a buffer pool dump lists.
	LoadingBufferPool bool `json:"-"`

	ReadOnly      bool // read_only
	SuperReadOnly bool // on MariaDB this is read_only, which privileged accounts bypass
	OfflineMode   bool // never on MariaDB
	// MadeWritable is true if a statement made the server writable after it started, which indicates a promotion.
	MadeWritable bool `json:"Opened"`
	// MadeReadOnly is true if a statement made the server read-only after it started.
	MadeReadOnly bool `json:"Shut,omitempty"`
	// Connections is the number in use. It and MaxConnections are 0 if unknown.
	Connections    int
	MaxConnections int
	// StartsReplica is true if skip_replica_start is off and nobody has stopped or changed replication since
	// mysqld started. On MariaDB it is set only if the server could not load its replication metadata.
	StartsReplica bool
	// SourceLost is true if the server has no source because its master.info is damaged.
	SourceLost bool `json:",omitempty"`
	// SettingsLost is true if the damaged metadata held a delay or filters; see [Observation.WithLostSettings].
	SettingsLost bool `json:",omitempty"`

	LogBin      bool
	LogFormat   string // binlog_format; empty: not known
	LogUpdates  bool   // replicated transactions are written to the binary log
	GroupMember bool   // Group Replication or Galera is on

	Executed string
	Purged   string // see [Observation.PurgedBeyond]
	// OldestUsableLog is set if MariaDB's index lists earlier binary logs whose files are missing.
	OldestUsableLog string `json:",omitempty"`
	// Owned is MySQL's gtid_owned: the transactions that are being applied or committed.
	Owned string `json:"-"`
	// Replicated is MariaDB's gtid_slave_pos: the last replicated GTID of each domain, including domains that
	// are no longer replicated. It is empty on MySQL.
	Replicated string
	// Domain is MariaDB's gtid_domain_id for local writes. It is empty on MySQL and from older sidecars.
	Domain string

	// External is the primary's channel from a server outside the cluster, or nil. It is not among Sources, because
	// it does not make the server a replica. See healing/topology/external.
	External *SourceStatus `json:"-"`

	Sources  []SourceStatus // configured channels, empty: no source configuration
	Attached []string       // server_uuids of the replicas whose dump threads are connected now
	SemiSync SemiSync
	Bytes    int64 // size of data and indexes, a slow-moving estimate; 0: unknown

	// AttachedNames describes each of Attached to an operator.
	AttachedNames map[string]string `json:"-"`
}

// PartialObservation is what a failed probe has still found out. It serves only to show that the last successful probe
// is out of date. A zero field is unknown.
type PartialObservation struct {
	ReadOnly        bool
	SocketCreatedAt time.Time // mysqld creates its socket file at each start
}

// SemiSync is a server's semi-synchronous replication status.
type SemiSync struct {
	On              bool // the source side is enabled
	FellBackToAsync bool `json:"Lapsed"` // enabled, but asynchronous until a replica acknowledges again
	Clients         int  // connected semi-sync replicas
	RequiredAcks    int  `json:"Wants"` // rpl_semi_sync_source_wait_for_replica_count
	Replica         bool // this server's I/O thread sends acknowledgements
	Waiting         int  `json:",omitempty"`        // commits now waiting for an acknowledgement
	Acknowledged    int  `json:"Through,omitempty"` // commits acknowledged since mysqld started
	// Unacknowledged counts the commits that MariaDB has completed without an acknowledgement while semi-sync was on.
	Unacknowledged int `json:",omitempty"`
	// SkipsWait is true if commits do not wait while too few replicas are connected (wait_no_replica=OFF).
	SkipsWait bool `json:",omitempty"`
	// SourceVariable names the variable that enables the source side. It is empty if the plugin is not loaded.
	SourceVariable string `json:"SourceSwitch,omitempty"`
	// ReplicaVariable is the same for the replica side.
	ReplicaVariable string `json:"ReplicaSwitch,omitempty"`
	// ReplicaEnabled is that variable's value, which takes effect when the I/O thread connects.
	ReplicaEnabled bool `json:",omitempty"`
	// Pending are GTIDs that MySQL has logged and may have sent to replicas, but that Executed omits because
	// their commits were waiting. Empty on MariaDB, whose Executed includes them.
	Pending string `json:",omitempty"`
}

// HasPlugins reports whether the server supports both sides of semi-sync.
func (s SemiSync) HasPlugins() bool { return s.SourceVariable != "" && s.ReplicaVariable != "" }

// OldNames reports whether the variables are called master and slave, as on MariaDB and with MySQL's older plugins.
func (s SemiSync) OldNames() bool {
	return strings.Contains(s.SourceVariable, "master") || strings.Contains(s.ReplicaVariable, "slave")
}

// MayAcknowledge reports whether the replica sends semi-sync acknowledgements now, or would once its I/O thread
// connects.
func (o *Observation) MayAcknowledge() bool {
	receiving := slices.ContainsFunc(o.Sources, func(s SourceStatus) bool { return s.Receiver.Running != ThreadStopped })
	return o.SemiSync.ReplicaEnabled || o.SemiSync.Replica && receiving
}

// Logged returns the executed GTID set plus the commits that are waiting for a semi-sync acknowledgement. Compare a
// replica with this set, because the replica may already have applied commits that its source has not finished.
func (o *Observation) Logged() string {
	if o.Executed == "" || o.SemiSync.Pending == "" {
		return o.Executed + o.SemiSync.Pending
	}
	return o.Executed + "," + o.SemiSync.Pending
}

// BothThreadsRunning reports whether the server is reachable and both threads of its only channel are running.
func (o *Observation) BothThreadsRunning() bool {
	src := o.Source()
	return o.Reachable && src != nil && src.Receiver.Running == ThreadRunning && src.Applier.Running == ThreadRunning
}

// Writable reports whether ordinary clients can write here.
func (o *Observation) Writable() bool { return o.Reachable && !o.ReadOnly && !o.SuperReadOnly }

// Source returns the replication channel if there is exactly one, or nil.
func (o *Observation) Source() *SourceStatus {
	if len(o.Sources) != 1 {
		return nil
	}
	return &o.Sources[0]
}

// ProbeFailure is the reason why a probe failed. Only [FailureDown] gives the class unreachable; the others leave
// the server's state unknown.
type ProbeFailure string

// The ways in which a probe can fail.
const (
	FailureNone   ProbeFailure = ""
	FailureDown   ProbeFailure = "down"   // nothing listens, or the connection broke
	FailureHung   ProbeFailure = "hung"   // a query timed out
	FailureDenied ProbeFailure = "denied" // the sidecar's login was rejected
	FailureFull   ProbeFailure = "full"   // max_connections is reached
	// FailureUnsupported means that the server's version or one of its settings is unsupported.
	FailureUnsupported ProbeFailure = "version"
	FailureOther       ProbeFailure = "other"
)

// NeverStarted reports whether both replication threads are stopped although they should have started with mysqld
// (StartsReplica). They have then failed to start, for example because of corrupt relay logs. No operator has stopped
// them.
func (o *Observation) NeverStarted() bool {
	return o.StartsReplica && o.Source() != nil && o.Source().BothStopped()
}

// WithLostSettings returns a copy of the observation in which SettingsLost is set if the replica is stopped and has
// lost its replication delay or filters. The parameter last is the previous successful probe, which shows the earlier
// settings. Whenever it sets SettingsLost, it clears StartsReplica and SourceLost, which would make resilver start or
// repoint replication. An operator must act instead, because replication would apply what the lost settings were meant
// to hold back.
func (o *Observation) WithLostSettings(last *Observation) Observation {
	obs := *o
	before, now := cmp.Or(last.Source(), &SourceStatus{}), cmp.Or(obs.Source(), &SourceStatus{})
	stopped := len(obs.Sources) == 0 || now.BothStopped()
	lost := before.Delay > 0 && now.Delay == 0 || before.Filters != "" && now.Filters == ""

	if obs.Reachable && stopped && (lost || last.SettingsLost) {
		obs.SettingsLost = true
		obs.StartsReplica, obs.SourceLost = false, false
	}
	return obs
}

// cloneConnections is the minimum that a clone needs on the donor. CLONE uses a second connection for
// acknowledgements, and mariadb-backup one to kill queries.
const cloneConnections = 2

// AtMaxConnections reports whether max_connections is reached.
func (o *Observation) AtMaxConnections() bool {
	return o.MaxConnections > 0 && o.Connections >= o.MaxConnections
}

// WhyNoCloneConnections returns a message if too few connections are free for a clone, or "".
func (o *Observation) WhyNoCloneConnections() string {
	if o.MaxConnections == 0 || o.Connections+cloneConnections <= o.MaxConnections {
		return ""
	}
	return fmt.Sprintf("has no connection left for a clone: %d of max_connections=%d are in use", o.Connections, o.MaxConnections)
}
