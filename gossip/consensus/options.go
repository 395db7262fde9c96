package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// A lease must outlast one or two elections.
const (
	minHeartbeat        = 800 * time.Millisecond
	minHeartbeatsPerTTL = 5
	// MinTTL is the shortest lease TTL that New accepts with the default heartbeat.
	MinTTL = minHeartbeatsPerTTL * minHeartbeat
)

// Member is a node as gossip reports it. It is only a hint, and never grants authority.
type Member struct {
	Name          string
	GossipAddress string // host:port
	PeerAddress   string // host:port of its TLS port
	RaftID        string // name#incarnation
	Alive         bool
	Healthy       bool // eligible as the leader: the node is an arbiter, or its mysqld is healthy
}

// Options configures a Node.
type Options struct {
	Name     string   // this node's name, as in its certificate
	Arbiter  bool     // this node has no mysqld
	Cluster  string   // the cluster's name
	StateDir string   // a directory used only by Raft; New creates it if necessary
	Join     []string // the gossip addresses in cluster.join

	// Stream carries Raft's connections. Stop closes it.
	Stream raft.StreamLayer
	// PeerAddress is the host:port at which other nodes reach this node's TLS port.
	PeerAddress string

	// TTL is how long a lease in the copying phase lasts without a renewal.
	TTL time.Duration
	// CriticalMax is how long a lease may be critical before the breaker opens.
	CriticalMax time.Duration
	// Heartbeat is Raft's heartbeat timeout and election timeout. The default is 4 s, or as little as 0.8 s if the
	// TTL is short. Heartbeats cause most of the load of an idle leader.
	Heartbeat time.Duration

	// Members returns all nodes that gossip knows, including this one. It must not block.
	Members func() []Member
	// Call sends body over mutual TLS to Node.Handle of the sidecar at peerAddress, and returns the response.
	Call func(ctx context.Context, peerAddress string, body []byte) ([]byte, error)

	Logger     *slog.Logger
	Registerer prometheus.Registerer // nil disables the metrics

	// Only tests set the remaining fields.

	clock           func() time.Duration // the monotonic clock on which a holder times its lease
	wallClock       func() time.Time
	openBackend     func(dir string) (backend, error)
	lookupHost      func(ctx context.Context, host string) ([]string, error)
	afterEvaluate   func() // called on the leader between evaluating a command and appending it to the log
	protocolVersion int
}

// validate returns an error that lists every invalid option.
func (opts *Options) validate() error {
	var errs []error
	rejectIf := func(isInvalid bool, format string, args ...any) {
		if isInvalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	_, _, addressErr := net.SplitHostPort(opts.PeerAddress)

	rejectIf(opts.Name == "", "no node name")
	rejectIf(opts.Cluster == "", "no cluster name")
	rejectIf(opts.StateDir == "", "no state directory")
	rejectIf(len(opts.Join) == 0, "empty join list")
	rejectIf(opts.Stream == nil, "no stream layer")
	rejectIf(addressErr != nil, "peer address %q: not host:port", opts.PeerAddress)
	rejectIf(opts.Heartbeat < 0, "negative heartbeat")
	rejectIf(opts.TTL < minHeartbeatsPerTTL*opts.heartbeat(),
		"lease ttl %s: must be at least five times the heartbeat of %s", opts.TTL, opts.heartbeat())
	rejectIf(opts.CriticalMax <= 0, "critical_max must be positive")
	rejectIf(opts.Members == nil, "no list of members")
	rejectIf(opts.Call == nil, "no way to call other nodes")
	rejectIf(opts.Logger == nil, "no logger")

	if len(errs) > 0 {
		return fmt.Errorf("lease options: %w", errors.Join(errs...))
	}
	return nil
}

// heartbeat returns Raft's heartbeat timeout. If none is configured, that is a fifteenth of the rebuild lease's TTL,
// kept between minHeartbeat and 4 s.
func (opts *Options) heartbeat() time.Duration {
	if opts.Heartbeat == 0 {
		return max(minHeartbeat, min(4*time.Second, opts.TTL/15))
	}
	return opts.Heartbeat
}

// setDefaults fills in the options that are not set.
func (opts *Options) setDefaults() {
	opts.Heartbeat = opts.heartbeat()
	opts.protocolVersion = cmp.Or(opts.protocolVersion, state.CurrentProtocol)

	if opts.clock == nil {
		opts.clock = retry.SinceBoot
	}
	if opts.wallClock == nil {
		opts.wallClock = time.Now
	}
	if opts.openBackend == nil {
		opts.openBackend = openBackend
	}
	if opts.lookupHost == nil {
		opts.lookupHost = net.DefaultResolver.LookupHost
	}
	if opts.afterEvaluate == nil {
		opts.afterEvaluate = func() {}
	}
}
