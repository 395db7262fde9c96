package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/minio/minio-go/v7"
)

// maxResumes is how often a download is resumed without receiving a byte. The client also retries each request.
const maxResumes = 5

func (s *s3Store) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	body, info, _, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, s3Error(err)
	}
	return &download{ctx: ctx, store: s, key: s.prefix + name, etag: info.ETag, size: info.Size, body: body}, nil
}

// download reads an object, and asks for the rest of it if the connection breaks.
type download struct {
	ctx          context.Context
	store        *s3Store
	key, etag    string
	size, offset int64
	body         io.ReadCloser
}

func (d *download) Read(p []byte) (int, error) {
	for resumes := 0; ; resumes++ {
		n, err := d.body.Read(p)
		d.offset += int64(n)
		switch {
		case n > 0 || err == nil:
			return n, nil // the body repeats its error at the next call
		case d.offset == d.size, d.size < 0 && err == io.EOF:
			return 0, io.EOF
		case resumes == maxResumes:
			return 0, s3Error(err)
		}
		if err := d.resume(); err != nil {
			return 0, fmt.Errorf("resume the download at byte %d: %w", d.offset, err)
		}
	}
}

// resume requests the rest of the same version of the object.
func (d *download) resume() error {
	_ = d.body.Close()

	var opts minio.GetObjectOptions
	if d.etag != "" {
		_ = opts.SetMatchETag(d.etag) // fails only for an empty one
	}
	opts.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	body, info, _, err := d.store.client.GetObject(d.ctx, d.store.bucket, d.key, opts)
	if err != nil {
		return s3Error(err)
	}
	d.body = body
	if info.Size != d.size-d.offset {
		return errors.New("the server did not send the requested range")
	}
	return nil
}

// Close does nothing, because it may run during a Read. The end of the context releases the connection.
func (d *download) Close() error { return nil }
