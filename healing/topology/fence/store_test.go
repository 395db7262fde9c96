package fence

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"
)

// The lease holders and the voter are tested with simulated servers, in package healing/topology/role.

func TestSlotsAreIndependentAndIgnoreCorruption(t *testing.T) {
	store := FileStore{Dir: t.TempDir()}
	sidecar, standby := HolderState{ExpiresAt: time.Hour, WritablePending: true, SetWritableAt: 1}, HolderState{ObservedAt: 5, NotWritable: true, FencedAt: 7}
	if store.Read(false) != (HolderState{}) || errors.Join(store.Write(true, standby), store.Write(false, sidecar)) != nil || store.Read(false) != sidecar || store.Read(true) != standby {
		t.Fatalf("read %+v and %+v", store.Read(false), store.Read(true))
	}
	path := filepath.Join(store.Dir, slotsFile)
	b, _ := os.ReadFile(path)
	b[6]++ // Simulate a torn write, or a slot from before a reboot.
	if err := os.WriteFile(path, b, 0o600); err != nil || store.Read(false) != (HolderState{}) || store.Read(true) != standby {
		t.Errorf("read %+v and %+v, %v", store.Read(false), store.Read(true), err)
	}
}

func TestLeaseConfigIsSavedAndRemoved(t *testing.T) {
	store, lease := FileStore{Dir: t.TempDir(), StandbyConfig: StandbyConfig{Socket: "/run/mysqld.sock"}}, &LeaseConfig{Node: "db1", TTL: time.Second, Members: []Member{{Name: "db1"}}}
	for _, want := range []*LeaseConfig{lease, nil} {
		err := store.SaveLeaseConfig(want)
		got, loadErr := store.LoadLeaseConfig()
		if standbyConfig, found := (FileStore{Dir: store.Dir}).LoadStandbyConfig(); err != nil || loadErr != nil || !reflect.DeepEqual(got, want) || found != (want != nil) || found && standbyConfig != store.StandbyConfig {
			t.Errorf("%+v, %+v, %v, %v", got, standbyConfig, err, loadErr)
		}
	}
}

func TestOnlyOneStandbyHoldsTheLock(t *testing.T) {
	store := FileStore{Dir: t.TempDir()}
	release, err := store.AcquireStandbyLock()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := store.AcquireStandbyLock(); store.Write(true, HolderState{}) != nil || !store.StandbyRunning() || !errors.Is(err, ErrStandbyRunning) {
		t.Errorf("the standby is running: %t; a second standby gets: %v", store.StandbyRunning(), err)
	}
	if release() != nil || store.StandbyRunning() {
		t.Error("the standby still counts as running")
	}
}

func TestStandbyConfigFollowsARestartOfTheSidecar(t *testing.T) {
	before := FileStore{Dir: t.TempDir()}
	after := FileStore{Dir: before.Dir, StandbyConfig: StandbyConfig{VirtualIP: "10.0.0.100"}}
	if err := after.UpdateStandbyConfig(); err != nil {
		t.Fatal(err)
	}
	if _, found := after.LoadStandbyConfig(); found {
		t.Error("a node without a lease has saved one")
	}

	lease := &LeaseConfig{Node: "db1", TTL: time.Second}
	if err := errors.Join(before.SaveLeaseConfig(lease), after.UpdateStandbyConfig()); err != nil {
		t.Fatal(err)
	}
	saved, _ := before.LoadStandbyConfig()
	if kept, err := before.LoadLeaseConfig(); saved != after.StandbyConfig || !reflect.DeepEqual(kept, lease) {
		t.Errorf("the standby process finds %+v and %+v, %v", saved, kept, err)
	}
}
