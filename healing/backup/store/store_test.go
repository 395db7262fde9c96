package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"resilver/watchdog/sys/stall"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func random(size int, seed byte) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func put(ctx context.Context, s Store, name string, data []byte) error {
	return s.Create(ctx, name, bytes.NewReader(data), int64(len(data)))
}

func get(ctx context.Context, s Store, name string) ([]byte, error) {
	object, err := s.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	return io.ReadAll(object)
}

// testContract checks what the interface promises. unfinished counts the temporary files or multipart uploads.
func testContract(t *testing.T, s Store, unfinished func() int) {
	ctx := t.Context()
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			test(t)
			if objects, err := s.List(ctx, Range{}); len(objects) > 0 || err != nil || unfinished() > 0 {
				t.Errorf("%v and %d unfinished uploads remain: %v", objects, unfinished(), err)
			}
		})
	}

	run("sizes around a part, with a hint that is too low", func(t *testing.T) {
		for _, size := range []int{0, 1, minPartBytes - 1, minPartBytes, minPartBytes + 1, 5*minPartBytes + 3} {
			data := random(size, 0)
			must(t, s.Create(ctx, "a/b", bytes.NewReader(data), 10))
			if got, err := get(ctx, s, "a/b"); err != nil || !bytes.Equal(got, data) {
				t.Errorf("read %d of %d bytes: %v", len(got), size, err)
			}
			must(t, s.Delete(ctx, "a/b"))
		}
	})

	run("list and delete", func(t *testing.T) {
		names := []string{"a/1", "a/2", "ab/1", "top"}
		for _, name := range names {
			must(t, put(ctx, s, name, []byte("xy")))
		}
		for r, want := range map[Range][]string{
			{Prefix: "a/"}: {"a/1", "a/2"}, {Prefix: "ab"}: {"ab/1"}, {Prefix: "t"}: {"top"}, {Prefix: "none/"}: nil, {Prefix: "a/2"}: {"a/2"},
			{Prefix: "a/", Limit: 1}: {"a/1"}, {Prefix: "a/", After: "a/1"}: {"a/2"}, {After: "a/1~", Limit: 2}: {"a/2", "ab/1"},
		} {
			got, err := s.List(ctx, r)
			if err != nil || !slices.EqualFunc(got, want, func(o Object, name string) bool {
				return o.Name == name && o.Size == 2 && time.Since(o.Modified).Abs() < time.Hour
			}) {
				t.Errorf("%+v lists %v: %v", r, got, err)
			}
		}
		// A store inside this one cannot be told from a directory without listing it.
		if dirs, err := s.Dirs(ctx); err != nil || !slices.Equal(dirs, []string{"a", "ab"}) && !slices.Equal(dirs, []string{"a", "ab", "inner"}) {
			t.Errorf("the directories are %v: %v", dirs, err)
		}

		must(t, s.Delete(ctx, "a/1", "a/missing", "ab/1"))
		if got, err := s.List(ctx, Range{}); err != nil || len(got) != 2 {
			t.Errorf("%v are left: %v", got, err)
		}
		for _, name := range slices.Concat(names, names) {
			must(t, s.Delete(ctx, name))
			if _, err := get(ctx, s, name); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("read a deleted object: %v", err)
			}
		}
	})

	run("invalid names", func(t *testing.T) {
		for _, name := range []string{"", "/a", "../a", "a/..", "a/", "a/b/c", ".a", "a/.upload-1"} {
			if put(ctx, s, name, nil) == nil || s.Delete(ctx, name) == nil || s.DeleteUnfinished(ctx, name) == nil {
				t.Errorf("%q is accepted", name)
			}
		}
	})

	run("a failing body stores nothing", func(t *testing.T) {
		for _, size := range []int{5, minPartBytes, minPartBytes + 5} {
			body := io.MultiReader(bytes.NewReader(random(size, 0)), iotest.ErrReader(io.ErrUnexpectedEOF))
			if err := s.Create(ctx, "a/b", body, int64(size)); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("after %d bytes: %v", size, err)
			}
		}
	})

	run("a cancelled upload stores nothing", func(t *testing.T) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		body := io.MultiReader(bytes.NewReader(random(2*minPartBytes+5, 0)), readerFunc(func([]byte) (int, error) {
			cancel()
			return 0, io.EOF
		}))
		if err := s.Create(ctx, "a/b", body, 0); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})

	run("one of several writers wins", func(t *testing.T) {
		for _, size := range append(slices.Repeat([]int{100}, 20), minPartBytes+1, minPartBytes+1) {
			errs := make([]error, 4)
			var writers sync.WaitGroup
			for i := range errs {
				writers.Go(func() { errs[i] = put(ctx, s, "a/b", random(size, byte(i))) })
			}
			writers.Wait()

			winner := slices.Index(errs, nil)
			for i, err := range errs {
				if i != winner && !errors.Is(err, fs.ErrExist) {
					t.Fatalf("%d bytes: %v", size, errs)
				}
			}
			if got, err := get(ctx, s, "a/b"); err != nil || !bytes.Equal(got, random(size, byte(winner))) {
				t.Fatalf("the object is not the winner's: %v", err)
			}
			must(t, s.Delete(ctx, "a/b"))
		}
	})

	run("unfinished uploads are hidden, and deleted only in one directory", func(t *testing.T) {
		results := map[string]chan error{"a": make(chan error, 1), "ab": make(chan error, 1)}
		var writers []*io.PipeWriter
		for dir, result := range results {
			reader, writer := io.Pipe()
			writers = append(writers, writer)
			go func() { result <- s.Create(ctx, dir+"/x", reader, 0) }()
			writer.Write(random(minPartBytes+1, 0))
		}
		if objects, err := s.List(ctx, Range{}); len(objects) > 0 || err != nil || unfinished() != 2 {
			t.Errorf("%v and %d unfinished uploads: %v", objects, unfinished(), err)
		}
		time.Sleep(time.Second) // versitygw cannot abort an upload while it writes a part
		must(t, s.DeleteUnfinished(ctx, "a"))
		for _, writer := range writers {
			writer.Close()
		}
		if deleted, other := <-results["a"], <-results["ab"]; deleted == nil || other != nil {
			t.Errorf("the deleted upload: %v; the other: %v", deleted, other)
		}
		must(t, s.Delete(ctx, "ab/x"))
	})
}

func TestDir(t *testing.T) {
	dir := t.TempDir()
	testContract(t, Dir(dir), func() int {
		found, _ := fs.Glob(os.DirFS(dir), "*/"+tempPrefix+"*")
		return len(found)
	})
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v remains", left)
	}

	must(t, put(t.Context(), Dir(dir), "a/b", nil))
	for name, want := range map[string]fs.FileMode{"a": 0o700, "a/b": 0o600} {
		if info, err := os.Stat(dir + "/" + name); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
}

func TestMissingDirIsNotCreated(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()+"/unmounted"
	s := Dir(dir)
	_, readErr := get(ctx, s, "a/b")
	_, listErr := s.List(ctx, Range{Prefix: "a/"})
	for _, err := range []error{put(ctx, s, "a/b", nil), readErr, listErr, s.Delete(ctx, "a/b")} {
		if err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "mount or create it") {
			t.Errorf("got %v", err)
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the directory was created")
	}
}

func TestDirFollowsNoLinks(t *testing.T) {
	ctx, dir, outside := t.Context(), t.TempDir(), t.TempDir()
	s := Dir(dir)
	must(t, os.WriteFile(outside+"/file", []byte("private"), 0o600))
	must(t, os.WriteFile(outside+"/"+tempPrefix+"1", nil, 0o600))
	must(t, os.Mkdir(dir+"/a", 0o700))
	must(t, os.Symlink(outside, dir+"/link"))
	must(t, os.Symlink(outside+"/file", dir+"/a/link"))
	must(t, os.Symlink(outside+"/new", dir+"/a/dangling"))
	must(t, syscall.Mkfifo(dir+"/a/fifo", 0o600))

	for _, name := range []string{"link/file", "link/new", "a/link", "a/dangling", "a/fifo"} {
		if _, err := get(ctx, s, name); err == nil || put(ctx, s, name, nil) == nil {
			t.Errorf("%s was read or written", name)
		}
	}
	if objects, err := s.List(ctx, Range{}); len(objects) > 0 || err != nil {
		t.Errorf("listed %v: %v", objects, err)
	}
	_, _, _ = s.Delete(ctx, "link/file"), s.Delete(ctx, "a/link"), s.DeleteUnfinished(ctx, "link")
	if left, _ := os.ReadDir(outside); len(left) != 2 {
		t.Errorf("the other directory has %v", left)
	}
}

// hungStore blocks like a hung mount, whatever its context says. Only opening an object works.
type hungStore struct {
	Store
	end chan error
}

func (h hungStore) String() string                                         { return "/hung" }
func (h hungStore) Create(context.Context, string, io.Reader, int64) error { return <-h.end }
func (h hungStore) List(context.Context, Range) ([]Object, error)          { return nil, <-h.end }
func (h hungStore) Delete(context.Context, ...string) error                { return <-h.end }
func (h hungStore) Open(context.Context, string) (io.ReadCloser, error)    { return h, nil }
func (h hungStore) Read([]byte) (int, error)                               { return 0, <-h.end }
func (h hungStore) Close() error                                           { return <-h.end }

func TestHungStoreFails(t *testing.T) {
	for limit, want := range map[time.Duration]error{time.Second: context.DeadlineExceeded, time.Hour: stall.ErrStalled} {
		for name, operation := range map[string]func(context.Context, Store) error{
			"create": func(ctx context.Context, s Store) error { return put(ctx, s, "a", nil) },
			"read":   func(ctx context.Context, s Store) error { _, err := get(ctx, s, "a"); return err },
			"list":   func(ctx context.Context, s Store) error { _, err := s.List(ctx, Range{}); return err },
			"delete": func(ctx context.Context, s Store) error { return s.Delete(ctx, "a") },
		} {
			synctest.Test(t, func(t *testing.T) {
				hung := hungStore{end: make(chan error)}
				defer close(hung.end)
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()

				began := time.Now()
				err := operation(ctx, watched{hung, StallTimeout})
				if took := time.Since(began); !errors.Is(err, want) || took > min(limit, StallTimeout)+5*time.Second {
					t.Errorf("%s: %v after %s", name, err, took)
				}
			})
		}
	}
}

func TestPartSizeAndMemory(t *testing.T) {
	for hint, most := range map[int64]int64{-1: 30 << 20, 40 << 30: 30 << 20, 70 << 30: 32 << 20, 100e9: 44 << 20, 1e12: 410 << 20, 5e12: 2 << 30} {
		size := partSize(hint + hint/100) // as Save calls it
		if count := bufferCount(size); size < minPartBytes || size*maxParts < hint+hint/100 || count < 4 || size*int64(count) > most {
			t.Errorf("%d bytes get %d buffers of %d", hint, count, size)
		}
	}
}
