package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config"
	"resilver/watchdog/sys/testport"
)

// fakeReloadable is a sidecar that records the reloaded configuration. If appliesLive is set, it needs no restart.
type fakeReloadable struct {
	fakeRestartable
	appliesLive bool
	reloaded    *config.Config
}

func (r *fakeReloadable) Reload(c *config.Config) bool { r.reloaded = c; return r.appliesLive }

// TestReloadAppliesChangesOrRestartsWhenIdle also checks that an invalid file changes nothing.
func TestReloadAppliesChangesOrRestartsWhenIdle(t *testing.T) {
	for name, c := range map[string]struct {
		old    fakeReloadable
		err    error
		begins time.Duration // the latest time at which a new sidecar starts, or 0 if none does
		says   string
	}{
		"applied immediately":         {old: fakeReloadable{appliesLive: true}, says: "configuration reloaded"},
		"needs a restart":             {begins: time.Second, says: "restarting the sidecar"},
		"restart waits for a rebuild": {old: fakeReloadable{fakeRestartable: fakeRestartable{busyReason: "rebuild r1", busyUntil: time.Date(2000, 1, 1, 2, 0, 0, 0, time.UTC)}}, begins: 2*time.Hour + time.Minute, says: "rebuild r1"},
		"invalid file":                {err: errors.New("line 3 is wrong"), says: "line 3"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				told, next := make(chan os.Signal, 1), config.Default()
				r := reloader{signals: told, sidecar: &c.old, logger: slog.New(slog.NewTextHandler(&log, nil)), readConfig: func() (*config.Config, error) { return next, c.err }}
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
				defer cancel()
				told <- syscall.SIGHUP
				began := time.Now()
				if again := r.awaitRestart(ctx); again != (c.begins > 0) || again && (r.pendingConfig != next || time.Since(began) > c.begins) {
					t.Errorf("another begins: %v after %s", again, time.Since(began))
				}
				if (c.old.reloaded == next) != (c.err == nil) || !strings.Contains(log.String(), c.says) {
					t.Errorf("read %v\n%s", c.old.reloaded != nil, log.String())
				}
			})
		})
	}
}

// TestHTTPPortStaysOpenAcrossReload checks that a client that connects between two sidecars of one process waits
// instead of being refused.
func TestHTTPPortStaysOpenAcrossReload(t *testing.T) {
	m := &sdNotifier{logger: slog.New(slog.DiscardHandler)}
	defer m.close()
	address := testport.Address(t)
	first, err := m.listen(address)
	if err != nil {
		t.Fatal(err)
	}
	_ = first.Close()
	asks, err := net.Dial("tcp", first.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = asks.Close() }()
	m.closeIfAddressChanged(address)
	second, err := m.listen(address)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := second.Accept()
	if err != nil || conn.RemoteAddr().String() != asks.LocalAddr().String() {
		t.Errorf("%v, %v", conn, err)
	}
	_ = errors.Join(conn.Close(), second.Close())
	ofSystemd, err := m.listener.(*net.TCPListener).File() // systemd has yet to close its copy
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ofSystemd.Close() }()
	m.closeIfAddressChanged("")
	if _, err := net.Dial("tcp", first.Addr().String()); err == nil {
		t.Error("the port of another configuration is still open")
	}
}
