package fence

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"
)

// The holders and the witness are tested beside modelled servers, in package healing/topology/role.

func TestSlotsAreIndependentAndIgnoreCorruption(t *testing.T) {
	f := FileStore{Dir: t.TempDir()}
	sidecar, standby := HolderState{ExpiresAt: time.Hour, WritablePending: true, SetWritableAt: 1}, HolderState{ObservedAt: 5, NotWritable: true, FencedAt: 7}
	if f.Read(false) != (HolderState{}) || errors.Join(f.Write(true, standby), f.Write(false, sidecar)) != nil || f.Read(false) != sidecar || f.Read(true) != standby {
		t.Fatalf("read %+v and %+v", f.Read(false), f.Read(true))
	}
	path := filepath.Join(f.Dir, slotsFile)
	b, _ := os.ReadFile(path)
	b[6]++ // as one that is torn, or of another start of the machine
	if err := os.WriteFile(path, b, 0o600); err != nil || f.Read(false) != (HolderState{}) || f.Read(true) != standby {
		t.Errorf("read %+v and %+v, %v", f.Read(false), f.Read(true), err)
	}
}

func TestLeaseConfigIsSavedAndRemoved(t *testing.T) {
	f, given := FileStore{Dir: t.TempDir(), StandbyConfig: StandbyConfig{Socket: "/run/mysqld.sock"}}, &LeaseConfig{Node: "db1", TTL: time.Second, Members: []Member{{Name: "db1"}}}
	for _, want := range []*LeaseConfig{given, nil} {
		err := f.SaveLeaseConfig(want)
		got, failed := f.LoadLeaseConfig()
		if access, there := (FileStore{Dir: f.Dir}).LoadStandbyConfig(); err != nil || failed != nil || !reflect.DeepEqual(got, want) || there != (want != nil) || there && access != f.StandbyConfig {
			t.Errorf("%+v, %+v, %v, %v", got, access, err, failed)
		}
	}
}

func TestOnlyOneStandbyHoldsTheLock(t *testing.T) {
	f := FileStore{Dir: t.TempDir()}
	release, err := f.AcquireStandbyLock()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.AcquireStandbyLock(); f.Write(true, HolderState{}) != nil || !f.StandbyRunning() || !errors.Is(err, ErrStandbyRunning) {
		t.Errorf("stands by: %t; a second one: %v", f.StandbyRunning(), err)
	}
	if release() != nil || f.StandbyRunning() {
		t.Error("it still stands by")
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
