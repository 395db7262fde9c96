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

	"resilver/healing/node/service"
	"resilver/watchdog/sys/statedir"
)

// Slot is what a holder tells the other one, by the clock of the machine; zero: nothing yet.
type Slot struct {
	Until time.Duration // when the lease ends
	Asked time.Duration // when it last tried to renew that
	// Looked is when it was last known whether the server takes writes, and Shut that it did not.
	Looked time.Duration
	Shut   bool
	// Opening says that the sidecar may open it any moment; Opened and Fenced are when that was last
	// done, and when a holder last closed it.
	Opening        bool
	Opened, Fenced time.Duration
}

// Shared is what both holders of a node reach.
type Shared interface {
	// Orders are nil where there are none; Order puts others in their place.
	Orders() (*Orders, error)
	Order(o *Orders) error
	// Read gives the zero Slot for one that cannot be read.
	Read(standby bool) Slot
	Write(standby bool, s Slot) error
	// StandsBy says that the other holder runs.
	StandsBy() bool
}

// Access is how the holder that stands by reaches server and nodes. It reads no configuration, so
// that it goes by the sidecar's, and lives through a broken one.
type Access struct {
	Cluster, Node              string
	CA, Cert, Key              string
	Socket, User, PasswordFile string
	Unit                       string // that listens for the server, where one does
}

// Files is Shared in state_dir.
type Files struct {
	Dir    string
	Access Access // which the sidecar gives
}

// The names of the files. The slots are written in place, which a full disk allows, and never synced:
// they count for one start of the machine.
const (
	OrdersFile = "fence.json"
	slotsFile  = "fence.lease"
	slotSize   = 64
)

type stored struct {
	Orders
	Access Access `json:"access"`
}

func (f Files) load() (s stored, there bool, err error) {
	there, err = statedir.Load(filepath.Join(f.Dir, OrdersFile), &s)
	return s, there && err == nil, err
}

// Orders implements Shared.
func (f Files) Orders() (*Orders, error) {
	s, there, err := f.load()
	if !there {
		return nil, err
	}
	return &s.Orders, nil
}

// Given is the Access that came with the orders; false where there are none.
func (f Files) Given() (Access, bool) {
	s, there, _ := f.load() // the sidecar says why
	return s.Access, there
}

// Order implements Shared.
func (f Files) Order(o *Orders) error {
	if o == nil {
		return statedir.Remove(filepath.Join(f.Dir, OrdersFile))
	}
	return statedir.Store(filepath.Join(f.Dir, OrdersFile), stored{*o, f.Access})
}

func (f Files) slots(flag int) (*os.File, error) {
	return os.OpenFile(filepath.Join(f.Dir, slotsFile), flag|unix.O_NOFOLLOW, 0o600)
}

func offset(standby bool) int64 {
	if standby {
		return slotSize
	}
	return 0
}

// sum is of a slot, in this start of the machine.
func sum(slot []byte) uint32 { return crc32.ChecksumIEEE(append([]byte(service.Boot()), slot...)) }

// Read implements Shared.
func (f Files) Read(standby bool) (s Slot) {
	file, err := f.slots(os.O_RDONLY)
	if err != nil {
		return s
	}
	defer func() { _ = file.Close() }()
	b := make([]byte, slotSize)
	for range 3 { // it may be being written
		if _, err := file.ReadAt(b, offset(standby)); err == nil && binary.BigEndian.Uint32(b) == sum(b[4:]) {
			_, _ = binary.Decode(b[4:], binary.BigEndian, &s) // there is room
			break
		}
	}
	return s
}

// Write implements Shared.
func (f Files) Write(standby bool, s Slot) error {
	file, err := f.slots(os.O_WRONLY | os.O_CREATE)
	if err != nil {
		return err
	}
	b := make([]byte, slotSize)
	_, _ = binary.Encode(b[4:], binary.BigEndian, s) // there is room
	binary.BigEndian.PutUint32(b, sum(b[4:]))
	_, err = file.WriteAt(b, offset(standby))
	return errors.Join(err, file.Close())
}

// drainedOffset is where the slots file names the process whose clients were disconnected for a shutdown.
const drainedOffset = 2 * slotSize

func drainedMark(p service.Identity) []byte {
	return binary.BigEndian.AppendUint32(nil, sum(fmt.Appendf(nil, "%d %d", p.PID, p.Ticks)))
}

// MarkDrained records that the clients of a server were disconnected before its shutdown.
func (f Files) MarkDrained(p service.Identity) error {
	file, err := f.slots(os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(drainedMark(p), drainedOffset)
	return errors.Join(err, file.Close())
}

// Drained reports whether MarkDrained was last called for this process.
func (f Files) Drained(p service.Identity) bool {
	file, err := f.slots(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	want := drainedMark(p)
	got := make([]byte, len(want))
	_, err = file.ReadAt(got, drainedOffset)
	return err == nil && bytes.Equal(got, want)
}

// ErrTaken means that another process stands by already.
var ErrTaken = errors.New("another standby process is already running for this state_dir")

// StandBy has StandsBy say yes, until release or the end of this process.
func (f Files) StandBy() (release func() error, err error) {
	file, err := f.slots(os.O_RDWR | os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %w", ErrTaken, err), file.Close())
	}
	return file.Close, nil
}

// StandsBy implements Shared.
func (f Files) StandsBy() bool {
	file, err := f.slots(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	return unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
