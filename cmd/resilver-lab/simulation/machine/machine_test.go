//go:build simulation

package machine

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/sys/retry"
)

// spawn starts a process that exits with status 0.
func spawn(h *Host, main func()) *Process {
	return h.Spawn([]string{"test"}, func(context.Context) int {
		main()
		return 0
	})
}

func TestKilledProcessRunsNothingMore(t *testing.T) {
	Run(t, 1, func(m *Machine) {
		ticks := 0
		p := spawn(m.AddHost("a"), func() {
			defer func() { ticks = -1 }()
			time.AfterFunc(time.Minute, func() { ticks = -2 })
			for range time.Tick(time.Second) {
				ticks++
			}
		})
		time.Sleep(3500 * time.Millisecond)
		p.Kill()
		time.Sleep(time.Hour)
		if ticks != 3 || p.Wait() != -1 {
			t.Errorf("%d ticks and status %d, want 3 and -1", ticks, p.Wait())
		}
	})
}

func TestTimePassesWhileAMutexIsAwaited(t *testing.T) {
	Run(t, 1, func(*Machine) {
		var mu sync.Mutex
		mu.Lock()
		time.AfterFunc(time.Minute, mu.Unlock)
		mu.Lock()
		if waited := Now().Sub(epoch); waited != time.Minute {
			t.Errorf("waited for %s", waited)
		}
		mu.Unlock()
	})
}

func TestClocks(t *testing.T) {
	type readings struct{ wall, monotonic, boot time.Duration }
	for name, c := range map[string]struct {
		fault func(*Host)
		want  readings // after a sleep of 10 s
	}{
		"step":    {func(h *Host) { h.SetClockOffset(-time.Hour) }, readings{10*time.Second - time.Hour, 10 * time.Second, 10 * time.Second}},
		"pause":   {func(h *Host) { h.Pause(29 * time.Second) }, readings{30 * time.Second, 30 * time.Second, 30 * time.Second}},
		"suspend": {func(h *Host) { h.Suspend(30 * time.Second) }, readings{40 * time.Second, 10 * time.Second, 40 * time.Second}},
	} {
		Run(t, 1, func(m *Machine) {
			h := m.AddHost("a")
			var got readings
			p := spawn(h, func() {
				began, boot := time.Now(), retry.SinceBoot()
				time.Sleep(10 * time.Second)
				got = readings{time.Since(began.Round(0)), time.Since(began), retry.SinceBoot() - boot}
			})
			time.Sleep(time.Second)
			c.fault(h)
			if p.Wait(); got != c.want {
				t.Errorf("%s: the clocks advanced by %v, want %v", name, got, c.want)
			}
		})
	}
}

// echoOnce sends a byte to an echo server one second after the fault, and returns how and when that ended.
func echoOnce(t *testing.T, fault func(m *Machine, client *Host, server *Process)) (took time.Duration, err error) {
	Run(t, 1, func(m *Machine) {
		a, b := m.AddHost("a"), m.AddHost("b")
		server := spawn(b, func() {
			l, _ := net.Listen("tcp", ":7")
			conn, _ := l.Accept()
			io.Copy(conn, conn)
		})
		client := spawn(a, func() {
			time.Sleep(time.Second)
			var conn net.Conn
			if conn, err = net.Dial("tcp", b.Addr.String()+":7"); err != nil {
				return
			}
			time.Sleep(2 * time.Second)
			began := time.Now()
			conn.Write([]byte{1})
			_, err = conn.Read(make([]byte, 1))
			took = time.Since(began)
		})
		time.Sleep(2 * time.Second)
		fault(m, a, server)
		client.Wait()
	})
	return took, err
}

func TestConnectionsUnderFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault       func(m *Machine, client *Host, server *Process)
		least, most time.Duration
		want        error
	}{
		"no fault":       {func(*Machine, *Host, *Process) {}, 0, 2 * time.Millisecond, nil},
		"killed server":  {func(_ *Machine, _ *Host, s *Process) { s.Kill() }, 0, 0, io.EOF},
		"frozen server":  {func(_ *Machine, _ *Host, s *Process) { s.Freeze(time.Hour) }, 59 * time.Minute, time.Hour, nil},
		"lost replies":   {func(m *Machine, c *Host, s *Process) { m.Cut(s.Host, c, 0, 21*time.Second) }, 20 * time.Second, 24 * time.Second, nil},
		"other port cut": {func(m *Machine, c *Host, s *Process) { m.Cut(c, s.Host, 8, time.Hour) }, 0, 2 * time.Millisecond, nil},
		"power failure":  {func(_ *Machine, _ *Host, s *Process) { s.Host.PowerOff() }, 148 * time.Second, 152 * time.Second, syscall.ETIMEDOUT},
		"reboot":         {func(_ *Machine, _ *Host, s *Process) { s.Host.PowerOff(); s.Host.Boot() }, 0, time.Millisecond, syscall.ECONNRESET},
	} {
		if took, err := echoOnce(t, c.fault); !errors.Is(err, c.want) || took < c.least || took > c.most {
			t.Errorf("%s: %v after %s, want %v after %s to %s", name, err, took, c.want, c.least, c.most)
		}
	}
}

func TestDiskFaults(t *testing.T) {
	Run(t, 1, func(m *Machine) {
		h := m.AddHost("a")
		disk, path := h.AddDisk(m.Dir), filepath.Join(m.Dir, "file")
		spawn(h, func() {
			file, _ := os.Create(path)
			disk.Fill(time.Second)
			if _, err := file.WriteString("full"); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("a write to a full disk: %v", err)
			}
			disk.Hang(time.Minute)
			file.WriteString("synced")
			if waited := Now().Sub(epoch); waited != time.Minute {
				t.Errorf("a write to a hung disk took %s", waited)
			}
			if err := file.Sync(); err != nil {
				t.Error(err)
			}
			file.WriteString(" and lost")
		}).Wait()

		h.PowerOff()
		if text, err := os.ReadFile(path); string(text) != "synced" {
			t.Errorf("after a power failure the file has %q (%v)", text, err)
		}
	})
}

func TestSeedDecidesTheOrderOfGoroutines(t *testing.T) {
	order := func(seed uint64) (order [8]int) {
		Run(t, seed, func(*Machine) {
			var wg sync.WaitGroup
			next := 0
			for i := range order {
				wg.Go(func() { order[next], next = i, next+1 })
			}
			wg.Wait()
		})
		return order
	}
	if first, again, other := order(1), order(1), order(2); first != again || first == other {
		t.Errorf("seed 1 gives %v and %v, and seed 2 gives %v", first, again, other)
	}
}
