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

// Options of a Web. All but Open, Config and Drain are required.
type Options struct {
	Listen   string                                     // host:port
	Open     func(address string) (net.Listener, error) // nil: as usual
	Config   string                                     // file of the exporter toolkit: TLS and passwords; empty: neither
	Gatherer prometheus.Gatherer
	Node     Node
	Drain    *drain.Coordinator
	Logger   *slog.Logger
}

// Node is what the port shows.
type Node interface {
	Status(ctx context.Context) (admin.Status, error)
	// History returns the outcomes, newest first.
	History(ctx context.Context) ([]model.Record, error)
	// Serving is what is known now of whether clients may be sent to this node.
	Serving() state.Serving
	// IneligibleReason says why this replica should not be promoted; empty if it may be.
	IneligibleReason(ctx context.Context, maxLag time.Duration) string
}

// Limits of the server.
const (
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second // of a whole answer
	handlerTimeout = 10 * time.Second
	maxBody        = 64 << 10
	maxHeader      = 16 << 10
	// Everybody is a stranger here. Of a header of short lines net/http makes thirty
	// times its size.
	maxConns        = 256
	maxPendingBytes = 128 << 10 // of the questions that have no answer yet
	// handshakeBytes is what TLS adds to the first question, with a client's certificate.
	handshakeBytes = 4 << 10
	// maxConcurrent are worked on: of metrics, and of the page with its passwords.
	maxConcurrent = 4
)

// Web is the port.
type Web struct {
	listener         net.Listener
	http             *http.Server
	pendingConns     sync.Map      // connections whose question has no answer yet
	stoppedAccepting chan struct{} // closed once no more are let in
}

// Listen binds the port; Serve answers at it.
func Listen(o Options) (*Web, error) {
	if o.Gatherer == nil || o.Node == nil || o.Logger == nil {
		return nil, errors.New("web: a required option is missing")
	}
	if o.Open == nil {
		o.Open = func(address string) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(context.Background(), "tcp", address)
		}
	}
	l, err := o.Open(o.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for http: %w; choose another http.listen", err)
	}
	handler, secure, err := o.handler(l)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	w := &Web{stoppedAccepting: make(chan struct{})}
	w.http = &http.Server{
		ConnState: w.trackConnState,
		Handler:   http.MaxBytesHandler(handler, maxBody), TLSConfig: secure, ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout,
		IdleTimeout: time.Minute, MaxHeaderBytes: maxHeader,
		HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxConcurrent, MaxReadFrameSize: maxHeader, WriteByteTimeout: writeTimeout},
	}
	free := 0
	if secure != nil {
		free = handshakeBytes
	}
	w.listener = connlimit.New(connlimit.Options{Port: "http", Conns: maxConns, Bytes: maxPendingBytes, Free: free, Logger: o.Logger}).Guard(w.http, l)
	return w, nil
}

// handler has all routes, those of the health checks (/primary, /replica) from checks.go.
// Metrics and health checks are open to whoever reaches the port, with and without
// passwords: collectors and load balancers ask for them.
func (o Options) handler(l net.Listener) (http.Handler, *tls.Config, error) {
	o.Logger = connlimit.Logger(o.Logger)
	if o.Drain == nil {
		o.Drain = new(drain.Coordinator)
	}
	page, secure, err := o.protectPage(l, o.pageHandler(admin.PublicJSON), o.pageHandler(admin.OperatorJSON))
	if err != nil {
		return nil, nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("/", limitConcurrency(page))
	mux.Handle("GET /metrics", limitConcurrency(promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelWarn)})))
	mux.HandleFunc("GET /-/healthy", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte("resilver is running\n"))
	})
	o.registerHealthChecks(mux)
	return mux, secure, nil
}

// limitConcurrency has h work on a few requests at once. The others wait, in their order: if they were
// turned away, whoever asks most often would be answered alone. The answer is sent after
// the turn, so that one who does not read it holds up nobody.
func limitConcurrency(h http.Handler) http.Handler {
	turns := make(chan struct{}, maxConcurrent)
	return http.TimeoutHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}), handlerTimeout, "request timed out\n")
}

// Serve answers until ctx ends; then it returns nil.
func (w *Web) Serve(ctx context.Context) error {
	return unixhttp.ServeUntil(ctx, w.http, w.serve, w.drainPendingRequests)
}

// drainPendingRequests lets nobody else in, and answers those who are: a server that shuts down drops
// the questions that it has not read yet. Who comes now waits for the next process.
func (w *Web) drainPendingRequests() {
	_ = w.listener.Close()
	<-w.stoppedAccepting
	for end := time.Now().Add(drainTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		waits := false
		w.pendingConns.Range(func(any, any) bool { waits = true; return false })
		if !waits {
			return
		}
	}
}

// drainTimeout bounds how long somebody may say nothing.
const drainTimeout = time.Second

func (w *Web) trackConnState(conn net.Conn, is http.ConnState) {
	if is == http.StateNew || is == http.StateActive {
		w.pendingConns.Store(conn, nil)
	} else {
		w.pendingConns.Delete(conn)
	}
}

func (w *Web) serve() error {
	defer close(w.stoppedAccepting)
	if w.http.TLSConfig != nil {
		return w.http.ServeTLS(w.listener, "", "")
	}
	return w.http.Serve(w.listener)
}
