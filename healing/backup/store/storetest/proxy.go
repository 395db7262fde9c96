package storetest

import (
	"cmp"
	"context"
	"encoding/xml"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"resilver/config"
)

// Proxy is an HTTP proxy on loopback that gives a Server the faults of a real network and a real provider. All settings
// may be changed while it runs.
type Proxy struct {
	Address string // 127.0.0.1:PORT

	server  *Server
	forward *httputil.ReverseProxy

	mu       sync.Mutex
	settings settings
	counts   map[string]Count
}

type settings struct {
	latency time.Duration
	rate    int64
	outage  Outage
	hook    Hook
}

// Outage is a way in which all requests fail.
type Outage int

// The outages.
const (
	NoOutage Outage = iota
	SlowDown        // new requests get 503 SlowDown
	Reset           // connections are reset, also in the middle of a body
	Hang            // requests stop, also in the middle of a body, and do not continue after the outage
)

// Hook handles a request instead of the proxy. It may answer, or alter the request and call its Forward.
type Hook func(w http.ResponseWriter, r *Request)

// Count is the traffic of an operation.
type Count struct {
	Requests      int
	ResponseBytes int64 // of the bodies
}

// Proxy starts a proxy in front of the server, which must not use TLS, and which stops it when it is closed.
func (s *Server) Proxy() *Proxy {
	upstream := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64, ReadBufferSize: 64 << 10, WriteBufferSize: 64 << 10}
	p := &Proxy{server: s, counts: map[string]Count{}, forward: &httputil.ReverseProxy{
		// The Host header stays, because it is signed.
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", s.Address },
		Transport: upstream,
		ErrorLog:  log.New(io.Discard, "", 0),
	}}

	running, stop := context.WithCancel(context.Background())
	front := httptest.NewUnstartedServer(http.HandlerFunc(p.serve))
	front.Listener = pacedListener{front.Listener, func() int64 { return p.current().rate }}
	front.Config.BaseContext = func(net.Listener) context.Context { return running }
	front.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	front.Start()
	p.Address = front.Listener.Addr().String()

	s.proxies = append(s.proxies, func() {
		stop()
		front.CloseClientConnections()
		front.Close()
		upstream.CloseIdleConnections()
	})
	return p
}

// Config returns the configuration of the store under prefix in the bucket, as reached through the proxy.
func (p *Proxy) Config(prefix string) config.Backup {
	cfg := p.server.Config(prefix)
	cfg.S3.Endpoint = "http://" + p.Address
	return cfg
}

// SetLatency delays each request.
func (p *Proxy) SetLatency(latency time.Duration) { p.locked(func() { p.settings.latency = latency }) }

// SetRate limits each direction of each connection. 0 means no limit.
func (p *Proxy) SetRate(bytesPerSecond int64) { p.locked(func() { p.settings.rate = bytesPerSecond }) }

// SetOutage begins an outage, or ends it with NoOutage.
func (p *Proxy) SetOutage(outage Outage) { p.locked(func() { p.settings.outage = outage }) }

// SetHook passes all requests to hook, except during an outage. nil removes it.
func (p *Proxy) SetHook(hook Hook) { p.locked(func() { p.settings.hook = hook }) }

// Counts returns the traffic of each operation, including the requests that have failed.
func (p *Proxy) Counts() (counts map[string]Count) {
	p.locked(func() { counts = maps.Clone(p.counts) })
	return counts
}

// Total returns the traffic of all operations.
func (p *Proxy) Total() (total Count) {
	for _, count := range p.Counts() {
		total.Requests += count.Requests
		total.ResponseBytes += count.ResponseBytes
	}
	return total
}

// ResetCounts sets all counts to zero.
func (p *Proxy) ResetCounts() { p.locked(func() { clear(p.counts) }) }

func (p *Proxy) locked(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
}

func (p *Proxy) current() (current settings) {
	p.locked(func() { current = p.settings })
	return current
}

func (p *Proxy) count(op string, requests, bytes int) {
	p.locked(func() {
		p.counts[op] = Count{p.counts[op].Requests + requests, p.counts[op].ResponseBytes + int64(bytes)}
	})
}

func (p *Proxy) serve(w http.ResponseWriter, in *http.Request) {
	_, key, _ := strings.Cut(strings.TrimPrefix(in.URL.Path, "/"), "/")
	r := &Request{Request: in.Clone(in.Context()), Op: operation(in, key), Key: key, proxy: p, received: in}
	r.Body, w = requestBody{in.Body, r}, responseBody{w, r}
	p.count(r.Op, 1, 0)
	time.Sleep(p.current().latency)

	switch current := p.current(); {
	case r.interrupted():
	case current.outage == SlowDown:
		r.Refuse(w, http.StatusServiceUnavailable, "SlowDown")
	case current.hook != nil:
		current.hook(w, r)
	default:
		r.Forward(w)
	}
}

// Request is a request that a Proxy has received.
type Request struct {
	*http.Request
	Op  string // the name in the S3 API, such as PutObject
	Key string // with the store's prefix; empty for an operation on the bucket

	proxy    *Proxy
	received *http.Request
}

// Forward passes the request to the server, and writes the answer to w. An altered request is signed again.
func (r *Request) Forward(w http.ResponseWriter) {
	out := r.Request
	if !maps.EqualFunc(out.Header, r.received.Header, slices.Equal) || out.Method != r.received.Method || *out.URL != *r.received.URL {
		out = signer.SignV4(*out, r.proxy.server.AccessKeyID, r.proxy.server.SecretKey, "", "us-east-1")
	}
	r.proxy.forward.ServeHTTP(w, out)
}

// Refuse answers with an S3 error, such as 403 AccessDenied.
func (r *Request) Refuse(w http.ResponseWriter, status int, code string) {
	_, _ = io.Copy(io.Discard, r.Body) // otherwise the client may see a broken connection instead
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	_ = xml.NewEncoder(w).Encode(struct {
		XMLName       xml.Name `xml:"Error"`
		Code, Message string
	}{Code: code, Message: cmp.Or(http.StatusText(status), code)})
}

// LoseAnswer lets the server perform the request, and then resets the connection.
func (r *Request) LoseAnswer() {
	r.Forward(httptest.NewRecorder())
	r.Reset()
}

// Reset resets the request's connection.
func (r *Request) Reset() { r.Context().Value(connKey{}).(*pacedConn).reset() }

// interrupted applies an outage of the network, and reports whether there is one.
func (r *Request) interrupted() bool {
	outage := r.proxy.current().outage
	if outage != Reset && outage != Hang {
		return false
	}
	if outage == Hang {
		<-r.Context().Done()
	}
	r.Reset()
	return true
}

type connKey struct{}

type requestBody struct {
	io.ReadCloser
	request *Request
}

func (b requestBody) Read(p []byte) (int, error) {
	if b.request.interrupted() {
		return 0, net.ErrClosed
	}
	return b.ReadCloser.Read(p)
}

type responseBody struct {
	http.ResponseWriter
	request *Request
}

func (b responseBody) Write(p []byte) (int, error) {
	if b.request.interrupted() {
		return 0, net.ErrClosed
	}
	b.request.proxy.count(b.request.Op, 0, len(p))
	return b.ResponseWriter.Write(p)
}

func (b responseBody) Unwrap() http.ResponseWriter { return b.ResponseWriter }
