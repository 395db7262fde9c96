package liveness

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

const (
	// quietInterval is how often a replica that receives nothing tests the primary's SQL port.
	quietInterval = 5 * time.Second
	// busyInterval is the same while transactions arrive. A firewall may still block new connections.
	busyInterval = 30 * time.Second
	// confirmTimeout bounds the request that confirms the primary's address.
	confirmTimeout = time.Second
)

// PrimaryProbe connects to the primary's SQL port. All exported fields are required.
//
// It logs in with the replication account. A connection without a login would count towards max_connect_errors, and
// a login without an account adds a line to the primary's error log.
type PrimaryProbe struct {
	View            func() state.View
	LastObservation func() state.Observation
	// LeaseOverdue reports whether the primary's lease renewals have stopped arriving at this node.
	LeaseOverdue func() bool
	// Source returns this replica's connection settings, with the password.
	Source func(context.Context) (mysql.SourceConfig, error)
	// Address asks a node's sidecar, over the authenticated peer port, for the address of its mysqld.
	Address func(ctx context.Context, node string) (string, error)
	// ReadOnly is [mysql.SourceIsReadOnly], and Connect is [mysql.ProbeTCP].
	ReadOnly func(context.Context, mysql.SourceConfig) (bool, error)
	Connect  func(ctx context.Context, address string) error

	// These belong to Poll.
	received  string
	connected bool // the I/O thread was connected
	testedAt  time.Time
	reachedAt string // the address at which a primary last answered

	linkDown atomic.Bool

	mu          sync.Mutex
	rejected    *mysql.SourceConfig // a login that is not repeated, because that could lock the account
	confirmed   string              // the address that the primary's own sidecar has reported
	unreachable string
}

// Unreachable returns the name of the primary if its mysqld runs but this node cannot connect to it, or else "".
func (p *PrimaryProbe) Unreachable() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unreachable
}

// LinkDown reports whether neither the primary's sidecar nor its SQL port can be reached, although the I/O thread
// still appears connected. That thread needs a minute to notice.
func (p *PrimaryProbe) LinkDown() bool { return p.linkDown.Load() }

func (p *PrimaryProbe) setUnreachable(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unreachable = node
}

// SQLPortConditions is the [pass.Check] of a primary to whose SQL port its replicas cannot connect.
func SQLPortConditions(s *pass.Snapshot) []state.Condition {
	view := s.View
	if view.Primary == nil || view.Primary.Node != view.Self || !view.Nodes[view.Self].Reachable {
		return nil
	}
	if c := view.SQLPortCondition(s.Policy.MaxReportAge); c.ID != "" {
		return []state.Condition{c}
	}
	return nil
}

// Poll checks whether this replica can connect to the primary's SQL port, if such a check is due. It stores the outcome
// for [PrimaryProbe.Unreachable] and [PrimaryProbe.LinkDown].
func (p *PrimaryProbe) Poll(ctx context.Context, r *pass.Result) {
	view, obs := r.View, &r.Local
	src := obs.Source()
	if view.Primary == nil || view.Primary.Node == view.Self || src == nil {
		p.setUnreachable("")
		p.linkDown.Store(false)
		return
	}
	p.noteConnection(src, view.Nodes[view.Primary.Node])

	// If the primary's lease renewals do not arrive either, the whole link to it has failed, not just its SQL port.
	// Gossip may still show the primary as alive, through a third node. That case is not reported as Unreachable.
	// Such a report keeps the primary's commits waiting for a new primary, and this node could not take over.
	primary := view.Nodes[view.Primary.Node]
	testable := primary.Alive && primary.Reachable && !p.LeaseOverdue()
	if !testable || p.Unreachable() != primary.Node {
		p.setUnreachable("")
	}

	p.testLink(ctx, primary, src)

	interval := quietInterval
	if src.Retrieved != p.received && p.reachedAt == primary.SQLAddress && p.Unreachable() == "" {
		interval = busyInterval
	}
	p.received = src.Retrieved
	if !testable || time.Since(p.testedAt) < interval {
		return
	}
	p.testedAt = time.Now()

	p.confirmAddress(ctx, primary, src)

	disconnected := src.Receiver.Running == state.ThreadConnecting
	_, err := p.login(ctx, primary.SQLAddress)
	if errors.Is(err, errNoLogin) && (disconnected || p.Unreachable() != "") {
		err = p.Connect(ctx, primary.SQLAddress)
	}

	// Report a failure only if the address has worked before, or the I/O thread cannot connect either. Otherwise the
	// address may just be the wrong one for this sidecar.
	switch {
	case errors.Is(err, errNoLogin):
	case !connectFailed(err):
		p.reachedAt = primary.SQLAddress
		p.setUnreachable("")
	case p.LeaseOverdue(): // the link failed during the test
	case p.reachedAt == primary.SQLAddress || disconnected:
		p.setUnreachable(primary.Node)
	}
}

// confirmAddress asks the primary's sidecar for the address of its mysqld, and remembers that the replication password
// may be sent there. It does nothing if the address from gossip is already trusted.
func (p *PrimaryProbe) confirmAddress(ctx context.Context, primary state.NodeView, src *state.SourceStatus) {
	if p.trusts(primary.SQLAddress, src.Address()) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	address, err := p.Address(ctx, primary.Node)
	if err != nil {
		return // the next test asks again
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.confirmed = address
}

// trusts reports whether the replication password may be sent to address. Two addresses are trusted: this replica's
// current source, and the address that the primary's sidecar has confirmed. Gossip alone is not enough, because any
// holder of the gossip key, including an arbiter, can send a report in another node's name.
func (p *PrimaryProbe) trusts(address, source string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return address == source || address == p.confirmed
}

// testLink finds out whether the network link to the primary has failed, and stores that for [PrimaryProbe.LinkDown].
// The link is in doubt if the primary's sidecar is unreachable and the connected I/O thread receives nothing. But the
// primary may just be idle, with only its sidecar down. testLink connects to the primary's SQL port to tell which.
func (p *PrimaryProbe) testLink(ctx context.Context, primary state.NodeView, src *state.SourceStatus) {
	quiet := p.connected && src.Retrieved == p.received
	if primary.Alive || !quiet || p.reachedAt != primary.SQLAddress {
		p.linkDown.Store(false)
		return
	}
	if time.Since(p.testedAt) < quietInterval {
		return
	}

	p.testedAt = time.Now()
	_, err := p.login(ctx, primary.SQLAddress)
	p.linkDown.Store(connectFailed(err))
}

// noteConnection records whether the I/O thread is connected. If the thread has just connected to the primary, the
// replication account works there, so a login that the primary rejected earlier may be tried again.
func (p *PrimaryProbe) noteConnection(src *state.SourceStatus, primary state.NodeView) {
	connected := src.Receiver.Running == state.ThreadRunning
	toPrimary := src.Address() == primary.SQLAddress || src.UUID != "" && src.UUID == primary.ServerUUID

	p.mu.Lock()
	defer p.mu.Unlock()
	if connected && !p.connected && toPrimary {
		p.rejected = nil
	}
	p.connected = connected
}

// connectFailed reports whether the TCP connection was refused or timed out. The kernel accepts connections, so a
// mysqld that is merely slow or full does not cause that.
func connectFailed(err error) bool {
	op, isNetwork := errors.AsType[*net.OpError](err)
	_, isDNS := errors.AsType[*net.DNSError](err)
	return isNetwork && op.Op == "dial" && !isDNS
}

// Probe connects to a node's mysqld, and reads whether it is read-only if the replication account allows that.
func (p *PrimaryProbe) Probe(ctx context.Context, node string) model.ProbeReply {
	address := p.View().Nodes[node].SQLAddress
	readOnly, err := p.login(ctx, address)
	if errors.Is(err, errNoLogin) {
		readOnly, err = p.loginAtSource(ctx, node)
	}

	switch {
	case err == nil && readOnly:
		return model.ReplyReadOnly
	case err == nil:
		return model.ReplyWritable
	case mysql.IsUnreachable(err) && !mysql.ServerResponded(err):
		return model.NoReply
	case mysql.ServerResponded(err), p.Connect(ctx, address) == nil:
		return model.ReplyWithoutLogin
	}
	return model.NoReply
}

// loginAtSource logs in to node's mysqld at the address from which this replica replicates, and reads read_only. It is
// the fallback if the address from gossip is not trusted with the password. Without any login, a fenced (read-only)
// primary would count as alive. It returns errNoLogin if node is not this replica's source, or if the login fails. A
// failed login proves nothing, because the address may be reachable for mysqld but not for the sidecar.
func (p *PrimaryProbe) loginAtSource(ctx context.Context, node string) (readOnly bool, err error) {
	obs := p.LastObservation()
	src := obs.Source()
	if src == nil || src.UUID == "" || src.UUID != p.View().Nodes[node].ServerUUID {
		return false, errNoLogin
	}

	if deadline, limited := ctx.Deadline(); limited { // leave time to connect to the gossiped address
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	if readOnly, err = p.login(ctx, src.Address()); err != nil {
		return false, errNoLogin
	}
	return readOnly, nil
}

// errNoLogin means that no connection was attempted.
var errNoLogin = errors.New("the replication account cannot be used")

// login logs in to the mysqld at address with this replica's replication account, and reads read_only. It returns
// errNoLogin without connecting if the password is unknown, the address is not trusted with it, or the login has been
// rejected before.
func (p *PrimaryProbe) login(ctx context.Context, address string) (readOnly bool, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || state.AccountRefused(p.LastObservation()) {
		return false, errNoLogin
	}
	source, err := p.Source(ctx)
	if err != nil || source.Password.IsZero() || !p.trusts(address, source.Address()) {
		return false, errNoLogin
	}
	source.Host = host
	source.Port, _ = strconv.Atoi(port)

	p.mu.Lock()
	rejected := p.rejected != nil && len(source.ChangesSince(*p.rejected)) == 0
	p.mu.Unlock()
	if rejected {
		return false, errNoLogin
	}

	readOnly, err = p.ReadOnly(ctx, source)
	if mysql.LoginRejected(err) {
		p.mu.Lock()
		p.rejected = &source
		p.mu.Unlock()
	}
	return readOnly, err
}
