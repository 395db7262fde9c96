package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"runtime"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

const (
	maxParts     = 10000 // S3's limit
	minPartBytes = 8 << 20
	// bufferBytes is the memory for parts. If only one fits, reading and sending no longer overlap.
	bufferBytes  = 32 << 20
	abortTimeout = 30 * time.Second
	// partGrace is how long a part that is being sent may continue after its upload has failed. A part that the server
	// is still storing can survive the abort of the upload, and would then take up space.
	partGrace = time.Second
)

// partSize returns the smallest part size that fits an object of sizeHint bytes, with 5% to spare.
func partSize(sizeHint int64) int64 {
	const mib = 1 << 20
	return max(minPartBytes, (sizeHint/(maxParts*95/100)/mib+1)*mib)
}

// Create sends the parts itself. The client's PutObject would not abort the upload after a cancellation, and takes
// io.ErrUnexpectedEOF for the end of the data.
func (s *s3Store) Create(ctx context.Context, name string, body io.Reader, sizeHint int64) error {
	key, size := s.prefix+name, partSize(sizeHint)
	ifAbsent := minio.PutObjectOptions{DisableContentSha256: true}
	ifAbsent.SetMatchETagExcept("*")

	first, err := readPart(body, make([]byte, 0, min(size, max(sizeHint, 0)+1)), size)
	if err != nil {
		return err
	}
	if int64(len(first)) < size {
		_, err := s.client.PutObject(ctx, s.bucket, key, bytes.NewReader(first), int64(len(first)), contentMD5(first), "", ifAbsent)
		return createError(err)
	}

	upload, err := s.client.NewMultipartUpload(ctx, s.bucket, key, minio.PutObjectOptions{})
	if err != nil {
		return s3Error(err)
	}
	parts, err := s.sendParts(ctx, key, upload, first, body)
	if err == nil {
		_, err = s.client.CompleteMultipartUpload(ctx, s.bucket, key, upload, parts, ifAbsent)
		err = createError(err)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = s.client.AbortMultipartUpload(ctx, s.bucket, key, upload) // if this fails, DeleteUnfinished is left
	}
	return err
}

// sendParts sends first, which is a full part, and then the rest of body. It reads a part while the previous one is being sent.
func (s *s3Store) sendParts(ctx context.Context, key, upload string, first []byte, body io.Reader) ([]minio.CompletePart, error) {
	size := int64(len(first))
	free := make(chan []byte, min(max(1, bufferBytes/size), 2))
	for range cap(free) - 1 {
		free <- nil
	}

	parts := make([]minio.CompletePart, maxParts)
	count := 0
	group, ctx := errgroup.WithContext(ctx)
	partCtx, cancelParts := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelParts()
	context.AfterFunc(ctx, func() { time.AfterFunc(partGrace, cancelParts) })

	group.Go(func() (err error) {
		for data := first; len(data) > 0; {
			if err := ctx.Err(); err != nil {
				return err
			}
			if count++; count > maxParts {
				return fmt.Errorf("the data exceeds %d parts of %d bytes", maxParts, size)
			}
			number, part := count, data
			group.Go(func() error {
				sent, err := s.client.PutObjectPart(partCtx, s.bucket, key, upload, number, bytes.NewReader(part), int64(len(part)),
					minio.PutObjectPartOptions{Md5Base64: contentMD5(part), DisableContentSha256: true})
				if err != nil {
					return s3Error(err)
				}
				parts[number-1] = minio.CompletePart{PartNumber: number, ETag: sent.ETag}
				free <- part
				return nil
			})
			if int64(len(part)) < size {
				break
			}

			select {
			case data = <-free:
			case <-ctx.Done():
				return ctx.Err()
			}
			// Otherwise garbage may grow to the size of the buffers, which doubles the memory. The rest of the heap is small.
			runtime.GC()
			if data, err = readPart(body, data, size); err != nil {
				return err
			}
		}
		return nil
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return parts[:count], nil
}

// readPart reads size bytes into buffer, or fewer if body ends. It replaces a buffer that turns out too small.
func readPart(body io.Reader, buffer []byte, size int64) ([]byte, error) {
	for buffer = buffer[:0]; int64(len(buffer)) < size; {
		if len(buffer) == cap(buffer) {
			buffer = append(make([]byte, 0, size), buffer...)
		}
		n, err := body.Read(buffer[len(buffer):cap(buffer)])
		buffer = buffer[:len(buffer)+n]
		if err == io.EOF {
			break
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

// createError translates the error of a request that has the condition If-None-Match.
func createError(err error) error {
	if response := minio.ToErrorResponse(err); response.StatusCode == http.StatusPreconditionFailed || response.Code == "ConditionalRequestConflict" {
		return fs.ErrExist
	}
	return s3Error(err)
}
