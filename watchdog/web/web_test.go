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

// node is a healthy replica, but for what a test changes.
type node struct {
	lag          time.Duration
	notCandidate string
	is           []state.Condition
	drain        drain.Coordinator
	said         string // by the server, wherever that is told
}

func (n *node) Status(context.Context) (admin.Status, error) {
	said := state.Description{Detail: n.said, Hint: "mend it"}
	return admin.Status{Cluster: "orders", Node: "db2", Nodes: []admin.NodeStatus{
		admin.NodeOf(state.NodeView{Report: state.Report{Node: "db2", Description: said}}, state.RoleReplica, nil)}}, nil
}

func (n *node) History(context.Context) ([]model.Record, error) {
	return []model.Record{{ID: "one", Error: n.said}}, nil
}

func (n *node) Serving() state.Serving {
	running := state.ThreadStatus{Running: state.ThreadRunning, Message: n.said, State: n.said}
	return state.Serving{Node: "db2", Now: time.Now(), MaxAge: time.Minute, MaxLag: 10 * time.Second, OwnRole: state.RoleVerdict{Role: state.RoleReplica, Why: "follows db1"},
		State:       state.State{Role: state.RoleReplica}.With(n.is...),
		Observation: state.Observation{At: time.Now(), Reachable: true, Sources: []state.SourceStatus{{Receiver: running, Applier: running, Lag: state.Lag{Behind: n.lag, Known: true}}}}}
}

func (n *node) IneligibleReason(context.Context, time.Duration) string { return n.notCandidate }

// start has a Web serve for the length of a test.
func start(t *testing.T, n *node, config string) *Web {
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

// ask returns the status and the body.
func ask(t *testing.T, c *http.Client, method, url string, change func(*http.Request)) string {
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
	n := &node{lag: 4 * time.Second, notCandidate: "it writes no binary log (log_bin)"}
	base := "http://" + start(t, n, "").listener.Addr().String()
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
		if got := ask(t, client(), c.method, base+c.path, nil); !strings.HasPrefix(got, code) || !strings.Contains(got, text) {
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
			if got := ask(t, client(), "GET", base+path, nil); strings.TrimSpace(got) != want {
				t.Errorf("%s: %s; want %s", path, got, want)
			}
		}
	}
}

func TestPortInUse(t *testing.T) {
	w := start(t, &node{}, "")
	_, err := Listen(Options{Listen: w.listener.Addr().String(), Gatherer: prometheus.NewRegistry(), Node: &node{}, Logger: slog.Default()})
	if err == nil || !strings.Contains(err.Error(), "http.listen") {
		t.Errorf("a port in use: %v", err)
	}
}

// TestWhoSeesThePage: without a web configuration only this machine, by a name that
// no other page can take for itself. Metrics and checks are everybody's.
func TestWhoSeesThePage(t *testing.T) {
	handler, _, err := Options{Gatherer: prometheus.NewRegistry(), Node: &node{}, Logger: slog.Default()}.handler(nil)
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

// TestWhoSeesWhatServersSay: it may quote rows, and who has not proven who he is sees none.
func TestWhoSeesWhatServersSay(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(file, []byte(users(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	n := &node{lag: time.Hour}
	open, guarded := "http://"+start(t, n, "").listener.Addr().String(), "http://"+start(t, n, file).listener.Addr().String()
	known := func(r *http.Request) { r.SetBasicAuth("dba", "secret") }
	for _, text := range quotetest.Nasty() {
		if len(text) < 6 { // may stand there by chance
			continue
		}
		n.said = "Duplicate entry '" + text + "' for key"
		quoted, err := json.Marshal(n.said)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/status.json", "/history.json", "/replica", "/primary", "/ready", "/candidate", "/metrics"} {
			if got := ask(t, client(), "GET", open+path, nil); strings.Contains(got, "Duplicate") || strings.Contains(got, string(quoted[1:len(quoted)-1])) {
				t.Errorf("everybody reads at %s: %s", path, got)
			}
		}
		for _, path := range []string{"/status.json", "/history.json"} {
			if got := ask(t, client(), "GET", open+path, nil); !strings.Contains(got, "http.web_config") {
				t.Errorf("nothing says where the rest is told: %s", got)
			}
			if got := ask(t, client(), "GET", guarded+path, known); !strings.Contains(got, string(quoted)) {
				t.Errorf("with a password %s lacks %s: %s", path, quoted, got)
			}
			if got := ask(t, client(), "GET", guarded+path, nil); !strings.HasPrefix(got, "401") {
				t.Errorf("without its password: %s", got)
			}
		}
	}
}

// TestWebConfig: with passwords the page wants one, here too, and with certificates
// the whole port speaks TLS.
func TestWebConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	users := users(t)
	write(users + certificate(t))
	if err := CheckConfig(file); err != nil {
		t.Fatal(err)
	}
	base := "https://" + start(t, &node{}, file).listener.Addr().String()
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
		if got := ask(t, c, "GET", base+q.path, q.change); !strings.HasPrefix(got, q.want) {
			t.Errorf("%s: %.100s, want %s", q.path, got, q.want)
		}
	}
	for _, text := range []string{"basic_auth: yes", "{", ""} {
		write(text)
		if got := ask(t, c, "GET", base+"/replica", nil); !strings.HasPrefix(got, "200") {
			t.Errorf("a health check with the web configuration %q: %.100s", text, got)
		}
		if got := ask(t, c, "GET", base+"/status.json", func(r *http.Request) { r.Host = "db2" }); strings.HasPrefix(got, "200") {
			t.Errorf("the page with the web configuration %q: %.100s", text, got)
		}
	}
	for text, asks := range map[string]bool{users: true, "": false, "basic_auth_users: {}": false, "{": false,
		"tls_server_config: {client_auth_type: RequireAndVerifyClientCert}": false} {
		if write(text); asksPassword(file) != asks {
			t.Errorf("%q asks for a password: %t, want %t", text, !asks, asks)
		}
	}
	write("basic_auth: yes")
	if CheckConfig(file) == nil {
		t.Error("an unknown key is taken")
	}
	if _, err := Listen(Options{Listen: "127.0.0.1:0", Config: file, Gatherer: prometheus.NewRegistry(), Node: &node{}, Logger: slog.Default()}); err == nil || !strings.Contains(err.Error(), "http.web_config") {
		t.Errorf("a web configuration that cannot be read: %v", err)
	}
}

// TestCrowdIsAnswered: of many who ask at once nobody is turned away, in either version of
// HTTP, and those who only sit at the port keep nobody out.
func TestCrowdIsAnswered(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(file, []byte(users(t)+certificate(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	address := start(t, &node{}, file).listener.Addr().String()
	for range maxConns + 1 {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
	}
	for http2, crowd := range map[bool]int{false: maxConns / 2, true: 10 * maxAtOnce} {
		c := &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: http2, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} //nolint:gosec // the test's own
		var all sync.WaitGroup
		for i := range crowd {
			all.Go(func() {
				path := []string{"/metrics", "/status.json"}[i%2]
				if got := ask(t, c, "GET", "https://"+address+path, func(r *http.Request) { r.SetBasicAuth("dba", "secret") }); !strings.HasPrefix(got, "200") {
					t.Errorf("%s: %.100s", path, got)
				}
			})
		}
		all.Wait()
		c.CloseIdleConnections()
	}
}

// users has the user dba with the password secret.
func users(t *testing.T) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return "basic_auth_users:\n  dba: " + string(hash) + "\n"
}

// certificate writes the one of Go's test server, and names it as the toolkit does.
func certificate(t *testing.T) string {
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

// TestPageIsSmallAndWhole: it loads in an instant over any tunnel, and nothing from
// elsewhere.
func TestPageIsSmallAndWhole(t *testing.T) {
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

// TestPageIsNamedByWhatItHolds: an old tab asks for a new page when, and only when, there
// is one.
func TestPageIsNamedByWhatItHolds(t *testing.T) {
	page := func(text string) fstest.MapFS { return fstest.MapFS{"page.js": {Data: []byte(text)}} }
	if one, same, other := made(page("a")), made(page("a")), made(page("b")); one != same || one == other {
		t.Error("the name does not follow the page")
	}
	w := httptest.NewRecorder()
	Options{Node: &node{}}.page(admin.OperatorJSON).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/status.json", nil))
	if w.Header().Get("Page") == "" {
		t.Error("the status does not name the page")
	}
}

// TestPageKnowsAllSteps: it has words for each.
func TestPageKnowsAllSteps(t *testing.T) {
	text, err := files.ReadFile("page/steps.js")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range append(state.Steps(), state.StepWipe, state.StepRepair, state.StepKeep) {
		if !strings.Contains(string(text), "\n  "+string(step)+": [") {
			t.Errorf("step %s has no words", step)
		}
	}
}
