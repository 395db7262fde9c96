package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/connlimit"
)

// The ALPN names of the protocols on the port.
const (
	protoRaft = "resilver-raft/2"
	protoPeer = "resilver-peer/1"
)

const (
	handshakeTimeout = 5 * time.Second

	// These limits apply to the connections that have not yet presented an acceptable certificate. A handshake takes
	// about 5 KiB, and a parsed ClientHello can occupy twelve times its size.
	maxUnauthenticatedConns = 128
	maxUnauthenticatedBytes = 512 << 10

	// The port backs off within these limits if Accept fails, for example for lack of file descriptors.
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

var (
	errNoProtocol = errors.New("no resilver protocol negotiated (ALPN)")
	errPortClosed = fmt.Errorf("peer port closed: %w", net.ErrClosed)
)

// Options configure a [Port].
type Options struct {
	Address   string // the host:port to listen on
	Advertise string // the host:port at which other nodes reach the port; the listening address if empty
	Cluster   string // the cluster's name, as in the certificates
	Node      string // this node's name, as in its certificate
	Arbiter   bool   // whether this node is an arbiter, as in its certificate
	CAFile    string
	CertFile  string
	KeyFile   string

	// Nodes returns the peer addresses of the currently known nodes, by name. The client uses it to find nodes, and to
	// verify that the server at a known address presents that node's certificate. It must not block.
	Nodes func() map[string]string
	// Resolve returns the ip:port at which an advertised peer address is reachable now, or "" to leave that to DNS. It
	// must not block, and may be nil.
	Resolve func(address string) string
	// DownSince returns when a known node went down, or the zero Stamp for a node that was never known. It is used only
	// in error messages, and may be nil.
	DownSince func(node string) state.Stamp
	// OnStreamStart is called at both ends when a stream, such as a tunnel or a backup, starts. The function that it
	// returns is called when the stream ends. It may be nil.
	OnStreamStart func() (onEnd func())
	Logger        *slog.Logger
}

func (o *Options) validate() error {
	var errs []error
	require := func(ok bool, message string) {
		if !ok {
			errs = append(errs, errors.New(message))
		}
	}

	require(o.Address != "", "no address to listen on")
	require(o.CAFile != "" && o.CertFile != "" && o.KeyFile != "",
		"certificate files missing: create them with resilver certs")
	require(o.Nodes != nil, "no Nodes function")
	require(o.Logger != nil, "no logger")
	errs = append(errs, CheckName("cluster", o.Cluster), CheckName("node", o.Node))
	if o.Advertise != "" {
		host, _, err := net.SplitHostPort(o.Advertise)
		require(err == nil && host != "", "advertised address is not host:port")
	}
	return errors.Join(errs...)
}

// Port is a sidecar's TLS port, which carries both Raft and the peer API.
type Port struct {
	opts       Options
	identity   *identity
	listener   net.Listener
	advertise  string
	api        *apiServer
	client     *Client
	raft       *RaftLayer
	membership atomic.Pointer[Membership]

	ctx       context.Context // cancelled by Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error

	mu           sync.Mutex
	certExpiries map[string]time.Time // by node: the expiry of the last certificate that it has presented
}

// Listen opens the port. The peer API responds with status 503 until [Port.Handle] is called.
func Listen(opts Options) (*Port, error) {
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	if opts.OnStreamStart == nil {
		opts.OnStreamStart = func() func() { return func() {} }
	}

	id, err := loadIdentity(opts)
	if err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	listener, err := net.Listen("tcp", opts.Address)
	if err != nil {
		return nil, fmt.Errorf("listen on the peer port: %w", err)
	}

	advertise := opts.Advertise
	if advertise == "" {
		advertise = listener.Addr().String()
	}
	host, _, err := net.SplitHostPort(advertise)
	if err != nil || net.ParseIP(host).IsUnspecified() {
		err = fmt.Errorf("peer port: %s cannot be advertised: set cluster.advertise", advertise)
		return nil, errors.Join(err, listener.Close())
	}

	p := &Port{
		opts:         opts,
		identity:     id,
		listener:     listener,
		advertise:    advertise,
		certExpiries: map[string]time.Time{},
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.api = newAPIServer(p.ctx, opts.Logger, opts.OnStreamStart)
	p.api.http.Handler = p.requireMembership(p.api.http.Handler)
	p.client = newClient(p)
	p.raft = &RaftLayer{chanListener: newChanListener(), port: p}

	p.wg.Go(p.acceptLoop)
	p.wg.Go(p.api.serve)
	p.wg.Go(p.watchCertificates)
	return p, nil
}

// NewStandaloneClient returns a client for a process that has the node's certificate but does not listen on the peer
// port. The client works until ctx is cancelled. Of the options, only the cluster and node names, the certificate files
// and the logger are needed.
func NewStandaloneClient(ctx context.Context, opts Options) (*Client, error) {
	id, err := loadIdentity(opts)
	if err != nil {
		return nil, err
	}

	opts.Nodes = func() map[string]string { return nil }
	client := newClient(&Port{
		opts:         opts,
		identity:     id,
		ctx:          ctx,
		certExpiries: map[string]time.Time{},
	})
	context.AfterFunc(ctx, client.closeIdleConnections)
	return client, nil
}

// Address returns the host:port that this port advertises.
func (p *Port) Address() string { return p.advertise }

// Handle sets the functions that serve the peer API.
func (p *Port) Handle(handlers Handlers) { p.api.handlers.Store(&handlers) }

// Client returns the client for requests to other nodes. It works until the port is closed.
func (p *Port) Client() *Client { return p.client }

// Close closes the port and all its connections except Raft's, and waits for their handlers. It may be called more than
// once.
func (p *Port) Close() error {
	p.closeOnce.Do(func() {
		p.cancel()
		p.closeErr = errors.Join(p.listener.Close(), p.raft.Close())
		p.api.close()
		p.client.closeIdleConnections()
		p.wg.Wait()
	})
	return p.closeErr
}

// acceptLoop accepts connections until the port is closed, and handles each in its own goroutine.
func (p *Port) acceptLoop() {
	unauthenticated := connlimit.New(connlimit.Options{
		Port:   "peer",
		Conns:  maxUnauthenticatedConns,
		Bytes:  maxUnauthenticatedBytes,
		Logger: p.opts.Logger,
	})
	log := connlimit.Logger(p.opts.Logger)

	backoff := minAcceptBackoff
	for {
		conn, err := p.listener.Accept()
		if p.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				_ = conn.Close()
			}
			return
		}
		if err != nil {
			log.Warn("cannot accept a connection on the peer port", "err", err)
			select {
			case <-time.After(backoff):
			case <-p.ctx.Done():
			}
			backoff = min(2*backoff, maxAcceptBackoff)
			continue
		}
		backoff = minAcceptBackoff

		enableKeepAlive(conn)
		limited := unauthenticated.Add(conn)
		p.wg.Go(func() { p.handleConn(limited, log) })
	}
}

// handleConn performs the TLS handshake on an accepted connection, and passes the connection to Raft or to the peer
// API, depending on the negotiated protocol.
func (p *Port) handleConn(raw *connlimit.Conn, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(p.ctx, handshakeTimeout)
	defer cancel()

	conn := tls.Server(&batchingConn{Conn: raw}, p.identity.serverConfig())
	if err := conn.HandshakeContext(ctx); err != nil {
		level := slog.LevelWarn
		if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || p.ctx.Err() != nil {
			level = slog.LevelDebug // a port scan, a health check, or a connection that exceeded the limit
		}
		log.Log(p.ctx, level, "rejected a peer connection", "from", raw.RemoteAddr().String(), "err", err)
		_ = raw.Close()
		return
	}

	protocol := conn.ConnectionState().NegotiatedProtocol
	caller, err := p.identifyPeer(conn)
	if err == nil {
		raw.Release() // lifts the limits for unauthenticated clients; a revoked certificate remains subject to them
	}

	// Close a Raft connection here unless it comes from a member with a valid certificate. The peer API checks each
	// request instead, so that it can tell the caller why it is refused.
	if protocol != protoPeer {
		if err == nil {
			err = p.checkAdmission(caller, false)
		}
		if err != nil {
			log.Debug("rejected a peer connection", "from", raw.RemoteAddr().String(), "err", err)
			_ = raw.Close()
			return
		}
	}

	delivered := false
	switch protocol {
	case protoRaft:
		delivered = p.raft.deliver(ctx, newRaftConn(conn, p))
	case protoPeer:
		delivered = p.api.listener.deliver(ctx, &apiConn{Conn: conn, caller: caller})
	}
	if !delivered {
		_ = raw.Close()
	}
}

// dial opens a TLS connection to address, and verifies that the server's certificate names the given node. If no node
// is given, it expects the node that advertises that address. If no single node is known to advertise it, any node of
// the cluster is accepted.
func (p *Port) dial(ctx context.Context, proto, address, node string) (*tls.Conn, error) {
	if p.ctx.Err() != nil {
		return nil, errPortClosed
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	stopWatchingPort := context.AfterFunc(p.ctx, cancel)
	defer stopWatchingPort()

	var dialer net.Dialer
	raw, err := dialer.DialContext(ctx, "tcp", cmp.Or(p.resolve(address), address))
	if err != nil {
		return nil, err
	}
	enableKeepAlive(raw)

	if node == "" {
		node = p.nodeAt(address)
	}
	conn := tls.Client(&batchingConn{Conn: raw}, p.identity.clientConfig(proto, node))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, err)
	}

	if _, err := p.identifyPeer(conn); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

func (p *Port) resolve(address string) string {
	if p.opts.Resolve == nil {
		return ""
	}
	return p.opts.Resolve(address)
}

// nodeAt returns the name of the node that advertises address. It returns "" if no node or several nodes do.
func (p *Port) nodeAt(address string) string {
	found := ""
	for name, advertised := range p.opts.Nodes() {
		if advertised != address {
			continue
		}
		if found != "" {
			return ""
		}
		found = name
	}
	return found
}
