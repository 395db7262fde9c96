package statedir

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"time"
)

// Disk reads and replaces whole files. Writing nil removes the file.
type Disk interface {
	Read(path string) ([]byte, error)
	Write(path string, data []byte) error
}

type osDisk struct{}

func (osDisk) Read(path string) ([]byte, error) { return os.ReadFile(path) }

func (osDisk) Write(path string, data []byte) error {
	if data == nil {
		return Remove(path)
	}
	return Save(path, data)
}

// Dir is one sidecar's state_dir, with the files that it has opened.
type Dir struct {
	Path   string
	Logger *slog.Logger
	Disk   Disk // nil means the real one

	files sync.Map // from Name to *File
}

// Wait returns once all queued writes have ended, however long that takes. Call it before state_dir is unlocked, so
// that a late write cannot replace a file of the next process.
func (d *Dir) Wait() {
	for _, file := range d.files.Range {
		file.(interface{ wait() }).wait()
	}
}

// File is a JSON file that no other process writes. Its value is kept in memory, so a change takes effect even if the
// disk is full or hangs. Memory holds the encoded value: callers share nothing with it, and fields that JSON omits are
// lost. A File logs the first of consecutive failures to read or write it.
type File[T any] struct {
	dir    *Dir
	name   Name
	disk   Disk
	writes Queue

	writeFailed bool // the last write; only writes use it

	mu      sync.Mutex // never held during I/O
	data    []byte     // nil if there is no file, or it is unreadable
	known   bool       // data has been read or replaced
	readErr error      // nil once known
	unsaved bool       // the disk may differ from data
}

// Open returns the one File that dir has for name; T must always be the same. It reads the file unless the value is
// known already. A missing or unreadable file has the zero value; see [File.Err].
func Open[T any](dir *Dir, name Name) *File[T] {
	opened, _ := dir.files.LoadOrStore(name, &File[T]{dir: dir, name: name, disk: cmp.Or[Disk](dir.Disk, osDisk{})})
	f := opened.(*File[T])

	f.mu.Lock()
	known := f.known
	f.mu.Unlock()
	if !known {
		f.read()
	}
	return f
}

func (f *File[T]) read() {
	data, err := f.disk.Read(f.Path())
	if err == nil {
		err = json.Unmarshal(data, new(T))
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.known: // another caller was faster
	case err == nil || errors.Is(err, os.ErrNotExist):
		f.data, f.known, f.readErr = data, true, nil
	default:
		if f.readErr == nil {
			f.warn("cannot read", err)
		}
		f.readErr = fmt.Errorf("read %s: %w", f.Path(), err)
	}
}

// Path returns the file's path.
func (f *File[T]) Path() string { return f.name.In(f.dir.Path) }

// Err returns why the file could not be read. It is nil after a change, which replaces the file.
func (f *File[T]) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.readErr
}

// Exists reports whether there is a file, even an unreadable one, once the changes so far are saved.
func (f *File[T]) Exists() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.data != nil || !f.known
}

// Saved reports whether all changes have reached the disk.
func (f *File[T]) Saved() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.unsaved
}

// Get returns a copy of the value, without disk I/O.
func (f *File[T]) Get() T {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.decode()
}

// Set is like [File.Update], but replaces the whole value.
func (f *File[T]) Set(value T) { f.Update(func(v *T) { *v = value }) }

// Update changes the value, for a caller that goes on even if it is not saved. If the value differs, Update waits for
// the disk as long as the file's [Name] says. change runs under the file's lock, and must not block.
func (f *File[T]) Update(change func(*T)) {
	changed, _ := f.apply(change)
	if !changed || f.name.wait == 0 {
		_ = f.Flush(0)
	} else if err := f.Flush(f.name.wait); errors.Is(err, ErrTimeout) {
		f.dir.Logger.Warn("a state file will be saved when the disk responds", "file", f.name.file)
	}
}

// Commit is like [File.Update], but returns nil only if the value is on disk. After an error, including [ErrTimeout],
// the change still applies in memory, and may reach the disk later.
func (f *File[T]) Commit(timeout time.Duration, change func(*T)) error {
	if _, err := f.apply(change); err != nil {
		return err
	}
	return f.Flush(timeout)
}

// Flush writes the value if it is not on disk yet, and waits for at most timeout.
func (f *File[T]) Flush(timeout time.Duration) error {
	if f.Saved() {
		return nil
	}
	return f.writes.Write(timeout, f.write)
}

// apply changes the value in memory.
func (f *File[T]) apply(change func(*T)) (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	value := f.decode()
	change(&value)

	var data []byte
	if !f.name.removeIfEmpty || !isEmpty(reflect.ValueOf(value)) {
		if data, err = encode(&value); err != nil {
			f.warn("cannot encode", err)
			return false, err
		}
	}

	changed = !f.known || !bytes.Equal(data, f.data)
	f.data, f.known, f.readErr = data, true, nil
	f.unsaved = f.unsaved || changed
	return changed, nil
}

func isEmpty(v reflect.Value) bool { return v.IsZero() || v.Kind() == reflect.Map && v.Len() == 0 }

// decode returns a copy of the value. The caller holds f.mu.
func (f *File[T]) decode() (value T) {
	if f.data != nil {
		_ = json.Unmarshal(f.data, &value) // the data was decoded or encoded as a T before
	}
	return value
}

// write saves the newest value, so it makes every earlier write obsolete.
func (f *File[T]) write() error {
	f.mu.Lock()
	data, unsaved := f.data, f.unsaved
	f.mu.Unlock()
	if !unsaved {
		return nil
	}

	err := f.disk.Write(f.Path(), data)
	if err != nil && !f.writeFailed { // logged here, because the caller may have stopped waiting
		f.warn("cannot write", err)
	}
	f.writeFailed = err != nil

	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsaved = err != nil || !bytes.Equal(data, f.data)
	return err
}

func (f *File[T]) wait() { f.writes.Wait() }

func (f *File[T]) warn(failure string, err error) {
	f.dir.Logger.Warn(failure+" a state file; "+f.name.consequence, "file", f.name.file, "error", err)
}
