package store

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"resilver/watchdog/sys/stall"
)

const (
	maxParts     = 10000   // S3's limit
	minPartBytes = 5 << 20 // likewise
	// An upload holds as many parts as fit into bufferBytes, but at least minBuffers. All of them may be in flight.
	bufferBytes  = 32 << 20
	minBuffers   = 4
	abortTimeout = 30 * time.Second
	// partGrace is how long a part that is being sent may continue after its upload has failed. A part that the server
	// is still storing can survive the abort of the upload, and would then take up space.
	partGrace = time.Second
	// writerKey is the metadata in which each call of Create leaves a random token.
	writerKey = "Resilver-Writer"
)

// partSize returns the smallest part size that fits an object of sizeHint bytes, with 5% to spare. Parts cannot start
// small and grow, because Cloudflare R2 requires one size.
func partSize(sizeHint int64) int64 {
	const mib = 1 << 20
	return max(minPartBytes, (sizeHint/(maxParts*95/100)/mib+1)*mib)
}

// bufferCount returns how many parts of this size an upload holds in memory.
func bufferCount(partSize int64) int { return int(max(minBuffers, bufferBytes/partSize)) }

// upload is one call of Create.
type upload struct {
	*s3Store
	key     string
	writer  string
	id      string    // of the multipart upload
	expires time.Time // when a lifecycle rule will delete what put has stored, if the server says so
}

func (s *s3Store) newUpload(name string) *upload {
	return &upload{s3Store: s, key: s.prefix + name, writer: rand.Text()}
}

// Create sends the parts itself. The client's PutObject would not abort the upload after a cancellation, and takes
// io.ErrUnexpectedEOF for the end of the data.
func (s *s3Store) Create(ctx context.Context, name string, body io.Reader, sizeHint int64) error {
	u, size := s.newUpload(name), partSize(sizeHint)
	buffers, free, err := allocate(size * int64(bufferCount(size)))
	if err != nil {
		return err
	}
	defer free()

	first, err := readPart(body, buffers[:size])
	if err != nil {
		return err
	}
	if int64(len(first)) < size {
		return u.put(ctx, first)
	}

	err = s.retry(ctx, func() (err error) {
		u.id, err = s.client.NewMultipartUpload(ctx, s.bucket, u.key, u.signed())
		return err
	})
	if err != nil {
		return s3Error(err)
	}
	parts, err := u.sendParts(ctx, first, buffers[size:], body)
	if err == nil {
		err = u.commit(ctx, minio.PutObjectOptions{}, func(opts minio.PutObjectOptions) error {
			_, err := s.client.CompleteMultipartUpload(ctx, s.bucket, u.key, u.id, parts, opts)
			return err
		})
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), abortTimeout)
		defer cancel()
		_ = s.abort(ctx, u.key, u.id) // if this fails, DeleteUnfinished is left
	}
	return err
}

// signed returns the options that mark an object as this upload's.
func (u *upload) signed() minio.PutObjectOptions {
	return minio.PutObjectOptions{UserMetadata: map[string]string{writerKey: u.writer}, DisableContentSha256: true}
}

// put stores an object with one request.
func (u *upload) put(ctx context.Context, data []byte) error {
	lent, sum := &loan{data: data}, contentMD5(data)
	defer lent.end()
	return u.commit(ctx, u.signed(), func(opts minio.PutObjectOptions) error {
		info, err := u.client.PutObject(ctx, u.bucket, u.key, lent.reader(), int64(len(data)), sum, "", opts)
		u.expires = info.Expiration
		return err
	})
}

// commit makes the request that creates the object, unless the name is taken and the server can tell.
func (u *upload) commit(ctx context.Context, opts minio.PutObjectOptions, request func(minio.PutObjectOptions) error) error {
	ifAbsent := opts
	ifAbsent.SetMatchETagExcept("*")
	attempts := 0
	err := u.retry(ctx, func() error {
		attempts++
		// The refusal is not remembered, so that a single one cannot cost later writes their condition.
		if err := request(ifAbsent); !isNotImplemented(err) {
			return err
		}
		return request(opts)
	})

	// An earlier attempt may have succeeded without an answer. The name is then taken, and the multipart upload is gone.
	if err != nil && attempts > 1 && !canPass(err) {
		var found minio.ObjectInfo
		statErr := u.retry(ctx, func() (err error) {
			found, err = u.client.StatObject(ctx, u.bucket, u.key, minio.StatObjectOptions{})
			return err
		})
		switch {
		case statErr == nil && found.UserMetadata[writerKey] == u.writer:
			return nil
		case statErr == nil:
			return fs.ErrExist
		case minio.ToErrorResponse(statErr).Code != minio.NoSuchKey:
			return fmt.Errorf("check whether an interrupted request has stored the object: %w", s3Error(statErr))
		}
	}
	if minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed {
		return fs.ErrExist
	}
	return s3Error(err)
}

// sendParts sends first, which is a full part, and then the rest of body. spare is the memory for further parts.
func (u *upload) sendParts(ctx context.Context, first, spare []byte, body io.Reader) ([]minio.CompletePart, error) {
	size := len(first)
	sent := make(chan []byte, 1+len(spare)/size)
	parts := make([]minio.CompletePart, maxParts)
	count, complete := 0, false
	group, ctx := errgroup.WithContext(ctx)

	// Memory that is never written to costs nothing, so a buffer that has been used is preferred.
	nextBuffer := func() (buffer []byte) {
		if len(sent) == 0 && len(spare) > 0 {
			buffer, spare = spare[:size], spare[size:]
			return buffer
		}
		select {
		case buffer = <-sent:
		case <-ctx.Done():
		}
		return buffer
	}

	group.Go(func() (err error) {
		for data := first; len(data) > 0; {
			if err := ctx.Err(); err != nil {
				return err
			}
			if count++; count > maxParts {
				return fmt.Errorf("the data exceeds %d parts of %d bytes", maxParts, size)
			}
			number, part := count, data
			group.Go(func() (err error) {
				if parts[number-1], err = u.sendPart(ctx, number, part); err == nil {
					sent <- part
				}
				return err
			})
			if len(part) < size {
				break
			}

			if data = nextBuffer(); data == nil {
				return nil // the part that is being repeated has the more telling error
			}
			if data, err = readPart(body, data); err != nil {
				return err
			}
		}
		complete = true
		return nil
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	if !complete {
		return nil, context.Cause(ctx)
	}
	return parts[:count], nil
}

func (u *upload) sendPart(ctx context.Context, number int, data []byte) (minio.CompletePart, error) {
	requestCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(partGrace, cancel) })()

	// The caller sees no progress in its data while all buffers are in flight.
	requestCtx = stall.OnAdvance(requestCtx, func() { stall.Report(ctx, stall.Status{Advanced: true}) })

	lent, opts := &loan{data: data}, minio.PutObjectPartOptions{Md5Base64: contentMD5(data), DisableContentSha256: true}
	defer lent.end()
	var part minio.ObjectPart
	err := u.retry(ctx, func() (err error) {
		part, err = u.client.PutObjectPart(requestCtx, u.bucket, u.key, u.id, number, lent.reader(), int64(len(data)), opts)
		return err
	})
	return minio.CompletePart{PartNumber: number, ETag: part.ETag}, s3Error(err)
}

// abort ends a multipart upload. A missing one is no error.
func (s *s3Store) abort(ctx context.Context, key, id string) error {
	err := s.retry(ctx, func() error { return s.client.AbortMultipartUpload(ctx, s.bucket, key, id) })
	if minio.ToErrorResponse(err).Code == minio.NoSuchUpload {
		return nil
	}
	return s3Error(err)
}

// readPart fills buffer, or a part of it if body ends.
func readPart(body io.Reader, buffer []byte) ([]byte, error) {
	for filled := 0; filled < len(buffer); {
		n, err := body.Read(buffer[filled:])
		if filled += n; err == io.EOF {
			return buffer[:filled], nil
		}
		if err != nil {
			return nil, err
		}
	}
	return buffer, nil
}

// contentMD5 returns the checksum with which every S3 server detects damage in transit. Buckets with Object Lock
// require it.
func contentMD5(data []byte) string {
	sum := md5.Sum(data)
	return base64.StdEncoding.EncodeToString(sum[:])
}
