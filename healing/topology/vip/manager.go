package vip

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Address is the virtual IP on the local host; see [Host].
type Address interface {
	Present() (bool, error)
	Hold(lifetime time.Duration) error
	Announce() error
	Remove() error
}

// Role says whether the local server is the writable primary, as of the probe that began at ObservedAt. While that is
// not known, the address is kept if the host has it, and not added otherwise.
type Role struct {
	WritablePrimary state.Eligibility
	ObservedAt      time.Time
}

// Options configures a [Manager]. All fields are required.
type Options struct {
	Address Address
	Role    func() Role
	// Lease is fence.LeaseHolder.WritableFor.
	Lease  func() (remaining time.Duration, armed bool)
	Logger *slog.Logger
}

const (
	// SyncInterval is well below the shortest lifetime, which is a second.
	SyncInterval = 500 * time.Millisecond
	// expiryDelay is how late the kernel may remove an expired address.
	expiryDelay = time.Second
	// An announcement can be lost, so it is repeated at every sync for announceBurst, and then every announceInterval.
	announceBurst    = 2 * time.Second
	announceInterval = 10 * time.Second
)

// Manager adds, renews and removes the virtual IP.
type Manager struct {
	opts    Options
	wake    chan struct{} // capacity 1
	held    atomic.Bool
	checked atomic.Bool // the last attempt to list the host's addresses has succeeded
	failure atomic.Pointer[error]

	mu          sync.Mutex
	releasedAt  time.Time // probes from before then are out of date
	heldSince   time.Time // zero unless this process has found the address rightly on this host
	announcedAt time.Time
}

// NewManager returns a Manager. Call [Manager.Run] to start it.
func NewManager(opts Options) *Manager {
	return &Manager{opts: opts, wake: make(chan struct{}, 1)}
}

// Run keeps the virtual IP on this host while the node is the writable primary, and removes it otherwise, until ctx
// ends. It then leaves the address in place, so that clients do not notice a restart of this process.
func (m *Manager) Run(ctx context.Context) error {
	for {
		m.Sync()
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		case <-time.After(retry.UntilNextTick(SyncInterval)):
		}
	}
}

// Wake makes Run act on a changed role now. It does not block.
func (m *Manager) Wake() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// Held reports whether this host had the virtual IP when the Manager last checked or changed it.
func (m *Manager) Held() bool { return m.held.Load() }

// OnHost reports whether this host had the virtual IP at the last check, even if something else has added it. known is
// false before the first check, and after one that failed.
func (m *Manager) OnHost() (present, known bool) {
	if errors.Is(m.Failure(), ErrNotOurs) {
		return true, true
	}
	return m.held.Load(), m.checked.Load()
}

// Failure returns the error of the last attempt to add, renew or remove the virtual IP, or nil.
func (m *Manager) Failure() error {
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Release removes the virtual IP from this host. Call it when the server has just stopped taking writes. The address is
// added again only after a probe that began later finds the server writable.
func (m *Manager) Release() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.releasedAt = time.Now()
	m.recordOutcome(m.remove())
}

// Sync adds, renews or removes the virtual IP once, according to whether this node is the writable primary and how long
// its primary lease lasts. [Manager.Failure] returns any error.
func (m *Manager) Sync() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordOutcome(m.sync())
}

// sync adds or renews the virtual IP if this node is the writable primary, and removes it if the node is known not to
// be. It also announces the address to the subnet when that is due. The caller holds m.mu.
func (m *Manager) sync() error {
	present, err := m.opts.Address.Present()
	checked := err == nil || errors.Is(err, ErrNoInterface)
	if checked {
		m.held.Store(present)
	}
	m.checked.Store(checked)
	if err != nil {
		return err
	}

	wanted, lifetime := m.decide()
	switch {
	case wanted == state.No && present:
		return m.remove()
	case wanted != state.Yes && !present, lifetime < time.Second:
		return nil
	}

	if err := m.opts.Address.Hold(lifetime); err != nil {
		return err
	}
	// If this process was frozen just before Hold, the lease may have ended and another node may have the address.
	if wanted, _ = m.decide(); wanted == state.No {
		return m.remove()
	}
	m.held.Store(true)

	if !present {
		m.opts.Logger.Info("added the virtual IP")
	}
	if !present || m.heldSince.IsZero() {
		m.heldSince = time.Now()
	}
	announceDue := time.Since(m.heldSince) < announceBurst || time.Since(m.announcedAt) >= announceInterval
	if wanted != state.Yes || !announceDue {
		return nil
	}
	if err := m.opts.Address.Announce(); err != nil {
		return err
	}
	m.announcedAt = time.Now()
	return nil
}

// decide returns whether this host should have the virtual IP, which is so on the writable primary. lifetime is how
// long the kernel may keep the address: until shortly before the primary lease expires, or [Forever] without a lease.
func (m *Manager) decide() (wanted state.Eligibility, lifetime time.Duration) {
	role := m.opts.Role()
	wanted = role.WritablePrimary
	if wanted == state.Yes && !role.ObservedAt.After(m.releasedAt) {
		wanted = state.No
	}

	switch remaining, armed := m.opts.Lease(); {
	case !armed:
		return wanted, Forever
	case remaining <= 0:
		return state.No, 0
	default:
		return wanted, (remaining - expiryDelay).Truncate(time.Second)
	}
}

func (m *Manager) remove() error {
	present, err := m.opts.Address.Present()
	if err != nil || !present {
		return err
	}
	if err := m.opts.Address.Remove(); err != nil {
		return err
	}

	m.held.Store(false)
	m.heldSince = time.Time{}
	m.opts.Logger.Info("removed the virtual IP")
	return nil
}

// recordOutcome stores err, the outcome of the last attempt to add, renew or remove the virtual IP. It also logs a
// non-nil err, unless the previous attempt failed in the same way.
func (m *Manager) recordOutcome(err error) {
	if last := m.Failure(); err != nil && (last == nil || last.Error() != err.Error()) {
		m.opts.Logger.Error("cannot manage the virtual IP", "error", err)
	}
	m.failure.Store(&err)
}
