//go:build proof

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/sys/testport"
)

// TestHAProxyRoutesWritesWithAndWithoutTLS checks that the shipped configuration sends writes only to the node whose
// sidecar reports it as the primary.
func TestHAProxyRoutesWritesWithAndWithoutTLS(t *testing.T) {
	for name, settings := range map[string][]string{"plain": nil, "TLS": {"SIDECARS=check-ssl verify none"}} {
		t.Run(name, func(t *testing.T) {
			var primary atomic.Int32
			primary.Store(2)
			places := []string{"127.0.0.1:3306", testport.Address(t), "127.0.0.1:3307", testport.Address(t)}
			writes := places[1]
			for i := range 3 {
				places = append(places, fmt.Sprintf("10.0.0.%d:3306", 11+i), startFakeNode(t, i+1, &primary, settings != nil))
			}
			runBalancer(t, places, settings)
			for _, now := range []int{2, 3} {
				primary.Store(int32(now))
				reached := 0
				must(t, lab.WaitFor(t.Context(), 20*time.Second, fmt.Sprintf("writes to reach db%d alone", now), func(ctx context.Context) (bool, string) {
					said := greeting(ctx, writes)
					if reached++; said != fmt.Sprint("db", now) {
						reached = 0
					}
					return reached == 10, said
				}))
			}
		})
	}
}

// startFakeNode starts a server that sends its name, and a sidecar that reports whether it is the primary.
func startFakeNode(t *testing.T, number int, primary *atomic.Int32, secure bool) (server string) {
	t.Helper()
	host := fmt.Sprintf("127.9.9.%d", number)
	listen := func(port string) net.Listener {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", net.JoinHostPort(host, port))
		must(t, err)
		return l
	}
	sidecar := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if int(primary.Load()) != number {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	sidecar.Listener = listen("7375")
	if secure {
		sidecar.StartTLS()
	} else {
		sidecar.Start()
	}
	t.Cleanup(sidecar.Close)
	mysqld := listen("0")
	t.Cleanup(func() { _ = mysqld.Close() })
	go func() {
		for {
			c, err := mysqld.Accept()
			if err != nil {
				return
			}
			_, _ = fmt.Fprint(c, "db", number)
			_ = c.Close()
		}
	}()
	return mysqld.Addr().String()
}

func greeting(ctx context.Context, address string) string {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err.Error()
	}
	defer c.Close() //nolint:errcheck // it was read
	said, err := io.ReadAll(c)
	if err != nil {
		return err.Error()
	}
	return string(said)
}

// runBalancer runs HAProxy with deploy/haproxy, with the given addresses replaced and the given environment variables.
func runBalancer(t *testing.T, places, settings []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "deploy", "haproxy", "haproxy.cfg"))
	must(t, err)
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	must(t, os.WriteFile(file, []byte(strings.NewReplacer(places...).Replace(string(text))), 0o600))
	cmd := exec.Command("haproxy", "-db", "-f", file) //nolint:noctx // ended below
	cmd.Env = append(os.Environ(), settings...)
	cmd.Stdout, cmd.Stderr = logWriter{t}, logWriter{t}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}
