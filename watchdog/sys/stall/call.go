package stall

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// cleanupGrace is how long Call waits for cancelled work to return.
const cleanupGrace = 3 * time.Second

// Call runs work, which this process does itself and which calls advance whenever it makes progress. If it makes none
// for timeout, its context is cancelled and the error wraps [ErrStalled].
//
// Nothing interrupts a system call on a hung mount. If work has not returned a few seconds after its context has ended,
// Call therefore returns without it. After an error, the caller must not touch anything that work still uses.
func Call[T any](ctx context.Context, activity string, timeout time.Duration, work func(ctx context.Context, advance func()) (T, error)) (T, error) {
	var zero T
	if ctx.Err() != nil {
		return zero, fmt.Errorf("%s: %w", activity, context.Cause(ctx))
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("%w for %s", ErrStalled, timeout)) })
	defer timer.Stop()

	var value T
	done := make(chan error, 1)
	go func() {
		var err error
		advance := func() { timer.Reset(timeout) }
		value, err = work(OnAdvance(ctx, advance), advance)
		done <- err
	}()

	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		select {
		case err = <-done:
		case <-time.After(min(cleanupGrace, timeout)):
			return zero, fmt.Errorf("%s: %w", activity, context.Cause(ctx))
		}
	}

	if err == nil {
		return value, nil
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
		return value, fmt.Errorf("%s: %w: %w", activity, cause, err)
	}
	return value, fmt.Errorf("%s: %w", activity, err)
}

type advanceKey struct{}

// Advance reports progress to every [Call] that ctx derives from. It is for code that cannot be given their functions.
func Advance(ctx context.Context) {
	if advance, ok := ctx.Value(advanceKey{}).(func()); ok {
		advance()
	}
}

// OnAdvance returns a context in which [Advance] also calls notice.
func OnAdvance(ctx context.Context, notice func()) context.Context {
	return context.WithValue(ctx, advanceKey{}, func() {
		notice()
		Advance(ctx)
	})
}
