package state

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Thread is the state of a replication thread as the server words it.
type Thread string

// The states of a replication thread. MySQL's applier knows only yes and no.
const (
	ThreadRunning    Thread = "yes"
	ThreadStopped    Thread = "no"
	ThreadConnecting Thread = "connecting"
	ThreadUnknown    Thread = "unknown"
)

// ThreadStatus is one replication thread with the error it last stopped at.
type ThreadStatus struct {
	Running Thread
	State   string // the server's own words of what it is doing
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
	Log          string        // the source's binary log that the applier stands in
	Lag          Lag           // the server's own estimate; where a Loop has seen it, what gossip shows, if that is more
	Delay        time.Duration // configured SOURCE_DELAY
	AutoPosition bool
	Filters      string // replication filters in one line, empty: none
}

// Address is the source as this replica dials it, host:port.
func (s *SourceStatus) Address() string { return fmt.Sprintf("%s:%d", s.Host, s.Port) }

// leavesOut says that a replica of MariaDB is told to pass over what a server writes in a
// domain.
func (s *SourceStatus) leavesOut(domain, server string) bool {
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

// BothStopped says that both threads are stopped, with or without an error.
func (s *SourceStatus) BothStopped() bool {
	return s.Receiver.Running == ThreadStopped && s.Applier.Running == ThreadStopped
}

// Observation is what one probe saw of one mysqld. A field that could not be
// read makes the whole observation unreachable, with Err saying why: there is
// no half-known server.
type Observation struct {
	At        time.Time
	Reachable bool
	Err       string       // why it is not reachable, in one line
	Failure   ProbeFailure `json:"Trouble"`
	// Host is what its machine tells of a server that does not, see Puzzling; nil: not asked.
	Host *HostStatus `json:"-"`

	Flavor        string // mysql | mariadb
	Version       string
	VersionNumber int // 9.7.4 is 90704
	ServerID      uint32
	ServerUUID    string // MariaDB has none: there it is server-id:<server_id>
	Address       string // host:port under which replicas find it, as far as it knows itself
	Datadir       string
	StartedAt     time.Time

	ReadOnly      bool // read_only
	SuperReadOnly bool // MariaDB has none: there it is read_only, which some accounts get past
	OfflineMode   bool // never on MariaDB
	// MadeWritable says that it is writable because a statement made it so, and not since its
	// start: somebody has promoted it.
	MadeWritable bool `json:"Opened"`
	// MadeReadOnly says that it is read-only because a statement made it so, and not since its start.
	MadeReadOnly bool `json:"Shut,omitempty"`
	// Connections are taken now of MaxConnections; both are 0 where that is not known.
	Connections, MaxConnections int
	// StartsReplica: replication starts with the server (skip_replica_start is off), and
	// nobody has stopped or changed it since. MariaDB does not tell.
	StartsReplica bool
	LogBin        bool
	LogFormat     string // binlog_format; empty: not known
	LogUpdates    bool   // what is replicated is in its own binary log too
	GroupMember   bool   // Group Replication or Galera is on

	Executed string
	Purged   string
	// Replicated is MariaDB's gtid_slave_pos: the last transaction of each
	// domain that came by replication, also where it comes from no more. Empty
	// on MySQL.
	Replicated string
	// Domain is MariaDB's gtid_domain_id, in which it numbers what is written there. Empty
	// on MySQL, and from a sidecar of an older release.
	Domain string

	Sources  []SourceStatus // configured channels, empty: no source configuration
	Attached []string       // server_uuids of the replicas whose dump threads are connected now
	SemiSync SemiSync
	Bytes    int64 // size of data and indexes, a slow-moving estimate; 0: unknown
}

// SemiSync is the source's side of semi-synchronous replication.
type SemiSync struct {
	On              bool
	FellBackToAsync bool `json:"Lapsed"` // on, but the source goes on without acknowledgements until a replica gives them again
	Clients         int  // replicas that acknowledge now
	RequiredAcks    int  `json:"Wants"` // rpl_semi_sync_source_wait_for_replica_count
	Replica         bool // this server's own receiver acknowledges
	// Waiting commits do for that now, and Acknowledged have got it since the server's start.
	Waiting      int `json:",omitempty"`
	Acknowledged int `json:"Through,omitempty"`
	// SkipsWait says that commits do not wait while too few replicas are connected (wait_no_replica=OFF).
	SkipsWait bool `json:",omitempty"`
	// SourceVariable and ReplicaVariable are the server's names for the variables that enable the two
	// sides; empty if the plugin is not loaded. ReplicaEnabled is the value of the second one, which
	// takes effect when the receiver connects.
	SourceVariable  string `json:"SourceSwitch,omitempty"`
	ReplicaVariable string `json:"ReplicaSwitch,omitempty"`
	ReplicaEnabled  bool   `json:",omitempty"`
	// Pending are GTIDs that MySQL has logged and may have sent to replicas, but that Executed omits
	// because their commits were waiting. Empty on MariaDB, whose Executed includes them.
	Pending string `json:",omitempty"`
}

// Logged is Executed plus the commits that wait for an acknowledgement. Compare a replica with this
// set: it may already have applied commits that its source has not finished.
func (o *Observation) Logged() string {
	if o.Executed == "" || o.SemiSync.Pending == "" {
		return o.Executed + o.SemiSync.Pending
	}
	return o.Executed + "," + o.SemiSync.Pending
}

// BothThreadsRunning says that the server answers, and both threads of its one source run.
func (o *Observation) BothThreadsRunning() bool {
	src := o.Source()
	return o.Reachable && src != nil && src.Receiver.Running == ThreadRunning && src.Applier.Running == ThreadRunning
}

// Writable says that ordinary clients can write here.
func (o *Observation) Writable() bool { return o.Reachable && !o.ReadOnly && !o.SuperReadOnly }

// Source is the only channel, nil where there is none or more than one.
func (o *Observation) Source() *SourceStatus {
	if len(o.Sources) != 1 {
		return nil
	}
	return &o.Sources[0]
}

// ProbeFailure is why an observation could not be made. Only a server that is down
// is unreachable; every other trouble leaves its state unknown.
type ProbeFailure string

// The troubles.
const (
	FailureNone   ProbeFailure = ""
	FailureDown   ProbeFailure = "down"   // nothing listens, or the connection broke
	FailureHung   ProbeFailure = "hung"   // a statement did not end in time
	FailureDenied ProbeFailure = "denied" // the watchdog's own account was refused
	FailureFull   ProbeFailure = "full"   // it has as many connections as it may
	// FailureUnsupported is a server that is not supported, for its version or a setting.
	FailureUnsupported ProbeFailure = "version"
	FailureOther       ProbeFailure = "other"
)

// NeverStarted tells threads that did not come up with their server, as with damaged
// relay logs, from threads that an operator has stopped.
func (o *Observation) NeverStarted() bool {
	return o.StartsReplica && o.Source() != nil && o.Source().BothStopped()
}

// forCopy is how many connections a copy of a server takes at least: CLONE has a
// second one for its acknowledgements, and mariadb-backup one that ends queries.
const forCopy = 2

// AtMaxConnections says that no client gets in.
func (o *Observation) AtMaxConnections() bool {
	return o.MaxConnections > 0 && o.Connections >= o.MaxConnections
}

// WhyNoCloneConnections says that a copy would get no connections; empty: it would.
func (o *Observation) WhyNoCloneConnections() string {
	if o.MaxConnections == 0 || o.Connections+forCopy <= o.MaxConnections {
		return ""
	}
	return fmt.Sprintf("has no connection left for a clone: %d of max_connections=%d are in use", o.Connections, o.MaxConnections)
}
