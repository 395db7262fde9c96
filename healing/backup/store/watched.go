package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"resilver/watchdog/sys/stall"
)

// chunkBytes is the size of reads and writes.
const chunkBytes = 1 << 20

// watched adds to a backend what both need: it checks names, names the object in errors, and ends operations that
// stall or hang.
type watched struct {
	Store
	timeout time.Duration
}

// call runs an operation on the object name. verb describes it in errors.
func call[T any](ctx context.Context, w watched, verb, name string, work func(context.Context, func()) (T, error)) (T, error) {
	if !isValidName(name) {
		var zero T
		return zero, fmt.Errorf("%q is not a valid name in a backup store", name)
	}
	return stall.Call(ctx, fmt.Sprintf("%s %s/%s", verb, w, name), w.timeout, work)
}

func (w watched) Create(ctx context.Context, name string, body io.Reader, sizeHint int64) error {
	_, err := call(ctx, w, "write", name, func(ctx context.Context, advance func()) (any, error) {
		return nil, w.Store.Create(ctx, name, readerFunc(func(p []byte) (int, error) {
			if ctx.Err() != nil {
				return 0, context.Cause(ctx)
			}
			n, err := body.Read(p)
			if n > 0 {
				advance()
			}
			if err != nil && err != io.EOF { //nolint:errorlint // a wrapped io.EOF is a failure, not the end
				// Unwrapped, io.ErrUnexpectedEOF would look like a short last part, and a truncated object would be stored.
				err = fmt.Errorf("read the data to store: %w", err)
			}
			return n, err
		}), sizeHint)
	})
	return err
}

func (w watched) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	// The object outlives each single call, but a call that stalls ends it.
	objectCtx, cancel := context.WithCancel(ctx)
	// A read may wait for a buffer that is slowly being filled.
	var advanceRead atomic.Pointer[func()]
	objectCtx = stall.OnAdvance(objectCtx, func() {
		if advance := advanceRead.Load(); advance != nil {
			(*advance)()
		}
	})
	object, err := call(ctx, w, "read", name, func(ctx context.Context, _ func()) (io.ReadCloser, error) {
		defer context.AfterFunc(ctx, cancel)()
		object, err := w.Store.Open(objectCtx, name)
		if err == nil { // also if the caller has given up meanwhile
			context.AfterFunc(objectCtx, func() { _ = object.Close() }) // in the background, because it may hang too
		}
		return object, err
	})
	if err != nil {
		cancel()
		return nil, err
	}

	// A read that hangs may complete later, so it must not have the caller's buffer. Most objects need only a small one.
	buffer, filled := make([]byte, 4<<10), 0
	var unread []byte
	var failure error
	read := func(p []byte) (int, error) {
		if len(unread) == 0 && failure == nil {
			if filled == len(buffer) && filled < chunkBytes {
				buffer = make([]byte, 4*filled)
			}
			into := buffer
			filled, failure = call(objectCtx, w, "read", name, func(ctx context.Context, advance func()) (int, error) {
				advanceRead.Store(&advance)
				defer advanceRead.Store(nil)
				defer context.AfterFunc(ctx, cancel)()
				return object.Read(into)
			})
			if unread = into[:filled]; errors.Is(failure, io.EOF) {
				failure = io.EOF
			}
		}

		n := copy(p, unread)
		if unread = unread[n:]; len(unread) > 0 {
			return n, nil
		}
		return n, failure
	}
	return openObject{readerFunc(read), cancel}, nil
}

func (w watched) List(ctx context.Context, r Range) ([]Object, error) {
	objects, err := stall.Call(ctx, "list "+w.String(), w.timeout, func(ctx context.Context, _ func()) ([]Object, error) {
		return w.Store.List(ctx, r)
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(objects, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	if r.Limit > 0 {
		objects = objects[:min(len(objects), r.Limit)]
	}
	return objects, nil
}

func (w watched) Dirs(ctx context.Context) ([]string, error) {
	dirs, err := stall.Call(ctx, "list "+w.String(), w.timeout, func(ctx context.Context, _ func()) ([]string, error) {
		return w.Store.Dirs(ctx)
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(dirs, func(dir string) bool { return !isValidPart(dir) }), nil
}

func (w watched) Delete(ctx context.Context, names ...string) error {
	for page := range slices.Chunk(names, PageObjects) {
		// call refuses an invalid name.
		named := page[max(0, slices.IndexFunc(page, func(name string) bool { return !isValidName(name) }))]
		_, err := call(ctx, w, "delete", named, func(ctx context.Context, _ func()) (any, error) {
			return nil, w.Store.Delete(ctx, page...)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (w watched) DeleteUnfinished(ctx context.Context, dir string, files ...string) error {
	if !isValidPart(dir) {
		return fmt.Errorf("%q is not a valid directory in a backup store", dir)
	}
	_, err := call(ctx, w, "delete the unfinished uploads in", dir, func(ctx context.Context, _ func()) (any, error) {
		return nil, w.Store.DeleteUnfinished(ctx, dir, files...)
	})
	return err
}

func (w watched) Probe(ctx context.Context) (ProbeResult, error) {
	return stall.Call(ctx, "probe "+w.String(), w.timeout, func(ctx context.Context, _ func()) (ProbeResult, error) {
		return w.Store.Probe(ctx)
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

type openObject struct {
	io.Reader
	cancel func()
}

func (o openObject) Close() error {
	o.cancel()
	return nil
}
