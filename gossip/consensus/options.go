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

// Member is one node as gossip knows it: a hint, never authority.
type Member struct {
	Name          string
	GossipAddress string // host:port
	PeerAddress   string // host:port of its TLS port
	RaftID        string // name#incarnation
	Alive         bool
	Healthy       bool // fit to lead: it is an arbiter, or its mysqld is healthy
}

// Options of a Node.
type Options struct {
	Name     string   // this node, as in its certificate
	Arbiter  bool     // it has no mysqld
	Cluster  string   // the cluster's name
	StateDir string   // directory of its own, for raft alone; made where missing
	Join     []string // gossip addresses of the cluster, as configured

	// Stream carries raft's connections. The node closes it in Stop. A connection that may be
	// with a release before the document has the method Earlier() (node string, is bool).
	Stream raft.StreamLayer
	// PeerAddress is the host:port under which others reach this node's TLS port.
	PeerAddress string

	TTL         time.Duration // of the lease, while copying
	CriticalMax time.Duration // after which a critical lease opens the breaker
	// Heartbeat is raft's heartbeat and election time-out; 0: 4 s, or down to
	// 0.8 s where the TTL is short. Heartbeats are most of what an idle leader costs.
	Heartbeat time.Duration

	// Members are all nodes that gossip knows, this one included. It must not block.
	Members func() []Member
	// Call sends body to the lease handler of the sidecar at peerAddress, over
	// mutual TLS, and returns its answer.
	Call func(ctx context.Context, peerAddress string, body []byte) ([]byte, error)

	// NextPrimary is asked by the leader, over and over, with the names of all data nodes:
	// the server that takes the recorded primary's place, nil for no change; may be nil.
	NextPrimary func(members []string) *state.PrimaryRecord

	Logger     *slog.Logger
	Registerer prometheus.Registerer // nil: no metrics

	// Tests put these in the place of the machine's own.
	clock           func() time.Duration
	wallClock       func() time.Time
	openBackend     func(dir string) (backend, error)
	lookupHost      func(ctx context.Context, host string) ([]string, error)
	afterEvaluate   func() // by the leader, before it writes
	protocolVersion int
}

// validate reports everything that is wrong with the options.
func (o *Options) validate() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(o.Name == "", "no node name")
	bad(o.Cluster == "", "no cluster name")
	bad(o.StateDir == "", "no state directory")
	bad(len(o.Join) == 0, "empty join list")
	bad(o.Stream == nil, "no stream layer")
	_, _, err := net.SplitHostPort(o.PeerAddress)
	bad(err != nil, "peer address %q: not host:port", o.PeerAddress)
	bad(o.Heartbeat < 0, "negative heartbeat")
	bad(o.TTL < minHeartbeatsPerTTL*o.heartbeat(), "lease ttl %s: must be at least five times the heartbeat of %s", o.TTL, o.heartbeat())
	bad(o.CriticalMax <= 0, "critical_max must be positive")
	bad(o.Members == nil, "no list of members")
	bad(o.Call == nil, "no way to call other nodes")
	bad(o.Logger == nil, "no logger")
	if len(errs) > 0 {
		return fmt.Errorf("lease options: %w", errors.Join(errs...))
	}
	return nil
}

// A lease must outlive an election or two.
const (
	minHeartbeat        = 800 * time.Millisecond
	minHeartbeatsPerTTL = 5
	// MinTTL is the shortest lease that New takes with its own heartbeat.
	MinTTL = minHeartbeatsPerTTL * minHeartbeat
)

func (o *Options) heartbeat() time.Duration {
	if o.Heartbeat == 0 {
		return max(minHeartbeat, min(4*time.Second, o.TTL/15))
	}
	return o.Heartbeat
}

// setDefaults sets what was left out.
func (o *Options) setDefaults() {
	o.Heartbeat = o.heartbeat()
	if o.clock == nil {
		o.clock = retry.SinceBoot
	}
	if o.wallClock == nil {
		o.wallClock = time.Now
	}
	if o.openBackend == nil {
		o.openBackend = openBackend
	}
	if o.lookupHost == nil {
		o.lookupHost = net.DefaultResolver.LookupHost
	}
	if o.afterEvaluate == nil {
		o.afterEvaluate = func() {}
	}
	o.protocolVersion = cmp.Or(o.protocolVersion, protocolRepairLease)
}
