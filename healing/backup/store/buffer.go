package store

import (
	"fmt"
	"io"
	"io/fs"
	"sync"

	"golang.org/x/sys/unix"
)

// allocate returns a buffer outside Go's heap, where garbage would be allowed to grow to the size of all buffers. It takes
// up only the memory that is written to. Nothing may touch it after free.
func allocate(size int64) (buffer []byte, free func(), _ error) {
	buffer, err := unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, nil, fmt.Errorf("allocate %d MiB of memory for the transfer: %w", size>>20, err)
	}
	return buffer, func() { _ = unix.Munmap(buffer) }, nil
}

// loan gives a buffer to HTTP requests, which may go on reading their bodies after they have failed.
type loan struct {
	mu   sync.Mutex
	data []byte
}

func (l *loan) reader() io.Reader { return io.NewSectionReader(l, 0, int64(len(l.data))) }

func (l *loan) ReadAt(p []byte, offset int64) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.data == nil {
		return 0, fs.ErrClosed
	}
	return copy(p, l.data[offset:]), nil
}

// end makes further reads fail.
func (l *loan) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.data = nil
}
