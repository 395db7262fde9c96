//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/notify"
)

const (
	webhookToken = "t0ken-in-the-url"
	privateValue = "private-row-value"
)

// TestWebhook follows one cluster through a heal, switchovers, a failover and the loss of quorum. db3 has no webhook,
// so db2 alone must report the death of db1.
func TestWebhook(t *testing.T) {
	t.Parallel()
	policy := map[string]string{"policy.broken_for": "8s", "policy.systemic_window": "16s"}
	r := incident{fastLab: true, clients: 1, loopback: true, managed: "auto", policy: policy}.start(t, lab.MariaDB)
	hook := startWebhookReceiver(r, r.db1, r.db2)

	t.Log(r.command(r.db1, "webhook", "test"))
	if code, out := runResilver(t, r.db3, "webhook", "test"); code != 2 || !strings.Contains(out, "notify.webhook_file") {
		t.Errorf("without a webhook: exit code %d: %s", code, out)
	}

	r.breakWithPrivateValue(r.db3)
	awaitHealed(t, r.db3, 1)
	hook.await(notify.KindHealed, 1)

	r.awaitHealthyCluster()
	r.command(r.db1, "switch", "db2")
	hook.await(notify.KindSwitchover, 1)

	// The request for the next switchover hangs while the new primary dies.
	r.awaitHealthyCluster()
	r.awaitProtected()
	hook.hanging.Store(true)
	if code, out := runResilver(t, r.db2, "webhook", "test"); code != 1 || !strings.Contains(out, "did not respond") || strings.Contains(out, webhookToken) {
		t.Errorf("with a hanging receiver: exit code %d: %s", code, out)
	}
	if _, out := runResilver(t, r.db2, "doctor"); !strings.Contains(out, "the last webhook request failed") {
		t.Errorf("doctor does not report the failure: %s", out)
	}
	r.command(r.db2, "switch", "db1")
	r.awaitHealthyCluster()
	r.awaitLease(r.db1)
	r.awaitProtected()
	hook.awaitHangingRequest()

	r.began = time.Now()
	primaryDies(r)
	r.awaitCommits(true)
	if downtime := r.clients.Commits().LongestGap(r.began); downtime > failoverDowntime {
		t.Errorf("the write downtime was %s", downtime)
	}

	hook.awaitHangingRequest()
	stopping := time.Now()
	must(t, r.db2.StopSidecar(r.ctx))
	if took := time.Since(stopping); took > 5*time.Second {
		t.Errorf("the sidecar took %s to stop", took)
	}
	hook.hanging.Store(false)
	must(t, r.db2.StartSidecar())
	hook.await(notify.KindSwitchover, 2)
	hook.await(notify.KindFailover, 1)

	// db1 returns with an outdated queue and history, and must repeat none of it.
	r.startStoppedPrograms()
	r.awaitVerified()
	r.awaitHealthyCluster()
	r.pause(15 * time.Second)

	r.clients.Stop()
	must(t, r.db1.StopSidecar(r.ctx))
	must(t, r.db3.StopSidecar(r.ctx))
	hook.await(notify.KindNoQuorum, 1)
	r.startStoppedPrograms()
	hook.await(notify.KindNoQuorum, 2)
	r.pause(10 * time.Second)

	hook.checkMessages(map[notify.Kind]int{notify.KindTest: 1, notify.KindSwitchover: 2, notify.KindFailover: 1, notify.KindNoQuorum: 2})
	r.checkURLIsHidden()
}

// TestWebhookReportsSemiSyncTimeout uses the operator's own semi-sync settings. The replicas keep replicating, so no
// node has a fault. Only a replica has a webhook, and must learn of the timeout by gossip.
func TestWebhookReportsSemiSyncTimeout(t *testing.T) {
	t.Parallel()
	r := incident{fastLab: true, clients: 1, loopback: true, semiSync: true}.start(t, lab.MySQL)
	hook := startWebhookReceiver(r, r.db2)
	r.clients.Stop()

	setReplicaSide := func(value string) {
		for _, n := range []*lab.Node{r.db2, r.db3} {
			r.sql(n, "SET GLOBAL rpl_semi_sync_replica_enabled="+value)
			r.sql(n, "STOP REPLICA IO_THREAD")
			r.sql(n, "START REPLICA IO_THREAD")
		}
	}
	r.sql(r.db1, "SET GLOBAL rpl_semi_sync_source_timeout=1000")
	setReplicaSide("OFF")
	r.sql(r.db1, "CREATE TABLE lab.unprotected (id INT PRIMARY KEY)")
	r.pause(4 * time.Minute) // the problem is reported after five
	hook.await(notify.KindUnprotected, 1)

	setReplicaSide("ON")
	r.sql(r.db1, "DROP TABLE lab.unprotected")
	hook.await(notify.KindUnprotected, 2)
	hook.checkMessages(map[notify.Kind]int{notify.KindUnprotected: 2})
}

// breakWithPrivateValue stops a replica at a duplicate key, and checks the text that a lasting fault would be sent with.
func (r *incidentRun) breakWithPrivateValue(replica *lab.Node) {
	r.sql(r.db1, "CREATE TABLE lab.users (name VARCHAR(40) PRIMARY KEY, n INT)")
	executed, err := r.db1.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	must(r.t, replica.WaitExecuted(r.ctx, executed, time.Minute))
	must(r.t, replica.ExecUnlogged(r.ctx, "INSERT INTO lab.users VALUES ('"+privateValue+"', 1)"))
	r.sql(r.db1, "INSERT INTO lab.users VALUES ('"+privateValue+"', 2)")

	var problems string
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "status to quote the row", func(ctx context.Context) (bool, string) {
		status, err := replica.Status(ctx)
		problems = fmt.Sprint(notify.Problems(notify.Snapshot{Status: status, Raft: model.ConsensusState{Members: []string{replica.Name}}}))
		return strings.Contains(fmt.Sprint(status.Nodes), privateValue), fmt.Sprint(status.Nodes, err)
	}))
	if !strings.Contains(problems, "duplicate key") || strings.Contains(problems, privateValue) {
		r.t.Errorf("the problems are %s", problems)
	}
}

func (r *incidentRun) checkURLIsHidden() {
	for _, n := range r.Nodes {
		log, err := os.ReadFile(n.SidecarLog())
		must(r.t, err)
		shown := string(log)
		for _, command := range []string{"status -o json", "doctor -o json", "doctor --report", "events", "config"} {
			_, out := runResilver(r.t, n, strings.Fields(command)...)
			shown += out
		}
		if strings.Contains(shown, webhookToken) {
			r.t.Errorf("%s shows the URL", n.Name)
		}
	}
}

// webhookReceiver records the messages that it accepts.
type webhookReceiver struct {
	r       *incidentRun
	hanging atomic.Bool  // requests get no response
	held    atomic.Int32 // how many are hanging now

	mu       sync.Mutex
	accepted []notify.Message
}

func startWebhookReceiver(r *incidentRun, senders ...*lab.Node) *webhookReceiver {
	hook := &webhookReceiver{r: r}
	server := httptest.NewServer(hook)
	r.t.Cleanup(server.Close)

	file := filepath.Join(r.Dir, "webhook.url")
	must(r.t, os.WriteFile(file, []byte("\ufeff"+server.URL+"/"+webhookToken+"\r\n\r\n"), 0o600))
	must(r.t, r.ChownToServerUser(file))
	for _, n := range senders {
		must(r.t, n.SetConfig(map[string]string{"notify.webhook_file": file}))
		must(r.t, n.StopSidecar(r.ctx))
		must(r.t, n.StartSidecar())
		r.awaitHealthyCluster()
	}
	r.awaitLease(r.db1)
	return hook
}

func (h *webhookReceiver) ServeHTTP(_ http.ResponseWriter, request *http.Request) {
	var m notify.Message
	if err := json.NewDecoder(request.Body).Decode(&m); err != nil {
		h.r.t.Errorf("invalid message: %v", err)
	}
	if h.hanging.Load() {
		h.held.Add(1)
		defer h.held.Add(-1)
		<-request.Context().Done()
		return
	}

	h.r.t.Logf("received %+v", m)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.accepted = append(h.accepted, m)
}

func (h *webhookReceiver) messages() []notify.Message {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.accepted)
}

func (h *webhookReceiver) count(kind notify.Kind) int {
	return len(slices.DeleteFunc(h.messages(), func(m notify.Message) bool { return m.Kind != kind }))
}

func (h *webhookReceiver) await(kind notify.Kind, count int) {
	h.r.t.Helper()
	must(h.r.t, lab.WaitFor(h.r.ctx, 2*time.Minute, fmt.Sprintf("message %d of kind %s", count, kind), func(context.Context) (bool, string) {
		return h.count(kind) >= count, fmt.Sprint(h.messages())
	}))
}

func (h *webhookReceiver) awaitHangingRequest() {
	h.r.t.Helper()
	must(h.r.t, lab.WaitFor(h.r.ctx, time.Minute, "a hanging request", func(context.Context) (bool, string) { return h.held.Load() > 0, "none" }))
}

// checkMessages allows any number of heals, because the former primary may need one.
func (h *webhookReceiver) checkMessages(want map[notify.Kind]int) {
	ids := map[string]int{}
	for _, m := range h.messages() {
		ids[m.ID]++
		if ids[m.ID] > 1 || strings.Contains(m.Text, privateValue) || m.Kind != notify.KindHealed && h.count(m.Kind) != want[m.Kind] {
			h.r.t.Errorf("unexpected message %+v", m)
		}
	}
}
