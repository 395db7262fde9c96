package statedir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

type counts map[string]int

// faultyDisk is the real disk, on which writes can fail or hang.
type faultyDisk struct {
	osDisk
	err    error
	thaw   chan struct{} // writes hang until it is closed; nil if they do not hang
	writes int
}

func (d *faultyDisk) Write(path string, data []byte) error {
	d.writes++
	if d.thaw != nil {
		<-d.thaw
	}
	if d.err != nil {
		return d.err
	}
	return d.osDisk.Write(path, data)
}

type fixture struct {
	*testing.T
	dir  *Dir
	disk faultyDisk
	log  strings.Builder
}

func withDir(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t}
		f.dir = &Dir{Path: t.TempDir(), Logger: slog.New(slog.NewTextHandler(&f.log, nil)), Disk: &f.disk}
		test(f)
		f.dir.Wait()
	})
}

func (f *fixture) put(name Name, text string) {
	f.Helper()
	f.wantError(os.WriteFile(name.In(f.dir.Path), []byte(text), 0o600), nil)
}

func (f *fixture) wantError(got, want error) {
	f.Helper()
	if !errors.Is(got, want) {
		f.Errorf("got the error %v, want %v", got, want)
	}
}

// wantCount checks the count in memory, and the one that the next process would read.
func (f *fixture) wantCount(file *File[counts], inMemory, onDisk int) {
	f.Helper()
	var saved counts
	_, err := Load(file.Path(), &saved)
	if got := file.Get()["n"]; got != inMemory || saved["n"] != onDisk || err != nil {
		f.Errorf("%d in memory and %d on disk (%v), want %d and %d", got, saved["n"], err, inMemory, onDisk)
	}
}

func (f *fixture) wantLogged(text string, times int) {
	f.Helper()
	if got := strings.Count(f.log.String(), text); got != times {
		f.Errorf("%q was logged %d times, want %d:\n%s", text, got, times, &f.log)
	}
}

func increment(c *counts) { *c = counts{"n": (*c)["n"] + 1} }

func TestFileKeepsTheFormatOfEarlierReleases(t *testing.T) {
	withDir(t, func(f *fixture) {
		Open[counts](f.dir, CrashFile).Set(counts{"n": 1})

		path := filepath.Join(f.dir.Path, "crash.json")
		text, _ := os.ReadFile(path)
		info, err := os.Stat(path)
		if err != nil || string(text) != "{\n  \"n\": 1\n}\n" || info.Mode() != 0o600 {
			f.Errorf("%q, %v, %v", text, info, err)
		}
		f.wantCount(Open[counts](&Dir{Path: f.dir.Path}, CrashFile), 1, 1)
	})
}

func TestFileOnAFullDisk(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		file.Update(increment)

		f.disk.err = syscall.ENOSPC
		f.wantError(file.Commit(SyncTimeout, increment), syscall.ENOSPC)
		f.wantError(file.Commit(SyncTimeout, func(*counts) {}), syscall.ENOSPC) // the value is still not on disk
		f.wantCount(file, 2, 1)
		f.wantLogged("cannot write", 1)
		if file.Saved() {
			f.Error("it counts as saved")
		}

		f.disk.err = nil
		f.wantError(file.Flush(SyncTimeout), nil)
		f.wantCount(file, 2, 2)
		if !file.Saved() {
			f.Error("it does not count as saved")
		}
	})
}

func TestUpdateWithoutAChangeRetriesInTheBackground(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		f.disk.err = syscall.EIO
		file.Update(increment)

		f.disk.err, f.disk.thaw = nil, make(chan struct{})
		began := time.Now()
		file.Set(file.Get())
		if waited := time.Since(began); waited > 0 {
			f.Errorf("waited %s", waited)
		}

		close(f.disk.thaw)
		f.dir.Wait()
		f.wantCount(file, 1, 1)
	})
}

func TestFileOnAHungDisk(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		f.disk.thaw = make(chan struct{})
		began := time.Now()

		file.Update(increment)
		file.Update(increment)
		f.wantError(file.Commit(SyncTimeout, increment), ErrTimeout)
		f.wantError(file.Flush(SyncTimeout), ErrTimeout)
		f.wantCount(file, 3, 0)
		if waited := time.Since(began); waited != SyncTimeout {
			f.Errorf("waited %s, want one timeout", waited)
		}

		time.AfterFunc(time.Hour, func() { close(f.disk.thaw) })
		f.dir.Wait()
		f.wantCount(file, 3, 3)
		if f.disk.writes != 2 {
			f.Errorf("%d writes, want the first and the newest", f.disk.writes)
		}
	})
}

func TestReturnToTheSavedValueOutlastsAHungWrite(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		file.Set(counts{"n": 1})

		f.disk.thaw = make(chan struct{})
		file.Set(counts{"n": 2})
		f.wantError(file.Commit(SyncTimeout, func(c *counts) { (*c)["n"] = 1 }), ErrTimeout)

		close(f.disk.thaw)
		f.dir.Wait()
		f.wantCount(file, 1, 1)
	})
}

func TestSavedValueIsNotWrittenAgain(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		file.Set(counts{"n": 1})
		file.Set(counts{"n": 1})
		f.wantError(file.Commit(0, func(*counts) {}), nil)
		f.dir.Wait()
		if f.disk.writes != 1 {
			f.Errorf("%d writes", f.disk.writes)
		}
	})
}

func TestDamagedFileHasTheZeroValue(t *testing.T) {
	for _, text := range []string{"", `{"n": 1`, `{"n": 1, "m": "two"}`} {
		withDir(t, func(f *fixture) {
			f.put(CrashFile, text)
			Open[counts](f.dir, CrashFile)
			file := Open[counts](f.dir, CrashFile)
			f.wantError(file.Flush(SyncTimeout), nil)
			if file.Get() != nil || file.Err() == nil || !file.Exists() || f.disk.writes > 0 {
				f.Errorf("%q: %v, %v, %d writes", text, file.Get(), file.Err(), f.disk.writes)
			}
			f.wantLogged("cannot read", 1)

			file.Update(increment)
			f.wantError(file.Err(), nil)
			f.wantCount(file, 1, 1)
		})
	}
}

func TestOpenReadsAgainOnlyAfterAFailure(t *testing.T) {
	withDir(t, func(f *fixture) {
		f.put(CrashFile, "{")
		file := Open[counts](f.dir, CrashFile)

		f.put(CrashFile, `{"n": 1}`)
		f.wantError(Open[counts](f.dir, CrashFile).Err(), nil)

		f.put(CrashFile, `{"n": 2}`)
		Open[counts](f.dir, CrashFile)
		f.wantCount(file, 1, 2)
	})
}

func TestEmptyValueRemovesOnlySomeFiles(t *testing.T) {
	for name, remains := range map[Name]bool{ThreadsFile: false, CrashFile: true} {
		for _, text := range []string{`{"n": 1}`, "damaged"} {
			withDir(t, func(f *fixture) {
				f.put(name, text)
				file := Open[counts](f.dir, name)
				f.wantError(file.Commit(SyncTimeout, func(c *counts) { *c = counts{} }), nil)

				if _, err := os.Stat(file.Path()); (err == nil) != remains || file.Exists() != remains {
					f.Errorf("%s with %q: %v", file.Path(), text, err)
				}
			})
		}
	}
}

func TestCallersCannotAliasTheValue(t *testing.T) {
	withDir(t, func(f *fixture) {
		file := Open[counts](f.dir, CrashFile)
		value := counts{"n": 1}
		file.Set(value)
		value["n"] = 7
		file.Get()["n"] = 8
		f.wantCount(file, 1, 1)

		file.Update(func(c *counts) { value = *c })
		value["n"] = 9
		f.wantCount(file, 1, 1)
	})
}

func TestConcurrentUpdatesAreAllSaved(t *testing.T) {
	withDir(t, func(f *fixture) {
		var writers sync.WaitGroup
		for range 50 {
			writers.Go(func() {
				file := Open[counts](f.dir, CrashFile)
				var mine int
				f.wantError(file.Commit(NoTimeout, func(c *counts) { increment(c); mine = (*c)["n"] }), nil)

				var saved counts
				if _, err := Load(file.Path(), &saved); err != nil || saved["n"] < mine {
					f.Errorf("%d was committed, but the disk has %v, %v", mine, saved, err)
				}
			})
		}
		writers.Wait()
		f.wantCount(Open[counts](f.dir, CrashFile), 50, 50)
	})
}

func TestDirsShareNothing(t *testing.T) {
	withDir(t, func(f *fixture) {
		f.disk.thaw = make(chan struct{})
		defer close(f.disk.thaw)
		Open[counts](f.dir, CrashFile).Set(counts{"n": 7})

		other := &Dir{Path: f.TempDir()}
		f.wantError(Open[counts](other, CrashFile).Commit(SyncTimeout, increment), nil)
		other.Wait()
		f.wantCount(Open[counts](other, CrashFile), 1, 1)
	})
}
