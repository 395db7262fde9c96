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

// HolderState is what a holder tells the other one, by the clock of the machine; zero: nothing yet.
type HolderState struct {
	ExpiresAt        time.Duration // when the lease ends
	RenewAttemptedAt time.Duration // when it last tried to renew that
	// ObservedAt is when it was last known whether the server takes writes, and NotWritable that it did not.
	ObservedAt  time.Duration
	NotWritable bool
	// WritablePending says that the sidecar may open it any moment; SetWritableAt and FencedAt are when that was last
	// done, and when a holder last closed it.
	WritablePending         bool
	SetWritableAt, FencedAt time.Duration
}

// Store is what both holders of a node reach.
type Store interface {
	// LoadLeaseConfig are nil where there are none; SaveLeaseConfig puts others in their place.
	LoadLeaseConfig() (*LeaseConfig, error)
	SaveLeaseConfig(o *LeaseConfig) error
	// Read gives the zero Slot for one that cannot be read.
	Read(standby bool) HolderState
	Write(standby bool, s HolderState) error
	// StandbyRunning says that the other holder runs.
	StandbyRunning() bool
}

// StandbyConfig is how the holder that stands by reaches server and nodes. It reads no configuration, so
// that it goes by the sidecar's, and lives through a broken one.
type StandbyConfig struct {
	Cluster, Node              string
	CA, Cert, Key              string
	Socket, User, PasswordFile string
	Unit                       string // that listens for the server, where one does
}

// FileStore is Shared in state_dir.
type FileStore struct {
	Dir           string
	StandbyConfig StandbyConfig // which the sidecar gives
}

// The names of the files. The slots are written in place, which a full disk allows, and never synced:
// they count for one start of the machine.
const (
	LeaseConfigFile = "fence.json"
	slotsFile       = "fence.lease"
	slotSize        = 64
)

type configFile struct {
	LeaseConfig
	StandbyConfig StandbyConfig `json:"access"`
}

func (f FileStore) load() (s configFile, there bool, err error) {
	there, err = statedir.Load(filepath.Join(f.Dir, LeaseConfigFile), &s)
	return s, there && err == nil, err
}

// LoadLeaseConfig implements Shared.
func (f FileStore) LoadLeaseConfig() (*LeaseConfig, error) {
	s, there, err := f.load()
	if !there {
		return nil, err
	}
	return &s.LeaseConfig, nil
}

// LoadStandbyConfig is the Access that came with the orders; false where there are none.
func (f FileStore) LoadStandbyConfig() (StandbyConfig, bool) {
	s, there, _ := f.load() // the sidecar says why
	return s.StandbyConfig, there
}

// SaveLeaseConfig implements Shared.
func (f FileStore) SaveLeaseConfig(o *LeaseConfig) error {
	if o == nil {
		return statedir.Remove(filepath.Join(f.Dir, LeaseConfigFile))
	}
	return statedir.Store(filepath.Join(f.Dir, LeaseConfigFile), configFile{*o, f.StandbyConfig})
}

func (f FileStore) openSlots(flag int) (*os.File, error) {
	return os.OpenFile(filepath.Join(f.Dir, slotsFile), flag|unix.O_NOFOLLOW, 0o600)
}

func slotOffset(standby bool) int64 {
	if standby {
		return slotSize
	}
	return 0
}

// checksum is of a slot, in this start of the machine.
func checksum(slot []byte) uint32 {
	return crc32.ChecksumIEEE(append([]byte(service.BootID()), slot...))
}

// Read implements Shared.
func (f FileStore) Read(standby bool) (s HolderState) {
	file, err := f.openSlots(os.O_RDONLY)
	if err != nil {
		return s
	}
	defer func() { _ = file.Close() }()
	b := make([]byte, slotSize)
	for range 3 { // it may be being written
		if _, err := file.ReadAt(b, slotOffset(standby)); err == nil && binary.BigEndian.Uint32(b) == checksum(b[4:]) {
			_, _ = binary.Decode(b[4:], binary.BigEndian, &s) // there is room
			break
		}
	}
	return s
}

// Write implements Shared.
func (f FileStore) Write(standby bool, s HolderState) error {
	file, err := f.openSlots(os.O_WRONLY | os.O_CREATE)
	if err != nil {
		return err
	}
	b := make([]byte, slotSize)
	_, _ = binary.Encode(b[4:], binary.BigEndian, s) // there is room
	binary.BigEndian.PutUint32(b, checksum(b[4:]))
	_, err = file.WriteAt(b, slotOffset(standby))
	return errors.Join(err, file.Close())
}

// drainedOffset is where the slots file names the process whose clients were disconnected for a shutdown.
const drainedOffset = 2 * slotSize

func drainedMark(p service.Identity) []byte {
	return binary.BigEndian.AppendUint32(nil, checksum(fmt.Appendf(nil, "%d %d", p.PID, p.StartTicks)))
}

// MarkDrained records that the clients of a server were disconnected before its shutdown.
func (f FileStore) MarkDrained(p service.Identity) error {
	file, err := f.openSlots(os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(drainedMark(p), drainedOffset)
	return errors.Join(err, file.Close())
}

// Drained reports whether MarkDrained was last called for this process.
func (f FileStore) Drained(p service.Identity) bool {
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

// ErrStandbyRunning means that another process stands by already.
var ErrStandbyRunning = errors.New("another standby process is already running for this state_dir")

// AcquireStandbyLock has StandbyRunning say yes, until release or the end of this process.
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

// StandbyRunning implements Shared.
func (f FileStore) StandbyRunning() bool {
	file, err := f.openSlots(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	return unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
