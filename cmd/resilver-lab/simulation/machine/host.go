//go:build simulation

package machine

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Host is a computer with one address.
type Host struct {
	Name string
	Addr netip.Addr
	// Drift is the error of the clock that counts from the boot, as a fraction. Leases are timed with that clock.
	Drift float64

	m         *Machine
	clock     clock
	on        bool
	boots     int
	bootedAt  time.Time
	resumesAt time.Time // the end of the last pause
	disks     []*Disk
	unsynced  map[uint64]unsyncedFile // by inode
	locks     map[uint64]int          // the holders of POSIX locks, by inode
	ports     map[port]any            // a *listener or a *datagramSocket
	lastPort  uint16
}

// AddHost boots a new host. Its address is from the range that is reserved for documentation.
func (m *Machine) AddHost(name string) *Host {
	h := &Host{
		Name:     name,
		Addr:     netip.AddrFrom4([4]byte{192, 0, 2, byte(len(m.hosts) + 1)}),
		m:        m,
		unsynced: map[uint64]unsyncedFile{},
		locks:    map[uint64]int{},
		ports:    map[port]any{},
		lastPort: firstEphemeralPort,
	}
	m.hosts[h.Addr] = h
	h.Boot()
	return h
}

// Boot powers the host on. It starts no process.
func (h *Host) Boot() {
	h.on = true
	h.boots++
	h.bootedAt = Now()
}

// PowerOff ends all processes without closing their connections, and loses what was not synced.
func (h *Host) PowerOff() {
	h.on = false
	h.resumesAt = time.Time{}
	for _, p := range h.processes() {
		p.Kill()
	}
	h.loseUnsynced()
}

// On reports whether the host has power.
func (h *Host) On() bool { return h.on }

// Running reports whether the host has power, and is not paused.
func (h *Host) Running() bool { return h.on && !Now().Before(h.resumesAt) }

// ResumedAt returns the end of the last pause or suspension.
func (h *Host) ResumedAt() time.Time { return h.resumesAt }

// Pause stops the whole host for d while its clocks go on, as a hypervisor does.
func (h *Host) Pause(d time.Duration) {
	if !h.Running() {
		return
	}
	h.resumesAt = Now().Add(d)
	for _, p := range h.processes() {
		p.Freeze(d)
	}
}

// Suspend is Pause, but the monotonic clock and the timers stand still too, as when Linux sleeps.
func (h *Host) Suspend(d time.Duration) {
	if h.Running() {
		h.Pause(d)
		h.clock.slept += d
	}
}

// SetClockOffset steps the wall clock, so that it is ahead of the true time by offset.
func (h *Host) SetClockOffset(offset time.Duration) { h.clock.offset = offset }

// ClockOffset returns how far the wall clock is ahead of the true time.
func (h *Host) ClockOffset() time.Duration { return h.clock.offset }

// sinceBoot returns CLOCK_BOOTTIME.
func (h *Host) sinceBoot() time.Duration {
	const kernelStart = 5 * time.Second
	return kernelStart + time.Duration(float64(Now().Sub(h.bootedAt))*(1+h.Drift))
}

func (h *Host) bootID() string { return fmt.Sprintf("%s-boot-%d", h.Name, h.boots) }

// processes returns the host's processes, oldest first.
func (h *Host) processes() (list []*Process) {
	for _, pid := range slices.Sorted(maps.Keys(h.m.processes)) {
		if p := h.m.processes[pid]; p.Host == h {
			list = append(list, p)
		}
	}
	return list
}
