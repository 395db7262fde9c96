package store

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/stall"
)

// idleTimeout is how long a request may move no byte before it counts as hanging.
const idleTimeout = 30 * time.Second

// maxUnsentBytes keeps the kernel from accepting megabytes of a body at once, after which a slow request would look idle.
const maxUnsentBytes = 256 << 10

var dialer = net.Dialer{Timeout: idleTimeout, Control: func(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsentBytes)
	})
}}

// idleTransport fails requests that hang, early enough for another attempt. A slow request may take any time, and its
// bytes count as progress.
type idleTransport struct {
	http.RoundTripper
	timeout time.Duration
}

// limit returns how long the server may be silent before its answer to r.
func (t *idleTransport) limit(r *http.Request) time.Duration {
	longest := 8 * t.timeout
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") { // some servers copy all parts to complete an upload
		return longest
	}
	// The end of a body may still be under way, and the server has yet to store it.
	return min(t.timeout+t.timeout/32*time.Duration(r.ContentLength>>20), longest)
}

func (t *idleTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	limit := t.limit(r)
	hung := func() { cancel(fmt.Errorf("the server has not responded for %s", limit.Round(time.Second))) }
	sending := time.AfterFunc(limit, hung)
	defer sending.Stop()

	r = r.WithContext(ctx)
	if body := r.Body; body != nil && body != http.NoBody {
		r.Body = readCloser{Closer: body, Reader: readerFunc(func(p []byte) (int, error) {
			sending.Reset(limit)
			stall.Advance(ctx)
			return body.Read(p)
		})}
	}
	response, err := t.RoundTripper.RoundTrip(r)
	if err != nil {
		cancel(nil)
		return nil, err
	}

	body := response.Body
	response.Body = readCloser{
		Reader: readerFunc(func(p []byte) (int, error) {
			defer time.AfterFunc(limit, hung).Stop() // the time between two reads is the caller's
			n, err := body.Read(p)
			if n > 0 && response.StatusCode < http.StatusMultipleChoices {
				stall.Advance(ctx)
			}
			return n, err
		}),
		Closer: closerFunc(func() error {
			defer cancel(nil)
			return body.Close()
		}),
	}
	return response, nil
}

type readCloser struct {
	io.Reader
	io.Closer
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }
