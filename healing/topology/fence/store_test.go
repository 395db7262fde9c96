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

func TestSlots(t *testing.T) {
	f := Files{Dir: t.TempDir()}
	sidecar, standby := Slot{Until: time.Hour, Opening: true, Opened: 1}, Slot{Looked: 5, Shut: true, Fenced: 7}
	if f.Read(false) != (Slot{}) || errors.Join(f.Write(true, standby), f.Write(false, sidecar)) != nil || f.Read(false) != sidecar || f.Read(true) != standby {
		t.Fatalf("read %+v and %+v", f.Read(false), f.Read(true))
	}
	path := filepath.Join(f.Dir, slotsFile)
	b, _ := os.ReadFile(path)
	b[6]++ // as one that is torn, or of another start of the machine
	if err := os.WriteFile(path, b, 0o600); err != nil || f.Read(false) != (Slot{}) || f.Read(true) != standby {
		t.Errorf("read %+v and %+v, %v", f.Read(false), f.Read(true), err)
	}
}

func TestOrders(t *testing.T) {
	f, given := Files{Dir: t.TempDir(), Access: Access{Socket: "/run/mysqld.sock"}}, &Orders{Node: "db1", TTL: time.Second, Members: []Member{{Name: "db1"}}}
	for _, want := range []*Orders{given, nil} {
		err := f.Order(want)
		got, failed := f.Orders()
		if access, there := (Files{Dir: f.Dir}).Given(); err != nil || failed != nil || !reflect.DeepEqual(got, want) || there != (want != nil) || there && access != f.Access {
			t.Errorf("%+v, %+v, %v, %v", got, access, err, failed)
		}
	}
}

func TestOneStandsBy(t *testing.T) {
	f := Files{Dir: t.TempDir()}
	release, err := f.StandBy()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.StandBy(); f.Write(true, Slot{}) != nil || !f.StandsBy() || !errors.Is(err, ErrTaken) {
		t.Errorf("stands by: %t; a second one: %v", f.StandsBy(), err)
	}
	if release() != nil || f.StandsBy() {
		t.Error("it still stands by")
	}
}
