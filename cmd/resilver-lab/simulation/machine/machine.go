//go:build simulation

package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

// epoch is the true time at which every run begins.
var epoch = time.Date(2030, time.March, 4, 12, 0, 0, 0, time.UTC)

// Machine is a set of hosts and their network.
type Machine struct {
	// Dir is an empty directory for the hosts' files.
	Dir string
	// Programs are what processes can execute, by the base name of the binary.
	Programs map[string]Program
	// BeforeWrite, if set, is called before a process renames, removes or syncs a file. It may kill the process.
	BeforeWrite func(p *Process, operation, path string)

	rand      *rand.Rand
	hosts     map[netip.Addr]*Host
	processes map[int]*Process // the living ones
	lastPID   int
	network
}

// Program is the main function of a simulated binary, and returns its exit status. SIGTERM cancels ctx.
type Program func(ctx context.Context, args []string, stdout, stderr io.Writer) int

// Run calls test in a new machine, and then powers all hosts off. The run is repeatable only if it is the first in this
// process, because the standard library fills some caches once.
func Run(t *testing.T, seed uint64, test func(*Machine)) {
	t.Helper()
	// The name always has the same length, because it appears in messages.
	dir := filepath.Join(memoryDir(), fmt.Sprintf("sim%07d", os.Getpid()))
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	runtime.GOMAXPROCS(1)
	runtime.MemProfileRate = 0 // the profiler draws random numbers
	cryptotest.SetGlobalRandom(t, seed)
	defer func() {
		// The goroutines of killed processes never end.
		if r := recover(); r != nil && !strings.Contains(fmt.Sprint(r), "blocked goroutines remain") {
			panic(r)
		}
	}()

	synctest.Test(t, func(*testing.T) {
		simSeed(seed)
		time.Sleep(time.Until(epoch))
		m := &Machine{
			Dir:       dir,
			Programs:  map[string]Program{},
			rand:      rand.New(rand.NewPCG(seed, 1)),
			hosts:     map[netip.Addr]*Host{},
			processes: map[int]*Process{},
			lastPID:   firstPID,
			network:   newNetwork(),
		}
		defer m.powerOff()
		go m.expireConnections()
		test(m)
	})
}

// memoryDir returns a directory in memory, or else the temporary directory. Its short name also suits socket paths.
func memoryDir() string {
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		return "/dev/shm"
	}
	return os.TempDir()
}

// Turns returns how often a goroutine has been scheduled. Two runs that are the same have the same number.
func (*Machine) Turns() uint64 { return simTurns() }

func (m *Machine) powerOff() {
	for _, host := range m.hosts {
		host.PowerOff()
	}
}

func (m *Machine) newRand() *rand.Rand { return rand.New(rand.NewPCG(m.rand.Uint64(), 1)) }

// between returns a random duration.
func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)+1))
}
