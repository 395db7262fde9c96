// Package store keeps named objects in a directory or in an S3 bucket. An object appears completely or not at all, and
// is not overwritten, except on a server without conditional writes. The package does not know what the objects contain.
//
// Where to start:
//   - store.go: the interface
//   - dir.go, s3.go: the two backends
//   - s3_retry.go: which errors are retried, and for how long
//   - probe.go, s3_probe.go: what a store must be able to do
//   - watched.go: the stall detection around both
package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"resilver/config"
)

// Store holds objects. A name has the form FILE or DIR/FILE, and neither part begins with a dot. Every method returns
// soon after its context has ended, even if the store hangs.
type Store interface {
	// Create stores body under name, all or nothing. The error is fs.ErrExist if the name is taken, unless
	// [ProbeResult.Overwrites]. sizeHint is about the most that body can yield.
	Create(ctx context.Context, name string, body io.Reader, sizeHint int64) error
	// Open reads an object until ctx ends. The error is fs.ErrNotExist only if the store exists and lacks the object, and
	// fs.ErrPermission if the store refuses to deliver it.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns the complete objects in a range, sorted by name.
	List(ctx context.Context, r Range) ([]Object, error)
	// Dirs returns the directories, sorted by name. Its cost does not depend on what they contain.
	Dirs(ctx context.Context) ([]string, error)
	// Delete removes objects, in any order. A missing one is no error.
	Delete(ctx context.Context, names ...string) error
	// DeleteUnfinished removes what killed calls of Create have left in the directory dir. Calls that are still writing
	// there fail. Some servers find only the files that the caller names.
	DeleteUnfinished(ctx context.Context, dir string, files ...string) error
	// Probe tries each operation and guarantee that backups need on a small object, and deletes that again.
	Probe(ctx context.Context) (ProbeResult, error)
	// String returns the store's path or s3:// URL.
	String() string
}

// Object describes a stored object.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
	IsCold   bool // it is in a storage class such as Glacier, which an operator must restore it from before it can be read
}

// Range selects objects by name. The zero Range selects all.
type Range struct {
	Prefix string
	After  string // only later names
	Limit  int    // only the first objects; 0: all
}

func (r Range) includes(name string) bool {
	return name > r.After && strings.HasPrefix(name, r.Prefix) && isValidName(name)
}

// StallTimeout is how long an operation may make no progress before it fails.
const StallTimeout = 5 * time.Minute

// ErrNotConfigured means that backup.store is empty.
var ErrNotConfigured = errors.New("no backup store is configured: set backup.store to a directory or to s3://BUCKET/PREFIX")

// Open returns the store that cfg names, without accessing it.
func Open(cfg config.Backup) (Store, error) {
	if cfg.Store == "" {
		return nil, ErrNotConfigured
	}
	bucket, prefix, isS3 := cfg.Bucket()
	if !isS3 {
		return Dir(cfg.Store), nil
	}

	s, err := newS3(bucket, prefix, cfg.S3)
	if err != nil {
		return nil, fmt.Errorf("backup store %s: %w", cfg.Store, err)
	}
	return watched{s, StallTimeout}, nil
}

// Dir returns the store in the directory at path, without accessing it. The directory is never created, because a
// missing one usually means that its file system is not mounted.
func Dir(path string) Store { return watched{dirStore(filepath.Clean(path)), StallTimeout} }

// isValidName reports whether name has the form FILE or DIR/FILE.
func isValidName(name string) bool {
	dir, file, nested := strings.Cut(name, "/")
	return isValidPart(dir) && (!nested || isValidPart(file))
}

func isValidPart(part string) bool {
	return part != "" && part[0] != '.' && !strings.ContainsAny(part, "/\x00")
}
