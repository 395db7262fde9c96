package privatefile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, dir string) (*File, error) {
	t.Helper()
	opened, err := os.Open(dir)
	must(t, err)
	defer opened.Close()
	return Open(func() (*os.File, error) { return CreateAt(opened, "file") })
}

func TestFileIsNotInTheTableOfTheProcess(t *testing.T) {
	dir := t.TempDir()
	file, err := create(t, dir)
	must(t, err)
	_, err = file.Write([]byte("rows"))
	must(t, err)

	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if target, _ := os.Readlink(link); target == dir+"/file" {
			t.Errorf("a child would inherit %s", link)
		}
	}

	must(t, file.Close())
	if data, err := os.ReadFile(dir + "/file"); string(data) != "rows" {
		t.Errorf("the file has %q: %v", data, err)
	}
	if err := file.Close(); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("the second Close: %v", err)
	}
	if _, err := create(t, dir); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the name is taken: %v", err)
	}
}

func TestThreadKeepsNoOtherFileOpen(t *testing.T) {
	reader, writer, err := os.Pipe()
	must(t, err)
	defer reader.Close()
	file, err := create(t, t.TempDir())
	must(t, err)
	defer file.Close()

	must(t, writer.Close())
	must(t, reader.SetReadDeadline(time.Now().Add(10*time.Second)))
	if _, err := reader.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the pipe is still open: %v", err)
	}
}

// The runtime crashes if a thread that sets a timer or starts a collection cannot reach the poller.
func TestRuntimeWorksOnTheThread(t *testing.T) {
	file, err := create(t, t.TempDir())
	must(t, err)
	defer file.Close()

	must(t, file.Do(func(*os.File) error {
		for range 20 {
			runtime.GC()
			time.Sleep(time.Millisecond)
		}
		return nil
	}))
}
