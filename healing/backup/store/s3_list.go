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
	for object := range s.client.ListObjectsIter(ctx, s.bucket, opts) {
		if object.Err != nil {
			return nil, s3Error(object.Err)
		}
		if name := strings.TrimPrefix(object.Key, s.prefix); r.includes(name) {
			objects = append(objects, Object{Name: name, Size: object.Size, Modified: object.LastModified,
				IsCold: object.StorageClass == "GLACIER" || object.StorageClass == "DEEP_ARCHIVE"})
			if len(objects) == r.Limit {
				break
			}
		}
	}
	return objects, ctx.Err() // the iterator ends silently when it is cancelled
}

func (s *s3Store) Dirs(ctx context.Context) (dirs []string, _ error) {
	for object := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix}) {
		if object.Err != nil {
			return nil, s3Error(object.Err)
		}
		if dir, isDir := strings.CutSuffix(strings.TrimPrefix(object.Key, s.prefix), "/"); isDir {
			dirs = append(dirs, dir)
		}
	}
	return dirs, ctx.Err()
}

func (s *s3Store) Delete(ctx context.Context, names ...string) error {
	// Some providers cannot delete several objects at once, and a single request has the more precise error.
	if len(names) > 1 && s.deleteAtOnce(ctx, names) {
		return nil
	}
	for _, name := range names {
		if err := ignoreMissing(s3Error(s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}))); err != nil {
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
