package admin

import (
	"errors"
	"path/filepath"
	"testing"
)

func TestEventsRejectsInvalidSince(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	_, err := dialServer(t, socket).Get(t.Context(), "events?since=yesterday")
	var no *Error
	if !errors.As(err, &no) || no.Code != CodeUsage || d.lastCall() != "" {
		t.Errorf("%v, asked %q", err, d.lastCall())
	}
}
