package fence

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// hangingDisk is a FileStore whose operations block between hang and thaw.
type hangingDisk struct {
	FileStore
	readsHang bool // a dead device; otherwise a frozen file system
	thawed    atomic.Pointer[chan struct{}]
}

func (d *hangingDisk) hang() (thaw func()) {
	thawed := make(chan struct{})
	d.thawed.Store(&thawed)
	return sync.OnceFunc(func() { close(thawed) })
}

func (d *hangingDisk) wait(hangs bool) {
	if thawed := d.thawed.Load(); thawed != nil && hangs {
		<-*thawed
	}
}

func (d *hangingDisk) LoadLeaseConfig() (*LeaseConfig, error) {
	d.wait(d.readsHang)
	return d.FileStore.LoadLeaseConfig()
}

func (d *hangingDisk) SaveLeaseConfig(lease *LeaseConfig) error {
	d.wait(true)
	return d.FileStore.SaveLeaseConfig(lease)
}

func (d *hangingDisk) Read(standby bool) HolderState {
	d.wait(d.readsHang)
	return d.FileStore.Read(standby)
}

func (d *hangingDisk) Write(standby bool, s HolderState) error {
	d.wait(true)
	return d.FileStore.Write(standby, s)
}

func (d *hangingDisk) Drained(p proc.Identity) bool {
	d.wait(d.readsHang)
	return d.FileStore.Drained(p)
}

// stuckPrimary is a writable server that cannot be set read-only, because its commits wait for the disk.
type stuckPrimary struct {
	isolated, fenced, killed atomic.Bool
}

func (p *stuckPrimary) Observe(context.Context) state.Observation {
	return state.Observation{At: time.Now(), Reachable: true}
}

func (p *stuckPrimary) Fence(ctx context.Context) error {
	p.fenced.Store(true)
	<-ctx.Done()
	return ctx.Err()
}

func (p *stuckPrimary) Renew(_ context.Context, voter, _ string, _ model.LeaseRenewal) (model.LeaseGrant, error) {
	if p.isolated.Load() {
		return model.LeaseGrant{}, errors.New("unreachable")
	}
	return model.LeaseGrant{Node: voter, At: time.Now()}, nil
}

func (p *stuckPrimary) View() state.View                               { return state.View{} }
func (p *stuckPrimary) CommitsInProgress(context.Context) (int, error) { return 0, nil }

func (p *stuckPrimary) ProbeSocket(context.Context) bool       { return true }
func (p *stuckPrimary) ProbeTCP(context.Context, string) error { return nil }
func (p *stuckPrimary) ProcessExited(proc.Identity) bool       { return p.killed.Load() }
func (p *stuckPrimary) Kill(proc.Identity) error               { p.killed.Store(true); return nil }

var threeNodeLease = LeaseConfig{Node: "db1", TTL: 7 * time.Second, Members: []Member{{Name: "db1"}, {Name: "db2"}, {Name: "db3"}}}

func newBoundedHolder(disk *hangingDisk, node Node, standby bool) *LeaseHolder {
	store := NewBoundedStore(disk)
	return NewLeaseHolder(Options{
		Standby: standby, Node: node, Store: store, DrainMark: store, OnFenced: func() {}, Logger: slog.New(slog.DiscardHandler),
		Clock: func() time.Duration { return time.Duration(time.Now().UnixNano()) },
	})
}

func TestLeaseIsRenewedAndEnforcedWhileTheDiskHangs(t *testing.T) {
	for name, c := range map[string]struct{ readsHang, sidecarDies bool }{
		"frozen":                    {},
		"frozen, sidecar dead":      {sidecarDies: true},
		"dead device":               {readsHang: true},
		"dead device, sidecar dead": {readsHang: true, sidecarDies: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := &hangingDisk{FileStore: FileStore{Dir: t.TempDir()}, readsHang: c.readsHang}
				primary := &stuckPrimary{}
				sidecar := newBoundedHolder(disk, primary, false)
				if err := sidecar.Arm(t.Context(), threeNodeLease); err != nil {
					t.Fatal(err)
				}
				standby := newBoundedHolder(disk, primary, true)

				var holders sync.WaitGroup
				ctx, stop := context.WithCancel(t.Context())
				sidecarCtx, stopSidecar := context.WithCancel(ctx)
				holders.Go(func() { _ = sidecar.Run(sidecarCtx) })
				holders.Go(func() { _ = standby.Run(ctx) })
				time.Sleep(5 * time.Second)

				thaw := disk.hang()
				defer func() { stopSidecar(); stop(); holders.Wait(); thaw(); synctest.Wait() }()
				if c.sidecarDies {
					stopSidecar()
				}
				time.Sleep(2 * time.Minute)
				if primary.fenced.Load() || primary.killed.Load() {
					t.Fatal("the primary was fenced although it has a quorum")
				}

				primary.isolated.Store(true)
				time.Sleep(threeNodeLease.TTL - time.Second)
				if !primary.killed.Load() {
					t.Error("the primary outlived its lease")
				}
			})
		})
	}
}

func TestSetWritableRefusesWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &hangingDisk{FileStore: FileStore{Dir: t.TempDir()}}
		holder := newBoundedHolder(disk, &stuckPrimary{}, false)
		if err := holder.Arm(t.Context(), threeNodeLease); err != nil {
			t.Fatal(err)
		}

		thaw := disk.hang()
		err := holder.SetWritable(t.Context(), func(checkLease func() error) error { return checkLease() })
		if !errors.Is(err, statedir.ErrTimeout) {
			t.Errorf("SetWritable returned %v", err)
		}

		thaw()
		synctest.Wait()
		if own, _ := holder.states(); disk.Read(false) != own {
			t.Errorf("the slot has %+v, want %+v", disk.Read(false), own)
		}
	})
}

func TestLeaseThatWasNotSavedInTimeIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &hangingDisk{FileStore: FileStore{Dir: t.TempDir()}}
		holder := newBoundedHolder(disk, &stuckPrimary{}, false)

		thaw := disk.hang()
		if err := holder.Arm(t.Context(), threeNodeLease); !errors.Is(err, statedir.ErrTimeout) {
			t.Errorf("Arm returned %v", err)
		}

		thaw()
		synctest.Wait()
		if lease, err := disk.LoadLeaseConfig(); lease != nil || err != nil {
			t.Errorf("the standby process would enforce %+v, %v", lease, err)
		}
	})
}
