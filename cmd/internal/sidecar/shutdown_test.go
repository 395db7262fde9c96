package sidecar

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelayCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signal := errors.New("terminated")
		parent, cancel := context.WithCancelCause(t.Context())
		ctx, release := DelayCancel(parent, func(ctx context.Context) {
			time.Sleep(time.Second)
			if ctx.Err() != nil {
				t.Error("the context ended during the delay")
			}
		})
		defer release()

		began := time.Now()
		cancel(signal)
		<-ctx.Done()
		if took := time.Since(began); took != time.Second || !errors.Is(context.Cause(ctx), signal) {
			t.Errorf("ended after %s with %v", took, context.Cause(ctx))
		}
	})
}

// TestReleaseStartsNoSwitchover: a supervisor that ends with an error has not been told to stop its server.
func TestReleaseStartsNoSwitchover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithCancel(t.Context())
		ctx, release := DelayCancel(parent, func(context.Context) { t.Error("called after the release") })
		release()
		cancel()
		<-ctx.Done()
		synctest.Wait()
	})
}

func TestStopDoesNotWaitForAFrozenSidecar(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "admin.sock")
	frozen, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket) // it never accepts
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = frozen.Close() }()

	began := time.Now()
	RequestShutdownSwitchover(t.Context(), socket, slog.New(slog.DiscardHandler))
	if took := time.Since(began); took > 5*sidecarPingTimeout {
		t.Errorf("the stop was delayed by %s", took)
	}
}
