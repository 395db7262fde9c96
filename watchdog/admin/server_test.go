package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// fakeDaemon returns prepared responses and records the calls.
type fakeDaemon struct {
	Restarts // tested on real clusters

	status  Status
	nodes   Nodes
	plan    Plan
	history []model.Record
	lease   model.ConsensusState
	answer  RebuildResponse
	err     error
	events  []model.Event
	boom    bool
	block   chan struct{}
	given   time.Duration // until the deadline of the last plan

	mu    sync.Mutex
	asked []string
}

func (d *fakeDaemon) record(format string, args ...any) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.asked = append(d.asked, fmt.Sprintf(format, args...))
	if d.boom {
		panic("boom")
	}
	return d.err
}

func (d *fakeDaemon) Status(ctx context.Context) (Status, error) {
	if d.block != nil {
		select {
		case <-d.block:
		case <-ctx.Done():
			return Status{}, ctx.Err()
		}
	}
	return d.status, d.record("status")
}
func (d *fakeDaemon) Plan(ctx context.Context, w PlanRequest) (Plan, error) {
	deadline, _ := ctx.Deadline()
	d.given = time.Until(deadline)
	if w.Rollback {
		return d.plan, d.record("plan of a rollback")
	}
	return d.plan, d.record("plan")
}
func (d *fakeDaemon) RebuildHistory(context.Context) ([]model.Record, error) {
	return d.history, d.record("history")
}
func (d *fakeDaemon) Events(_ context.Context, since time.Time) ([]model.Event, error) {
	return d.events, d.record("events since %v", since)
}
func (d *fakeDaemon) Lease(context.Context) (model.ConsensusState, error) {
	return d.lease, d.record("lease")
}
func (d *fakeDaemon) Primary(context.Context) (Primary, error) {
	return Primary{Node: "db1"}, d.record("primary")
}
func (d *fakeDaemon) Doctor(context.Context) (Doctor, error) {
	return Doctor{Node: "db2", OK: true}, d.record("doctor")
}
func (d *fakeDaemon) Rebuild(_ context.Context, r RebuildRequest) (RebuildResponse, error) {
	return d.answer, d.record("rebuild %+v", r)
}
func (d *fakeDaemon) Cancel(_ context.Context, by string) (CancelResponse, error) {
	return CancelResponse{InProgress: new(true), ID: "r1"}, d.record("cancel by %s", by)
}
func (d *fakeDaemon) Restore(_ context.Context, r RestoreRequest, by string) (RestorePlan, error) {
	return RestorePlan{Node: "db2"}, d.record("restore %s%s by %s", r.Backup, r.Identity.Reveal(), by)
}
func (d *fakeDaemon) Pause(_ context.Context, p model.Pause) error {
	return d.record("pause %s %q %q until %v", p.By, p.Reason, p.Node, !p.Until.IsZero())
}
func (d *fakeDaemon) Resume(_ context.Context, node, by string) error {
	return d.record("resume %q by %s", node, by)
}
func (d *fakeDaemon) Ack(_ context.Context, by string) (AckResponse, error) {
	return NewAckResponse(d.lease, d.lease), d.record("ack by %s", by)
}
func (d *fakeDaemon) AckDataLoss(_ context.Context, by string) (AckDataLossResponse, error) {
	return AckDataLossResponse{}, d.record("ack of data loss by %s", by)
}
func (d *fakeDaemon) Nodes(context.Context) (Nodes, error) { return d.nodes, nil }

func (d *fakeDaemon) RemoveNode(_ context.Context, r RemoveRequest, by string) error {
	return d.record("remove %s force %v by %s", r.Node, r.Force, by)
}

func (d *fakeDaemon) GossipKey(_ context.Context, r KeyRequest, by string) (KeyResponse, error) {
	return KeyResponse{}, d.record("key new %v by %s", r.New, by)
}

func (d *fakeDaemon) Secrets(context.Context) (Secrets, error) { return Secrets{}, nil }

func (d *fakeDaemon) RevokeOldSecrets(_ context.Context, r RevokeSecretsRequest, by string) (Secrets, error) {
	return Secrets{}, d.record("end secret %v by %s", r.Force, by)
}

func (d *fakeDaemon) Config(context.Context) (Config, error) { return Config{Node: "db2"}, nil }

func (d *fakeDaemon) Scan(context.Context) (model.ScanStatus, error) {
	return model.ScanStatus{}, d.record("scan")
}

func (d *fakeDaemon) BeginScan(_ context.Context, r ScanRequest, by string) (model.ScanStatus, error) {
	return model.ScanStatus{}, d.record("scan %v %t by %s", r.Tables, r.RemoveExtra, by)
}

func (d *fakeDaemon) TestWebhook(_ context.Context, by string) (WebhookTest, error) {
	return WebhookTest{}, d.record("webhook test by %s", by)
}

func (d *fakeDaemon) Configure(_ context.Context, r ConfigRequest, by string) (Config, error) {
	return Config{}, d.record("configure %d by %s", len(r.Set), by)
}

func (d *fakeDaemon) Accept(_ context.Context, r AcceptRequest, by string) (AcceptResponse, error) {
	return AcceptResponse{}, d.record("accept %s role only %v by %s", r.Node, r.RoleOnly, by)
}

func (d *fakeDaemon) Switchover(_ context.Context, o model.SwitchoverRequest, by string) (model.SwitchoverResult, error) {
	return model.SwitchoverResult{}, d.record("switch to %s plan %v override %v by %s", o.To, o.DryRun, o.Override, by)
}

func (d *fakeDaemon) PrepareShutdown(context.Context) (model.ShutdownResult, error) {
	return model.ShutdownResult{}, d.record("prepare the shutdown")
}

func (d *fakeDaemon) SetWritable(_ context.Context, r SetWritableRequest, by string) error {
	return d.record("open without a majority %v by %s", r.NoMajority, by)
}

func (d *fakeDaemon) lastCall() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.asked) == 0 {
		return ""
	}
	return d.asked[len(d.asked)-1]
}

// tempDir is short and open to other users, unlike that of testing.T.
func tempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "adm")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// startServer serves until the test ends, or until stop is called.
func startServer(t *testing.T, o Options) (stop func()) {
	t.Helper()
	if o.Logger == nil {
		o.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	s, err := Listen(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

func dialServer(t *testing.T, socket string) *Client {
	t.Helper()
	c, err := Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestRequestsReachTheDaemon(t *testing.T) {
	d := &fakeDaemon{answer: RebuildResponse{ID: "r1", Donor: "db2", Method: "clone", Token: 7}}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	c, ctx, me := dialServer(t, socket), t.Context(), caller{uid: uint32(os.Geteuid()), identified: true}.name()
	answer, err := c.Rebuild(ctx, RebuildRequest{From: "db2", Override: []string{"budget-node"}})
	if err != nil || answer != d.answer {
		t.Fatalf("rebuild: %+v, %v", answer, err)
	}
	if want := fmt.Sprintf("rebuild {From:db2 Method: Override:[budget-node] To: WipeFirst:false Provision:false LentIdentity:{Identity:*** Sealed:[]} Rejoin:false By:%s Trigger:manual}", me); d.lastCall() != want {
		t.Errorf("asked %s, want %s", d.lastCall(), want)
	}
	for want, do := range map[string]func() error{
		fmt.Sprintf("rebuild {From: Method: Override:[] To: WipeFirst:false Provision:false LentIdentity:{Identity:*** Sealed:[]} Rejoin:false By:%s Trigger:drill}", me): func() error {
			_, err := c.Drill(ctx, RebuildRequest{})
			return err
		},
		fmt.Sprintf("rebuild {From: Method: Override:[local-objects] To: WipeFirst:false Provision:false LentIdentity:{Identity:*** Sealed:[]} Rejoin:false By:%s Trigger:rollback}", me): func() error {
			_, err := c.Rollback(ctx, RebuildRequest{Override: []string{"local-objects"}})
			return err
		},
		fmt.Sprintf("rebuild {From: Method: Override:[] To:/backups WipeFirst:false Provision:false LentIdentity:{Identity:*** Sealed:[]} Rejoin:false By:%s Trigger:backup}", me): func() error {
			_, err := c.Backup(ctx, RebuildRequest{To: "/backups"})
			return err
		},
		"cancel by " + me:                       func() error { _, err := c.Cancel(ctx); return err },
		"ack of data loss by " + me:             func() error { _, err := c.AckDataLoss(ctx); return err },
		"ack by " + me:                          func() error { _, err := c.Ack(ctx); return err },
		"open without a majority true by " + me: func() error { return c.SetWritable(ctx, SetWritableRequest{NoMajority: true}) },
		"switch to db&2 plan true override [series] by " + me: func() error {
			_, err := c.Switchover(ctx, model.SwitchoverRequest{To: "db&2", DryRun: true, Override: []string{"series"}})
			return err
		},
		"switch to db2 plan false override [] by " + me: func() error { _, err := c.Switchover(ctx, model.SwitchoverRequest{To: "db2"}); return err },
		"remove db4 force true by " + me:                func() error { return c.RemoveNode(ctx, RemoveRequest{Node: "db4", Force: true}) },
		"configure 2 by " + me: func() error {
			_, err := c.Configure(ctx, ConfigRequest{Set: map[string]*string{"policy.cooldown": nil, "policy.mode": new("heal")}})
			return err
		},
		"key new true by " + me: func() error {
			_, err := c.GossipKey(ctx, KeyRequest{New: true})
			return err
		},
		"end secret true by " + me: func() error {
			_, err := c.RevokeOldSecrets(ctx, RevokeSecretsRequest{Force: true})
			return err
		},
		"accept db1 role only false by " + me: func() error { _, err := c.Accept(ctx, AcceptRequest{Node: "db1"}); return err },
		"accept db1 role only true by " + me:  func() error { _, err := c.Accept(ctx, AcceptRequest{Node: "db1", RoleOnly: true}); return err },
		"pause " + me + ` "why" "db3" until true`: func() error {
			return c.Pause(ctx, PauseRequest{Reason: "why", Node: "db3", ForSeconds: 60})
		},
		"pause " + me + ` "why" "" until false`: func() error { return c.Pause(ctx, PauseRequest{Reason: "why"}) },
		`resume "db3" by ` + me:                 func() error { return c.Resume(ctx, ResumeRequest{Node: "db3"}) },
		"status":                                func() error { _, err := c.Status(ctx); return err },
		"plan":                                  func() error { _, err := c.Plan(ctx); return err },
		"plan of a rollback":                    func() error { _, err := c.Get(ctx, "plan?rollback"); return err },
		"lease":                                 func() error { _, err := c.Get(ctx, "lease"); return err },
		"doctor":                                func() error { _, err := c.Doctor(ctx); return err },
		"primary":                               func() error { _, err := c.Primary(ctx); return err },
		"history":                               func() error { _, err := c.RebuildHistory(ctx); return err },
		"events since 2026-12-20 02:00:00 +0000 UTC": func() error {
			_, err := c.Get(ctx, "events?since=2026-12-20T02:00:00Z")
			return err
		},
		"events since 0001-01-01 00:00:00 +0000 UTC": func() error { _, err := c.Get(ctx, "events"); return err },
	} {
		if err := do(); err != nil || d.lastCall() != want {
			t.Errorf("%s: asked %s, %v", want, d.lastCall(), err)
		}
	}
}

func TestRollbackTakesNoCloneOptions(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	c := dialServer(t, socket)
	for _, r := range []RebuildRequest{{From: "db2"}, {Method: "clone"}, {To: "/srv"}} {
		_, err := c.Rollback(t.Context(), r)
		var no *Error
		if !errors.As(err, &no) || no.Code != CodeUsage || d.lastCall() != "" {
			t.Errorf("%+v: %v, asked %q", r, err, d.lastCall())
		}
	}
}

func TestErrorsReachTheClientUnchanged(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	c := dialServer(t, socket)
	guards := []model.Guard{
		{ID: "mode", Verdict: model.Pass},
		{ID: "lease", Verdict: model.Fail, Value: "db2", Want: "free", Reason: "held by db2", Overridable: true},
		{ID: "donor", Verdict: model.Unknown, Reason: "no answer"},
	}
	for name, test := range map[string]struct {
		err    error
		code   Code
		text   string
		guards int
	}{
		"refused":   {fmt.Errorf("rebuild: %w", Refuse(guards)), CodeRefused, "refused by 2 guards: lease: held by db2; donor: no answer", 2},
		"refusal":   {fmt.Errorf("x: %w", &model.Refusal{Guard: "paused", Reason: "by ann"}), CodeRefused, "by ann", 1},
		"no quorum": {model.ErrNoQuorum, CodeRefused, "no quorum", 1},
		"usage":     {UsageErrorf("there is no node %s", "db9"), CodeUsage, "there is no node db9", 0},
		"deadline":  {fmt.Errorf("ask raft: %w", context.DeadlineExceeded), CodeTimeout, "ask raft", 0},
		"other":     {errors.New("disk on fire"), CodeFailed, "disk on fire", 0},
	} {
		d.err = test.err
		_, err := c.Rebuild(t.Context(), RebuildRequest{})
		var e *Error
		if !errors.As(err, &e) || e.Code != test.code || !strings.Contains(e.Message, test.text) || len(e.Guards) != test.guards {
			t.Errorf("%s: %#v", name, err)
		}
	}
	d.err = model.ErrNoQuorum
	var e *Error
	if _, err := c.Ack(t.Context()); !errors.As(err, &e) || e.Code != CodeNoQuorum {
		t.Errorf("ack without quorum: %v", err)
	}
}

// TestPlanGetsTheLongTimeout covers a plan that queries other servers and confirms differences for up to a minute. With
// a short timeout, its safety checks would report the timeout instead of the node's state.
func TestPlanGetsTheLongTimeout(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	if _, err := dialServer(t, socket).Plan(t.Context()); err != nil {
		t.Fatal(err)
	}
	if d.given < 2*time.Minute {
		t.Errorf("a plan has %s", d.given)
	}
}

// TestPauseIsBounded checks that a duration that overflows is not taken for a pause that has expired.
func TestPauseIsBounded(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	c := dialServer(t, socket)
	for _, seconds := range []float64{1e300, 1e10, 367 * 86400} {
		var e *Error
		if err := c.Pause(t.Context(), PauseRequest{Reason: "why", ForSeconds: seconds}); !errors.As(err, &e) || e.Code != CodeUsage || d.lastCall() != "" {
			t.Errorf("%g s: %v, asked %q", seconds, err, d.lastCall())
		}
	}
	if err := c.Pause(t.Context(), PauseRequest{Reason: "why", ForSeconds: 366 * 86400}); err != nil || d.lastCall() == "" {
		t.Errorf("a year: %v, asked %q", err, d.lastCall())
	}
}

func TestPanicIsAnError(t *testing.T) {
	d := &fakeDaemon{boom: true}
	socket := filepath.Join(tempDir(t), "s")
	var log bytes.Buffer
	startServer(t, Options{Socket: socket, Daemon: d, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	c := dialServer(t, socket)
	_, err := c.Status(t.Context())
	var e *Error
	if !errors.As(err, &e) || e.Code != CodeFailed || strings.Contains(e.Message, "boom") {
		t.Errorf("got %v", err)
	}
	if !strings.Contains(log.String(), "boom") || !strings.Contains(log.String(), "server_test.go") {
		t.Errorf("the log has no trace of it:\n%s", log.String())
	}
}

func TestBadRequests(t *testing.T) {
	d := &fakeDaemon{}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	asker := http.Client{
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", socket)
		}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	for name, test := range map[string]struct {
		method, path, body string
		status             int
	}{
		"unknown route":  {"GET", "/v1/nonsense", "", 400},
		"wrong method":   {"POST", "/v1/status", "{}", 400},
		"change by get":  {"GET", "/v1/cancel", "", 400},
		"no json":        {"POST", "/v1/pause", "reason", 400},
		"unknown field":  {"POST", "/v1/pause", `{"reason":"x","force":true}`, 400},
		"forged by":      {"POST", "/v1/rebuild", `{"by":"root"}`, 400},
		"two values":     {"POST", "/v1/pause", `{"reason":"x"}{}`, 400},
		"no reason":      {"POST", "/v1/pause", `{}`, 400},
		"huge body":      {"POST", "/v1/pause", `{"reason":"` + strings.Repeat("x", 70<<10) + `"}`, 400},
		"outside":        {"GET", "/metrics", "", 400},
		"path traversal": {"GET", "/v1/../v1/status", "", 307},
	} {
		req, err := http.NewRequestWithContext(t.Context(), test.method, "http://resilver"+test.path, strings.NewReader(test.body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := asker.Do(req)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		body, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != test.status {
			t.Errorf("%s: %s %s", name, resp.Status, body)
		}
	}
	if d.lastCall() != "" {
		t.Errorf("the daemon was asked for %s", d.lastCall())
	}
}
