package shutdown

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"resilver/healing/node/service"
	"resilver/watchdog/sys/retry"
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

// TestReleaseStartsNoSwitchover covers a supervisor that exits with an error, and so has not been told to stop its
// server.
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
	RequestSwitchover(t.Context(), socket, slog.New(slog.DiscardHandler))
	if took := time.Since(began); took > 5*sidecarPingTimeout {
		t.Errorf("the stop was delayed by %s", took)
	}
}

func TestHostShutdownWaitsForSystemd(t *testing.T) {
	for name, c := range map[string]struct {
		delay        time.Duration
		answer       error
		want, logged bool
	}{
		"a slow reboot":          {delay: 20 * time.Second, answer: service.ErrHostShuttingDown, want: true},
		"only the sidecar stops": {delay: time.Second},
		"no answer":              {delay: time.Hour, logged: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			status := func(ctx context.Context) (service.Status, error) {
				if err := retry.Wait(ctx, c.delay); err != nil {
					return service.Status{}, err
				}
				return service.Status{}, c.answer
			}
			var log strings.Builder
			got := hostIsShuttingDown(t.Context(), status, slog.New(slog.NewTextHandler(&log, nil)))
			if got != c.want || strings.Contains(log.String(), "reason=") != c.logged {
				t.Errorf("%s: shutting down: %t; log: %s", name, got, &log)
			}
		})
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
