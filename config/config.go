// Package config parses a sidecar's YAML file into plain structs, applies defaults, and reports all problems at
// once, each with its file, line, column, key path and fix. deploy/resilver.example.yaml documents every key.
//
// It checks the permissions of secret files but does not read them, and it opens no connection. Of this module it
// imports only its own subpackages.
//
// Where to start:
//   - policy.go: the policy keys, with their defaults and validation. Add a new one there and to the example file;
//     decisions read it from the Policy type of watchdog/policy.
//   - config.go, validate.go: all other keys, their defaults and their validation
//   - load.go, decode.go, environment.go: reading a file, or a container's environment variables
//   - shared.go: how keys with the struct tag shared are set cluster-wide
package config

import (
	"slices"
	"time"
)

// Config is a sidecar's configuration. Durations, sizes and percentages are already parsed, and paths are absolute.
type Config struct {
	Node       Node       `yaml:"node"`
	Cluster    Cluster    `yaml:"cluster"`
	Lease      Lease      `yaml:"lease"`
	MySQL      MySQL      `yaml:"mysql"`
	Probe      Probe      `yaml:"probe"`
	Policy     Policy     `yaml:"policy"`
	Rebuild    Rebuild    `yaml:"rebuild"`
	Repair     Repair     `yaml:"repair"`
	Scan       Scan       `yaml:"scan"`
	Verify     Verify     `yaml:"verify"`
	Donor      Donor      `yaml:"donor"`
	Quarantine Quarantine `yaml:"quarantine"`
	Backup     Backup     `yaml:"backup"`
	Admin      Admin      `yaml:"admin"`
	HTTP       HTTP       `yaml:"http"`
	Notify     Notify     `yaml:"notify"`
	Log        Log        `yaml:"log"`
	StateDir   string     `yaml:"state_dir"` // raft, journal, last known role

	origin origin
}

// Node describes this host's part in the cluster.
type Node struct {
	Name    string `yaml:"name"`    // defaults to the host name
	Arbiter bool   `yaml:"arbiter"` // it has no mysqld, and only votes
	Zone    string `yaml:"zone"`
	Donor   bool   `yaml:"donor"`   // it may be cloned
	Rebuild bool   `yaml:"rebuild"` // it may be rebuilt
	// Candidate determines whether it may be promoted.
	Candidate string `yaml:"candidate"`
	// Priority decides among equally safe candidates: the highest is promoted.
	Priority int `yaml:"priority"`
	// VirtualIP is held by the writable primary; see [ParseVirtualIP].
	VirtualIP string `yaml:"virtual_ip"`
	// OnRole is run when the node gains or loses the primary role. It is an argument list, never shell text.
	OnRole        []string      `yaml:"on_role"`
	OnRoleTimeout time.Duration `yaml:"on_role_timeout"`
}

// The values of Node.Candidate.
const (
	CandidateAuto  = "auto"
	CandidateNever = "never"
)

// Cluster configures how the sidecars find and authenticate each other.
type Cluster struct {
	Name          string   `yaml:"name"`
	Join          []string `yaml:"join"`            // gossip addresses, host:port, of all nodes
	Bind          string   `yaml:"bind"`            // address to listen on
	Advertise     string   `yaml:"advertise"`       // address that other nodes dial; if empty, Bind or a detected one
	GossipPort    int      `yaml:"gossip_port"`     // tcp and udp
	PeerPort      int      `yaml:"peer_port"`       // tcp, TLS 1.3
	GossipKeyFile string   `yaml:"gossip_key_file"` // keyring, secret
	TLS           TLS      `yaml:"tls"`
}

// TLS names the files with which a node authenticates on the peer port.
type TLS struct {
	CA   string `yaml:"ca"`
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"` // secret
}

// Configured reports whether the paths of the CA certificate, the node's certificate and its key are all set.
func (t TLS) Configured() bool { return t.CA != "" && t.Cert != "" && t.Key != "" }

// Lease configures the cluster-wide rebuild lease.
type Lease struct {
	TTL         time.Duration `yaml:"ttl"`
	CriticalMax time.Duration `yaml:"critical_max"` // a longer critical phase of a rebuild opens the circuit breaker
}

// MySQL describes the local server.
type MySQL struct {
	Socket       string      `yaml:"socket"`
	User         string      `yaml:"user"`
	PasswordFile string      `yaml:"password_file"` // empty: auth_socket
	Service      Service     `yaml:"service"`
	Replication  Replication `yaml:"replication"`
}

// The values of Service.Kind.
const (
	ServiceSystemd   = "systemd"
	ServiceSupervise = "supervise"
	ServiceCommand   = "command"
)

// Service configures how mysqld is stopped and started. Only the kind "command" uses the commands, which are argument
// lists and never shell text.
type Service struct {
	Kind   string   `yaml:"kind"`
	Unit   string   `yaml:"unit"` // only for the kind systemd
	Start  []string `yaml:"start"`
	Stop   []string `yaml:"stop"`
	Status []string `yaml:"status"`
}

// Replication is the replication account to use if the live server has none stored, and this node's TLS files for it.
type Replication struct {
	User         string `yaml:"user"`
	PasswordFile string `yaml:"password_file"`
	TLS          TLS    `yaml:"tls"` // mysqld reads these files too
}

// Probe configures the health checks of the local server.
type Probe struct {
	Interval time.Duration `yaml:"interval"`
	Timeout  time.Duration `yaml:"timeout"` // of one whole probe
}

// The values of Rebuild.Methods.
const (
	MethodAuto        = "auto"
	MethodClone       = "clone"
	MethodMariabackup = "mariabackup"
	MethodXtrabackup  = "xtrabackup"
)

// The values of Rebuild.OldServer, which determines how mysqld is stopped for the swap.
const (
	OldServerKill     = "kill"
	OldServerShutdown = "shutdown"
)

// The values of Rebuild.ServerUUID.
const (
	ServerUUIDKeep = "keep" // unless transactions with that UUID were archived
	ServerUUIDNew  = "new"
)

// Rebuild configures how a node is cloned and swapped.
type Rebuild struct {
	Methods    []string `yaml:"methods"` // in order of preference
	StagingDir string   `yaml:"staging_dir"`
	MinFree    Space    `yaml:"min_free"`
	OldServer  string   `yaml:"old_server"`
	ServerUUID string   `yaml:"server_uuid"`
	Preserve   []string `yaml:"preserve"` // file names in the datadir, with * and ?
	// Deadlines overrides the default deadlines, by the name of the step.
	Deadlines    map[string]time.Duration `yaml:"deadlines"`
	StallTimeout time.Duration            `yaml:"stall_timeout"`
	Mariabackup  Tool                     `yaml:"mariabackup"`
	Xtrabackup   Tool                     `yaml:"xtrabackup"`
}

// Tool configures a backup tool on this node, both as a donor and for preparing a clone.
type Tool struct {
	Parallel  int      `yaml:"parallel"`   // threads
	UseMemory Size     `yaml:"use_memory"` // for the prepare step; 0: automatic
	Args      []string `yaml:"args"`       // long options, added last
}

// Repair configures row repair, which is tried before a clone.
type Repair struct {
	MaxRows int `yaml:"max_rows" shared:"yes"` // 0: never
}

// RepairEnabled reports whether an automatic rebuild first tries to repair only the rows that differ, before it falls
// back to a full clone.
func (c *Config) RepairEnabled() bool {
	return c.Repair.MaxRows > 0 && slices.Contains(c.Rebuild.Methods, MethodAuto)
}

// Scan configures the background comparison of replicas with the primary.
type Scan struct {
	Every   time.Duration `yaml:"every" shared:"yes"`    // the interval for each table; 0: never
	MaxRate Size          `yaml:"max_rate" shared:"yes"` // table bytes per second; 0: no limit
}

// Verify configures when a clone is accepted, and when a rebuilt replica counts as healed.
type Verify struct {
	Checksum string        `yaml:"checksum" shared:"yes"` // off | sample | full
	Sample   time.Duration `yaml:"sample" shared:"yes"`   // the time for tables other than the faulty one, in sample mode
	MaxLag   time.Duration `yaml:"max_lag" shared:"yes"`  // a replica with more lag counts as lagging
	Stall    time.Duration `yaml:"stall" shared:"yes"`    // how long a rebuilt replica may make no progress
	Census   time.Duration `yaml:"census" shared:"yes"`   // the interval of the schema check; 0: never
	// PrimaryOnly are schemas and tables (schema.table) that replicas need not have.
	PrimaryOnly []string `yaml:"primary_only" shared:"yes"`
	// Exclude are schemas and tables whose rows may differ, with * and ?.
	Exclude []string `yaml:"exclude" shared:"yes"`
}

// The values of Verify.Checksum, which determines how much of a clone is compared with the primary.
const (
	ChecksumOff    = "off"
	ChecksumSample = "sample"
	ChecksumFull   = "full"
)

// The values of Donor.Primary, which determines whether the primary may be a donor.
const (
	PrimaryNever      = "never"
	PrimaryLastResort = "last-resort" // if no replica is eligible
	PrimaryAllowed    = "allowed"
)

// Donor limits the load that a clone may put on its donor.
type Donor struct {
	Primary string        `yaml:"primary" shared:"yes"`
	MaxLag  time.Duration `yaml:"max_lag" shared:"yes"`
	MaxRate Size          `yaml:"max_rate" shared:"yes"` // bytes per second, 0: no limit
	OSUser  string        `yaml:"os_user"`               // the system user that connects to mysqld's socket for a clone
}

// Quarantine configures how long old datadirs are kept.
type Quarantine struct {
	Keep     time.Duration `yaml:"keep"`
	KeepLast bool          `yaml:"keep_last"` // keep the newest even after the node has been healthy for a day
	MinFree  Space         `yaml:"min_free"`
}

// Admin configures the admin socket. Readers and Writers are user names, or group names with a leading %.
type Admin struct {
	Socket  string   `yaml:"socket"`
	Readers []string `yaml:"readers"`
	Writers []string `yaml:"writers"`
}

// HTTP is the port for metrics, health checks and the status page.
type HTTP struct {
	Listen    string `yaml:"listen"`     // empty: none
	WebConfig string `yaml:"web_config"` // file of the Prometheus exporter toolkit
}

// The values of Log.Format.
const (
	FormatText = "text"
	FormatJSON = "json"
)

// Log configures the log on stderr.
type Log struct {
	Level  string `yaml:"level"`
	Format string `yaml:"format"`
}

// Default returns a Config with every default. Cluster.Name and Cluster.Join have none, and must be set.
func Default() *Config {
	return &Config{
		Node: Node{
			Candidate:     CandidateAuto,
			Donor:         true,
			Rebuild:       true,
			OnRole:        []string{},
			OnRoleTimeout: 30 * time.Second,
		},
		Cluster: Cluster{Join: []string{}, Bind: "0.0.0.0", GossipPort: 7373, PeerPort: 7374},
		Lease:   Lease{TTL: 2 * time.Minute, CriticalMax: 15 * time.Minute},
		MySQL: MySQL{
			Socket:  "/run/mysqld/mysqld.sock",
			User:    "resilver",
			Service: Service{Kind: ServiceSystemd, Unit: "mysql.service", Start: []string{}, Stop: []string{}, Status: []string{}},
		},
		Probe:  Probe{Interval: time.Second, Timeout: 900 * time.Millisecond},
		Policy: defaultPolicy(),
		Rebuild: Rebuild{
			Methods:      []string{MethodAuto},
			MinFree:      Space{Percent: 5},
			OldServer:    OldServerKill,
			ServerUUID:   ServerUUIDKeep,
			Preserve:     []string{"mysqld-auto.cnf", "debian-*.flag", "*.pem"},
			Deadlines:    map[string]time.Duration{},
			StallTimeout: 2 * time.Minute,
			Mariabackup:  Tool{Parallel: 2, Args: []string{}},
			Xtrabackup:   Tool{Parallel: 2, Args: []string{}},
		},
		Repair: Repair{MaxRows: 100000},
		Scan:   Scan{Every: 7 * 24 * time.Hour},
		Verify: Verify{
			Checksum:    ChecksumOff,
			Sample:      time.Minute,
			MaxLag:      10 * time.Second,
			Stall:       5 * time.Minute,
			Census:      15 * time.Minute,
			PrimaryOnly: []string{},
			Exclude:     []string{"percona"},
		},
		Donor:      Donor{Primary: PrimaryLastResort, MaxLag: 30 * time.Second, OSUser: "resilver-donor"},
		Quarantine: Quarantine{Keep: 7 * 24 * time.Hour, KeepLast: true, MinFree: Space{Percent: 10}},
		Backup:     Backup{Dirs: []string{}, Keep: 7 * 24 * time.Hour, ArchiveInterval: time.Minute, TestSchedule: "0 5 * * 0", Age: Age{Recipients: []string{}}},
		Admin:      Admin{Socket: "/run/resilver/resilver.sock", Readers: []string{}, Writers: []string{"root"}},
		HTTP:       HTTP{Listen: "127.0.0.1:7375"},
		Log:        Log{Level: "info", Format: FormatText},
		Notify:     Notify{WebhookFormat: WebhookJSON},
		StateDir:   "/var/lib/resilver",
	}
}
