package store

import (
	"context"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// PageObjects is how many objects one request can list or delete.
const PageObjects = 1000

func (s *s3Store) List(ctx context.Context, r Range) (objects []Object, _ error) {
	opts := minio.ListObjectsOptions{Prefix: s.prefix + r.Prefix, MaxKeys: min(r.Limit, PageObjects), Recursive: true}
	if r.After != "" {
		opts.StartAfter = s.prefix + r.After
	}
	// listRest returns nil if it has made progress, so that each page has its own time for retries.
	complete := false
	listRest := func() error {
		start := opts.StartAfter
		for object := range s.client.ListObjectsIter(ctx, s.bucket, opts) {
			switch {
			case object.Err != nil && opts.StartAfter > start:
				return nil
			case object.Err != nil:
				return object.Err
			case object.Key <= start:
				continue
			}
			opts.StartAfter = object.Key
			if name := strings.TrimPrefix(object.Key, s.prefix); r.includes(name) {
				objects = append(objects, Object{Name: name, Size: object.Size, Modified: object.LastModified,
					IsCold: object.StorageClass == "GLACIER" || object.StorageClass == "DEEP_ARCHIVE"})
				if len(objects) == r.Limit {
					break
				}
			}
		}
		complete = true
		return ctx.Err() // the iterator ends silently when it is cancelled
	}
	for !complete {
		if err := s.retry(ctx, listRest); err != nil {
			return nil, s3Error(err)
		}
	}
	return objects, nil
}

func (s *s3Store) Dirs(ctx context.Context) (dirs []string, _ error) {
	err := s.retry(ctx, func() error {
		dirs = nil
		for object := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix}) {
			if object.Err != nil {
				return object.Err
			}
			if dir, isDir := strings.CutSuffix(strings.TrimPrefix(object.Key, s.prefix), "/"); isDir {
				dirs = append(dirs, dir)
			}
		}
		return ctx.Err()
	})
	return dirs, s3Error(err)
}

func (s *s3Store) Delete(ctx context.Context, names ...string) error {
	// Some providers cannot delete several objects at once, and a single request has the more precise error.
	if len(names) > 1 && s.deleteAtOnce(ctx, names) {
		return nil
	}
	for _, name := range names {
		err := s.retry(ctx, func() error { return s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}) })
		if err := ignoreMissing(s3Error(err)); err != nil {
			return err
		}
	}
	return nil
}

// deleteAtOnce reports whether the server has confirmed that all objects are gone.
func (s *s3Store) deleteAtOnce(ctx context.Context, names []string) bool {
	var objects []minio.ObjectInfo
	for _, name := range names {
		objects = append(objects, minio.ObjectInfo{Key: s.prefix + name})
	}
	results, err := s.client.RemoveObjectsWithIter(ctx, s.bucket, slices.Values(objects), minio.RemoveObjectsOptions{})
	if err != nil {
		return false
	}
	deleted := 0
	for result := range results {
		if result.Err == nil {
			deleted++
		}
	}
	return deleted == len(names)
}
