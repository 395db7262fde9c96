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

// How often things are read and written. Sets move with every transaction, so
// they are written at a pace of their own; the logs tell the rest.
const (
	gtidSaveInterval = 5 * time.Second
	idleSaveInterval = time.Minute // where nothing has changed
	detailsInterval  = 30 * time.Second
	detailsTimeout   = 20 * time.Second // for reading all of them
	// tablespacesInterval is longer: the question takes long where there are many tables.
	tablespacesInterval = 5 * time.Minute
)

// RecorderOptions is what a Keeper needs.
type RecorderOptions struct {
	StateDir string
	Server   Server
	Machine  Machine
	Socket   string
	// MaxProbeGap is the longest time between two looks at the server that still
	// counts as without interruption.
	MaxProbeGap time.Duration
	Logger      *slog.Logger
}

// Recorder keeps what is known of this node's server, in memory and in
// state_dir/last.json, for the time when it is dead.
type Recorder struct {
	opts    RecorderOptions
	wake    chan struct{}
	datadir statedir.Reader[datadirInode]

	mu      sync.Mutex
	last    LastSeen
	loadErr error // why what an earlier process kept is lost
}

// datadirInode is the inode of a datadir, or 0 if that cannot be determined.
type datadirInode struct {
	path  string
	inode uint64
}

// NewRecorder begins with what an earlier process kept. A file that cannot be
// read is as good as none: nothing is known then until the server answers.
func NewRecorder(o RecorderOptions) (*Recorder, error) {
	switch {
	case o.StateDir == "" || o.Socket == "":
		return nil, errors.New("keeper: state directory and socket are needed")
	case o.Server == nil || o.Machine == nil || o.Logger == nil:
		return nil, errors.New("keeper: a required dependency is missing")
	case o.MaxProbeGap <= 0:
		return nil, errors.New("keeper: the pause must be positive")
	}
	k := &Recorder{opts: o, wake: make(chan struct{}, 1)}
	if k.last, k.loadErr = LoadLastSeen(o.StateDir); k.loadErr != nil {
		o.Logger.Warn("cannot read mysqld's last known state", "error", k.loadErr)
	}
	return k, nil
}

// Notify takes in an observation in which the server answered. It waits
// only briefly for a hung disk.
func (k *Recorder) Notify(obs state.Observation, role state.Role) {
	inode := k.inodeOf(obs.Datadir)
	k.mu.Lock()
	k.last.update(obs, role, inode, k.opts.MaxProbeGap)
	k.loadErr = nil
	k.mu.Unlock()
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// inodeOf returns the inode of the datadir, the last known one if its disk hangs, or 0.
func (k *Recorder) inodeOf(dir string) uint64 {
	found := k.datadir.Latest(func() datadirInode {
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

// LastSeen is what is known; its Datadir is empty where nothing is.
func (k *Recorder) LastSeen() (LastSeen, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last, k.loadErr
}

// Run reads what an observation does not hold, and writes everything down,
// until ctx ends.
func (k *Recorder) Run(ctx context.Context) error {
	var steady, sets string
	var written time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		}
		k.refreshDetails(ctx)
		now, _ := k.LastSeen()
		since := time.Since(written)
		if now.stableFingerprint() == steady && (now.gtidFingerprint() == sets || since < gtidSaveInterval) && since < idleSaveInterval {
			continue
		}
		if err := now.Save(k.opts.StateDir); err != nil {
			k.opts.Logger.Warn("cannot save mysqld's last known state", "error", err)
			continue
		}
		steady, sets, written = now.stableFingerprint(), now.gtidFingerprint(), time.Now()
	}
}

// refreshDetails reads paths, program and source configuration, from time to time and
// whenever the server was started or its source is another. What was read
// before stands where that fails: the server may have died just now.
func (k *Recorder) refreshDetails(ctx context.Context) {
	was, _ := k.LastSeen()
	if time.Since(was.ReadAt.Time) < detailsInterval && was.sourceIsCurrent() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	now, err := k.readDetails(ctx, was)
	if err != nil {
		k.opts.Logger.Debug("cannot read mysqld's configuration details", "error", err)
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// A look may have found another start of the server meanwhile.
	if k.last.Observation.StartedAt.Equal(was.Observation.StartedAt) {
		k.last.Paths, k.last.CommandLine, k.last.Source, k.last.StartsWritableReason, k.last.ReadAt = now.Paths, now.CommandLine, now.Source, now.StartsWritableReason, now.ReadAt
		k.last.SameNetNamespace, k.last.Extensions, k.last.Durability = now.SameNetNamespace, now.Extensions, now.Durability
		k.last.ExternalTablespaces, k.last.ExternalTablespacesAt = now.ExternalTablespaces, now.ExternalTablespacesAt
		k.last.Process = now.Process
		if now.Source != nil {
			k.last.TLS = &now.Source.SourceTLS
		}
	}
}

// sourceIsCurrent says that the source configuration that was read is that of the
// channel which was seen last.
func (l *LastSeen) sourceIsCurrent() bool {
	src, kept := l.Observation.Source(), l.Source
	if src == nil || kept == nil {
		return src == nil && kept == nil
	}
	return kept.Channel == src.Channel && kept.Host == src.Host && kept.Port == src.Port && kept.User == src.User &&
		time.Duration(kept.Delay)*time.Second == src.Delay
}

func (k *Recorder) readDetails(ctx context.Context, was LastSeen) (LastSeen, error) {
	out := LastSeen{}
	paths, err := k.opts.Server.Paths(ctx)
	if err != nil {
		return out, err
	}
	p, err := k.opts.Machine.Find(ctx, service.ProcessLocator{Datadir: was.Datadir, Home: service.DataHomeDir(was.Datadir, paths), Socket: k.opts.Socket, PIDFile: paths["pid_file"]})
	if err != nil {
		return out, err
	}
	defer p.Close()
	program, err := p.CommandLine()
	if err != nil {
		return out, err
	}
	out.Process = p.Identity()
	out.SameNetNamespace = sharesNetNamespace(p.PID)
	if out.Durability, err = readDurability(ctx, k.opts.Server); err != nil {
		return out, err
	}
	opens, err := k.opts.Server.StartsReadOnly(ctx)
	if err != nil {
		return out, err
	}
	own, err := k.opts.Server.Extensions(ctx)
	if err != nil && !errors.Is(err, mysql.ErrDenied) {
		return out, err
	}
	out.Extensions = own.WithoutSecrets()
	source, err := k.opts.Server.SourceConfig(ctx)
	switch {
	case errors.Is(err, mysql.ErrNotReplica), errors.Is(err, mysql.ErrMultiSource), errors.Is(err, mysql.ErrSourceInFile):
	case err != nil:
		return out, err
	default:
		if err := saveSourceAccount(k.opts.StateDir, source); err != nil {
			k.opts.Logger.Warn("cannot save the replication account; if this node is promoted, a former primary may need mysql.replication to rejoin", "error", err)
		}
		source.Password = secret.Secret{} // as after a restart: what a dead server has stored cannot be read
		out.Source = &source
	}
	out.ExternalTablespaces, out.ExternalTablespacesAt = was.ExternalTablespaces, was.ExternalTablespacesAt
	if time.Since(was.ExternalTablespacesAt.Time) >= tablespacesInterval {
		if out.ExternalTablespaces, err = k.opts.Server.ExternalTablespaces(ctx); err != nil {
			return out, err
		}
		out.ExternalTablespaces, out.ExternalTablespacesAt = append([]string{}, out.ExternalTablespaces...), state.StampOf(time.Now())
	}
	out.Paths, out.CommandLine, out.StartsWritableReason, out.ReadAt = paths, program, opens, state.StampOf(time.Now())
	return out, nil
}
