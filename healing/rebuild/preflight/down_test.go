package preflight

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
)

// crashLoop is the service manager of a mysqld that dies 20 s after each start.
type crashLoop struct {
	service.Service
	began time.Time
}

func (m crashLoop) Status(context.Context) (service.Status, error) {
	return service.Status{Running: time.Since(m.began)%(25*time.Second) < 20*time.Second, PID: 7, Crashes: 2}, nil
}

func TestOnlyManualRebuildWaitsForCrashLoopingServer(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		server, err := mysql.Open(mysql.Options{Socket: filepath.Join(dir, "none.sock"), User: "u", Timeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		last := mysqld.LastSeen{Datadir: dir, Paths: map[string]string{"pid_file": filepath.Join(dir, "none.pid")}}
		for _, manual := range []bool{true, false} {
			m := mysqld.Instance{Service: crashLoop{began: time.Now()}, Server: mysqld.LiveServer{Server: server}, Machine: mysqld.Host{}, Socket: filepath.Join(dir, "none.sock")}
			g := factCollector{checker: &Checker{Options: Options{Instance: m}}, ctx: t.Context(), manual: manual}
			if err := m.AwaitExit(t.Context(), &last, g.exitWait()); (err == nil) != manual {
				t.Errorf("asked by an operator %t: %v", manual, err)
			}
		}
		if err := server.Disconnect(); err != nil {
			t.Error(err)
		}
	})
}

// fixedLastSeen returns a fixed last known state of a server.
type fixedLastSeen struct {
	last mysqld.LastSeen
	err  error
}

func (m fixedLastSeen) LastSeen() (mysqld.LastSeen, error) { return m.last, m.err }
