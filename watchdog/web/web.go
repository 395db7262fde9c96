// Package web serves a sidecar's read-only, plain HTTP port: metrics, health checks for load balancers, and the
// status page. Changes go through the admin socket instead (see watchdog/admin). It may import only watchdog and
// config packages.
package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"resilver/watchdog/admin"
	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/connlimit"
	"resilver/watchdog/sys/unixhttp"
)

// Options configure a Web. All but Open, Config and Drain are required.
type Options struct {
	Listen   string                                     // host:port
	Open     func(address string) (net.Listener, error) // nil for a plain TCP listener
	Config   string                                     // the exporter toolkit's file for TLS and passwords, if any
	Gatherer prometheus.Gatherer
	Node     Node
	Drain    *drain.Coordinator
	Logger   *slog.Logger
}

// Node supplies the data for the status page and the health checks.
type Node interface {
	Status(ctx context.Context) (admin.Status, error)
	// RebuildHistory returns the cluster's records, newest first.
	RebuildHistory(ctx context.Context) ([]model.Record, error)
	// Serving returns the current facts that decide whether clients may be sent to this node.
	Serving() state.Serving
	// IneligibleReason says why this replica should not be promoted; empty if it may be.
	IneligibleReason(ctx context.Context, maxLag time.Duration) string
	// WhyNotJoined says why the node cannot take part in a switchover yet after its start; empty if it can.
	WhyNotJoined() string
}

// Limits of the server.
const (
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second // for a whole response
	handlerTimeout = 10 * time.Second
	maxBody        = 64 << 10
	maxHeader      = 16 << 10

	// These are low because all clients are unauthenticated when they connect, and net/http needs up to thirty times
	// the size of a header of short lines in memory.
	maxConns        = 256
	maxPendingBytes = 128 << 10 // of all requests that have no response yet

	// handshakeBytes is what a TLS handshake with a client certificate adds to the first request.
	handshakeBytes = 4 << 10
	// maxConcurrent limits the concurrent requests for metrics, and separately those for the page, which verifies
	// passwords.
	maxConcurrent = 4
)

// Web is the HTTP server.
type Web struct {
	listener         net.Listener
	http             *http.Server
	pendingConns     sync.Map      // the connections that are new, or have a request without a response
	stoppedAccepting chan struct{} // closed when the accept loop has returned
}

// Listen binds the port. Call [Web.Serve] to handle requests.
func Listen(o Options) (*Web, error) {
	if o.Gatherer == nil || o.Node == nil || o.Logger == nil {
		return nil, errors.New("web: a required option is missing")
	}
	if o.Open == nil {
		o.Open = func(address string) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(context.Background(), "tcp", address)
		}
	}

	listener, err := o.Open(o.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for http: %w; choose another http.listen", err)
	}
	handler, tlsConfig, err := o.handler(listener)
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}

	w := &Web{stoppedAccepting: make(chan struct{})}
	w.http = &http.Server{
		ConnState:         w.trackConnState,
		Handler:           http.MaxBytesHandler(handler, maxBody),
		TLSConfig:         tlsConfig,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    maxHeader,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxConcurrent,
			MaxReadFrameSize:     maxHeader,
			WriteByteTimeout:     writeTimeout,
		},
	}

	limits := connlimit.Options{Port: "http", Conns: maxConns, Bytes: maxPendingBytes, Logger: o.Logger}
	if tlsConfig != nil {
		limits.Free = handshakeBytes
	}
	w.listener = connlimit.New(limits).Guard(w.http, listener)
	return w, nil
}

// handler returns the handler of all routes, and the port's TLS configuration if it has one. Metrics and health checks
// never need a password, because collectors and load balancers poll them.
func (o Options) handler(listener net.Listener) (http.Handler, *tls.Config, error) {
	o.Logger = connlimit.Logger(o.Logger)
	if o.Drain == nil {
		o.Drain = new(drain.Coordinator)
	}

	page, tlsConfig, err := o.protectPage(listener, o.pageHandler(admin.PublicJSON), o.pageHandler(admin.OperatorJSON))
	if err != nil {
		return nil, nil, err
	}
	metrics := promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelWarn)})

	mux := http.NewServeMux()
	mux.Handle("/", limitConcurrency(page))
	mux.Handle("GET /metrics", limitConcurrency(metrics))
	mux.HandleFunc("GET /-/healthy", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte("resilver is running\n"))
	})
	o.registerHealthChecks(mux)
	return mux, tlsConfig, nil
}

// limitConcurrency lets h handle at most maxConcurrent requests at a time. The others queue, because rejecting them
// would favour the client that retries most often. http.TimeoutHandler buffers each response, and sends it after the
// slot is released. A client that does not read its response therefore blocks no other.
func limitConcurrency(h http.Handler) http.Handler {
	slots := make(chan struct{}, maxConcurrent)
	limited := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	return http.TimeoutHandler(limited, handlerTimeout, "request timed out\n")
}

// Serve handles requests until ctx is done, and then returns nil.
func (w *Web) Serve(ctx context.Context) error {
	return unixhttp.ServeUntil(ctx, w.http, w.serve, w.drainPendingRequests)
}

// drainPendingRequests stops accepting connections, and waits up to drainTimeout until the accepted ones have had a
// response. Without this, http.Server.Shutdown would drop the requests that it has not read yet. If the service manager
// holds the listening socket, new connections wait there for the next sidecar process.
func (w *Web) drainPendingRequests() {
	_ = w.listener.Close()
	<-w.stoppedAccepting

	deadline := time.Now().Add(drainTimeout)
	for time.Now().Before(deadline) && w.hasPendingConns() {
		time.Sleep(time.Millisecond)
	}
}

func (w *Web) hasPendingConns() bool {
	for range w.pendingConns.Range {
		return true
	}
	return false
}

// drainTimeout limits how long a shutdown waits for a connection that sends no request.
const drainTimeout = time.Second

// trackConnState keeps a connection in pendingConns while it is new or has a request without a response, so that a
// shutdown can wait for it. It is the server's ConnState hook.
func (w *Web) trackConnState(conn net.Conn, connState http.ConnState) {
	if connState == http.StateNew || connState == http.StateActive {
		w.pendingConns.Store(conn, nil)
	} else {
		w.pendingConns.Delete(conn)
	}
}

// serve accepts and serves connections, with TLS if that is configured, until the listener is closed. It then closes
// stoppedAccepting.
func (w *Web) serve() error {
	defer close(w.stoppedAccepting)
	if w.http.TLSConfig != nil {
		return w.http.ServeTLS(w.listener, "", "")
	}
	return w.http.Serve(w.listener)
}
