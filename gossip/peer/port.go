package peer

import (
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

// The protocols of the port, as ALPN names them.
const (
	protoRaft       = "resilver-raft/2"
	protoLegacyRaft = "resilver-raft/1" // the same, with a log of commands and no document
	protoPeer       = "resilver-peer/1"
)

const (
	handshakeTimeout = 5 * time.Second
	// Of connections that have not shown a certificate that counts. A handshake takes some
	// 5 KiB, and what TLS makes of a hello may be twelve times its size.
	maxUnauthenticatedConns = 128
	maxUnauthenticatedBytes = 512 << 10
	// maxAcceptBackoff is the longest wait after an accept that went wrong, such as
	// one out of descriptors.
	maxAcceptBackoff = time.Second
)

var (
	errNoProtocol = errors.New("no resilver protocol negotiated (ALPN)")
	errPortClosed = fmt.Errorf("peer port closed: %w", net.ErrClosed)
)

// Options of a Port.
type Options struct {
	Address   string // host:port to listen on
	Advertise string // host:port under which the others find it; empty: the address listened on
	Cluster   string // name of the cluster, as in the certificates
	Node      string // name of this node, as in its certificate
	Arbiter   bool   // whether this node is an arbiter, as in its certificate
	CAFile    string
	CertFile  string
	KeyFile   string
	// Nodes maps the names of the nodes known now to their peer addresses.
	// The client finds nodes by it, and every dialled address that it knows
	// must show that node's certificate. It must not block.
	Nodes func() map[string]string
	// DownSince is since when a node that was known is not alive, absent for one that
	// never was; for errors alone, and may be nil.
	DownSince func(node string) state.Stamp
	// Streaming is called when a tunnel or a backup's stream begins, at either
	// end, and what it returns when that ends; may be nil.
	Streaming func() (end func())
	Logger    *slog.Logger
}

func (o *Options) validate() error {
	var errs []error
	need := func(ok bool, what string) {
		if !ok {
			errs = append(errs, errors.New(what))
		}
	}
	need(o.Address != "", "no address to listen on")
	need(o.CAFile != "" && o.CertFile != "" && o.KeyFile != "", "certificate files missing: create them with resilver certs")
	need(o.Nodes != nil, "no Nodes function")
	need(o.Logger != nil, "no logger")
	errs = append(errs, CheckName("cluster", o.Cluster), CheckName("node", o.Node))
	if o.Advertise != "" {
		host, _, err := net.SplitHostPort(o.Advertise)
		need(err == nil && host != "", "advertised address is not host:port")
	}
	return errors.Join(errs...)
}

// Port is the one TLS port of a sidecar.
type Port struct {
	opts      Options
	identity  *identity
	listener  net.Listener
	advertise string
	api       *apiServer
	client    *Client
	raft      *RaftLayer
	ctx       context.Context // ends with the port
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error

	membership atomic.Pointer[Membership]

	mu           sync.Mutex
	certExpiries map[string]time.Time // of the certificates that nodes have shown
}

// Listen opens the port. The peer API answers 503 until Handle is called.
func Listen(o Options) (*Port, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	if o.Streaming == nil {
		o.Streaming = func() func() { return func() {} }
	}
	id, err := loadIdentity(o)
	if err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	l, err := net.Listen("tcp", o.Address)
	if err != nil {
		return nil, fmt.Errorf("listen on the peer port: %w", err)
	}
	p := &Port{opts: o, identity: id, listener: l, advertise: o.Advertise, certExpiries: map[string]time.Time{}}
	if p.advertise == "" {
		p.advertise = l.Addr().String()
	}
	if host, _, err := net.SplitHostPort(p.advertise); err != nil || net.ParseIP(host).IsUnspecified() {
		return nil, errors.Join(fmt.Errorf("peer port: %s cannot be advertised: set cluster.advertise", p.advertise), l.Close())
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.api = newAPIServer(p.ctx, o.Logger, o.Streaming)
	p.api.http.Handler = p.requireMembership(p.api.http.Handler)
	p.client, p.raft = newClient(p), &RaftLayer{newChanListener(), p}
	p.wg.Go(p.acceptLoop)
	p.wg.Go(p.api.serve)
	p.wg.Go(p.watchCertificates)
	return p, nil
}

// Dial makes a client that ends with ctx, for a process of the node that has no port. Of the options
// it takes names, certificates and logger.
func Dial(ctx context.Context, o Options) (*Client, error) {
	id, err := loadIdentity(o)
	if err != nil {
		return nil, err
	}
	o.Nodes = func() map[string]string { return nil }
	c := newClient(&Port{opts: o, identity: id, ctx: ctx, certExpiries: map[string]time.Time{}})
	context.AfterFunc(ctx, c.closeIdleConnections)
	return c, nil
}

// Address is the address that this port advertises, host:port.
func (p *Port) Address() string { return p.advertise }

// Handle puts the functions that answer the peer API in place.
func (p *Port) Handle(h Handlers) { p.api.handlers.Store(&h) }

// Client asks other nodes. It ends with the port.
func (p *Port) Client() *Client { return p.client }

// Close closes the port and every connection over it but those of raft, and waits
// for them. It may be called more than once.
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

func (p *Port) acceptLoop() {
	strangers := connlimit.New(connlimit.Options{Port: "peer", Conns: maxUnauthenticatedConns, Bytes: maxUnauthenticatedBytes, Logger: p.opts.Logger})
	log := connlimit.Logger(p.opts.Logger)
	pause := 5 * time.Millisecond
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
			case <-time.After(pause):
			case <-p.ctx.Done():
			}
			pause = min(2*pause, maxAcceptBackoff)
			continue
		}
		pause = 5 * time.Millisecond
		enableKeepAlive(conn)
		counted := strangers.Add(conn)
		p.wg.Go(func() { p.handleConn(counted, log) })
	}
}

// handleConn shakes hands and hands the connection to whom it is for.
func (p *Port) handleConn(raw *connlimit.Conn, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(p.ctx, handshakeTimeout)
	defer cancel()
	conn := tls.Server(&batchingConn{Conn: raw}, p.identity.serverConfig())
	if err := conn.HandshakeContext(ctx); err != nil {
		level := slog.LevelWarn
		if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || p.ctx.Err() != nil { // a port scan, a health check, one too many
			level = slog.LevelDebug
		}
		log.Log(p.ctx, level, "rejected a peer connection", "from", raw.RemoteAddr().String(), "err", err)
		_ = raw.Close()
		return
	}
	state := conn.ConnectionState()
	who, err := p.identifyPeer(conn)
	if err == nil { // a removed node stays a stranger
		raw.Release()
	}
	if err == nil && state.NegotiatedProtocol != protoPeer {
		err = p.checkAdmission(who, false)
	}
	if err != nil && state.NegotiatedProtocol != protoPeer { // that one is told why
		log.Debug("rejected a peer connection", "from", raw.RemoteAddr().String(), "err", err)
		_ = raw.Close()
		return
	}
	taken := false
	switch state.NegotiatedProtocol {
	case protoRaft, protoLegacyRaft:
		taken = p.raft.deliver(ctx, newRaftConn(conn, p))
	case protoPeer:
		taken = p.api.listener.deliver(ctx, &apiConn{Conn: conn, caller: who})
	}
	if !taken {
		_ = raw.Close()
	}
}

// dial connects to address and shakes hands; where node is empty, any node of
// the cluster is accepted unless the address is known to be another's.
func (p *Port) dial(ctx context.Context, proto, address, node string) (*tls.Conn, error) {
	if p.ctx.Err() != nil {
		return nil, errPortClosed
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	var d net.Dialer
	raw, err := d.DialContext(ctx, "tcp", address)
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

// nodeAt is the name of the node that advertises address, empty where none or
// more than one does.
func (p *Port) nodeAt(address string) string {
	found := ""
	for name, a := range p.opts.Nodes() {
		if a != address {
			continue
		}
		if found != "" {
			return ""
		}
		found = name
	}
	return found
}
