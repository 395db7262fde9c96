package fence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// HolderState is what one holder shares with the other. Times count from the host's boot, and 0 means never. The
// field order is the file format.
type HolderState struct {
	ExpiresAt        time.Duration // when the lease expires
	RenewAttemptedAt time.Duration // when this holder last tried to renew it
	ObservedAt       time.Duration // when NotWritable was determined
	NotWritable      bool          // the server was read-only or down
	WritablePending  bool          // the sidecar may make the server writable at any moment
	SetWritableAt    time.Duration // when the server was last made writable
	FencedAt         time.Duration // when it was last fenced
	UnprotectedAt    time.Duration // when it was last found able to complete commits without semi-sync
	BarrierAt        time.Duration // the semi-sync replicas have received all that it had logged until then
}

// Store is the storage that the two holders of a node share.
type Store interface {
	// LoadLeaseConfig returns nil if no lease is saved. SaveLeaseConfig replaces the lease, or removes it if nil.
	LoadLeaseConfig() (*LeaseConfig, error)
	SaveLeaseConfig(lease *LeaseConfig) error
	// Read returns the zero HolderState if the state cannot be read.
	Read(standby bool) HolderState
	Write(standby bool, s HolderState) error
	// StandbyRunning reports whether the standby process is running.
	StandbyRunning() bool
}

// StandbyConfig tells the standby process how to reach mysqld and the other nodes. That process reads no
// configuration file, so it always uses the sidecar's settings and survives a broken file.
type StandbyConfig struct {
	Cluster      string
	Node         string
	CA           string
	Cert         string
	Key          string
	Socket       string
	User         string
	PasswordFile string
	Unit         string // the systemd unit that listens on behalf of mysqld, if any
	VirtualIP    string `json:",omitempty"` // node.virtual_ip
}

// FileStore implements [Store] with files in state_dir.
type FileStore struct {
	Dir           string
	StandbyConfig StandbyConfig // set by the sidecar, and saved with the lease
}

// LeaseConfigFile holds the lease. slotsFile holds one fixed-size slot per holder, with a checksum and its
// [HolderState]. Slots are overwritten in place, which works on a full disk. They are never synced, because they are
// valid only until the next reboot.
const (
	LeaseConfigFile = "fence.json"
	slotsFile       = "fence.lease"
	slotSize        = 64
)

type configFile struct {
	LeaseConfig
	StandbyConfig StandbyConfig `json:"access"`
}

// loadConfigFile reads the file with the primary lease and the settings of the standby fence process. found is false if
// the file is missing or unreadable.
func (f FileStore) loadConfigFile() (s configFile, found bool, err error) {
	found, err = statedir.Load(filepath.Join(f.Dir, LeaseConfigFile), &s)
	return s, found && err == nil, err
}

// LoadLeaseConfig reads the saved lease. It returns nil if there is none.
func (f FileStore) LoadLeaseConfig() (*LeaseConfig, error) {
	s, found, err := f.loadConfigFile()
	if !found {
		return nil, err
	}
	return &s.LeaseConfig, nil
}

// LoadStandbyConfig returns the connection settings of the standby fence process, which are saved with the lease. It
// returns false if there are none or they cannot be read.
func (f FileStore) LoadStandbyConfig() (StandbyConfig, bool) {
	s, found, _ := f.loadConfigFile() // the sidecar reports the error
	return s.StandbyConfig, found
}

// UpdateStandbyConfig rewrites the saved lease if the settings for the standby fence process in it differ from
// f.StandbyConfig, as after an edit of the sidecar's configuration. Those settings are otherwise saved only when the
// lease changes.
func (f FileStore) UpdateStandbyConfig() error {
	saved, found, _ := f.loadConfigFile() // NewLeaseHolder logs the error
	if !found || saved.StandbyConfig == f.StandbyConfig {
		return nil
	}
	return f.SaveLeaseConfig(&saved.LeaseConfig)
}

// SaveLeaseConfig saves the lease together with f.StandbyConfig, or removes the file if lease is nil.
func (f FileStore) SaveLeaseConfig(lease *LeaseConfig) error {
	if lease == nil {
		return statedir.Remove(filepath.Join(f.Dir, LeaseConfigFile))
	}
	return statedir.Store(filepath.Join(f.Dir, LeaseConfigFile), configFile{*lease, f.StandbyConfig})
}

// openSlots opens the file in which the sidecar and the standby fence process share their state, in fixed-size slots.
func (f FileStore) openSlots(flag int) (*os.File, error) {
	return os.OpenFile(filepath.Join(f.Dir, slotsFile), flag|unix.O_NOFOLLOW, 0o600)
}

// slotOffset returns the offset of one process's state in the file that the sidecar and the standby fence process
// share. The parameter standby selects the process.
func slotOffset(standby bool) int64 {
	if standby {
		return slotSize
	}
	return 0
}

// checksum returns the CRC-32 of the host's boot ID and the bytes of one slot. The slots are in the file that the
// sidecar and the standby fence process share. Because of the boot ID, a reboot invalidates every slot.
func checksum(slot []byte) uint32 {
	return crc32.ChecksumIEEE(append([]byte(proc.BootID()), slot...))
}

// Read returns the state that one of the two fencing processes has published. The parameter standby selects the standby
// fence process instead of the sidecar. Read returns the zero state if the state is unreadable, or was written before
// the last reboot.
func (f FileStore) Read(standby bool) (s HolderState) {
	file, err := f.openSlots(os.O_RDONLY)
	if err != nil {
		return s
	}
	defer func() { _ = file.Close() }()
	b := make([]byte, slotSize)
	for range 3 { // a concurrent write can tear the read
		if _, err := file.ReadAt(b, slotOffset(standby)); err == nil && binary.BigEndian.Uint32(b) == checksum(b[4:]) {
			_, _ = binary.Decode(b[4:], binary.BigEndian, &s) // a HolderState fits in a slot
			break
		}
	}
	return s
}

// Write publishes the state of one of the two fencing processes, by overwriting that process's slot in the file that
// they share. The parameter standby selects the standby fence process instead of the sidecar.
func (f FileStore) Write(standby bool, s HolderState) error {
	file, err := f.openSlots(os.O_WRONLY | os.O_CREATE)
	if err != nil {
		return err
	}
	b := make([]byte, slotSize)
	_, _ = binary.Encode(b[4:], binary.BigEndian, s) // a HolderState fits in a slot
	binary.BigEndian.PutUint32(b, checksum(b[4:]))
	_, err = file.WriteAt(b, slotOffset(standby))
	return errors.Join(err, file.Close())
}

// drainedOffset is where the slots file names the process whose clients were disconnected for a shutdown.
const drainedOffset = 2 * slotSize

// drainedMark returns the bytes that MarkDrained stores to identify the mysqld process p: a checksum of its PID and
// start time.
func drainedMark(p proc.Identity) []byte {
	return binary.BigEndian.AppendUint32(nil, checksum(fmt.Appendf(nil, "%d %d", p.PID, p.StartTicks)))
}

// MarkDrained records that the clients of a server were disconnected before its shutdown.
func (f FileStore) MarkDrained(p proc.Identity) error {
	file, err := f.openSlots(os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(drainedMark(p), drainedOffset)
	return errors.Join(err, file.Close())
}

// ClearDrained removes the record that mysqld's clients were disconnected for a shutdown, by overwriting it with an
// impossible PID.
func (f FileStore) ClearDrained() error { return f.MarkDrained(proc.Identity{PID: -1}) }

// Drained reports whether the clients of the mysqld process p were disconnected for a shutdown, as recorded by
// [FileStore.MarkDrained].
func (f FileStore) Drained(p proc.Identity) bool {
	file, err := f.openSlots(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	want := drainedMark(p)
	got := make([]byte, len(want))
	_, err = file.ReadAt(got, drainedOffset)
	return err == nil && bytes.Equal(got, want)
}

// ErrStandbyRunning means that another standby process holds the lock.
var ErrStandbyRunning = errors.New("another standby process is already running for this state_dir")

// AcquireStandbyLock takes the file lock that StandbyRunning tests, until release is called or the process exits.
func (f FileStore) AcquireStandbyLock() (release func() error, err error) {
	file, err := f.openSlots(os.O_RDWR | os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %w", ErrStandbyRunning, err), file.Close())
	}
	return file.Close, nil
}

// StandbyRunning reports whether the standby fence process is running, by testing the file lock that it holds.
func (f FileStore) StandbyRunning() bool {
	file, err := f.openSlots(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	return unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
