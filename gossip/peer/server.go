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
)

// Limits of the peer API.
const (
	maxRequestBytes       = 4 << 20 // a GTID set can be long
	maxResponseBytes      = 16 << 20
	maxConcurrentRequests = 64
	responseTimeout       = 20 * time.Second // for everything but a tunnel
)

// Handlers answer the peer API. The caller is the node's name from its
// certificate; the context ends with the request. Errors that wrap
// model.ErrTokenAhead, ErrTokenStale or ErrNoQuorum keep their meaning on
// the way to the caller.
type Handlers struct {
	State     func(ctx context.Context, caller string) (model.PeerState, error)
	Objects   func(ctx context.Context) ([]string, error)
	Structure func(ctx context.Context) (model.SchemaSnapshot, error)
	// ReplicationState is State without Contents.
	ReplicationState func(ctx context.Context, caller string) (model.PeerState, error)
	Lease            func(ctx context.Context, caller string, body []byte) ([]byte, error)
	PeerCheck        func(ctx context.Context, caller string) (model.PeerCheck, error)
	// Login tries the replication account at the caller's server; nil: there is no call for that.
	Login func(ctx context.Context, caller string) (*model.LoginResult, error)
	// Checksums reads this node's tables for a peer's scan or row repair.
	Checksums func(ctx context.Context, caller string, order model.ChecksumRequest) (model.Checksums, error)
	// Account is by which account this node's server replicates.
	Account func(ctx context.Context) (model.ReplicationAccount, error)
	// Config are this node's keys that can be set for all.
	Config func(ctx context.Context) (model.Settings, error)
	// Secrets are those that this node's keys are made of; none outside containers.
	Secrets func() model.Secrets
	// Notifications says which webhook messages this node has delivered or is sending.
	Notifications func() model.NotificationLedger
	// Origin finds a transaction in this node's binary logs.
	Origin func(ctx context.Context, gtid string) (model.TransactionOrigin, error)
	// Peer does a data node's part in a switchover or failover, and Voter the part that an arbiter has too.
	Peer  model.Peer
	Voter model.Voter
	// Restarter restarts this node's mysqld.
	Restarter model.Restarter
	// Renew gives the primary more time, and this node's name.
	Renew func(caller string, r model.LeaseRenewal) (node string, err error)
	// Tunnel admits a tunnel or refuses it with an error. The function it
	// returns is given the opened tunnel, and closes it; its context ends with
	// the port, and its error is logged.
	Tunnel func(ctx context.Context, req TunnelRequest) (serve Serve, err error)
	// Backup does the same for the stream of a backup.
	Backup func(ctx context.Context, req BackupRequest) (serve Serve, err error)
	// BufferPoolDump does the same for the stream of the buffer pool dump.
	BufferPoolDump func(ctx context.Context, req TunnelRequest) (serve Serve, err error)
}

// Serve answers over a stream until that ends, and says why it did.
type Serve = func(context.Context, net.Conn) error

type apiServer struct {
	ctx      context.Context
	log      *slog.Logger
	listener *chanListener
	http     *http.Server
	handlers atomic.Pointer[Handlers]
	slots    chan struct{}
	running  sync.WaitGroup // handlers, tunnels included
	// onStreamStart is the port's Options.Streaming.
	onStreamStart func() (end func())

	mu     sync.Mutex
	closed bool
}

func newAPIServer(ctx context.Context, log *slog.Logger, streaming func() (end func())) *apiServer {
	s := &apiServer{ctx: ctx, log: log, onStreamStart: streaming, listener: newChanListener(), slots: make(chan struct{}, maxConcurrentRequests)}
	mux := http.NewServeMux()
	for route, answer := range routes {
		mux.HandleFunc(route, s.serveRPC(answer))
	}
	for _, u := range []streamKind{tunnelStream, backupStream, bufferPoolStream} {
		mux.HandleFunc("GET "+u.path, func(w http.ResponseWriter, r *http.Request) { s.serveStream(w, r, u) })
	}
	s.http = &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		// Both count from the request's header and outlast the handlers: the end
		// of ReadTimeout would cancel the context of one that still works.
		ReadTimeout:    responseTimeout + 10*time.Second,
		WriteTimeout:   responseTimeout + 10*time.Second,
		IdleTimeout:    90 * time.Second,
		MaxHeaderBytes: 16 << 10,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if a, ok := c.(*apiConn); ok {
				return context.WithValue(ctx, callerKey{}, a.caller)
			}
			return ctx
		},
	}
	return s
}

type callerKey struct{}

// callerName is the name in the certificate behind a request.
func callerName(r *http.Request) string {
	who, _ := r.Context().Value(callerKey{}).(certHolder)
	return who.node
}

func (s *apiServer) serve() {
	if err := s.http.Serve(s.listener); err != nil && s.ctx.Err() == nil {
		s.log.Error("peer API stopped", "err", err)
	}
}

func (s *apiServer) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	_ = s.listener.Close()
	_ = s.http.Close()
	s.running.Wait()
}

// acquireSlot counts a handler in, false where the server is closed or full.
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

func (s *apiServer) releaseSlot() {
	<-s.slots
	s.running.Done()
}

// serveRPC runs a handler with a deadline and turns its answer, or its error,
// into HTTP.
func (s *apiServer) serveRPC(question rpcHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.acquireSlot() {
			s.writeError(w, r, fmt.Errorf("too many concurrent requests: %w", errNotReady))
			return
		}
		defer s.releaseSlot()
		limit, _ := responseLimits(r.URL.Path)
		if limit > responseTimeout { // past the server's own deadlines
			end, control := time.Now().Add(limit+10*time.Second), http.NewResponseController(w)
			if err := errors.Join(control.SetReadDeadline(end), control.SetWriteDeadline(end)); err != nil {
				s.writeError(w, r, err)
				return
			}
		}
		ctx, cancel := context.WithTimeout(r.Context(), limit)
		defer cancel()
		handlers := s.handlers.Load()
		if handlers == nil {
			s.writeError(w, r, errNotReady)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxRequestBytes)
		answer, err := question(ctx, handlers, r)
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		s.writeResponse(w, http.StatusOK, answer)
	}
}

func (s *apiServer) writeError(w http.ResponseWriter, r *http.Request, err error) {
	status, p := encodeError(err)
	s.log.Debug("peer request refused", "caller", callerName(r), "path", r.URL.Path, "status", status, "err", err)
	s.writeResponse(w, status, p)
}

// writeResponse writes v as JSON, or as it is where it is bytes.
func (s *apiServer) writeResponse(w http.ResponseWriter, status int, v any) {
	body, raw := v.([]byte)
	kind := "application/octet-stream"
	if !raw {
		kind = "application/json"
		var err error
		if body, err = json.Marshal(v); err != nil {
			s.log.Error("cannot encode a response", "err", err)
			status, body = http.StatusInternalServerError, []byte(`{"code":"failed","error":"encode the answer"}`)
		}
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(status)
	_, _ = w.Write(body) // a caller that is gone is no news
}
