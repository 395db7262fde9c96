//go:build proof

package backup

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/healing/backup/store"
	"resilver/healing/backup/store/storetest"
	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/stall"
)

// onAccess is an empty reader and a discarding writer. It calls itself at each access.
type onAccess func()

func (f onAccess) Read([]byte) (int, error)    { f(); return 0, io.EOF }
func (f onAccess) Write(p []byte) (int, error) { f(); return len(p), nil }

// Hooks, fencing and service managers all need child processes.
func TestChildProcessesStartWhileAMountHangs(t *testing.T) {
	// Each case calls whileOpen while it has a file or directory below dir open.
	for name, access := range map[string]func(t *testing.T, dir string, whileOpen func()) error{
		"upload": func(t *testing.T, dir string, whileOpen func()) error {
			return store.Dir(dir).Create(t.Context(), "b1/new", io.MultiReader(strings.NewReader("rows"), onAccess(whileOpen)), 0)
		},
		"download": func(t *testing.T, dir string, whileOpen func()) error {
			object, err := store.Dir(dir).Open(t.Context(), "b1/file")
			if err != nil {
				return err
			}
			defer object.Close()
			whileOpen()
			_, err = io.ReadAll(object)
			return err
		},
		"open directory": func(_ *testing.T, dir string, whileOpen func()) error {
			return asuser.With(dir+"/b1", func(*asuser.Dir) error { whileOpen(); return nil })
		},
		"save a directory backup": func(t *testing.T, dir string, whileOpen func()) error {
			staging, err := asuser.Open(newDatadir(t, 10))
			must(t, err)
			defer staging.Close()
			return asuser.With(dir, func(to *asuser.Dir) error {
				tee := func(string) io.Writer { return onAccess(whileOpen) }
				return staging.Copy(t.Context(), "shop", asuser.CopyOptions{To: to, As: "data", Sync: true, Tee: tee})
			})
		},
		"read a directory backup": func(t *testing.T, dir string, whileOpen func()) error {
			return walk(t.Context(), dir+"/b1", func(e entry) error {
				return e.read(func(io.Reader) error { whileOpen(); return nil })
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			mount := storetest.StartMount(t)
			must(t, os.Mkdir(mount.Dir+"/b1", 0o700))
			must(t, os.WriteFile(mount.Dir+"/b1/file", []byte("rows"), 0o600))

			checked := false
			must(t, access(t, mount.Dir, sync.OnceFunc(func() {
				checked = true
				mount.Hang()
				timeout := time.AfterFunc(5*time.Second, mount.Resume)
				err := exec.Command("true").Run()
				if waited := !timeout.Stop(); waited || err != nil {
					t.Errorf("the child waited for the mount: %t; error: %v", waited, err)
				}
				mount.Resume()
			})))
			if !checked {
				t.Error("nothing was opened")
			}
		})
	}
}

func TestBackupDirectoryThatHangsIsGivenUp(t *testing.T) {
	mount := storetest.StartMount(t)
	must(t, os.Chmod(mount.Dir, 0o700))
	dir, err := datadir.ResolveBackupDir(mount.Dir, []string{mount.Dir})
	must(t, err)

	mount.Hang()
	defer time.AfterFunc(30*time.Second, mount.Resume).Stop()
	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() {
		if _, err := datadir.ResolveBackupDir(mount.Dir+"/weekly", []string{mount.Dir}); !errors.Is(err, stall.ErrStalled) {
			t.Errorf("resolve: %v", err)
		}
	})
	calls.Go(func() {
		if err := datadir.RemovePartialBackup(dir, "r1"); !errors.Is(err, stall.ErrStalled) {
			t.Errorf("remove: %v", err)
		}
	})
}
