package mysqld

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// loggingService is a service manager that has captured log from mysqld's standard error.
type loggingService struct {
	service.Service
	log string
}

func (s loggingService) LogTail(context.Context, time.Time) string { return s.log }

// The result is the same whether mysqld logs to a file or to standard error.
func TestStartupErrorsComeFromLastStart(t *testing.T) {
	const log = `2026-01-02 03:04:05 0 [Note] Starting MariaDB 10.11.18 source revision as process 11
2026-01-02 03:04:05 0 [ERROR] an old story
2026-01-02T03:05:05.000000Z 0 [System] [MY-010116] [Server] /usr/sbin/mysqld (mysqld 9.7.4) starting as process 12
2026-01-02T03:05:06.000000Z 0 [ERROR] [MY-010119] [Server] no room
2026-01-02T03:05:06.000000Z 0 [ERROR] [MY-010119] [Server] Aborting
`
	const want = "MY-010119 no room"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "x.err"), []byte(log), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		m    Instance
		file string
		want string
	}{
		"a file":              {Instance{}, "./x.err", want},
		"standard error":      {Instance{Service: loggingService{log: log}}, "stderr", want},
		"log_error is empty":  {Instance{Service: loggingService{log: log}}, "", want},
		"no log is available": {Instance{}, "", ""},
		"missing file":        {Instance{}, "y.err", ""},
	} {
		for _, ended := range []bool{true, false} {
			if got := c.m.StartupErrors(t.Context(), dir, c.file, time.Now(), ended); got != c.want {
				t.Errorf("%s: %q, want %q", name, got, c.want)
			}
		}
	}
}

// A warning does not explain why a server is not up yet.
func TestStartupErrorsIgnoreWarningWhileStarting(t *testing.T) {
	const warning = "2026-01-02 03:05:06 0 [Warning] You need to use --log-bin to make --expire-logs-days work."
	m := Instance{Service: loggingService{log: "2026-01-02 03:05:05 0 [Note] Starting MariaDB 10.11.18 source revision as process 11\n" + warning + "\n\n"}}
	if got := m.StartupErrors(t.Context(), "", "", time.Now(), false); got != "" {
		t.Errorf("it is still starting, and blamed is %q", got)
	}
	if got := m.StartupErrors(t.Context(), "", "", time.Now(), true); got != warning {
		t.Errorf("it has ended, and said last %q", got)
	}
}

// Neither the final "Aborting" nor an error from long before explains why a server has exited.
func TestLastErrorSkipsAbortingAndOlderErrors(t *testing.T) {
	const log = "[ERROR] [MY-1] [Server] months ago\n[Warning] full\n[ERROR] [MY-2] [InnoDB] torn page\n[Note] bye\n[ERROR] [MY-3] [Server] Aborting\n"
	if got := sandbox.LastError(log); got != "MY-2 torn page" {
		t.Errorf("%q", got)
	}
	if got := sandbox.LastError("[Note] well"); got != "" {
		t.Errorf("%q", got)
	}
}
