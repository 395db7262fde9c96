package web

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/crypto/bcrypt"

	"resilver/config/quote/quotetest"
	"resilver/watchdog/admin"
	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// fakeNode is a healthy replica, unless a test changes it.
type fakeNode struct {
	lag          time.Duration
	notCandidate string
	is           []state.Condition
	drain        drain.Coordinator
	said         string // by the server, wherever that is told
}

func (n *fakeNode) Status(context.Context) (admin.Status, error) {
	said := state.Description{Detail: n.said, Hint: "mend it"}
	return admin.Status{Cluster: "orders", Node: "db2", Nodes: []admin.NodeStatus{
		admin.NewNodeStatus(state.NodeView{Report: state.Report{Node: "db2", Description: said}}, state.RoleReplica, nil)}}, nil
}

func (n *fakeNode) RebuildHistory(context.Context) ([]model.Record, error) {
	return []model.Record{{ID: "one", Error: n.said}}, nil
}

func (n *fakeNode) Serving() state.Serving {
	running := state.ThreadStatus{Running: state.ThreadRunning, Message: n.said, State: n.said}
	return state.Serving{Node: "db2", Now: time.Now(), MaxAge: time.Minute, MaxLag: 10 * time.Second, OwnRole: state.RoleVerdict{Role: state.RoleReplica, Why: "follows db1"},
		State:       state.State{Role: state.RoleReplica}.With(n.is...),
		Observation: state.Observation{At: time.Now(), Reachable: true, Sources: []state.SourceStatus{{Receiver: running, Applier: running, Lag: state.Lag{Behind: n.lag, Known: true}}}}}
}

func (n *fakeNode) IneligibleReason(context.Context, time.Duration) string { return n.notCandidate }

// startServer serves until the test ends.
func startServer(t *testing.T, n *fakeNode, config string) *Web {
	t.Helper()
	registry := prometheus.NewRegistry()
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "resilver_lag_seconds", Help: "Lag."})
	registry.MustRegister(gauge)
	gauge.Set(3)
	w, err := Listen(Options{Listen: "127.0.0.1:0", Config: config, Gatherer: registry, Node: n, Drain: &n.drain, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return w
}

// request returns the status and the body of the response.
func request(t *testing.T, c *http.Client, method, url string, change func(*http.Request)) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(req)
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close() //nolint:errcheck // it was read
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.Status[:3] + " " + string(body)
}

func client() *http.Client { return &http.Client{Transport: &http.Transport{DisableKeepAlives: true}} }

func TestRoutes(t *testing.T) {
	n := &fakeNode{lag: 4 * time.Second, notCandidate: "it writes no binary log (log_bin)"}
	base := "http://" + startServer(t, n, "").listener.Addr().String()
	for _, c := range []struct{ method, path, want string }{
		{"GET", "/metrics", "200 resilver_lag_seconds 3"},
		{"GET", "/-/healthy", "200 resilver is running"},
		{"GET", "/v1/status", "404 "},
		{"POST", "/replica", "405 "},
		{"GET", "/replica", `200 {"ok":true,"node":"db2","role":"replica","lag_seconds":4,"reason":null}`},
		{"OPTIONS", "/replica", "200 "},
		{"HEAD", "/replica", "200 "},
		{"GET", "/replica?lag=3s", `503 {"ok":false,"node":"db2","role":"replica","lag_seconds":4,"reason":"replication is 4s behind (limit 3s)"}`},
		{"GET", "/replica?lag=3", "503 "},
		{"GET", "/replica?lag=1m", "200 "},
		{"GET", "/replica?lag=soon", `400 "reason":"lag: `},
		{"GET", "/replica?lag=-1s", `400 "reason":"lag: `},
		{"GET", "/primary", `503 "reason":"not the primary: follows db1"`},
		{"GET", "/ready", "200 "},
		{"GET", "/ready?lag=1s", "503 "},
		{"GET", "/candidate", `503 "reason":"it writes no binary log (log_bin)"`},
		{"GET", "/", "200 <title>resilver</title>"},
		{"GET", "/page.js", "200 status.json"},
		{"GET", "/status.json", `200 "cluster":"orders"`},
		{"GET", "/history.json", `200 "id":"one"`},
	} {
		code, text, _ := strings.Cut(c.want, " ")
		if got := request(t, client(), c.method, base+c.path, nil); !strings.HasPrefix(got, code) || !strings.Contains(got, text) {
			t.Errorf("%s %s: %.300s; want %s", c.method, c.path, got, c.want)
		}
	}
	n.notCandidate = ""
	for reason, flaw := range map[state.ID]string{"": "", "filtered": `,"flaw":"it has replication filters, so its data is incomplete (filtered)"`} {
		if n.is = nil; reason != "" {
			n.is = []state.Condition{{ID: reason}}
		}
		for path, more := range map[string]string{"/candidate": flaw, "/replica": ""} {
			want := `200 {"ok":true,"node":"db2","role":"replica","lag_seconds":4,"reason":null` + more + "}"
			if got := request(t, client(), "GET", base+path, nil); strings.TrimSpace(got) != want {
				t.Errorf("%s: %s; want %s", path, got, want)
			}
		}
	}
}

func TestPortInUse(t *testing.T) {
	w := startServer(t, &fakeNode{}, "")
	_, err := Listen(Options{Listen: w.listener.Addr().String(), Gatherer: prometheus.NewRegistry(), Node: &fakeNode{}, Logger: slog.Default()})
	if err == nil || !strings.Contains(err.Error(), "http.listen") {
		t.Errorf("a port in use: %v", err)
	}
}

// TestPageIsLocalOnlyWithoutWebConfig also checks the Host header, against DNS rebinding. Metrics and health checks are
// open to all.
func TestPageIsLocalOnlyWithoutWebConfig(t *testing.T) {
	handler, _, err := Options{Gatherer: prometheus.NewRegistry(), Node: &fakeNode{}, Logger: slog.Default()}.handler(nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		here, host, path string
		want             int
	}{
		{"127.0.0.1", "127.0.0.1:7375", "/", 200}, {"127.0.0.1", "localhost:8080", "/status.json", 200}, {"::1", "[::1]:7375", "/", 200},
		{"127.0.0.1", "resilver.example", "/status.json", 403},
		{"10.0.0.12", "10.0.0.12:7375", "/", 403}, {"10.0.0.12", "127.0.0.1", "/history.json", 403},
		{"10.0.0.12", "db2:7375", "/metrics", 200}, {"10.0.0.12", "db2:7375", "/-/healthy", 200}, {"10.0.0.12", "db2:7375", "/replica", 200},
	} {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, net.Addr(&net.TCPAddr{IP: net.ParseIP(c.here)})), "GET", c.path, nil)
		r.Host = c.host
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%s at %s as %s: %d, want %d", c.path, c.here, c.host, w.Code, c.want)
		}
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{}}}
		w = httptest.NewRecorder()
		if handler.ServeHTTP(w, r); w.Code != 200 {
			t.Errorf("%s at %s as %s with a certificate: %d", c.path, c.here, c.host, w.Code)
		}
	}
}

// TestServerMessagesNeedAuthentication matters because those messages may quote rows.
func TestServerMessagesNeedAuthentication(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(file, []byte(basicAuthConfig(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	n := &fakeNode{lag: time.Hour}
	open, guarded := "http://"+startServer(t, n, "").listener.Addr().String(), "http://"+startServer(t, n, file).listener.Addr().String()
	known := func(r *http.Request) { r.SetBasicAuth("dba", "secret") }
	for _, text := range quotetest.HostileStrings() {
		if len(text) < 6 { // may stand there by chance
			continue
		}
		n.said = "Duplicate entry '" + text + "' for key"
		quoted, err := json.Marshal(n.said)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/status.json", "/history.json", "/replica", "/primary", "/ready", "/candidate", "/metrics"} {
			if got := request(t, client(), "GET", open+path, nil); strings.Contains(got, "Duplicate") || strings.Contains(got, string(quoted[1:len(quoted)-1])) {
				t.Errorf("everybody reads at %s: %s", path, got)
			}
		}
		for _, path := range []string{"/status.json", "/history.json"} {
			if got := request(t, client(), "GET", open+path, nil); !strings.Contains(got, "http.web_config") {
				t.Errorf("nothing says where the rest is told: %s", got)
			}
			if got := request(t, client(), "GET", guarded+path, known); !strings.Contains(got, string(quoted)) {
				t.Errorf("with a password %s lacks %s: %s", path, quoted, got)
			}
			if got := request(t, client(), "GET", guarded+path, nil); !strings.HasPrefix(got, "401") {
				t.Errorf("without its password: %s", got)
			}
		}
	}
}

// TestWebConfigEnablesPasswordsAndTLS checks that the page then needs a password even on loopback, and that TLS applies
// to the whole port.
func TestWebConfigEnablesPasswordsAndTLS(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	users := basicAuthConfig(t)
	write(users + tlsConfig(t))
	if err := CheckConfig(file); err != nil {
		t.Fatal(err)
	}
	base := "https://" + startServer(t, &fakeNode{}, file).listener.Addr().String()
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} //nolint:gosec // the test's own
	as := func(password string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth("dba", password) }
	}
	for _, q := range []struct {
		path   string
		change func(*http.Request)
		want   string
	}{
		{"/", nil, "401"}, {"/status.json", as("wrong"), "401"}, {"/status.json", as("secret"), "200"},
		{"/metrics", nil, "200"}, {"/-/healthy", nil, "200"}, {"/replica", nil, "200"},
	} {
		if got := request(t, c, "GET", base+q.path, q.change); !strings.HasPrefix(got, q.want) {
			t.Errorf("%s: %.100s, want %s", q.path, got, q.want)
		}
	}
	for _, text := range []string{"basic_auth: yes", "{", ""} {
		write(text)
		if got := request(t, c, "GET", base+"/replica", nil); !strings.HasPrefix(got, "200") {
			t.Errorf("a health check with the web configuration %q: %.100s", text, got)
		}
		if got := request(t, c, "GET", base+"/status.json", func(r *http.Request) { r.Host = "db2" }); strings.HasPrefix(got, "200") {
			t.Errorf("the page with the web configuration %q: %.100s", text, got)
		}
	}
	for text, asks := range map[string]bool{users: true, "": false, "basic_auth_users: {}": false, "{": false,
		"tls_server_config: {client_auth_type: RequireAndVerifyClientCert}": false} {
		if write(text); requiresPassword(file) != asks {
			t.Errorf("%q asks for a password: %t, want %t", text, !asks, asks)
		}
	}
	write("basic_auth: yes")
	if CheckConfig(file) == nil {
		t.Error("an unknown key is taken")
	}
	if _, err := Listen(Options{Listen: "127.0.0.1:0", Config: file, Gatherer: prometheus.NewRegistry(), Node: &fakeNode{}, Logger: slog.Default()}); err == nil || !strings.Contains(err.Error(), "http.web_config") {
		t.Errorf("a web configuration that cannot be read: %v", err)
	}
}

// TestConcurrentRequestsAreAllAnswered covers HTTP/1 and HTTP/2, and idle connections that must not block other
// clients.
func TestConcurrentRequestsAreAllAnswered(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(file, []byte(basicAuthConfig(t)+tlsConfig(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	address := startServer(t, &fakeNode{}, file).listener.Addr().String()
	for range maxConns + 1 {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
	}
	for http2, crowd := range map[bool]int{false: maxConns / 2, true: 10 * maxConcurrent} {
		c := &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: http2, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} //nolint:gosec // the test's own
		var all sync.WaitGroup
		for i := range crowd {
			all.Go(func() {
				path := []string{"/metrics", "/status.json"}[i%2]
				if got := request(t, c, "GET", "https://"+address+path, func(r *http.Request) { r.SetBasicAuth("dba", "secret") }); !strings.HasPrefix(got, "200") {
					t.Errorf("%s: %.100s", path, got)
				}
			})
		}
		all.Wait()
		c.CloseIdleConnections()
	}
}

// basicAuthConfig returns a web configuration with the user "dba" and the password "secret".
func basicAuthConfig(t *testing.T) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return "basic_auth_users:\n  dba: " + string(hash) + "\n"
}

// tlsConfig writes the certificate of Go's test server, and returns a web configuration that uses it.
func tlsConfig(t *testing.T) string {
	t.Helper()
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	pair := s.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, block := range map[string]*pem.Block{"cert.pem": {Type: "CERTIFICATE", Bytes: pair.Certificate[0]}, "key.pem": {Type: "PRIVATE KEY", Bytes: key}} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return "tls_server_config:\n  cert_file: " + dir + "/cert.pem\n  key_file: " + dir + "/key.pem\n"
}

// TestPageIsSmallAndSelfContained keeps the page quick to load through a slow tunnel, and free of external resources.
func TestPageIsSmallAndSelfContained(t *testing.T) {
	entries, err := files.ReadDir("page")
	if err != nil {
		t.Fatal(err)
	}
	size := 0
	for _, e := range entries {
		text, err := files.ReadFile("page/" + e.Name())
		if err != nil {
			t.Fatal(err)
		}
		size += len(text)
		for _, foreign := range []string{"https://", "//cdn", "innerHTML", "insertAdjacentHTML", "eval("} {
			if strings.Contains(string(text), foreign) {
				t.Errorf("%s has %s", e.Name(), foreign)
			}
		}
	}
	if len(entries) < 3 || size >= 100_000 {
		t.Errorf("%d files of %d bytes", len(entries), size)
	}
}

// TestPageVersionFollowsContent checks that an open tab reloads exactly when the page has changed.
func TestPageVersionFollowsContent(t *testing.T) {
	page := func(text string) fstest.MapFS { return fstest.MapFS{"page.js": {Data: []byte(text)}} }
	if one, same, other := pageVersion(page("a")), pageVersion(page("a")), pageVersion(page("b")); one != same || one == other {
		t.Error("the name does not follow the page")
	}
	w := httptest.NewRecorder()
	Options{Node: &fakeNode{}}.pageHandler(admin.OperatorJSON).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/status.json", nil))
	if w.Header().Get("Page") == "" {
		t.Error("the status does not name the page")
	}
}

func TestPageDescribesEveryRebuildStep(t *testing.T) {
	text, err := files.ReadFile("page/steps.js")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range append(state.Steps(), state.StepWipe, state.StepRepair, state.StepKeep, state.StepRewind, state.StepUpgrade, state.StepReplay, state.StepFence) {
		if !strings.Contains(string(text), "\n  "+string(step)+": [") {
			t.Errorf("step %s has no words", step)
		}
	}
}

func TestEveryPhaseOfTheLegendHasItsOwnColour(t *testing.T) {
	css, err := files.ReadFile("page/page.css")
	if err != nil {
		t.Fatal(err)
	}

	rules := regexp.MustCompile(`(?m)^(\.phase\S*) \{ background: var\((--\w+)\)`).FindAllStringSubmatch(string(css), -1)
	if len(rules) == 0 {
		t.Fatal("no phase has a colour")
	}
	phaseOf := map[string]string{}
	for _, rule := range rules {
		phase, variable := rule[1], rule[2]
		for _, theme := range regexp.MustCompile(variable+`: (#\w+)`).FindAllStringSubmatch(string(css), -1) {
			if other, taken := phaseOf[theme[1]]; taken {
				t.Errorf("%s and %s are both %s", other, phase, theme[1])
			}
			phaseOf[theme[1]] = phase
		}
	}
}
