package mysqld

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// LastSeen is the server's state when it last answered a probe. Once the server is down, a rebuild has nothing else
// to rely on. It is stored in last.json, and contains no secrets.
type LastSeen struct {
	Datadir string `json:"datadir"`
	Inode   uint64 `json:"inode"` // of the datadir
	// Observation is the result of the last successful probe. Its GTID sets are a lower bound, because the server kept
	// running afterwards; see Instance.GTIDsFromLogs.
	Observation state.Observation `json:"observation"`
	Role        state.Role        `json:"role"`
	// ReadOnlySince is the time since which every probe has found the server read-only, with no gap longer than a few
	// probe intervals. It is zero if the last probe found the server writable.
	ReadOnlySince state.Stamp `json:"read_only_since"`

	// The following details are read less often than the observation. They are zero until that has succeeded.

	Paths       map[string]string   `json:"paths"` // the server variables that hold paths
	CommandLine service.CommandLine `json:"program"`
	// Source is the configuration of the server's only replication channel, without the password.
	Source *mysql.SourceConfig `json:"source"`
	// Process is zero in files of earlier releases.
	Process proc.Identity `json:"process,omitzero"`
	// TLS holds the TLS settings of the last known Source. They are kept when a promotion removes the source, because
	// the server needs them again to rejoin as a replica.
	TLS *model.SourceTLS `json:"tls,omitempty"`
	// SameNetNamespace is true if the server ran in this sidecar's network namespace. It is false if that is unknown,
	// as in files of earlier releases.
	SameNetNamespace bool `json:"our_network"`
	// StartsWritableReason is why the next start would not be read-only, or empty if it would be.
	StartsWritableReason string `json:"opens"`
	// Extensions are the unreplicated entries of the mysql schema, such as plugins, without their secrets. The field
	// is absent if the account may not read them, and in files of earlier releases.
	Extensions mysql.Extensions `json:"own,omitempty"`
	// ReadAt is when the details were read. It is zero if they have not been read since the server started.
	ReadAt state.Stamp `json:"read_at"`
	// Durability holds the settings of the current run, or nil if they are unknown.
	Durability *Durability `json:"flushes,omitempty"`
	// PreviousRun is nil if nothing is known about the run before the current one.
	PreviousRun *PreviousRun `json:"before,omitempty"`
	// ExternalTablespaces are the paths of tablespaces outside the datadir, or nil if they were never read. The query
	// is slow, so it has its own interval and timestamp.
	ExternalTablespaces   []string    `json:"scattered"`
	ExternalTablespacesAt state.Stamp `json:"scattered_at"`

	Wiped bool `json:"-"` // the server's data has been wiped since
}

// LastSeenReader supplies the last known state of this node's server.
type LastSeenReader interface{ LastSeen() (LastSeen, error) }

func lastSeenPath(stateDir string) string { return filepath.Join(stateDir, "last.json") }

// Save writes l, mysqld's last known state, to its file in stateDir.
func (l *LastSeen) Save(stateDir string) error {
	return statedir.Store(lastSeenPath(stateDir), l)
}

// LoadLastSeen reads mysqld's last known state from its file in stateDir. It returns the zero LastSeen if there is no
// such file.
func LoadLastSeen(stateDir string) (LastSeen, error) {
	var last LastSeen
	if _, err := statedir.Load(lastSeenPath(stateDir), &last); err != nil {
		return LastSeen{}, fmt.Errorf("read mysqld's last known state: %w", err)
	}

	mysql.FillDefaultPaths(last.Paths) // an earlier release of resilver may have saved the paths without defaults
	return last, nil
}

// startPrecision is how far two readings of the same start time may differ. The start time is derived from an uptime
// in whole seconds.
const startPrecision = 3 * time.Second

// update stores obs, the result of a successful probe, in l, mysqld's last known state. It also maintains
// l.ReadOnlySince, the time since which the server has been continuously read-only. That period starts again if more
// than maxProbeGap has passed since the previous probe.
func (l *LastSeen) update(obs state.Observation, role state.Role, datadirInode uint64, maxProbeGap time.Duration) {
	switch {
	case !obs.ReadOnly:
		l.ReadOnlySince = state.Stamp{}
	case l.ReadOnlySince.IsZero() || obs.At.Sub(l.Observation.At) > maxProbeGap:
		l.ReadOnlySince = state.StampOf(obs.At)
	}

	isSameServer := obs.ServerUUID == l.Observation.ServerUUID
	if isSameServer && obs.Run().Same(l.Observation.Run()) {
		obs.StartedAt = l.Observation.StartedAt
	} else {
		// The server was restarted or replaced, so its details must be read again.
		l.PreviousRun = nil
		if isSameServer {
			l.PreviousRun = &PreviousRun{LastSeen: state.StampOf(l.Observation.At), Durability: l.Durability, BootID: l.Process.BootID}
		}
		l.ReadAt = state.Stamp{}
		l.ExternalTablespacesAt = state.Stamp{}
		l.Process = proc.Identity{}
		l.Durability = nil
	}

	l.Datadir = filepath.Clean(obs.Datadir)
	l.Inode = datadirInode
	l.Observation = obs
	l.Role = role
}

// stableFingerprint returns l as a string, without the fields that change with every transaction or every probe. If
// that string changes, l must be saved at once.
func (l LastSeen) stableFingerprint() string {
	l.ReadAt = state.Stamp{}

	obs := &l.Observation
	obs.At = time.Time{}
	obs.Executed, obs.Purged, obs.Replicated = "", "", ""
	obs.SemiSync = state.SemiSync{}
	obs.Bytes = 0

	sources := make([]state.SourceStatus, len(obs.Sources))
	for i, source := range obs.Sources {
		sources[i] = state.SourceStatus{
			Channel:      source.Channel,
			Host:         source.Host,
			Port:         source.Port,
			User:         source.User,
			UUID:         source.UUID,
			Delay:        source.Delay,
			AutoPosition: source.AutoPosition,
			Filters:      source.Filters,
		}
	}
	obs.Sources = sources

	return fingerprint(l)
}

// gtidFingerprint returns a string that changes whenever the server has executed or received a transaction.
func (l LastSeen) gtidFingerprint() string {
	gtids := []string{l.Observation.Executed}
	for _, source := range l.Observation.Sources {
		gtids = append(gtids, source.Retrieved, source.Applier.GTID)
	}
	return fingerprint(gtids)
}

// fingerprint returns v as JSON, to be compared with an earlier result.
func fingerprint(v any) string {
	data, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}
	return string(data)
}

// sourceIsCurrent reports whether the stored replication settings, l.Source, still match the replication channel in the
// last probe. They can be outdated, because they are read less often than the server is probed.
func (l *LastSeen) sourceIsCurrent() bool {
	observed := l.Observation.Source()
	stored := l.Source
	if observed == nil || stored == nil {
		return observed == nil && stored == nil
	}

	return stored.Channel == observed.Channel &&
		stored.Host == observed.Host &&
		stored.Port == observed.Port &&
		stored.User == observed.User &&
		time.Duration(stored.Delay)*time.Second == observed.Delay
}

// CheckComplete checks that l, mysqld's last known state, has everything that is needed to rebuild the server while it
// is down. It also checks that the datadir on disk is still the one that l describes.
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

// IneligibleReason returns why the server must not be rebuilt while it is down, or "" if it may be.
func (l *LastSeen) IneligibleReason() string {
	obs := &l.Observation
	switch {
	case obs.Writable():
		return "it was writable when last seen, so it may have been the primary"
	case l.Role == state.RolePrimary:
		return "it was the primary when it was last seen"
	case obs.Source() != nil && !l.sourceIsCurrent():
		return "its replication settings had changed when it was last seen, and resilver has not read the new ones"
	}
	return ""
}

// minReadOnlyDuration is how long a server must have been observed read-only for resilver to assume that it stayed
// read-only until it went down.
const minReadOnlyDuration = time.Minute

// wasContinuouslyReadOnly reports whether the server had been read-only without interruption for at least
// minReadOnlyDuration when it was last seen.
func (l *LastSeen) wasContinuouslyReadOnly() bool {
	return !l.ReadOnlySince.IsZero() && l.Observation.At.Sub(l.ReadOnlySince.Time) >= minReadOnlyDuration
}

// DataID identifies the data that is now in the datadir, by the inode and the creation time of the system tablespace.
// It changes when the data is replaced. It returns "" if the file cannot be examined.
func (l *LastSeen) DataID() string {
	path := filepath.Join(service.DataHomeDir(l.Datadir, l.Paths), "ibdata1")
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &stat); err != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", stat.Ino, stat.Btime.Sec)
}

var errTablespacesUnknown = errors.New("resilver did not check for external tablespaces while mysqld was running")

// KnownExternalTablespaces returns l.ExternalTablespaces, or an error if they were never read.
func (l *LastSeen) KnownExternalTablespaces() ([]string, error) {
	if l.ExternalTablespaces == nil {
		return nil, errTablespacesUnknown
	}
	return l.ExternalTablespaces, nil
}

// KnownExtensions returns the server's plugins, components, loadable functions and similar entries of the mysql schema,
// as they were last read. Replication does not carry these entries. It returns an error if they were never read.
func (l *LastSeen) KnownExtensions() (mysql.Extensions, error) {
	if l.Extensions == nil {
		return nil, errors.New("mysqld is down, and resilver did not read its tables while it was running")
	}
	return l.Extensions, nil
}
