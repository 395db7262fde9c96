// Package donor implements the donor's side of a clone. It either opens a tunnel to its mysqld for CLONE, or runs a
// backup tool and streams the output. It checks the rebuild lease's token throughout the transfer, and restores
// what a killed tool left changed on the server. Start with donor.go.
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
	"resilver/healing/node/threads"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Options are what this node gives copies by.
type Options struct {
	Disabled bool // node.donor is false: it gives none
	// CheckToken returns nil if the token is that of the current lease, caller its holder and this node its donor.
	// [model.ErrTokenAhead] pauses a stream, and any other error ends it. It must not block.
	CheckToken func(clusterID string, token uint64, caller string) error
	Server     Server
	Threads    *threads.Owner
	// Limit is shared by all streams; nil: as fast as they go.
	Limit *rate.Limiter
	// OnBytesSent is told of the bytes sent to recipients; nil: they are not counted.
	OnBytesSent func(n int64)
	Tools       *tool.Finder
	// Backups are the tools that this node may run.
	Backups map[tool.Name]Settings
	// StateDir keeps the record of a backup under way.
	StateDir string
	// MaxPause is how long a stream is kept while nothing can be sent, because the recipient does not read or the
	// token cannot be checked. It must outlast the recipient's own limits, which know more about the cause.
	MaxPause time.Duration
	Logger   *slog.Logger
}

// Settings are a backup tool's.
type Settings struct {
	Parallel int      // threads at most; 0: the tool's own default
	Args     []string // options added last
}

// Server is this node's mysqld, which Mysqld knows.
type Server interface {
	// Dial connects to it as a user without rights.
	Dial(ctx context.Context) (net.Conn, error)
	// Info reads what a backup depends on. Its error refuses the backup.
	Info(ctx context.Context) (ServerInfo, error)
	// BackupState reads what a running MariaDB backup does to it.
	BackupState(ctx context.Context) (mysql.BackupState, error)
}

// Lease is who asks for a copy, and under which lease.
type Lease struct {
	Caller    string // name of the node
	ClusterID string
	Token     uint64
}

// Donor gives copies of this node's server.
type Donor struct {
	opts               Options
	tokenCheckInterval time.Duration // between two checks of a token
	backupSlot         chan struct{} // one backup at a time
}

// New checks the options.
func New(o Options) (*Donor, error) {
	switch {
	case o.CheckToken == nil || o.Server == nil || o.Threads == nil || o.Tools == nil || o.Logger == nil:
		return nil, errors.New("donor: Check, Server, Threads, Tools and a logger are required")
	case !filepath.IsAbs(o.StateDir):
		return nil, fmt.Errorf("donor: state directory %q is not an absolute path", o.StateDir)
	case o.MaxPause <= 0:
		return nil, errors.New("donor: MaxPause must be positive")
	}
	for name, s := range o.Backups {
		if _, known := backupCommands[name]; !known || s.Parallel < 0 {
			return nil, fmt.Errorf("donor: invalid tool %q or thread count %d", name, s.Parallel)
		}
		if err := CheckArgs(s.Args); err != nil {
			return nil, fmt.Errorf("donor: %s: %w", name, err)
		}
	}
	return &Donor{opts: o, tokenCheckInterval: tokenCheckInterval, backupSlot: make(chan struct{}, 1)}, nil
}

// admit checks the token of a request.
func (d *Donor) admit(ctx context.Context, l Lease) (*streamGate, error) {
	if d.opts.Disabled {
		return nil, fmt.Errorf("%w: node.donor is false", model.ErrNoDonor)
	}
	check := func() error { return d.opts.CheckToken(l.ClusterID, l.Token, l.Caller) }
	return &streamGate{check: check, limit: d.opts.Limit, checkInterval: d.tokenCheckInterval, maxPause: d.opts.MaxPause}, AwaitToken(ctx, check)
}
