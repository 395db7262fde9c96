package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// s3Probe is one call of Probe.
type s3Probe struct {
	*s3Store
	name   string
	result ProbeResult
}

func (s *s3Store) Probe(ctx context.Context) (ProbeResult, error) {
	p := &s3Probe{s3Store: s, name: probeName()}
	if err := p.write(ctx); err != nil {
		return p.result, needs("s3:PutObject", "write", err)
	}

	err := needs("s3:ListBucket", "list", p.list(ctx))
	if err == nil {
		err = needs("s3:GetObject", "read", p.readRange(ctx))
	}
	if err == nil {
		err = p.abortUpload(ctx)
	}
	if deleteErr := needs("s3:DeleteObject", "delete", s.Delete(ctx, p.name)); err != nil || deleteErr != nil {
		return p.result, errors.Join(err, deleteErr)
	}
	return p.result, p.readMissing(ctx)
}

// needs names the operation in its error, and the permission if the server has accepted the credentials and still refuses.
func needs(permission, verb string, err error) error {
	switch response, _ := errors.AsType[minio.ErrorResponse](err); {
	case err == nil:
		return nil
	case response.Code == minio.AccessDenied:
		return fmt.Errorf("%w %s: %w", ErrPermissionMissing, permission, response)
	}
	return fmt.Errorf("%s an object: %w", verb, err)
}

// write creates the object twice. Some providers refuse the condition, and others ignore it.
func (p *s3Probe) write(ctx context.Context) error {
	first, second := p.newUpload(p.name), p.newUpload(p.name)
	if err := first.put(ctx, []byte(probeText)); err != nil {
		return err
	}
	if !first.expires.IsZero() {
		p.result.Lifetime = time.Until(first.expires).Truncate(24 * time.Hour) // rounded up to midnight by the server
	}

	err := second.put(ctx, []byte(probeText))
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return errors.Join(err, p.Delete(ctx, p.name))
	}
	p.result.Written, p.result.Overwrites = true, err == nil
	return nil
}

func (p *s3Probe) list(ctx context.Context) error {
	objects, err := p.List(ctx, Range{Prefix: p.name})
	if err == nil && !slices.ContainsFunc(objects, func(o Object) bool { return o.Name == p.name && o.Size == int64(len(probeText)) }) {
		return errors.New("a listing lacks what was just written, but resilver needs a store with strong consistency")
	}
	return err
}

// readRange reads a part of the object, as a download of several parts does.
func (p *s3Probe) readRange(ctx context.Context) error {
	const first, last = 3, 9
	var data []byte
	err := p.retry(ctx, func() error {
		var opts minio.GetObjectOptions
		_ = opts.SetRange(first, last)
		body, _, _, err := p.client.GetObject(ctx, p.bucket, p.prefix+p.name, opts)
		if err != nil {
			return err
		}
		defer body.Close()
		data, err = io.ReadAll(io.LimitReader(body, int64(len(probeText))))
		return err
	})
	if err == nil && string(data) != probeText[first:last+1] {
		return errors.New("the server does not send the requested range")
	}
	return s3Error(err)
}

// abortUpload begins a multipart upload, and then cleans up as after a killed one. Backups work without the clean-up.
func (p *s3Probe) abortUpload(ctx context.Context) error {
	key, id := p.prefix+p.name, ""
	err := p.retry(ctx, func() (err error) {
		id, err = p.client.NewMultipartUpload(ctx, p.bucket, key, minio.PutObjectOptions{})
		return err
	})
	if err != nil {
		return needs("s3:PutObject", "begin a multipart upload of", s3Error(err))
	}

	partErr := p.retry(ctx, func() error {
		_, err := p.client.PutObjectPart(ctx, p.bucket, key, id, 1, strings.NewReader(probeText), int64(len(probeText)),
			minio.PutObjectPartOptions{Md5Base64: contentMD5([]byte(probeText)), DisableContentSha256: true})
		return err
	})
	_, listErr := p.listUploads(ctx, key)
	p.result.NoCleanup = errors.Join(
		needs("s3:ListBucketMultipartUploads", "list the unfinished uploads of", listErr),
		needs("s3:AbortMultipartUpload", "abort the upload of", p.abort(ctx, key, id)))
	return needs("s3:PutObject", "send a part of", s3Error(partErr))
}

// readMissing checks that a deleted object can be told from a forbidden one. The archive finds its end that way.
func (p *s3Probe) readMissing(ctx context.Context) error {
	switch err := p.readRange(ctx); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil:
		return errors.New("a deleted object can still be read, but resilver needs a store with strong consistency")
	default:
		return needs("s3:ListBucket on the bucket without a condition, so a missing object looks forbidden", "read", err)
	}
}
