package transfer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/connlimit"
)

// maxConns at once. CLONE holds two to five, and dials anew every few seconds
// after a cut.
const maxConns = 16

// RelayOptions are what the recipient's end needs.
type RelayOptions struct {
	// UID is the only system user whose connections are taken: the one that
	// the cloning mysqld runs as.
	UID uint32
	// Dial opens a tunnel to the donor, one for each connection.
	Dial   func(ctx context.Context) (net.Conn, error)
	Logger *slog.Logger
}

// Relay is a port on the loopback that leads to the donor's mysqld for as long
// as a copy lasts. It takes any number of connections, one after the other or
// at once: after a cut CLONE dials again and resumes.
type Relay struct {
	opts     RelayOptions
	listener *net.TCPListener
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	bytes    atomic.Int64

	mu  sync.Mutex
	err error
}

// OpenRelay opens the port. It ends with ctx, and its connections with it.
func OpenRelay(ctx context.Context, o RelayOptions) (*Relay, error) {
	if o.Dial == nil || o.Logger == nil {
		return nil, errors.New("relay: Dial and a logger are required")
	}
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("open the clone tunnel's port: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &Relay{opts: o, listener: l, cancel: cancel}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	r.wg.Go(func() { r.acceptLoop(ctx) })
	return r, nil
}

// Port is the TCP port on 127.0.0.1.
func (r *Relay) Port() int { return r.listener.Addr().(*net.TCPAddr).Port }

// Bytes is how many bytes have come from the donor so far.
func (r *Relay) Bytes() int64 { return r.bytes.Load() }

// Err is why the last connection could not be joined to the donor or was cut,
// nil where the last one was fine. CLONE's own error says only that its line
// was cut.
func (r *Relay) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Close ends the relay and waits for its connections to be gone. It may be
// called more than once.
func (r *Relay) Close() {
	r.cancel()
	r.wg.Wait()
}

func (r *Relay) acceptLoop(ctx context.Context) {
	slots, log := make(chan struct{}, maxConns), connlimit.Logger(r.opts.Logger)
	for {
		conn, err := r.listener.AcceptTCP()
		switch {
		case ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			if err == nil {
				_ = conn.Close()
			}
			return
		case err != nil:
			log.Warn("clone tunnel cannot accept a connection", "err", err)
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
			continue
		}
		if err := r.checkOwner(conn); err != nil { // before it has a place that CLONE would lack
			log.Warn("clone tunnel refused a connection", "from", conn.RemoteAddr().String(), "err", err)
			_ = conn.Close()
			continue
		}
		select {
		case slots <- struct{}{}:
			r.wg.Go(func() {
				defer func() { <-slots }()
				r.serve(ctx, conn)
			})
		default:
			log.Warn("clone tunnel reached its connection limit", "limit", maxConns)
			_ = conn.Close()
		}
	}
}

// serve joins one connection to the donor.
func (r *Relay) serve(ctx context.Context, conn *net.TCPConn) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	tunnel, err := r.opts.Dial(ctx)
	if err != nil {
		r.recordResult(ctx, err)
		_ = conn.Close()
		return
	}
	r.recordResult(ctx, nil)
	r.recordResult(ctx, Proxy(ctx, tunnel, conn, Flow{OnBytes: func(n int64) { r.bytes.Add(n) }}))
}

func (r *Relay) checkOwner(conn *net.TCPConn) error {
	client, ok1 := conn.RemoteAddr().(*net.TCPAddr)
	server, ok2 := conn.LocalAddr().(*net.TCPAddr)
	if !ok1 || !ok2 {
		return errors.New("not a TCP connection")
	}
	uid, err := socketOwner(client.AddrPort(), server.AddrPort())
	if err != nil {
		return fmt.Errorf("find the owner of the connection: %w", err)
	}
	if uid != r.opts.UID {
		return fmt.Errorf("the connection belongs to uid %d, expected %d", uid, r.opts.UID)
	}
	return nil
}

// recordResult keeps the last error; what happens after the end is no error.
func (r *Relay) recordResult(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		r.opts.Logger.Warn("clone tunnel lost a connection", "err", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// isNotConnected says that the other end of a socket is gone already.
func isNotConnected(err error) bool { return errors.Is(err, unix.ENOTCONN) }
