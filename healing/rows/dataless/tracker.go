// Package dataless keeps errant GTIDs that change no data, such as that of FLUSH SLOW LOGS on a replica, from
// blocking a failover or breaking replication later.
//
// Each sidecar classifies the GTIDs that its own server wrote (classify.go), and stores the verdict for as long as
// those GTIDs identify the same transactions (verdict.go). On MySQL the other nodes then cover them, that is,
// inject empty transactions with the same GTIDs (cover.go). Start with tracker.go.
//
// It may import only healing/{rows,node}, watchdog and config packages.
package dataless

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Server is this node's mysqld.
type Server interface {
	rowlog.Server
	Observe(ctx context.Context) state.Observation
	Objects(ctx context.Context) ([]mysql.Object, error)
	InjectEmptyTransactions(ctx context.Context, set string) error
}

// Peers are the other sidecars.
type Peers interface {
	State(ctx context.Context, node string) (model.PeerState, error)
	Objects(ctx context.Context, node string) ([]string, error)
}

// Options are a Tracker's collaborators. All are required.
type Options struct {
	Node         string
	Files        *statedir.Dir
	MaxReportAge time.Duration // a few probe intervals
	Server       Server
	Peers        Peers
	LastSeen     func() (mysqld.LastSeen, error) // where the server's files are
	View         func() state.View
	Members      func() []string
	// LastPrimaryGTIDs is the recorded primary's GTID set from its last lease renewal, or empty.
	LastPrimaryGTIDs func() string
	// MayChange reports whether resilver may act on a node: it is in mode heal, and the node is not paused.
	MayChange func(node string) bool
	Logger    *slog.Logger
}

// Access says when a Tracker may work on the server. Both fields are required.
type Access struct {
	// Busy reports whether a rebuild or a row repair is working on this node's server.
	Busy func() bool
	// Exclusively runs do while no step of a switchover or failover runs on this node.
	Exclusively func(ctx context.Context, do func(context.Context) error) error
}

// Tracker finds the local server's errant GTIDs that change no data. On MySQL it also commits empty transactions for
// such GTIDs of other nodes.
type Tracker struct {
	opts    Options
	verdict *statedir.File[verdict] // not checked for validity; see Current

	mu        sync.Mutex
	checkedAt time.Time // when the verdict was last found to apply
	purged    purgedGTIDs

	// Only Step uses these.
	compared     comparison // the last one that needs no repetition
	rejected     rejection
	acknowledged int // semi-sync commits at the previous observation
	nextInject   time.Time
	nextRetire   time.Time
}

// peerTimeout bounds a request to another sidecar, which may be dead.
const peerTimeout = time.Second

// New returns a Tracker. It loads the list of errant GTIDs that change no data, if an earlier sidecar process has
// stored one.
func New(opts Options) *Tracker {
	file := statedir.Open[verdict](opts.Files, statedir.DatalessFile)
	return &Tracker{opts: opts, verdict: file}
}

// Poller returns the poller that calls [Tracker.Step] with the probe of each pass.
func (t *Tracker) Poller(access Access) pass.Poller {
	logged := ""
	return func(ctx context.Context, r *pass.Result) {
		if err := t.Step(ctx, r.Local, access); err != nil && ctx.Err() == nil && quote.Changed(&logged, err.Error()) {
			t.opts.Logger.Info("could not check errant GTIDs or inject empty transactions for them; will retry", "error", err)
		}
	}
}

// Step updates the stored list of errant GTIDs that change no data, given one observation of the local mysqld. It first
// drops the list if it is outdated. On a replica, it then checks any new errant GTIDs, and lists them if they change no
// data. On MySQL, it finally commits empty transactions for the GTIDs in other nodes' lists. It must not be called
// concurrently.
func (t *Tracker) Step(ctx context.Context, obs state.Observation, access Access) error {
	view := t.opts.View()
	if !obs.Reachable || view.Primary == nil || access.Busy() {
		return nil
	}
	if err := t.revalidate(ctx, obs, view); err != nil {
		return err
	}
	if view.Primary.Node == t.opts.Node {
		return t.injectEmptyOnPrimary(ctx, obs, view, access)
	}
	if err := t.classify(ctx, obs, view); err != nil {
		return err
	}
	return t.injectEmptyOnReplica(ctx, obs, view, access)
}

// peerState requests another node's current state.
func (t *Tracker) peerState(ctx context.Context, node string) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	return t.opts.Peers.State(ctx, node)
}
