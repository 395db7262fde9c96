package peer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"resilver/watchdog/model"
)

const (
	tunnelPath     = "/v1/tunnel"
	tunnelProtocol = "resilver-tunnel/1"
	backupPath     = "/v1/backup"
	backupProtocol = "resilver-backup/1"

	headerCluster  = "Resilver-Cluster-Id"
	headerToken    = "Resilver-Token"
	headerTool     = "Resilver-Tool"
	headerParallel = "Resilver-Parallel"
	// headerInventory is sent by every recipient that checks a backup against the donor's list of tables.
	headerInventory = "Resilver-Inventory"

	// admitTimeout is how long a donor may take to accept a stream. It waits until its Raft has applied the lease's
	// token, and until its mysqld responds.
	admitTimeout = responseTimeout
	// maxParallel is the most backup threads that a request may ask for.
	maxParallel = 1024
)

// TunnelRequest identifies the node that asks for a tunnel to this node's mysqld, and the rebuild lease that it holds.
type TunnelRequest struct {
	Caller    string // the node name from the certificate
	ClusterID string
	Token     uint64 // the lease's fencing token
}

// BackupRequest is a request for a backup stream. The caller can choose only a tool's name and a number, never a
// command line.
type BackupRequest struct {
	TunnelRequest
	Tool     string // the donor refuses a tool that it does not have
	Parallel int    // the number of threads; 0 lets the donor choose
	// SkipsInventory is set for a recipient of release 0.6, which does not know the donor's list of tables.
	SkipsInventory bool
}

// streamKind describes a kind of byte stream. A stream begins as a request of the peer API with an HTTP upgrade.
type streamKind struct {
	path       string
	protocol   string        // the value of the Upgrade header
	ackTimeout time.Duration // see setAckTimeout
	// admit asks the handler for this kind whether it accepts the request.
	admit func(ctx context.Context, h *Handlers, r *http.Request, lease TunnelRequest) (Serve, error)
}

var tunnelStream = streamKind{
	path:       tunnelPath,
	protocol:   tunnelProtocol,
	ackTimeout: tunnelAckTimeout,
	admit: func(ctx context.Context, h *Handlers, _ *http.Request, lease TunnelRequest) (Serve, error) {
		return h.Tunnel(ctx, lease)
	},
}

var backupStream = streamKind{
	path:       backupPath,
	protocol:   backupProtocol,
	ackTimeout: backupAckTimeout,
	admit: func(ctx context.Context, h *Handlers, r *http.Request, lease TunnelRequest) (Serve, error) {
		tool := r.Header.Get(headerTool)
		parallel, err := strconv.Atoi(r.Header.Get(headerParallel))
		if err != nil || parallel < 0 || parallel > maxParallel || CheckName("tool", tool) != nil {
			return nil, fmt.Errorf("%w: expected %s and %s", errBadRequest, headerTool, headerParallel)
		}
		skipsInventory := r.Header.Get(headerInventory) == ""
		return h.Backup(ctx, BackupRequest{TunnelRequest: lease, Tool: tool, Parallel: parallel, SkipsInventory: skipsInventory})
	},
}

var bufferPoolStream = streamKind{
	path:       "/v1/buffer-pool",
	protocol:   "resilver-buffer-pool/1",
	ackTimeout: tunnelAckTimeout,
	admit: func(ctx context.Context, h *Handlers, _ *http.Request, lease TunnelRequest) (Serve, error) {
		return h.BufferPoolDump(ctx, lease)
	},
}

// serveStream handles a request for a stream. If the handler accepts it, serveStream upgrades the connection, and
// returns when the stream has ended.
func (s *apiServer) serveStream(w http.ResponseWriter, r *http.Request, kind streamKind) {
	if !s.acquireSlot() {
		s.writeError(w, r, fmt.Errorf("too many concurrent requests: %w", errNotReady))
		return
	}
	defer s.releaseSlot()

	serve, err := s.admitStream(r, kind)
	if err != nil {
		s.writeError(w, r, err)
		return
	}

	// The handler has opened resources for the stream, and only the function serve releases them. So call it even if
	// the upgrade fails, with a closed connection.
	conn, err := acceptUpgrade(w, kind)
	if err != nil {
		s.log.Warn("cannot open a stream", "caller", callerName(r), "path", kind.path, "err", err)
		conn = newClosedConn()
	}
	stopWatchingPort := context.AfterFunc(s.ctx, func() { _ = conn.Close() })
	defer stopWatchingPort()
	defer func() { _ = conn.Close() }()

	onStreamEnd := s.onStreamStart()
	defer onStreamEnd()

	log := s.log.With("recipient", callerName(r), "path", kind.path, "token", r.Header.Get(headerToken))
	log.Info("stream opened")
	err = serve(s.ctx, conn)
	log.Info("stream closed", "error", err)
}

// admitStream validates the headers of a request for a stream, and asks the handler whether it accepts the request.
func (s *apiServer) admitStream(r *http.Request, kind streamKind) (Serve, error) {
	handlers := s.handlers.Load()
	if handlers == nil {
		return nil, errNotReady
	}

	clusterID := r.Header.Get(headerCluster)
	token, err := strconv.ParseUint(r.Header.Get(headerToken), 10, 64)
	if err != nil || clusterID == "" || r.Header.Get("Upgrade") != kind.protocol {
		return nil, fmt.Errorf("%w: expected an upgrade to %s with %s and %s",
			errBadRequest, kind.protocol, headerCluster, headerToken)
	}

	ctx, cancel := context.WithTimeout(r.Context(), admitTimeout)
	defer cancel()
	return kind.admit(ctx, handlers, r, TunnelRequest{Caller: callerName(r), ClusterID: clusterID, Token: token})
}

// acceptUpgrade takes the connection over from net/http, and sends the response "101 Switching Protocols".
func acceptUpgrade(w http.ResponseWriter, kind streamKind) (net.Conn, error) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, fmt.Errorf("take over the connection: %w", err)
	}
	accepted, ok := conn.(*apiConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("take over the connection: it is a %T", conn), conn.Close())
	}

	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	_, err = fmt.Fprintf(conn,
		"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", kind.protocol)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("answer the upgrade: %w", err), closeSocket(accepted.Conn))
	}
	_ = conn.SetDeadline(time.Time{})

	return newTunnelConn(accepted.Conn, buffered.Reader, kind), nil
}

// newClosedConn returns a connection on which every read and write fails.
func newClosedConn() net.Conn {
	local, remote := net.Pipe()
	_ = remote.Close()
	_ = local.Close()
	return local
}

// Tunnel opens a byte stream to the named node's mysqld. The token identifies the caller's rebuild lease, which that
// node verifies. The error wraps [model.ErrTokenAhead] if the lease has not reached that node through Raft in time, and
// [model.ErrTokenStale] if the node knows of a different lease. The connection has a CloseWrite method.
func (c *Client) Tunnel(ctx context.Context, node, clusterID string, token uint64) (net.Conn, error) {
	conn, err := c.openStream(ctx, node, tunnelStream, leaseHeaders(clusterID, token))
	if err != nil {
		return nil, fmt.Errorf("open a tunnel to %s: %w", node, err)
	}
	return conn, nil
}

// Backup asks the named node to run a backup tool, and returns the tool's output as a stream. parallel is the number of
// threads, or 0 to let that node choose. The errors and the connection are like those of [Client.Tunnel].
func (c *Client) Backup(
	ctx context.Context, node, clusterID string, token uint64, tool string, parallel int,
) (net.Conn, error) {
	headers := leaseHeaders(clusterID, token)
	headers[headerTool] = tool
	headers[headerParallel] = strconv.Itoa(parallel)
	headers[headerInventory] = "1"

	conn, err := c.openStream(ctx, node, backupStream, headers)
	if err != nil {
		return nil, fmt.Errorf("open a backup stream from %s: %w", node, err)
	}
	return conn, nil
}

// BufferPoolDump asks the named node for its InnoDB buffer pool dump as a stream. The errors and the connection are
// like those of [Client.Tunnel].
func (c *Client) BufferPoolDump(ctx context.Context, node, clusterID string, token uint64) (net.Conn, error) {
	conn, err := c.openStream(ctx, node, bufferPoolStream, leaseHeaders(clusterID, token))
	if err != nil {
		return nil, fmt.Errorf("ask %s for its buffer pool dump: %w", node, err)
	}
	return conn, nil
}

// leaseHeaders returns the HTTP headers that identify the caller's rebuild lease.
func leaseHeaders(clusterID string, token uint64) map[string]string {
	return map[string]string{headerCluster: clusterID, headerToken: strconv.FormatUint(token, 10)}
}

// openStream connects to the named node, and upgrades the connection to a stream. ctx limits only this setup. The
// stream stays open until the caller closes it or the port is closed.
func (c *Client) openStream(
	ctx context.Context, node string, kind streamKind, headers map[string]string,
) (net.Conn, error) {
	address, err := c.addressOf(node)
	if err != nil {
		return nil, err
	}
	conn, err := c.port.dial(ctx, protoPeer, address, node)
	if err != nil {
		return nil, err
	}
	if underlyingConn(conn).remote.arbiter {
		_ = closeSocket(conn)
		return nil, fmt.Errorf("%s is an arbiter: %w", node, model.ErrNoDonor)
	}

	ctx, cancel := context.WithTimeout(ctx, admitTimeout+5*time.Second)
	defer cancel()
	stopWatchingCtx := context.AfterFunc(ctx, func() { _ = closeSocket(conn) })
	reader := bufio.NewReaderSize(conn, 4096)
	err = requestUpgrade(conn, reader, node, kind, headers)
	if !stopWatchingCtx() { // ctx has ended, and the socket is being closed
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		_ = closeSocket(conn)
		return nil, err
	}

	stream := newTunnelConn(conn, reader, kind)
	streamCtx, cancelStream := context.WithCancel(c.port.ctx)
	onStreamEnd := c.port.opts.OnStreamStart()
	stream.onClose = func() {
		cancelStream()
		onStreamEnd()
	}
	context.AfterFunc(streamCtx, func() { _ = stream.Close() }) // closing the port closes the stream
	return stream, nil
}

// requestUpgrade sends the HTTP request for a stream on conn, and reads the response from reader. It has no timeout, so
// the caller must close conn to abort it.
func requestUpgrade(
	conn net.Conn, reader *bufio.Reader, node string, kind streamKind, headers map[string]string,
) error {
	req, err := http.NewRequestWithContext(context.Background(), http.MethodGet, "http://"+node+kind.path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", kind.protocol)
	for name, value := range headers {
		req.Header.Set(name, value)
	}
	if err := req.Write(conn); err != nil {
		return err
	}

	resp, err := http.ReadResponse(reader, req)
	if err != nil {
		return fmt.Errorf("read the response: %w", err)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	defer func() { _ = resp.Body.Close() }()
	return readRemoteError(node, resp)
}
