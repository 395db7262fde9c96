//go:build proof

package store

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"resilver/healing/backup/store/storetest"
)

func residentBytes(t *testing.T) int64 {
	self, err := procfs.Self()
	must(t, err)
	stat, err := self.Stat()
	must(t, err)
	return int64(stat.ResidentMemory())
}

// The parts have their real size. The proxy accepts the first ones without storing them, and then holds the others.
func TestS3UploadOfFiveTerabytesStaysWithinItsMemory(t *testing.T) {
	const hint, limit, accepted = 5e12 * 1.01, 2 << 30, 2
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	var parts atomic.Int32
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op != "UploadPart" {
			r.Forward(w)
			return
		}
		if r.ContentLength < 500<<20 {
			t.Errorf("a part has %d bytes", r.ContentLength)
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if parts.Add(1) > accepted {
			<-r.Context().Done()
		}
	})

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var read atomic.Int64
	endless := readerFunc(func(p []byte) (int, error) {
		p = p[:min(len(p), chunkBytes)]
		clear(p)
		read.Add(int64(len(p)))
		return len(p), nil
	})
	s, before, result := open(t, proxy.Config("")), residentBytes(t), make(chan error)
	go func() { result <- s.Create(ctx, "a/b", endless, hint) }()
	for parts.Load() < accepted+minBuffers && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}

	used := residentBytes(t) - before
	t.Logf("%d parts in flight need %d MiB", parts.Load()-accepted, used>>20)
	if cancel(); used > limit+32<<20 || parts.Load() != accepted+minBuffers || read.Load() != (accepted+minBuffers)*partSize(hint) {
		t.Errorf("%d bytes were read for %d parts", read.Load(), parts.Load())
	}
	if err, left := <-result, residentBytes(t)-before; !errors.Is(err, context.Canceled) || left > 64<<20 {
		t.Errorf("%d MiB are left after %v", left>>20, err)
	}
}
