package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"resilver/watchdog/sys/connlimit"
	"resilver/watchdog/sys/unixhttp"
)

// Limits of the server.
const (
	maxBody         = 64 << 10
	maxAuditedBody  = 1 << 10 // bytes of a request's body that are logged
	maxRequests     = 32      // handled concurrently
	maxConns        = 128
	maxPendingBytes = 256 << 10        // of all requests that have no response yet
	readTimeout     = 10 * time.Second // for a request's header and body
	writeTimeout    = 10 * time.Second // for a response
)

// Options configure a Server. All but Readers, Writers and AwaitElection are required.
type Options struct {
	Socket  string   // path
	Readers []string // users, and groups with a leading %, that may read
	Writers []string // those that may also make changes; root and the server's own uid always may
	Daemon  Daemon
	Logger  *slog.Logger
	// AwaitElection blocks while a Raft election may be in progress.
	AwaitElection func(context.Context)
}

// Server serves the admin API on a Unix socket.
type Server struct {
	unsealer     unsealer
	opts         Options
	access       access
	listener     net.Listener
	socketInfo   os.FileInfo   // identifies the socket that was bound, so that no other is removed on shutdown
	requestSlots chan struct{} // a semaphore for maxRequests
	denialLogger *slog.Logger  // rate-limited, because unauthorized users can cause denials at will
	http         *http.Server
}

// Listen binds the socket. Call [Server.Serve] to handle requests.
func Listen(opts Options) (*Server, error) {
	switch {
	case opts.Socket == "":
		return nil, errors.New("admin: no socket")
	case opts.Daemon == nil:
		return nil, errors.New("admin: no daemon")
	case opts.Logger == nil:
		return nil, errors.New("admin: no logger")
	}

	s := &Server{
		opts:         opts,
		access:       access{ownUID: uint32(os.Geteuid()), readers: opts.Readers, writers: opts.Writers},
		requestSlots: make(chan struct{}, maxRequests),
		denialLogger: connlimit.Logger(opts.Logger),
	}

	listener, err := listen(opts.Socket, s.access.socketMode())
	if err != nil {
		return nil, err
	}
	s.socketInfo, err = os.Lstat(opts.Socket)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("check the admin socket: %w", err), listener.Close())
	}

	s.http = &http.Server{
		Handler:           s.routes(),
		ConnContext:       unixhttp.WithPeer,
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(opts.Logger.Handler(), slog.LevelDebug),
	}

	// Limit the connections, because the socket's mode may also let unauthorized users connect.
	limiter := connlimit.New(connlimit.Options{Port: "admin", Conns: maxConns, Bytes: maxPendingBytes, Logger: opts.Logger})
	s.listener = limiter.Guard(s.http, listener)
	return s, nil
}

// Serve handles requests until ctx is done. It then gives running requests a few seconds to finish, removes the
// socket, and returns nil.
func (s *Server) Serve(ctx context.Context) error {
	serve := func() error { return s.http.Serve(s.listener) }
	removeSocket := func() {
		if isSameFile(s.opts.Socket, s.socketInfo) {
			_ = os.Remove(s.opts.Socket)
		}
	}
	return unixhttp.ServeUntil(ctx, s.http, serve, removeSocket)
}

// handler returns the value to send as JSON, or an error. by is the caller's user name.
type handler func(r *http.Request, by string) (any, error)

// wrap turns h into an http.Handler that also does what every route needs: it authorizes the caller, limits the time
// and the body size, writes the audit log, and encodes the response. write is true for a route that makes changes.
func (s *Server) wrap(route string, timeout time.Duration, write bool, h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()

		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err != nil {
			writeResponse(w, nil, UsageErrorf("read request: %v", err))
			return
		}
		r = r.WithContext(ctx)
		r.Body = io.NopCloser(bytes.NewReader(body))

		// net/http would otherwise cancel ctx when ReadTimeout expires.
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{})
		_ = control.SetWriteDeadline(time.Now().Add(timeout + writeTimeout))

		from := callerOf(ctx)
		value, err := s.authorizeAndCall(r, from, write, h)
		s.audit(route, from, write, body, err)
		writeResponse(w, value, err)
	})
}

// authorizeAndCall runs the handler if the caller is authorized and the server is not busy. It turns a panic into an
// error.
func (s *Server) authorizeAndCall(r *http.Request, from caller, write bool, h handler) (value any, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.opts.Logger.Error("admin handler panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			value, err = nil, &Error{Code: CodeFailed, Message: "internal error: see the sidecar's log"}
		}
	}()

	if write && !s.access.mayWrite(from) || !s.access.mayRead(from) {
		verb, list := "look", "admin.readers"
		if write {
			verb, list = "act", "admin.writers"
		}
		message := fmt.Sprintf("%s may not %s on this sidecar: use root, or add the user to %s", from.name(), verb, list)
		return nil, &Error{Code: CodeDenied, Message: message}
	}

	// A slot is taken only after authorization, so that unauthorized users cannot occupy all of them.
	select {
	case s.requestSlots <- struct{}{}:
		defer func() { <-s.requestSlots }()
		return h(r, from.name())
	default:
		return nil, &Error{Code: CodeBusy, Message: "too many requests at once: try again"}
	}
}

// audit logs every requested change with its caller, body and outcome. Failed reads are logged at debug level.
func (s *Server) audit(route string, from caller, write bool, body []byte, err error) {
	attrs := []any{"route", route, "uid", from.uid, "user", from.name()}
	if write {
		attrs = append(attrs, "request", string(body[:min(len(body), maxAuditedBody)]))
	}
	if err != nil {
		apiErr := toError(err)
		attrs = append(attrs, "code", apiErr.Code)
		if ids := apiErr.guardIDs(); len(ids) > 0 {
			attrs = append(attrs, "guards", strings.Join(ids, ","))
		} else {
			attrs = append(attrs, "error", apiErr.Message)
		}
	}

	switch {
	case err == nil && write:
		s.opts.Logger.Info("admin change", attrs...)
	case write && toError(err).Code == CodeDenied:
		s.denialLogger.Warn("admin change failed", attrs...)
	case write:
		s.opts.Logger.Warn("admin change failed", attrs...)
	case err != nil:
		s.opts.Logger.Debug("admin request failed", attrs...)
	}
}

// writeResponse sends value as the JSON response. If err is not nil, it sends that error instead, with the matching
// HTTP status.
func writeResponse(w http.ResponseWriter, value any, err error) {
	if err != nil {
		apiErr := toError(err)
		unixhttp.WriteJSON(w, apiErr.httpStatus(), OperatorJSON(apiErr))
		return
	}
	unixhttp.WriteJSON(w, http.StatusOK, OperatorJSON(value))
}
