package mysqld

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

const (
	// gtidSaveInterval is how often the state is saved if only the GTID sets have changed. They change with every
	// transaction, and whatever is not saved can be recovered from the server's logs.
	gtidSaveInterval = 5 * time.Second
	// idleSaveInterval is how often the state is saved if nothing has changed.
	idleSaveInterval = time.Minute
	// detailsInterval is how often the details that a probe does not return are read.
	detailsInterval = 30 * time.Second
	// detailsTimeout limits the time for reading all details.
	detailsTimeout = 20 * time.Second
	// tablespacesInterval is how often external tablespaces are listed. That query is slow if there are many tables.
	tablespacesInterval = 5 * time.Minute
)

// RecorderOptions are the dependencies of a Recorder. All are required.
type RecorderOptions struct {
	StateDir string
	Server   Server
	Machine  Machine
	Socket   string
	// MaxProbeGap is the longest time between two probes that still counts as continuous observation.
	MaxProbeGap time.Duration
	Logger      *slog.Logger
}

// Recorder maintains the last known state of this node's server, in memory and in state_dir/last.json, for the time
// when the server is down.
type Recorder struct {
	opts    RecorderOptions
	wake    chan struct{} // tells Run that there is a new observation
	datadir statedir.Reader[datadirInode]

	mu      sync.Mutex
	last    LastSeen
	loadErr error // why last.json could not be read; the first observation clears it
}

// datadirInode is the inode of a datadir, or 0 if that cannot be determined.
type datadirInode struct {
	path  string
	inode uint64
}

// NewRecorder returns a Recorder, which keeps track of mysqld's last known state. It loads the state that was saved in
// opts.StateDir. If that is unreadable, nothing is known until the server answers a probe.
func NewRecorder(opts RecorderOptions) (*Recorder, error) {
	switch {
	case opts.StateDir == "" || opts.Socket == "":
		return nil, errors.New("recorder: StateDir and Socket are required")
	case opts.Server == nil || opts.Machine == nil || opts.Logger == nil:
		return nil, errors.New("recorder: a required dependency is missing")
	case opts.MaxProbeGap <= 0:
		return nil, errors.New("recorder: MaxProbeGap must be positive")
	}

	r := &Recorder{opts: opts, wake: make(chan struct{}, 1)}
	r.last, r.loadErr = LoadLastSeen(opts.StateDir)
	if r.loadErr != nil {
		opts.Logger.Warn("cannot read mysqld's last known state", "error", r.loadErr)
	}
	return r, nil
}

// RecordProbe updates mysqld's last known state in memory with obs, the result of a successful probe. It then wakes
// [Recorder.Run], which saves the state. Notify reads the datadir's inode, but waits only briefly if the disk hangs.
func (r *Recorder) RecordProbe(obs state.Observation, role state.Role) {
	inode := r.inodeOf(obs.Datadir)

	r.mu.Lock()
	r.last.update(obs, role, inode, r.opts.MaxProbeGap)
	r.loadErr = nil
	r.mu.Unlock()

	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// inodeOf returns the inode of dir, which is mysqld's datadir, or 0 if that cannot be determined. If the disk hangs, it
// returns the inode that it last found for dir.
func (r *Recorder) inodeOf(dir string) uint64 {
	found := r.datadir.Latest(func() datadirInode {
		ref, err := resolveDatadir(dir)
		if err != nil {
			return datadirInode{}
		}
		return datadirInode{dir, ref.Ino}
	})
	if found.path != dir {
		return 0
	}
	return found.inode
}

// LastSeen returns mysqld's last known state. The result's Datadir is empty if nothing is known.
func (r *Recorder) LastSeen() (LastSeen, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last, r.loadErr
}

// Run keeps mysqld's last known state up to date until ctx is cancelled. Each call of RecordProbe wakes it. It then reads
// the details that a probe does not return, if they are outdated. It saves the state to disk after any change, except
// that new GTIDs are saved at most every gtidSaveInterval. An unchanged state is saved every idleSaveInterval.
func (r *Recorder) Run(ctx context.Context) error {
	var savedStable, savedGTIDs string // fingerprints of what is on disk
	var savedAt time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		}
		r.refreshDetails(ctx)

		current, _ := r.LastSeen()
		sinceSave := time.Since(savedAt)
		needsSave := current.stableFingerprint() != savedStable ||
			current.gtidFingerprint() != savedGTIDs && sinceSave >= gtidSaveInterval ||
			sinceSave >= idleSaveInterval
		if !needsSave {
			continue
		}

		if err := current.Save(r.opts.StateDir); err != nil {
			r.opts.Logger.Warn("cannot save mysqld's last known state", "error", err)
			continue
		}
		savedStable = current.stableFingerprint()
		savedGTIDs = current.gtidFingerprint()
		savedAt = time.Now()
	}
}

// refreshDetails updates the parts of mysqld's last known state that a probe does not return, such as paths, the
// command line and the replication settings. It reads them only if they are older than detailsInterval, or if the
// server was restarted or repointed. If reading fails, the earlier values stay, because the server may just have gone
// down.
func (r *Recorder) refreshDetails(ctx context.Context) {
	before, _ := r.LastSeen()
	if time.Since(before.ReadAt.Time) < detailsInterval && before.sourceIsCurrent() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	details, err := r.readDetails(ctx, before)
	if err != nil {
		r.opts.Logger.Debug("cannot read mysqld's configuration details", "error", err)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.last.Observation.Run().Same(before.Observation.Run()) {
		return // a probe has detected a restart in the meantime
	}

	r.last.Paths = details.Paths
	r.last.CommandLine = details.CommandLine
	r.last.Source = details.Source
	r.last.StartsWritableReason = details.StartsWritableReason
	r.last.ReadAt = details.ReadAt
	r.last.SameNetNamespace = details.SameNetNamespace
	r.last.Extensions = details.Extensions
	r.last.Durability = details.Durability
	r.last.ExternalTablespaces = details.ExternalTablespaces
	r.last.ExternalTablespacesAt = details.ExternalTablespacesAt
	r.last.Process = details.Process
	if details.Source != nil {
		r.last.TLS = &details.Source.SourceTLS
	}
}

// readDetails reads what a probe does not return, such as mysqld's paths, command line and replication settings. It
// returns a LastSeen in which only those fields are set. It reuses the list of external tablespaces in previous if that
// list is younger than tablespacesInterval.
func (r *Recorder) readDetails(ctx context.Context, previous LastSeen) (details LastSeen, err error) {
	server := r.opts.Server
	if details.Paths, err = server.PathVariables(ctx); err != nil {
		return LastSeen{}, err
	}

	process, err := r.opts.Machine.Find(ctx, service.ProcessLocator{
		Datadir:     previous.Datadir,
		DataHomeDir: service.DataHomeDir(previous.Datadir, details.Paths),
		Socket:      r.opts.Socket,
		PIDFile:     details.Paths["pid_file"],
	})
	if err != nil {
		return LastSeen{}, err
	}
	defer process.Close()
	if details.CommandLine, err = process.CommandLine(); err != nil {
		return LastSeen{}, err
	}
	details.Process = process.Identity()
	details.SameNetNamespace = sharesNetNamespace(process.PID)

	if details.Durability, err = readDurability(ctx, server); err != nil {
		return LastSeen{}, err
	}
	if details.StartsWritableReason, err = server.WhyNotReadOnlyAtStart(ctx); err != nil {
		return LastSeen{}, err
	}
	extensions, err := server.Extensions(ctx)
	if err != nil && !errors.Is(err, mysql.ErrDenied) {
		return LastSeen{}, err
	}
	details.Extensions = extensions.WithoutSecrets()
	if details.Source, err = r.readSource(ctx); err != nil {
		return LastSeen{}, err
	}

	details.ExternalTablespaces = previous.ExternalTablespaces
	details.ExternalTablespacesAt = previous.ExternalTablespacesAt
	if time.Since(previous.ExternalTablespacesAt.Time) >= tablespacesInterval {
		tablespaces, err := server.ExternalTablespaces(ctx)
		if err != nil {
			return LastSeen{}, err
		}
		details.ExternalTablespaces = append([]string{}, tablespaces...) // nil would mean "never read"
		details.ExternalTablespacesAt = state.StampOf(time.Now())
	}

	details.ReadAt = state.StampOf(time.Now())
	return details, nil
}

// readSource returns the server's replication settings without the password, and saves the account in a separate
// file. It returns nil if the server does not have exactly one channel whose settings can be queried.
func (r *Recorder) readSource(ctx context.Context) (*mysql.SourceConfig, error) {
	source, err := r.opts.Server.SourceConfig(ctx)
	if errors.Is(err, mysql.ErrNotReplica) || errors.Is(err, mysql.ErrMultiSource) || errors.Is(err, mysql.ErrSourceInFile) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	if err := saveSourceAccount(r.opts.StateDir, source); err != nil {
		r.opts.Logger.Warn("cannot save the replication account; if this node is promoted, a former primary may need mysql.replication to rejoin", "error", err)
	}

	// A restarted sidecar cannot read the password from a stopped server. The password is dropped here too, so that
	// the result does not depend on whether the sidecar was restarted.
	source.Password = secret.Secret{}
	return &source, nil
}
