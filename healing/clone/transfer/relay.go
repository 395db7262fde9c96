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

// maxConns limits a relay's concurrent connections. CLONE uses two to five, and reconnects every few seconds after it
// has lost one.
const maxConns = 16

// RelayOptions configures a [Relay].
type RelayOptions struct {
	// UID is the only system user that may connect. It is the user of the mysqld that runs CLONE.
	UID uint32
	// Dial opens a tunnel to the donor. It is called for each connection.
	Dial   func(ctx context.Context) (net.Conn, error)
	Logger *slog.Logger
}

// Relay is a loopback port that forwards connections to the donor's mysqld during a clone. It accepts connections
// repeatedly, because CLONE reconnects and resumes after a network failure.
type Relay struct {
	opts     RelayOptions
	listener *net.TCPListener
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	bytes    atomic.Int64

	mu  sync.Mutex
	err error
}

// OpenRelay listens on a free loopback port, and forwards each connection to the donor's mysqld through opts.Dial.
// Cancelling ctx closes the port and all of its connections.
func OpenRelay(ctx context.Context, opts RelayOptions) (*Relay, error) {
	if opts.Dial == nil || opts.Logger == nil {
		return nil, errors.New("relay: Dial and a logger are required")
	}
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("open the clone tunnel's port: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	r := &Relay{opts: opts, listener: listener, cancel: cancel}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	r.wg.Go(func() { r.acceptLoop(ctx) })
	return r, nil
}

// Port returns the relay's TCP port on 127.0.0.1.
func (r *Relay) Port() int { return r.listener.Addr().(*net.TCPAddr).Port }

// Bytes returns the number of bytes received from the donor so far.
func (r *Relay) Bytes() int64 { return r.bytes.Load() }

// Err returns why the last tunnel to the donor failed or could not be opened, or nil if it worked. CLONE's own error
// only reports a lost connection.
func (r *Relay) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Close stops the relay, and waits until its connections are closed. It may be called more than once.
func (r *Relay) Close() {
	r.cancel()
	r.wg.Wait()
}

// acceptLoop accepts local connections and forwards them to the donor, until the relay is closed. It serves up to
// maxConns at a time, and only those of the system user r.opts.UID.
func (r *Relay) acceptLoop(ctx context.Context) {
	slots := make(chan struct{}, maxConns)
	log := connlimit.Logger(r.opts.Logger)

	for {
		conn, err := r.listener.AcceptTCP()
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				_ = conn.Close()
			}
			return
		}
		if err != nil {
			log.Warn("clone tunnel cannot accept a connection", "err", err)
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
			continue
		}

		// The owner is checked first, so that other users cannot occupy the slots that CLONE needs.
		if err := r.checkOwner(conn); err != nil {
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

// serve forwards one connection through a new tunnel to the donor.
func (r *Relay) serve(ctx context.Context, conn *net.TCPConn) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	tunnel, err := r.opts.Dial(ctx)
	r.recordResult(ctx, err)
	if err != nil {
		_ = conn.Close()
		return
	}

	err = Proxy(ctx, tunnel, conn, Flow{OnBytes: func(n int64) { r.bytes.Add(n) }})
	r.recordResult(ctx, err)
}

// checkOwner returns an error unless the client's end of the local connection conn belongs to the system user
// r.opts.UID.
func (r *Relay) checkOwner(conn *net.TCPConn) error {
	client, clientIsTCP := conn.RemoteAddr().(*net.TCPAddr)
	server, serverIsTCP := conn.LocalAddr().(*net.TCPAddr)
	if !clientIsTCP || !serverIsTCP {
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

// recordResult stores the outcome of a connection to the donor, so that [Relay.Err] can return it. It logs err unless
// it is nil. It does nothing if ctx is cancelled, which means that the relay is closed.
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

// isNotConnected reports whether err means that the peer has already disconnected.
func isNotConnected(err error) bool { return errors.Is(err, unix.ENOTCONN) }
