package mysqld

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// CheckComplete says what of a dead server is not known.
func (l *LastSeen) CheckComplete() error {
	switch {
	case l.Datadir == "":
		return errors.New("mysqld's last state is unknown: state_dir has no record of it")
	case l.ReadAt.IsZero():
		return errors.New("resilver has not read mysqld's command line and paths since mysqld last started")
	}
	dir, err := datadir.Inspect(l.Datadir)
	if err != nil {
		return err
	}
	if dir.Ino != l.Inode {
		return fmt.Errorf("%s has been replaced since mysqld last ran on it", l.Datadir)
	}
	if err := datadir.CheckSystemTablespace(service.DataHomeDir(l.Datadir, l.Paths)); err != nil {
		return err
	}
	if l.Observation.Flavor == "mysql" {
		if _, err := os.Lstat(filepath.Join(l.Datadir, "auto.cnf")); err != nil {
			return fmt.Errorf("the clone would get a different server_uuid: %w", err)
		}
	}
	return nil
}

// IneligibleReason is what forbids to rebuild a server unseen.
func (l *LastSeen) IneligibleReason() string {
	o := &l.Observation
	switch {
	case o.Writable():
		return "it was writable when last seen, so it may have been the primary"
	case l.Role == state.RolePrimary:
		return "it was the primary when it was last seen"
	case o.Source() != nil && !l.sourceIsCurrent():
		return "its replication settings had changed when it was last seen, and resilver has not read the new ones"
	}
	return ""
}

// minReadOnlyDuration is how long a server must have been seen read-only to be
// believed to have been so until its end.
const minReadOnlyDuration = time.Minute

// wasContinuouslyReadOnly says that every look for long enough found it read-only.
func (l *LastSeen) wasContinuouslyReadOnly() bool {
	return !l.ReadOnlySince.IsZero() && l.Observation.At.Sub(l.ReadOnlySince.Time) >= minReadOnlyDuration
}

// LastSeen is what the sidecar knew of its server when it last answered: all there
// is to go by once it is dead. It holds no secret.
type LastSeen struct {
	Datadir string `json:"datadir"`
	Inode   uint64 `json:"inode"` // of the datadir
	// Observation is the last one. Its sets are a lower bound: the server went
	// on after it, and its logs tell how far.
	Observation state.Observation `json:"observation"`
	Role        state.Role        `json:"role"`
	// ReadOnlySince is since when every look found the server read-only, with
	// no longer pause between two of them than a few probes; absent: it was
	// writable at the last one.
	ReadOnlySince state.Stamp `json:"read_only_since"`

	// Read more rarely than the observation; absent where that did not succeed.
	Paths       map[string]string   `json:"paths"`   // variables that name places on disk
	CommandLine service.CommandLine `json:"program"` // how it was run
	Source      *mysql.SourceConfig `json:"source"`  // of its one channel, without the password
	// Process is zero in files of earlier releases.
	Process proc.Identity `json:"process,omitzero"`
	// TLS is that of Source, and stays when the server has none any more: a promotion
	// takes it away, and the server wants it again as a former primary.
	TLS *model.SourceTLS `json:"tls,omitempty"`
	// SameNetNamespace says that the server ran in this sidecar's network namespace;
	// false where it did not, or where that is not known, as in files of older
	// versions.
	SameNetNamespace bool `json:"our_network"`
	// StartsWritableReason is why the next start would not be read-only, empty for nothing.
	StartsWritableReason string `json:"opens"`
	// Extensions are what schema mysql says of it alone, without what is secret; absent
	// where the account may not read it, and in files of older versions.
	Extensions mysql.Extensions `json:"own,omitempty"`
	ReadAt     state.Stamp      `json:"read_at"` // when these were read; absent: never
	// Durability is how this run flushes, and PreviousRun the run before it; nil: not known.
	Durability  *Durability  `json:"flushes,omitempty"`
	PreviousRun *PreviousRun `json:"before,omitempty"`
	// ExternalTablespaces are tablespaces at paths of their own, a slow question; nil
	// where they were never read.
	ExternalTablespaces   []string    `json:"scattered"`
	ExternalTablespacesAt state.Stamp `json:"scattered_at"`

	Wiped bool `json:"-"` // it was wiped, and holds nothing
}

// LastSeenReader is what was last known of this node's server.
type LastSeenReader interface{ LastSeen() (LastSeen, error) }

func lastSeenPath(stateDir string) string { return filepath.Join(stateDir, "last.json") }

// Save replaces what was kept.
func (l *LastSeen) Save(stateDir string) error {
	return statedir.Store(lastSeenPath(stateDir), l)
}

// LoadLastSeen returns what was last known, the zero Last where nothing is.
func LoadLastSeen(stateDir string) (LastSeen, error) {
	var l LastSeen
	if _, err := statedir.Load(lastSeenPath(stateDir), &l); err != nil {
		return LastSeen{}, fmt.Errorf("read mysqld's last known state: %w", err)
	}
	mysql.FillDefaultPaths(l.Paths) // a dead server's may have been kept by an older version
	return l, nil
}

// update takes a look at the server in; pause is the longest between two looks
// that still counts as without interruption.
func (l *LastSeen) update(obs state.Observation, role state.Role, inode uint64, pause time.Duration) {
	switch {
	case !obs.ReadOnly:
		l.ReadOnlySince = state.Stamp{}
	case l.ReadOnlySince.IsZero() || obs.At.Sub(l.Observation.At) > pause:
		l.ReadOnlySince = state.StampOf(obs.At)
	}
	if obs.ServerUUID == l.Observation.ServerUUID && obs.StartedAt.Sub(l.Observation.StartedAt).Abs() < startPrecision {
		obs.StartedAt = l.Observation.StartedAt
	} else { // another start of the server, or another server
		l.ReadAt, l.ExternalTablespacesAt = state.Stamp{}, state.Stamp{}
		l.Process = proc.Identity{}
		l.PreviousRun = &PreviousRun{state.StampOf(l.Observation.At), l.Durability}
		if l.Durability = nil; obs.ServerUUID != l.Observation.ServerUUID {
			l.PreviousRun = nil
		}
	}
	l.Datadir, l.Inode, l.Observation, l.Role = filepath.Clean(obs.Datadir), inode, obs, role
}

// startPrecision is how far apart two readings of one server's start may be:
// it is told by an uptime in whole seconds.
const startPrecision = 3 * time.Second

// stableFingerprint is what of it is written down as soon as it changes: all but what
// moves with every transaction and every look.
func (l LastSeen) stableFingerprint() string {
	o := &l.Observation
	o.At, o.Executed, o.Purged, o.Replicated, o.SemiSync, o.Bytes = time.Time{}, "", "", "", state.SemiSync{}, 0
	sources := make([]state.SourceStatus, len(o.Sources))
	for i, src := range o.Sources {
		sources[i] = state.SourceStatus{Channel: src.Channel, Host: src.Host, Port: src.Port, User: src.User, UUID: src.UUID,
			Delay: src.Delay, AutoPosition: src.AutoPosition, Filters: src.Filters}
	}
	o.Sources, l.ReadAt = sources, state.Stamp{}
	return fingerprint(l)
}

// gtidFingerprint is what moves with transactions.
func (l LastSeen) gtidFingerprint() string {
	moving := []string{l.Observation.Executed}
	for _, src := range l.Observation.Sources {
		moving = append(moving, src.Retrieved, src.Applier.GTID)
	}
	return fingerprint(moving)
}

func fingerprint(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// Tablespaces at paths of their own (DATA DIRECTORY, general tablespaces) lie
// in directories elsewhere, and a copy's want the donor's very paths. MySQL's
// CLONE puts them there itself: the private servers find the areas of these
// directories in their place. In a backup of MariaDB's they lie beside the
// others, with a link that names the place.

// errTablespacesUnknown is a dead server whose tablespaces are not known.
var errTablespacesUnknown = errors.New("resilver did not check for external tablespaces while mysqld was running")

// KnownExternalTablespaces are its tablespaces at paths of their own, if they were read.
func (l *LastSeen) KnownExternalTablespaces() ([]string, error) {
	if l.ExternalTablespaces == nil {
		return nil, errTablespacesUnknown
	}
	return l.ExternalTablespaces, nil
}

// KnownExtensions is what schema mysql said of it alone, if that was read.
func (l *LastSeen) KnownExtensions() (mysql.Extensions, error) {
	if l.Extensions == nil {
		return nil, errors.New("mysqld is down, and resilver did not read its tables while it was running")
	}
	return l.Extensions, nil
}
