package liveness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"golang.org/x/sys/unix"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// fakeHost is a server and its disk.
type fakeHost struct {
	syncTime   time.Duration // of the monitor's write
	syncErr    error
	diskWorks  bool // the device completes other writes
	committing bool // the GTIDs advance
	waiting    int
	replica    bool
	testDone   <-chan struct{}
}

func (h *fakeHost) Device(string) (uint64, bool) { return 1, true }

func (h *fakeHost) WriteAndSync(string) error {
	select {
	case <-time.After(h.syncTime):
	case <-h.testDone:
	}
	return h.syncErr
}

func (h *fakeHost) SectorsWritten(uint64) string { return changesIf(h.diskWorks) }

// changesIf returns a value that differs at each point in time if changing is set, and a constant otherwise.
func changesIf(changing bool) string {
	if changing {
		return time.Now().String()
	}
	return "constant"
}

func TestCommitMonitorDetectsHungDisksAndStalledCommits(t *testing.T) {
	const forever = time.Hour
	for name, c := range map[string]struct {
		host fakeHost
		want string
	}{
		"idle":                         {fakeHost{}, "[]"},
		"busy":                         {fakeHost{committing: true, waiting: 9}, "[]"},
		"slow disk":                    {fakeHost{syncTime: 8 * time.Second}, "[]"},
		"fsync behind other writes":    {fakeHost{syncTime: forever, diskWorks: true}, "[]"},
		"commits that need no fsync":   {fakeHost{syncTime: forever, committing: true}, "[]"},
		"large commit":                 {fakeHost{syncTime: forever, diskWorks: true, waiting: 9}, "[commits-stalled]"},
		"lock":                         {fakeHost{waiting: 1}, "[commits-stalled]"},
		"hung disk":                    {fakeHost{syncTime: forever, waiting: 9}, "[disk-hung commits-stalled]"},
		"hung disk of an idle primary": {fakeHost{syncTime: forever}, "[disk-hung]"},
		"hung disk of a replica":       {fakeHost{syncTime: forever, waiting: 1, replica: true}, "[disk-hung]"},
		"I/O errors":                   {fakeHost{syncErr: syscall.EIO}, "[disk-hung]"},
		"I/O errors beside commits":    {fakeHost{syncErr: syscall.EIO, committing: true}, "[]"},
		"full disk":                    {fakeHost{syncErr: syscall.ENOSPC}, "[]"},
		"hung disk that has come back": {fakeHost{syncTime: 55 * time.Second}, "[]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Second/2)
			defer cancel()
			host := c.host
			host.testDone = ctx.Done()

			monitor := &CommitMonitor{
				Disk:           &host,
				Directories:    func() []string { return []string{"/data"} },
				WaitingCommits: func(context.Context) (int, error) { return host.waiting, nil },
				LastObservation: func() state.Observation {
					return state.Observation{Reachable: true, ReadOnly: host.replica, Executed: changesIf(host.committing)}
				},
			}
			_ = monitor.Run(ctx)

			var ids []state.ID
			for _, found := range monitor.Conditions(nil) {
				ids = append(ids, found.ID)
			}
			if got := fmt.Sprint(ids); got != c.want {
				t.Errorf("%s: got %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestHostDiskLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	_ = HostDisk{}.WriteAndSync(dir) // not every file system has unnamed files
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the directory holds %v, %v", entries, err)
	}
}

// fakePrimary answers the logins of a replica.
type fakePrimary struct {
	mu       sync.Mutex
	err      error
	readOnly bool
	receiver state.Thread
	logins   int
}

func (f *fakePrimary) set(err error, receiver state.Thread) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
	f.receiver = receiver
}

func (f *fakePrimary) newProbe() *PrimaryProbe {
	primary := state.NodeView{Alive: true, Report: state.Report{Node: "db1", Reachable: true, SQLAddress: "db1:3306"}}
	return &PrimaryProbe{
		View: func() state.View {
			return state.View{Self: "db2", Primary: &state.PrimaryRecord{Node: "db1"}, Nodes: map[string]state.NodeView{"db1": primary}}
		},
		LastObservation: func() state.Observation {
			f.mu.Lock()
			defer f.mu.Unlock()
			return state.Observation{Reachable: true, Sources: []state.SourceStatus{{Receiver: state.ThreadStatus{Running: f.receiver}}}}
		},
		Source: func(context.Context) (mysql.SourceConfig, error) {
			return mysql.SourceConfig{Host: "db1", Port: 3306, User: "repl", Password: secret.New("password")}, nil
		},
		ReadOnly: func(context.Context, mysql.SourceConfig) (bool, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.logins++
			return f.readOnly, f.err
		},
		Address:      func(context.Context, string) (string, error) { return "db1:3306", nil },
		Connect:      func(context.Context, string) error { return nil },
		LeaseOverdue: func() bool { return false },
	}
}

var (
	errDial   = &net.OpError{Op: "dial", Err: syscall.ETIMEDOUT}
	errDenied = &driver.MySQLError{Number: 1045}
	errFull   = &driver.MySQLError{Number: 1040}
)

func TestOnlyFailedConnectsMakeTheSQLPortUnreachable(t *testing.T) {
	for name, c := range map[string]struct {
		before, after error
		receiver      state.Thread
		unreachable   bool
	}{
		"blocked":                       {nil, errDial, state.ThreadRunning, true},
		"unblocked":                     {errDial, nil, state.ThreadConnecting, false},
		"never reached by this sidecar": {errDial, errDial, state.ThreadRunning, false},
		"never reached by this sidecar or the I/O thread": {errDial, errDial, state.ThreadConnecting, true},
		"too many connections":                            {nil, errFull, state.ThreadRunning, false},
		"slow greeting":                                   {nil, context.DeadlineExceeded, state.ThreadRunning, false},
		"DNS failure":                                     {nil, &net.OpError{Op: "dial", Err: &net.DNSError{}}, state.ThreadRunning, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			primary := &fakePrimary{}
			probe := primary.newProbe()
			go probe.pollUntilDone(t.Context())

			for _, err := range []error{c.before, c.after} {
				primary.set(err, c.receiver)
				time.Sleep(2 * quietInterval)
			}
			if got := probe.Unreachable() != ""; got != c.unreachable {
				t.Errorf("%s: unreachable is %t", name, got)
			}
		})
	}
}

// A replica that reported this would keep the primary from continuing without semi-sync.
func TestPartitionIsNoBlockedPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := &fakePrimary{err: errDial, receiver: state.ThreadConnecting}
		probe := primary.newProbe()
		for _, overdue := range []bool{true, false, true} {
			probe.LeaseOverdue = func() bool { return overdue }
			time.Sleep(quietInterval)
			probe.test(t.Context())
			if reported := probe.Unreachable() != ""; reported == overdue {
				t.Errorf("lease overdue: %t; port reported: %t", overdue, reported)
			}
		}
	})
}

func TestRejectedLoginIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := &fakePrimary{err: errDenied, receiver: state.ThreadRunning}
		probe := primary.newProbe()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		probe.pollUntilDone(ctx)

		if reply := probe.Probe(t.Context(), "db1"); reply != model.ReplyWithoutLogin || primary.logins != 1 {
			t.Errorf("the reply is %q after %d logins", reply, primary.logins)
		}
	})
}

func TestGossipedAddressGetsNoPassword(t *testing.T) {
	for name, c := range map[string]struct {
		reported string // by the primary's own sidecar
		err      error
		want     model.ProbeReply
	}{
		"confirmed":           {"db1:3306", nil, model.ReplyWritable},
		"contradicted":        {"elsewhere:3306", nil, model.ReplyWithoutLogin},
		"sidecar unreachable": {"", errDial, model.ReplyWithoutLogin},
	} {
		primary := &fakePrimary{receiver: state.ThreadRunning}
		probe := primary.newProbe()
		probe.Address = func(context.Context, string) (string, error) { return c.reported, c.err }
		probe.Source = func(context.Context) (mysql.SourceConfig, error) {
			return mysql.SourceConfig{Host: "alias", Port: 3306, User: "repl", Password: secret.New("password")}, nil
		}

		probe.test(t.Context())
		reply := probe.Probe(t.Context(), "db1")
		if reply != c.want || (primary.logins > 0) != (c.want == model.ReplyWritable) {
			t.Errorf("%s: the reply is %q after %d logins", name, reply, primary.logins)
		}
	}
}

func TestUnconfirmedPrimaryIsProbedAtTheSourceAddress(t *testing.T) {
	primary := &fakePrimary{receiver: state.ThreadRunning, readOnly: true}
	probe := primary.newProbe()
	probe.Source = func(context.Context) (mysql.SourceConfig, error) {
		return mysql.SourceConfig{Host: "alias", Port: 3306, User: "repl", Password: secret.New("password")}, nil
	}
	probe.LastObservation = func() state.Observation {
		return state.Observation{Reachable: true, Sources: []state.SourceStatus{{Host: "alias", Port: 3306, UUID: "u1"}}}
	}
	probe.View = func() state.View {
		return state.View{Nodes: map[string]state.NodeView{"db1": {Report: state.Report{SQLAddress: "db1:3306", ServerUUID: "u1"}}}}
	}

	if reply := probe.Probe(t.Context(), "db1"); reply != model.ReplyReadOnly {
		t.Errorf("the fenced primary's reply is %q", reply)
	}
}

func TestOnlyASuccessfulQueryProvesFencing(t *testing.T) {
	for _, c := range []struct {
		readOnly bool
		err      error
		want     model.ProbeReply
	}{
		{true, nil, model.ReplyReadOnly},
		{false, nil, model.ReplyWritable},
		{true, errDenied, model.ReplyWithoutLogin},
		{true, errFull, model.ReplyWithoutLogin},
		{true, errors.New("x509: unknown authority"), model.ReplyWithoutLogin},
		{true, errDial, model.NoReply},
	} {
		primary := &fakePrimary{readOnly: c.readOnly, err: c.err}
		if got := primary.newProbe().Probe(t.Context(), "db1"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestHostDiskReadsTheDeviceCounter(t *testing.T) {
	devices, err := os.ReadDir("/sys/dev/block")
	if err != nil || len(devices) == 0 {
		t.Fatalf("this host shows no block device: %v", err)
	}

	var major, minor uint32
	if _, err := fmt.Sscanf(devices[0].Name(), "%d:%d", &major, &minor); err != nil {
		t.Fatal(err)
	}
	if sectors := (HostDisk{}).SectorsWritten(unix.Mkdev(major, minor)); sectors == "" {
		t.Errorf("no counter for device %s", devices[0].Name())
	}
}

func (p *PrimaryProbe) test(ctx context.Context) {
	p.Poll(ctx, &pass.Result{Snapshot: pass.Snapshot{View: p.View(), Local: p.LastObservation()}})
}

func (p *PrimaryProbe) pollUntilDone(ctx context.Context) {
	for retry.Wait(ctx, time.Second) == nil {
		p.test(ctx)
	}
}
