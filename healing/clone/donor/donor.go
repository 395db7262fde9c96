// Package donor implements the donor's side of a clone. It either opens a tunnel to its mysqld for CLONE, or runs a
// backup tool and streams the output. It checks the rebuild lease's token throughout the transfer, and restores
// what a killed tool left changed on the server. Start with donor.go. contents.go caches the description of the
// server's data from which other nodes choose a donor.
//
// It does not choose donors, and its caller supplies the connections. It may import only healing/{clone,node},
// watchdog and config packages.
package donor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"resilver/healing/clone/tool"
	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Options configures a [Donor].
type Options struct {
	Disabled bool // node.donor is false, so every request is refused
	// CheckToken returns nil if the token is that of the current lease, caller its holder and this node its donor.
	// [model.ErrTokenAhead] pauses a stream, and any other error aborts it. It must not block.
	CheckToken  func(clusterID string, token uint64, caller string) error
	Server      Server
	Replication *replication.Reconciler
	// Limit is the rate limit that all streams share. It may be nil.
	Limit *rate.Limiter
	// OnBytesSent, if set, counts the bytes sent to recipients.
	OnBytesSent func(n int64)
	Tools       *tool.Finder
	// Backups lists the tools that this node may run.
	Backups map[tool.Name]Settings
	// StateDir holds the record of a running backup.
	StateDir string
	// MaxPause is how long a stream is kept while nothing can be sent, because the recipient does not read or the
	// token cannot be checked. It must outlast the recipient's own limits, which know more about the cause.
	MaxPause time.Duration
	Logger   *slog.Logger
}

// Settings configures one backup tool.
type Settings struct {
	Parallel int      // the maximum number of threads; 0 means the tool's default
	Args     []string // appended to the command line
}

// Server is the local mysqld. [Mysqld] implements it.
type Server interface {
	// Dial connects to the server as an unprivileged system user.
	Dial(ctx context.Context) (net.Conn, error)
	// Info returns what a backup needs to know about the server. If it fails, the backup is refused.
	Info(ctx context.Context) (ServerInfo, error)
	// BackupState reports how a running MariaDB backup affects the server.
	BackupState(ctx context.Context) (mysql.BackupState, error)
	// DecodeFileNames converts names of schemas and tables from MariaDB's file name encoding.
	DecodeFileNames(ctx context.Context, names []string) ([]string, error)
}

// Lease identifies a recipient, and the rebuild lease under which it requests a clone.
type Lease struct {
	Caller    string // the recipient's node name
	ClusterID string
	Token     uint64
}

// Donor serves clones of the local server.
type Donor struct {
	opts               Options
	tokenCheckInterval time.Duration
	backupSlot         chan struct{} // a semaphore that allows one backup at a time
}

// New validates the options and returns a Donor.
func New(opts Options) (*Donor, error) {
	switch {
	case opts.CheckToken == nil || opts.Server == nil || opts.Replication == nil || opts.Tools == nil || opts.Logger == nil:
		return nil, errors.New("donor: CheckToken, Server, Threads, Tools and a logger are required")
	case !filepath.IsAbs(opts.StateDir):
		return nil, fmt.Errorf("donor: state directory %q is not an absolute path", opts.StateDir)
	case opts.MaxPause <= 0:
		return nil, errors.New("donor: MaxPause must be positive")
	}

	for name, settings := range opts.Backups {
		if _, known := backupCommands[name]; !known || settings.Parallel < 0 {
			return nil, fmt.Errorf("donor: invalid tool %q or thread count %d", name, settings.Parallel)
		}
		if err := CheckArgs(settings.Args); err != nil {
			return nil, fmt.Errorf("donor: %s: %w", name, err)
		}
	}

	return &Donor{opts: opts, tokenCheckInterval: tokenCheckInterval, backupSlot: make(chan struct{}, 1)}, nil
}

// admit checks that this node may be a donor, and that the recipient holds the rebuild lease. It returns a streamGate,
// which repeats the lease check during the transfer and limits the transfer's rate.
func (d *Donor) admit(ctx context.Context, lease Lease) (*streamGate, error) {
	if d.opts.Disabled {
		return nil, fmt.Errorf("%w: node.donor is false", model.ErrNoDonor)
	}

	check := func() error { return d.opts.CheckToken(lease.ClusterID, lease.Token, lease.Caller) }
	gate := &streamGate{
		check:         check,
		limit:         d.opts.Limit,
		checkInterval: d.tokenCheckInterval,
		maxPause:      d.opts.MaxPause,
	}
	return gate, AwaitToken(ctx, check)
}
