package store

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// A download of any size needs downloadStreams * rangeBytes of memory.
const (
	downloadStreams = 8
	rangeBytes      = 4 << 20
	// peekBytes can be read without starting the other streams, because some callers need only the beginning.
	peekBytes = 512 << 10
)

func (s *s3Store) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	first := &objectRange{store: s, key: s.prefix + name, end: rangeBytes}
	if err := s.retry(ctx, func() error { return first.open(ctx) }); err != nil {
		return nil, s3Error(err)
	}
	return &download{ctx: ctx, first: first}, nil
}

// download reads an object in order. The first range comes straight from its connection. The streams take turns with
// the others, and each fetches one ahead.
type download struct {
	ctx     context.Context
	first   *objectRange
	streams []*io.PipeReader
	offset  int64
}

func (d *download) Read(p []byte) (n int, err error) {
	if d.streams == nil && d.offset >= peekBytes {
		d.startStreams()
	}
	switch {
	case d.offset == d.first.size:
		return 0, io.EOF
	case d.offset < d.first.end:
		n, err = d.first.read(d.ctx, p)
	default:
		n, err = d.streams[(d.offset-d.first.end)/rangeBytes%downloadStreams].Read(p)
	}
	d.offset += int64(n)
	return n, err
}

// Close does nothing, because it may run during a Read. The end of the context releases connections and memory.
func (d *download) Close() error { return nil }

func (d *download) startStreams() {
	for start := d.first.end; start < d.first.size && len(d.streams) < downloadStreams; start += rangeBytes {
		reader, writer := io.Pipe()
		d.streams = append(d.streams, reader)
		next := *d.first
		next.offset, next.body = start, nil
		go func() { writer.CloseWithError(next.stream(d.ctx, writer)) }()
	}
}

// objectRange reads a range of one version of an object, and asks for the rest of it if the connection breaks.
type objectRange struct {
	store       *s3Store
	key, etag   string
	size        int64 // of the object
	offset, end int64
	body        io.ReadCloser // nil: not requested
}

// stream writes one in downloadStreams ranges to w, beginning at r.offset.
func (r *objectRange) stream(ctx context.Context, w *io.PipeWriter) error {
	buffer, free, err := allocate(rangeBytes)
	if err != nil {
		return err
	}
	defer free()

	for ; r.offset < r.size; r.offset += (downloadStreams - 1) * rangeBytes {
		r.end = min(r.offset+rangeBytes, r.size)
		data := buffer[:r.end-r.offset]
		if _, err := io.ReadFull(readerFunc(func(p []byte) (int, error) { return r.read(ctx, p) }), data); err != nil {
			return err
		}

		// Only during the write, because an error of the server says more than that of ctx.
		stop := context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })
		_, err := w.Write(data)
		if stop(); err != nil {
			return err
		}
	}
	return nil
}

// read reads at least one byte of the range, which must not be at its end.
func (r *objectRange) read(ctx context.Context, p []byte) (n int, err error) {
	err = r.store.retry(ctx, func() (err error) {
		if r.body == nil {
			if err := r.resume(ctx); err != nil {
				return err
			}
		}
		n, err = r.body.Read(p[:min(int64(len(p)), r.end-r.offset)])
		if r.offset += int64(n); err != nil || r.offset == r.end {
			_ = r.body.Close()
			r.body = nil
		}
		if n > 0 {
			return nil
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("download at byte %d: %w", r.offset, s3Error(err))
	}
	return n, nil
}

// open requests the first range, and learns the object's size and version from the answer.
func (r *objectRange) open(ctx context.Context) error {
	body, info, header, err := r.request(ctx)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // the object is empty
		r.size, r.end = 0, 0
		return nil
	}
	if err != nil {
		return err
	}

	size, end := info.Size, info.Size // a server may ignore the range, and send everything
	if sent := header.Get("Content-Range"); sent != "" && size != 0 {
		_, err = fmt.Sscanf(sent, "bytes 0-%d/%d", &end, &size)
		end++
	}
	if err != nil || size < 0 || end > size || end < min(size, rangeBytes) {
		_ = body.Close()
		return errWrongRange
	}
	r.etag, r.size, r.end, r.body = info.ETag, size, end, body
	if size == 0 {
		return body.Close()
	}
	return nil
}

const errWrongRange = permanentError("the server did not send the requested range")

// resume requests what is left of the range.
func (r *objectRange) resume(ctx context.Context) error {
	body, info, header, err := r.request(ctx)
	if err != nil {
		return err
	}
	if info.ETag != r.etag || !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-%d/", r.offset, r.end-1)) {
		_ = body.Close()
		return errWrongRange
	}
	r.body = body
	return nil
}

func (r *objectRange) request(ctx context.Context) (io.ReadCloser, minio.ObjectInfo, http.Header, error) {
	var opts minio.GetObjectOptions
	if r.etag != "" {
		_ = opts.SetMatchETag(r.etag) // fails only for an empty one
	}
	opts.Set("Range", fmt.Sprintf("bytes=%d-%d", r.offset, r.end-1))
	return r.store.client.GetObject(ctx, r.store.bucket, r.key, opts)
}
