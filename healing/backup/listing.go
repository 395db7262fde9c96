package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"resilver/healing/backup/store"
)

// parallelReads is how many small objects are requested at once.
const parallelReads = 16

// contents maps the names of the objects in a directory to their descriptions.
type contents map[string]store.Object

func contentsOf(objects []store.Object) contents {
	c := contents{}
	for _, object := range objects {
		c[baseName(object)] = object
	}
	return c
}

func baseName(object store.Object) string { return object.Name[strings.Index(object.Name, "/")+1:] }

func (c contents) has(name string) bool {
	_, found := c[name]
	return found
}

// storeDirs are the directories of a store.
type storeDirs struct {
	backups   map[string]contents // all but the timelines
	timelines []string            // sorted; they are too large to list
}

// listDirs lists the store, except for the segments. That normally takes two requests, because all IDs begin with the
// same digit.
func (r *Repository) listDirs(ctx context.Context) (storeDirs, error) {
	names, err := r.store.Dirs(ctx)
	if err != nil {
		return storeDirs{}, err
	}
	r.memory.forgetUnused()

	dirs := storeDirs{backups: map[string]contents{}}
	var prefixes []string
	for _, name := range names {
		switch {
		case strings.HasPrefix(name, timelinePrefix):
			dirs.timelines = append(dirs.timelines, name)
		case name[0] >= '0' && name[0] <= '9':
			prefixes = append(prefixes, name[:1])
		default:
			prefixes = append(prefixes, name+"/")
		}
	}

	var denied error
	for _, prefix := range slices.Compact(prefixes) {
		objects, err := r.store.List(ctx, store.Range{Prefix: prefix})
		if errors.Is(err, fs.ErrPermission) { // another user's directory
			denied = err
		} else if err != nil {
			return storeDirs{}, err
		}
		for _, object := range objects {
			if dir, name, nested := strings.Cut(object.Name, "/"); nested {
				if dirs.backups[dir] == nil {
					dirs.backups[dir] = contents{}
				}
				dirs.backups[dir][name] = object
			}
		}
	}
	if len(dirs.backups) == 0 && denied != nil {
		return storeDirs{}, denied // the store must not look empty to a user who may not read it
	}
	return dirs, nil
}

// listDir returns the objects in a backup's directory.
func (r *Repository) listDir(ctx context.Context, dir string) (contents, error) {
	return r.listPrefix(ctx, dir, "")
}

// listPrefix returns the objects in dir whose names begin with prefix.
func (r *Repository) listPrefix(ctx context.Context, dir, prefix string) (contents, error) {
	objects, err := r.store.List(ctx, store.Range{Prefix: dir + "/" + prefix})
	return contentsOf(objects), err
}

// outcome is the result of a read.
type outcome[T any] struct {
	value T
	err   error
}

// readEach calls read for several keys at once, and returns the outcomes in the order of the keys.
func readEach[K, T any](keys []K, read func(K) (T, error)) []outcome[T] {
	outcomes := make([]outcome[T], len(keys))
	var group errgroup.Group
	group.SetLimit(parallelReads)
	for i, key := range keys {
		group.Go(func() error {
			outcomes[i].value, outcomes[i].err = read(key)
			return nil
		})
	}
	_ = group.Wait()
	return outcomes
}
