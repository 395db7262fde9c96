package backup

import (
	"io"

	"github.com/klauspost/compress/zstd"
)

// frameBytes is how much is compressed into one zstd frame. It determines the memory of each thread, in both directions.
const frameBytes = 1 << 20

// frameWriter compresses a stream on several threads, as independent zstd frames. Every zstd decoder reads consecutive
// frames as one stream. Unlike a single frame, they can also be decompressed on several threads.
type frameWriter struct {
	out     io.Writer // gets the frames in order, one call at a time, from other goroutines
	encoder *zstd.Encoder
	// frames are reused in turn, which bounds the memory. There is one for each thread, one that is being filled, and one
	// that is being written.
	frames  []frame
	current int
	// previous yields the result of writing all frames before the current one.
	previous chan error
}

type frame struct {
	plain, compressed []byte
	written           chan error // yields once when the buffers are free again; nil before their first use
}

func newFrameWriter(out io.Writer, threads int) (*frameWriter, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(threads),
		zstd.WithWindowSize(frameBytes), zstd.WithLowerEncoderMem(true), zstd.WithZeroFrames(true))
	if err != nil {
		return nil, err
	}
	w := &frameWriter{out: out, encoder: encoder, frames: make([]frame, threads+2), previous: make(chan error, 1)}
	w.previous <- nil
	return w, nil
}

// Write reports an error of out a few frames late.
func (w *frameWriter) Write(p []byte) (n int, _ error) {
	for n < len(p) {
		f := &w.frames[w.current]
		if len(f.plain) == frameBytes {
			w.start(f)
			w.current = (w.current + 1) % len(w.frames)
			if err := w.frames[w.current].reuse(); err != nil {
				return n, err
			}
			continue
		}

		part := p[n:min(len(p), n+frameBytes-len(f.plain))]
		f.plain = append(f.plain, part...)
		n += len(part)
	}
	return n, nil
}

// start compresses f in the background, and writes it after its predecessors, unless one of them has failed.
func (w *frameWriter) start(f *frame) {
	previous, next := w.previous, make(chan error, 1)
	w.previous, f.written = next, make(chan error, 1)
	if f.compressed == nil {
		f.compressed = make([]byte, 0, w.encoder.MaxEncodedSize(len(f.plain)))
	}

	go func() {
		f.compressed = w.encoder.EncodeAll(f.plain, f.compressed[:0]) // waits for a free thread
		err := <-previous
		if err == nil {
			_, err = w.out.Write(f.compressed)
		}
		f.written <- err
		next <- err
	}()
}

// reuse waits until f has been written, and empties it.
func (f *frame) reuse() (err error) {
	if f.written == nil {
		f.plain = make([]byte, 0, frameBytes)
		return nil
	}
	err = <-f.written
	f.plain = f.plain[:0]
	return err
}

// Close writes the last frame, and waits for all of them. It must be called once, also after an error.
func (w *frameWriter) Close() error {
	w.start(&w.frames[w.current])
	return <-w.previous
}
