package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Limits of the peer API.
const (
	maxRequestBytes       = 4 << 20 // a GTID set can be long
	maxResponseBytes      = 16 << 20
	maxConcurrentRequests = 64
	responseTimeout       = 20 * time.Second // does not apply to streams; see also responseLimits
)

// Handlers serve the peer API. A caller parameter is the node name from the client's certificate, and the context is
// cancelled when the request ends. If an error wraps one of wireErrors, such as [model.ErrTokenAhead],
// [model.ErrTokenStale] or [model.ErrNoQuorum], so does the error that the client gets.
type Handlers struct {
	// State probes this node's mysqld.
	State func(ctx context.Context, caller string) (model.PeerState, error)
	// Objects lists this node's schema objects and accounts.
	Objects func(ctx context.Context) ([]string, error)
	// Structure returns hashes of the definitions of this node's schema objects.
	Structure func(ctx context.Context) (model.SchemaSnapshot, error)
	// DataSettings returns the settings of this node's mysqld that a backup records.
	DataSettings func(ctx context.Context) (*model.DataSettings, error)
	// ReplicationState is State without Contents.
	ReplicationState func(ctx context.Context, caller string) (model.PeerState, error)
	// Consensus serves the requests of package consensus, which are opaque to this package.
	Consensus func(ctx context.Context, caller string, body []byte) ([]byte, error)
	// PeerCheck tests the connectivity back to the caller, and reports the settings of this node's mysqld.
	PeerCheck func(ctx context.Context, caller string) (model.PeerCheck, error)
	// CheckLogin tests the replication account on the caller's mysqld. It returns nil if there is no reason to try.
	CheckLogin func(ctx context.Context, caller string) (*model.LoginResult, error)
	// Checksums reads this node's tables for a peer's scan or row repair.
	Checksums func(ctx context.Context, caller string, req model.ChecksumRequest) (model.Checksums, error)
	// ReplicationAccount returns the user and password with which this node's mysqld replicates.
	ReplicationAccount func(ctx context.Context) (model.ReplicationAccount, error)
	// AccountVersion tells whether this node's mysqld may now accept a login of that user which it has refused.
	AccountVersion func(ctx context.Context, user string) (model.AccountVersion, error)
	// Config returns this node's values of the configuration keys that can be set cluster-wide.
	Config func(ctx context.Context) (model.Settings, error)
	// Secrets identifies the cluster secrets from which this node's keys are derived. Only containers have any.
	Secrets func() model.Secrets
	// Notifications returns which webhook messages this node has delivered or is sending.
	Notifications func() model.NotificationLedger
	// Report returns this node's last gossip report in full.
	Report func() state.Report
	// TransactionOrigin finds a transaction in this node's binary logs.
	TransactionOrigin func(ctx context.Context, gtid string) (model.TransactionOrigin, error)

	// Peer performs a data node's part in a switchover or failover.
	Peer model.Peer
	// Voter performs the part that data nodes and arbiters have in common.
	Voter model.Voter
	// Restarter restarts this node's mysqld.
	Restarter model.Restarter
	// Renew grants a renewal of the primary lease.
	Renew func(caller string, renewal model.LeaseRenewal) (model.LeaseGrant, error)

	// Tunnel accepts a request for a tunnel to this node's mysqld, or refuses it with an error. The returned function
	// is called with the open tunnel, and closes it. Its context is cancelled when the port closes, and its error is
	// logged.
	Tunnel func(ctx context.Context, req TunnelRequest) (serve Serve, err error)
	// Backup does the same for a backup stream.
	Backup func(ctx context.Context, req BackupRequest) (serve Serve, err error)
	// BufferPoolDump does the same for the stream of the buffer pool dump.
	BufferPoolDump func(ctx context.Context, req TunnelRequest) (serve Serve, err error)
}

// Serve is a function that handles an open stream until it ends, and returns the reason why it ended.
type Serve = func(context.Context, net.Conn) error

// apiServer is the HTTP server of the peer API.
type apiServer struct {
	ctx           context.Context // cancelled when the port closes
	log           *slog.Logger
	listener      *chanListener
	http          *http.Server
	handlers      atomic.Pointer[Handlers]
	slots         chan struct{}         // a semaphore for maxConcurrentRequests
	running       sync.WaitGroup        // counts the running handlers, including those of streams
	onStreamStart func() (onEnd func()) // from the port's Options

	mu     sync.Mutex
	closed bool
}

func newAPIServer(ctx context.Context, log *slog.Logger, onStreamStart func() (onEnd func())) *apiServer {
	s := &apiServer{
		ctx:           ctx,
		log:           log,
		onStreamStart: onStreamStart,
		listener:      newChanListener(),
		slots:         make(chan struct{}, maxConcurrentRequests),
	}

	mux := http.NewServeMux()
	for route, handler := range routes {
		mux.HandleFunc(route, s.serveRPC(handler))
	}
	for _, kind := range []streamKind{tunnelStream, backupStream, bufferPoolStream} {
		mux.HandleFunc("GET "+kind.path, func(w http.ResponseWriter, r *http.Request) { s.serveStream(w, r, kind) })
	}

	s.http = &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		// These two count from the request's header, and must be longer than the handlers' timeout. An expired
		// ReadTimeout would cancel the context of a handler that is still working.
		ReadTimeout:    responseTimeout + 10*time.Second,
		WriteTimeout:   responseTimeout + 10*time.Second,
		IdleTimeout:    90 * time.Second,
		MaxHeaderBytes: 16 << 10,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			if accepted, ok := conn.(*apiConn); ok {
				return context.WithValue(ctx, callerKey{}, accepted.caller)
			}
			return ctx
		},
	}
	return s
}

// callerKey is the context key for the certHolder that has sent a request.
type callerKey struct{}

// callerOf returns the sender of a request, as its client certificate identifies it.
func callerOf(r *http.Request) certHolder {
	caller, _ := r.Context().Value(callerKey{}).(certHolder)
	return caller
}

// callerName returns the node name in the client certificate of a request.
func callerName(r *http.Request) string { return callerOf(r).node }

// serve runs the HTTP server until the port is closed.
func (s *apiServer) serve() {
	if err := s.http.Serve(s.listener); err != nil && s.ctx.Err() == nil {
		s.log.Error("peer API stopped", "err", err)
	}
}

// close stops the HTTP server, and waits for the running handlers.
func (s *apiServer) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()

	_ = s.listener.Close()
	_ = s.http.Close()
	s.running.Wait()
}

// acquireSlot registers a running handler, which must call releaseSlot when it is done. It returns false if the server
// is closed, or already has maxConcurrentRequests handlers.
func (s *apiServer) acquireSlot() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}

	select {
	case s.slots <- struct{}{}:
		s.running.Add(1)
		return true
	default:
		return false
	}
}

// releaseSlot unregisters a handler that acquireSlot has registered, which makes room for another request.
func (s *apiServer) releaseSlot() {
	<-s.slots
	s.running.Done()
}

// serveRPC adapts handler to net/http. It limits concurrency, duration and request size, and writes the handler's
// result or error as the response.
func (s *apiServer) serveRPC(handler rpcHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.acquireSlot() {
			s.writeError(w, r, fmt.Errorf("too many concurrent requests: %w", errNotReady))
			return
		}
		defer s.releaseSlot()

		timeout, _ := responseLimits(r.URL.Path)
		if timeout > responseTimeout {
			// Extend the connection's deadlines, which the HTTP server has set for the default timeout.
			deadline := time.Now().Add(timeout + 10*time.Second)
			controller := http.NewResponseController(w)
			err := errors.Join(controller.SetReadDeadline(deadline), controller.SetWriteDeadline(deadline))
			if err != nil {
				s.writeError(w, r, err)
				return
			}
		}
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()

		handlers := s.handlers.Load()
		if handlers == nil {
			s.writeError(w, r, errNotReady)
			return
		}

		r.Body = http.MaxBytesReader(w, r.Body, maxRequestBytes)
		response, err := handler(ctx, handlers, r)
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		s.writeResponse(w, http.StatusOK, response)
	}
}

// writeError sends err as an error response, and logs it at debug level.
func (s *apiServer) writeError(w http.ResponseWriter, r *http.Request, err error) {
	status, body := encodeError(err)
	s.log.Debug("peer request refused", "caller", callerName(r), "path", r.URL.Path, "status", status, "err", err)
	s.writeResponse(w, status, body)
}

// writeResponse sends a []byte unchanged, and any other response as JSON.
func (s *apiServer) writeResponse(w http.ResponseWriter, status int, response any) {
	contentType := "application/octet-stream"
	body, isBytes := response.([]byte)
	if !isBytes {
		contentType = "application/json"

		var err error
		body, err = json.Marshal(response)
		if err != nil {
			s.log.Error("cannot encode a response", "err", err)
			status = http.StatusInternalServerError
			body = []byte(`{"code":"failed","error":"encode the answer"}`)
		}
	}

	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	_, _ = w.Write(body) // an error means that the caller has disconnected, which is not worth logging
}
