package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"resilver/config"
)

// mixedData returns bytes that are in turn slow and quick to compress, so that frames finish out of order.
func mixedData(size int) []byte {
	data := make([]byte, size)
	random := rand.NewChaCha8([32]byte{})
	for start := 0; start < size; start += 3 * frameBytes {
		_, _ = random.Read(data[start:min(start+frameBytes+100, size)])
	}
	return data
}

func TestStreamDecoderReadsFramesOfAnyThreadCount(t *testing.T) {
	for _, size := range []int{0, 1, frameBytes, frameBytes + 1, 12*frameBytes - 1} {
		for _, threads := range []int{1, 8} {
			data := mixedData(size)
			var packed bytes.Buffer
			w, err := newFrameWriter(&packed, threads)
			must(t, err)
			for part := range slices.Chunk(data, frameBytes*3/2+1) {
				_, err := w.Write(part)
				must(t, err)
			}
			must(t, w.Close())
			if packed.Len() == 0 {
				t.Error("an empty file is not valid zstd")
			}

			// These are the options with which release 0.6 reads.
			decoder, err := zstd.NewReader(io.MultiReader(&packed), zstd.WithDecoderConcurrency(4), zstd.WithDecoderLowmem(false), zstd.WithDecoderMaxWindow(32<<20))
			must(t, err)
			got, err := io.ReadAll(decoder)
			decoder.Close()
			if err != nil || !bytes.Equal(got, data) {
				t.Errorf("%d bytes on %d threads: read %d bytes: %v", size, threads, len(got), err)
			}
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestSlowStoreLimitsFramesInMemoryAndItsErrorEndsThem(t *testing.T) {
	const threads = 6
	full, writes := errors.New("the store is full"), 0
	w, err := newFrameWriter(writerFunc(func([]byte) (int, error) {
		writes++
		time.Sleep(100 * time.Millisecond)
		return 0, full
	}), threads)
	must(t, err)

	n, err := w.Write(make([]byte, 20*frameBytes))
	if closeErr := w.Close(); !errors.Is(err, full) || !errors.Is(closeErr, full) || writes != 1 || n != (threads+2)*frameBytes {
		t.Errorf("accepted %d frames and wrote %d: %v, then %v", n/frameBytes, writes, err, closeErr)
	}
}

// A stream that ends between two frames is valid zstd.
func TestArchiveWithoutItsLastFramesIsRefused(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	cfg, data := config.Backup{Store: t.TempDir(), CompressionThreads: 4}, newDatadir(t, 3*frameBytes)
	b := save(t, open(t, cfg), data, scheduled("a", 0))
	requireUnpacks(t, b, data)

	path := cfg.Store + "/a/" + archiveName
	archive, err := os.ReadFile(path)
	must(t, err)
	cuts := 0
	for {
		end := bytes.LastIndex(archive, []byte{0x28, 0xb5, 0x2f, 0xfd}) // begins each frame
		if end <= 0 {
			break
		}
		archive, cuts = archive[:end], cuts+1
		must(t, os.WriteFile(path, archive, 0o600))
		b.Archive.Bytes, b.Archive.SHA256 = int64(end), fmt.Sprintf("%x", sha256.Sum256(archive))
		requireRefused(t, b, ErrDamaged)
	}
	if cuts != 3 {
		t.Errorf("the archive had %d frames, want 4", cuts+1)
	}
}

// Release 0.6 wrote one frame with a larger window.
func TestArchiveOfOneFrameUnpacks(t *testing.T) {
	cfg, data := config.Backup{Store: t.TempDir()}, newDatadir(t, 5*frameBytes)
	b := save(t, open(t, cfg), data, scheduled("a", 0))
	edit(t, cfg.Store+"/a/"+archiveName, func(frames []byte) []byte {
		plain, err := zstd.DecodeTo(nil, frames)
		must(t, err)
		var packed bytes.Buffer
		w, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(2<<20), zstd.WithEncoderConcurrency(2))
		must(t, err)
		_, err = w.Write(plain)
		must(t, errors.Join(err, w.Close()))
		b.Archive.Bytes, b.Archive.SHA256 = int64(packed.Len()), fmt.Sprintf("%x", sha256.Sum256(packed.Bytes()))
		return packed.Bytes()
	})
	requireUnpacks(t, b, data)
}
