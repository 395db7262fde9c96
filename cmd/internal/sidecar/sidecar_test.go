package sidecar

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

// TestMain checks for leaked goroutines. Memberlist waits for the response to its last ping for up to a second after it
// has stopped.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// singleNodeConfig returns the configuration of a one-node cluster on the loopback interface, whose mysqld does not
// exist.
func singleNodeConfig(t *testing.T) *config.Config {
	t.Helper()
	dir := t.TempDir()
	if err := peer.InitCA(filepath.Join(dir, "ca"), "test"); err != nil {
		t.Fatal(err)
	}
	if err := peer.Issue(filepath.Join(dir, "ca"), dir, "test", "db1", []string{"127.0.0.1"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	cfg := config.Default()
	cfg.Node.Name = "db1"
	cfg.Cluster.Name, cfg.Cluster.Bind = "test", "127.0.0.1"
	cfg.Cluster.GossipPort, cfg.Cluster.PeerPort = testport.Port(t), testport.Port(t)
	cfg.Cluster.Join = []string{net.JoinHostPort("127.0.0.1", strconv.Itoa(cfg.Cluster.GossipPort))}
	cfg.Cluster.TLS = config.TLS{CA: filepath.Join(dir, "ca.crt"), Cert: filepath.Join(dir, "db1.crt"), Key: filepath.Join(dir, "db1.key")}
	cfg.MySQL.Socket = filepath.Join(dir, "no-mysqld.sock")
	cfg.HTTP.Listen = testport.Address(t)
	cfg.Admin.Socket = filepath.Join(dir, "admin", "resilver.sock")
	cfg.StateDir = filepath.Join(dir, "state")
	return cfg
}

// TestEveryServiceKindIsBuilt checks that a sidecar can be built for the service kinds that need no systemd.
func TestEveryServiceKindIsBuilt(t *testing.T) {
	for _, kind := range []string{config.ServiceSupervise, config.ServiceCommand} {
		cfg := singleNodeConfig(t)
		cfg.MySQL.Service = config.Service{Kind: kind, Start: []string{"/bin/true"}, Stop: []string{"/bin/true"}, Status: []string{"/bin/true"}}
		s, err := newSidecar(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
		if err != nil {
			t.Errorf("%s: %v", kind, err)
			continue
		}
		if err := s.stop(); err != nil {
			t.Errorf("%s: stop: %v", kind, err)
		}
	}
}

// TestSidecarReportsUnreachableMysqldAndRefusesRebuild also checks that the sidecar shuts down cleanly.
func TestSidecarReportsUnreachableMysqldAndRefusesRebuild(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	cfg := singleNodeConfig(t)
	s, err := newSidecar(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	client := awaitAdminClient(t, cfg.Admin.Socket)
	plan := awaitPlan(t, client, state.ClassUnreachable)
	if plan.WouldAct {
		t.Error("it would rebuild a node whose server does not answer")
	}
	if err := boot.SaveFirstStart(cfg.StateDir, boot.PhaseDataArrived); err != nil {
		t.Fatal(err)
	}
	if status, err := client.Status(t.Context()); err != nil || !strings.HasSuffix(status.Nodes[0].Detail, policy.ReasonDataAppeared) || status.Nodes[0].Hint != "" {
		t.Errorf("a server that waits for its first start: %+v, %v", status.Nodes, err)
	}
	if err := boot.SaveFirstStart(cfg.StateDir, boot.PhaseNone); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Rebuild(t.Context(), admin.RebuildRequest{}); err == nil || !strings.Contains(err.Error(), "role-known") {
		t.Errorf("a person's rebuild: %v", err)
	}
	for name, c := range map[string]struct {
		req  admin.RebuildRequest
		want string
	}{
		"an unknown guard overridden":  {admin.RebuildRequest{Override: []string{"no-such-guard"}}, `"no-such-guard"`},
		"a mandatory guard overridden": {admin.RebuildRequest{Override: []string{"cooldown", "not-primary"}}, "safety check not-primary cannot be overridden"},
		"from itself":                  {admin.RebuildRequest{From: "db1"}, "db1: a node cannot be its own donor"},
		"from an unknown node":         {admin.RebuildRequest{From: "db9"}, "db9: no such node in the cluster"},
	} {
		_, err := client.Rebuild(t.Context(), c.req)
		var no *admin.Error
		if !errors.As(err, &no) || no.Code != admin.CodeUsage || !strings.Contains(no.Message, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	found, err := client.Doctor(t.Context())
	if i := slices.IndexFunc(found.Findings, func(f admin.Finding) bool { return f.ID == "server" }); err != nil || found.OK || i < 0 ||
		!strings.Contains(found.Findings[i].Text, "mysqld is not responding at "+cfg.MySQL.Socket) {
		t.Errorf("the doctor finds %+v, %v", found, err)
	}
	if !slices.ContainsFunc(found.Findings, func(f admin.Finding) bool { return f.ID == "state-dir" && f.Verdict == model.Pass }) {
		t.Errorf("the doctor has not tried state_dir: %+v", found)
	}
	metrics := httpGet(t, "http://"+cfg.HTTP.Listen+"/metrics")
	for _, want := range []string{`resilver_build_info{`, `resilver_diagnosis{class="unreachable",cluster="test"} 1`, `resilver_lease_held{cluster="test"} 0`, `resilver_breaker_open{cluster="test"} 0`, `resilver_gossip_members{cluster="test"} 1`,
		`resilver_configured_nodes{cluster="test"} 1`, `resilver_role{cluster="test",role="unknown"} 1`,
		`resilver_rebuilds_total{cluster="test",outcome="healed"} 0`, `resilver_copied_bytes_total{`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics do not have %s", want)
		}
	}
	if strings.Contains(metrics, "resilver_replica_lag_seconds{") {
		t.Error("the lag is shown although it is not known")
	}
}

// TestLeaseRefusalIsReportedAsFailedGuard checks that a refusal by Raft has the details of the guard with the same id:
// the observed and required values, and whether an operator can override it.
func TestLeaseRefusalIsReportedAsFailedGuard(t *testing.T) {
	d := model.Decision{Guards: []model.Guard{
		{ID: "cooldown", Verdict: model.Pass, Value: "none", Want: "over", Overridable: true},
		{ID: "paused", Verdict: model.Pass, Value: "no", Want: "no"},
	}}
	for _, want := range []model.Guard{
		{ID: "cooldown", Verdict: model.Fail, Value: "none", Want: "over", Reason: "why", Overridable: true, Hint: "fix"},
		{ID: "paused", Verdict: model.Fail, Value: "no", Want: "no", Reason: "why", Hint: "fix"},
	} {
		err := explainLeaseRefusal(d, &model.Refusal{Guard: want.ID, Reason: "why"}, "fix")
		var no *admin.Error
		if !errors.As(err, &no) || no.Code != admin.CodeRefused || len(no.Guards) != 1 || no.Guards[0] != want {
			t.Errorf("%s: %#v", want.ID, err)
		}
	}
	var other *model.Refusal
	if err := explainLeaseRefusal(d, &model.Refusal{Guard: "step"}, "fix"); !errors.As(err, &other) {
		t.Errorf("a guard that no decision has: %v", err)
	}
}

// awaitAdminClient dials the admin socket until it answers.
func awaitAdminClient(t *testing.T, socket string) *admin.Client {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; {
		client, err := admin.Dial(socket)
		if err == nil {
			if _, err = client.Status(t.Context()); err == nil {
				return client
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("the daemon does not answer: %v", err)
		}
		<-time.After(50 * time.Millisecond)
	}
}

func awaitPlan(t *testing.T, client *admin.Client, class state.Class) admin.Plan {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; {
		plan, err := client.Plan(t.Context())
		if err == nil && plan.Diagnosis.Class == class {
			return plan
		}
		if time.Now().After(deadline) {
			t.Fatalf("the class is %s, want %s: %v", plan.Diagnosis.Class, class, err)
		}
		<-time.After(50 * time.Millisecond)
	}
}

func httpGet(t *testing.T, url string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	http.DefaultClient.CloseIdleConnections()
	return string(b)
}
