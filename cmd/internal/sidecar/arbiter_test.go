package sidecar

import (
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// startSidecarAndArbiter runs db1, without a server, and an arbiter until the test ends.
func startSidecarAndArbiter(t *testing.T) (db1, arbiter *config.Config) {
	t.Helper()
	db1, arbiter = singleNodeConfig(t), singleNodeConfig(t)
	dir := filepath.Dir(db1.Cluster.TLS.CA)
	if err := peer.IssueArbiter(filepath.Join(dir, "ca"), dir, "test", "arb", nil, time.Hour); err != nil {
		t.Fatal(err)
	}
	arbiter.Node.Name, arbiter.Node.Arbiter = "arb", true
	arbiter.Cluster.TLS = config.TLS{CA: db1.Cluster.TLS.CA, Cert: filepath.Join(dir, "arb.crt"), Key: filepath.Join(dir, "arb.key")}

	join := slices.Concat(db1.Cluster.Join, arbiter.Cluster.Join)
	for _, cfg := range []*config.Config{db1, arbiter} {
		cfg.Cluster.Join = join
		process, err := New(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- process.Run(t.Context()) }()
		t.Cleanup(func() {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
	return db1, arbiter
}

func TestArbiter(t *testing.T) {
	t.Parallel()
	db1, arbiter := startSidecarAndArbiter(t)
	client := awaitAdminClient(t, arbiter.Admin.Socket)

	for _, asked := range []*admin.Client{awaitAdminClient(t, db1.Admin.Socket), client} {
		var status admin.Status
		_ = retry.Until(t.Context(), time.Minute, 100*time.Millisecond, func() (bool, error) {
			status, _ = asked.Status(t.Context())
			return status.Quorum && len(status.Arbiters) == 1 && status.Arbiters[0].Health == state.HealthHealthy, nil
		})
		if !status.Quorum || len(status.Nodes) != 1 || len(status.Arbiters) != 1 || strings.Contains(status.Verdict.Summary, "arbiter") {
			t.Fatalf("status: %+v", status)
		}
	}

	t.Run("commands that need a server name a data node", func(t *testing.T) {
		_, err := client.Rebuild(t.Context(), admin.RebuildRequest{})
		if refusal, ok := errors.AsType[*admin.Error](err); !ok || !strings.Contains(refusal.Message, "run this command on db1") {
			t.Errorf("got %v", err)
		}
	})

	t.Run("the last data node is not removed", func(t *testing.T) {
		err := client.RemoveNode(t.Context(), admin.RemoveRequest{Node: "db1", MajorityLost: true})
		if err == nil || !strings.Contains(err.Error(), "only arbiters would be left") {
			t.Errorf("got %v", err)
		}
	})

	t.Run("settings are those of the data nodes", func(t *testing.T) {
		settings, err := client.Config(t.Context())
		if err != nil || settings.Node != "db1" || len(settings.Nodes) != 1 || len(settings.Nodes[0].Keys) == 0 {
			t.Errorf("got %+v, %v", settings, err)
		}
	})

	t.Run("doctor does not report a missing mysqld", func(t *testing.T) {
		found, err := client.Doctor(t.Context())
		tooFew := slices.ContainsFunc(found.Findings, func(f admin.Finding) bool { return f.ID == "voters" })
		if err != nil || !found.OK || !tooFew {
			t.Errorf("on the arbiter: %+v, %v", found, err)
		}

		found, err = awaitAdminClient(t, db1.Admin.Socket).Doctor(t.Context())
		if err != nil || slices.ContainsFunc(found.Findings, func(f admin.Finding) bool { return f.Node == "arb" && f.Verdict != model.Pass }) {
			t.Errorf("on db1: %+v, %v", found, err)
		}
	})

	t.Run("load balancers send it nothing", func(t *testing.T) {
		for _, route := range []string{"/primary", "/replica", "/ready", "/candidate"} {
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+arbiter.HTTP.Listen+route, nil)
			request.Close = true
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			_ = response.Body.Close()
			if response.StatusCode != http.StatusServiceUnavailable {
				t.Errorf("%s: %s", route, response.Status)
			}
		}
	})

	t.Run("alerts on servers do not see it", func(t *testing.T) {
		metrics := httpGet(t, "http://"+arbiter.HTTP.Listen+"/metrics")
		for _, want := range []string{`resilver_role{cluster="test",role="arbiter"} 1`, `resilver_takes_writes{cluster="test"} 0`, "resilver_build_info{", "resilver_raft_quorum{"} {
			if !strings.Contains(metrics, want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
		for _, unwanted := range []string{"resilver_diagnosis", "resilver_guard_failing", "resilver_scan"} {
			if strings.Contains(metrics, unwanted) {
				t.Errorf("the metrics have %s", unwanted)
			}
		}
	})
}
