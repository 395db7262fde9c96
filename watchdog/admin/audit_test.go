package admin

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestChangesAreAudited(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	var log bytes.Buffer
	stop := startServer(t, Options{Socket: socket, Daemon: d, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	c := dialServer(t, socket)
	if _, err := c.Status(t.Context()); err != nil {
		t.Fatal(err)
	}
	if log.Len() > 0 {
		t.Errorf("looking was logged: %s", log.String())
	}
	if _, err := c.Cancel(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.mu.Lock()
	d.err = errors.New("no")
	d.mu.Unlock()
	_, _ = c.Ack(t.Context())
	d.mu.Lock()
	d.err = Refuse([]model.Guard{{ID: "mode", Verdict: model.Fail}, {ID: "lease", Verdict: model.Fail}})
	d.mu.Unlock()
	_, _ = c.Rebuild(t.Context(), RebuildRequest{From: "db2"})
	stop()
	for _, want := range []string{
		fmt.Sprintf(`msg="admin change" route=/v1/cancel uid=%d`, os.Geteuid()),
		fmt.Sprintf(`msg="admin change failed" route=/v1/ack uid=%d`, os.Geteuid()), "error=no",
		`code=refused guards=mode,lease`, `\"from\":\"db2\"`,
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("no %s in\n%s", want, log.String())
		}
	}
}
