package lab

import (
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/deploy"
	"resilver/watchdog/sys/testtier"
)

// ProxySQL's admin interface recognises its own statements by their first words, so it rejects one that starts with a
// comment. This test needs no ProxySQL: it checks what the real clients send for the manual's command.
func TestProxySQLSetupSendsNoComments(t *testing.T) {
	testtier.Integration(t)
	page, err := os.ReadFile("../../../docs/proxysql.md")
	if err != nil {
		t.Fatal(err)
	}
	command, err := ProxySQLSetupCommand(page)
	if err != nil || !strings.Contains(command, " -h 127.0.0.1 -P 6032 ") {
		t.Fatalf("the manual's command is %q: %v", command, err)
	}
	script, err := deploy.Files.ReadFile("proxysql/setup.sql")
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"SET mysql-query_retries_on_failure", "SET mysql-connect_timeout_server_max", "LOAD MYSQL VARIABLES",
		"SAVE MYSQL VARIABLES", "INSERT INTO mysql_servers", "LOAD MYSQL SERVERS", "SAVE MYSQL SERVERS"}

	for _, p := range loadServerBinaries(t) {
		t.Run(p.Version, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "setup.sql"), script, 0o600); err != nil {
				t.Fatal(err)
			}
			port, received := recordStatements(t, loginPlugins[p.Engine])

			argv := []string{"sh", "-c", strings.Replace(command, "6032", port, 1)}
			if err := runAsOperator(t.Context(), dir, p.Client, "secret", argv); err != nil {
				t.Fatal(err)
			}

			// Clients probe the server with statements of their own.
			got := slices.DeleteFunc(<-received, func(s string) bool { return strings.HasPrefix(s, "select ") })
			if !slices.EqualFunc(got, want, strings.HasPrefix) {
				t.Errorf("the client sent %q, want statements that start with %q", got, want)
			}
		})
	}
}

var loginPlugins = map[string]string{MySQL: "caching_sha2_password", MariaDB: "mysql_native_password"}

// recordStatements starts a mock server that accepts one login and every statement. It reports the statements when
// the client has disconnected. It offers TLS with a self-signed certificate, which MariaDB 11's client needs.
func recordStatements(t *testing.T, loginPlugin string) (port string, received <-chan []string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	const (
		// Protocol 10, with the capabilities for protocol 4.1, TLS and authentication plugins.
		greeting = "\x0a8.0.11\x00\x01\x00\x00\x00abcdefgh\x00\x01\x8a\x21\x02\x00\x08\x00\x15" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00ijklmnopqrst\x00"
		ok             = "\x00\x00\x00\x02\x00\x00\x00"
		comQuery       = 3
		tlsRequestSize = 32
	)
	withCertificate := httptest.NewTLSServer(nil)
	withCertificate.Close()

	result := make(chan []string, 1)
	go func() {
		var statements []string
		defer func() { result <- statements }()
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		send := func(sequence byte, payload string) {
			_, _ = conn.Write(append([]byte{byte(len(payload)), 0, 0, sequence}, payload...)) // the next read fails too
		}

		send(0, greeting+loginPlugin+"\x00")
		for {
			var header [4]byte
			if _, err := io.ReadFull(conn, header[:]); err != nil {
				return
			}
			payload := make([]byte, int(header[0])|int(header[1])<<8|int(header[2])<<16)
			if _, err := io.ReadFull(conn, payload); err != nil {
				return
			}

			sequence := header[3]
			if sequence == 1 && len(payload) == tlsRequestSize {
				conn = tls.Server(conn, withCertificate.TLS)
				continue
			}
			if sequence == 0 && payload[0] == comQuery {
				statements = append(statements, string(payload[1:]))
			}
			send(sequence+1, ok)
		}
	}()

	_, port, _ = net.SplitHostPort(listener.Addr().String())
	return port, result
}
