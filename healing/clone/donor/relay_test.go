package donor

import (
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupReportsThatTheRelayCannotReachMysqld(t *testing.T) {
	d := newScriptDonor(t, "exec sleep 60", nil)
	d.server.info.Datadir = worldReadableDir(t) // short enough for a socket's path
	d.server.info.Socket = filepath.Join(d.server.info.Datadir, "missing.sock")
	stream, err := d.open(t.Context(), t)
	if err != nil {
		t.Fatal(err)
	}
	received := make(chan []byte, 1)
	go func() { all, _ := io.ReadAll(stream); received <- all }()

	eventually(t, func() error { _, err := recordedPID(d.opts.StateDir); return err })
	asTool, err := net.Dial("unix", filepath.Join(d.server.info.Datadir, relaySocketName))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = asTool.Close() }()

	want := "missing.sock: no such file or directory"
	if err := awaitResult(t, d.result); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the backup ended with %v", err)
	}
	if got := string(<-received); !strings.Contains(got, want) {
		t.Errorf("the recipient got %q", got)
	}
}
