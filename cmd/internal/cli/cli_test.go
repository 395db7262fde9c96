package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeDaemon is a fake sidecar, which serve puts behind a real admin socket.
type fakeDaemon struct {
	admin.Restarts // tested on real clusters

	mu          sync.Mutex
	err         error // returned by every request that changes something
	requests    []string
	statuses    []admin.Status // returned in order, repeating the last
	history     []model.Record
	losses      []model.Record // the failovers that AckDataLoss acknowledges
	accepted    admin.AcceptResponse
	doctor      admin.Doctor
	config      admin.Config
	scan        model.ScanStatus
	secrets     []admin.Secrets                     // returned in order, repeating the last; empty outside containers
	events      func(since time.Time) []model.Event // if nil, there is one fixed event
	onStatus    func(n int)
	statusCalls int
}

func (d *fakeDaemon) recordRequest(format string, args ...any) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requests = append(d.requests, fmt.Sprintf(format, args...))
	return d.err
}

func (d *fakeDaemon) Status(context.Context) (admin.Status, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.statusCalls++
	if d.onStatus != nil {
		d.onStatus(d.statusCalls)
	}
	return d.statuses[min(d.statusCalls, len(d.statuses))-1], nil
}
func (d *fakeDaemon) Plan(_ context.Context, w admin.PlanRequest) (admin.Plan, error) {
	if w.Rollback {
		return admin.Plan{Node: "db2", Remedy: state.RemedyRollback, WouldAct: true, Guards: []model.Guard{{ID: "old-datadir", Verdict: model.Pass, Value: "of rebuild r1"}}}, nil
	}
	return admin.NewPlan("db2", state.Diagnosis{Class: state.ClassDivergent, Reason: "row-missing", Detail: "Can't find record\nin 't'", Since: stampAt(1)},
		model.Decision{Remedy: state.RemedyRebuild, Method: "clone", Guards: []model.Guard{
			{ID: "mode", Verdict: model.Pass, Value: "heal", Want: "heal", Reason: "policy"},
			{ID: "lease", Verdict: model.Fail, Value: "db3", Want: "free", Reason: "held by db3", Hint: "wait for it to finish"}},
			Donors: []model.Candidate{{Name: "db3", Score: 1, Eligible: true}, {Name: "db1", Reasons: []string{"is the primary", "lags"}}}},
		admin.Estimate{Bytes: ptr(int64(3 << 29)), CopySeconds: ptr(75.0), OutageSeconds: ptr(1.1)}), nil
}
func (d *fakeDaemon) RebuildHistory(context.Context) ([]model.Record, error) { return d.history, nil }
func (d *fakeDaemon) Events(_ context.Context, since time.Time) ([]model.Event, error) {
	if d.events != nil {
		return d.events(since), d.err
	}
	return []model.Event{{Time: stampAt(1), Node: "db2", Kind: model.EventHealth, Text: "broken: purged"}}, d.err
}
func (d *fakeDaemon) Primary(context.Context) (admin.Primary, error) { return admin.Primary{}, nil }

func (d *fakeDaemon) Lease(context.Context) (model.ConsensusState, error) {
	return model.ConsensusState{ClusterID: "c1", Quorum: true, Leader: "db1", Voters: []string{"db1", "db2"}, LastToken: 9}, nil
}
func (d *fakeDaemon) Doctor(context.Context) (admin.Doctor, error) {
	return d.doctor, d.recordRequest("doctor")
}
func (d *fakeDaemon) Rebuild(_ context.Context, r admin.RebuildRequest) (admin.RebuildResponse, error) {
	answer := admin.RebuildResponse{ID: "r1", Token: 9}
	if r.Trigger != state.TriggerRollback {
		answer.Donor, answer.Method = "db3", "clone"
	}
	return answer, d.recordRequest("%s%s from=%s method=%s override=%v", state.KindOf(r.Trigger, false).Command(), r.To, r.From, r.Method, r.Override)
}
func (d *fakeDaemon) Cancel(context.Context, string) (admin.CancelResponse, error) {
	return admin.CancelResponse{InProgress: new(true), ID: "r1"}, d.recordRequest("cancel")
}
func (d *fakeDaemon) Restore(_ context.Context, r admin.RestoreRequest, _ string) (admin.RestorePlan, error) {
	plan := admin.RestorePlan{Cluster: "orders", Node: "db2", Primary: "db1", Backup: model.BackupSummary{ID: r.Backup, Cluster: "other"}}
	return plan, d.recordRequest("restore %s plan=%v", r.Backup, r.DryRun)
}
func (d *fakeDaemon) Pause(_ context.Context, p model.Pause) error {
	return d.recordRequest("pause node=%s reason=%s until=%v", p.Node, p.Reason, !p.Until.IsZero())
}
func (d *fakeDaemon) Resume(_ context.Context, node, _ string) error {
	return d.recordRequest("resume node=%s", node)
}
func (d *fakeDaemon) Ack(context.Context, string) (admin.AckResponse, error) {
	return admin.AckResponse{Breaker: &model.Breaker{Open: true, Reason: "rolled back", Since: stampAt(2)}}, d.recordRequest("ack")
}
func (d *fakeDaemon) AckDataLoss(context.Context, string) (admin.AckDataLossResponse, error) {
	return admin.AckDataLossResponse{Failovers: d.losses}, d.recordRequest("ack of data loss")
}
func (d *fakeDaemon) Nodes(context.Context) (admin.Nodes, error) {
	return admin.Nodes{Nodes: []admin.Member{{Name: "db1", Address: "db1:7374", Alive: true, Joined: true, Voter: true, Release: "v2"}, {Name: "db3"}},
		Removed: []model.Removal{{Node: "db4", By: "ann"}, {By: "ann"}}}, nil
}

func (d *fakeDaemon) RemoveNode(_ context.Context, r admin.RemoveRequest, _ string) error {
	if r.MajorityLost {
		return d.recordRequest("go on without %s %s", r.Node, strings.Join(r.Others, " "))
	}
	return d.recordRequest("remove %s, force %v", r.Node, r.Force)
}

func (d *fakeDaemon) GossipKey(_ context.Context, r admin.KeyRequest, _ string) (admin.KeyResponse, error) {
	return admin.KeyResponse{File: "/var/lib/resilver/gossip.key"}, d.recordRequest("key, new %v", r.New)
}

func (d *fakeDaemon) Secrets(context.Context) (admin.Secrets, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.secrets) == 0 {
		return admin.Secrets{}, admin.UsageErrorf("no container")
	}
	now := d.secrets[0]
	d.secrets = d.secrets[min(1, len(d.secrets)-1):]
	return now, nil
}

func (d *fakeDaemon) RevokeOldSecrets(ctx context.Context, _ admin.RevokeSecretsRequest, _ string) (admin.Secrets, error) {
	return d.Secrets(ctx)
}

func (d *fakeDaemon) Config(context.Context) (admin.Config, error) { return d.config, nil }

func (d *fakeDaemon) Scan(context.Context) (model.ScanStatus, error) { return d.scan, nil }

func (d *fakeDaemon) BeginScan(_ context.Context, r admin.ScanRequest, _ string) (model.ScanStatus, error) {
	return model.ScanStatus{Requested: 1}, d.recordRequest("scan %v %t", r.Tables, r.RemoveExtra)
}

func (d *fakeDaemon) TestWebhook(context.Context, string) (admin.WebhookTest, error) {
	return admin.WebhookTest{ID: "orders:test:1", Node: "db1"}, d.recordRequest("webhook test")
}

func (d *fakeDaemon) Configure(_ context.Context, r admin.ConfigRequest, _ string) (admin.Config, error) {
	var set []string
	for _, key := range slices.Sorted(maps.Keys(r.Set)) {
		if v := r.Set[key]; v != nil {
			key += "=" + *v
		}
		set = append(set, key)
	}
	return d.config, d.recordRequest("config %s", strings.Join(set, " "))
}

func (d *fakeDaemon) Accept(_ context.Context, r admin.AcceptRequest, _ string) (admin.AcceptResponse, error) {
	return d.accepted, d.recordRequest("accept %s, role only %v", r.Node, r.RoleOnly)
}

func (d *fakeDaemon) Switchover(_ context.Context, o model.SwitchoverRequest, _ string) (model.SwitchoverResult, error) {
	s := model.SwitchoverResult{From: "db1", To: "db2", Steps: []string{"close db1"}, Pending: []string{"db3 follows once it is back"}}
	if !o.DryRun {
		s.WriteDowntimeSeconds = new(0.04)
	}
	return s, d.recordRequest("switch to %q, plan %v, override %v", o.To, o.DryRun, o.Override)
}

func (d *fakeDaemon) PrepareShutdown(context.Context) (model.ShutdownResult, error) {
	return model.ShutdownResult{}, d.recordRequest("prepare the shutdown")
}

func (d *fakeDaemon) SetWritable(_ context.Context, r admin.SetWritableRequest, _ string) error {
	return d.recordRequest("open, no majority %v", r.NoMajority)
}

func stampAt(seconds int) state.Stamp {
	return state.StampOf(time.Date(2026, 1, 2, 3, 4, seconds, 0, time.UTC))
}

func ptr[T any](v T) *T { return &v }

func healedRecord() model.Record {
	return model.Record{ID: "r1", Node: "db2", Trigger: "auto", Cause: state.Cause{Class: state.ClassPurged, Reason: "purged"}, Donor: "db3", Method: "clone",
		Token: 9, Started: stampAt(1), Ended: stampAt(13), Outcome: model.Healed, Bytes: 5 << 20, OutageSeconds: ptr(1.25),
		Steps: []model.StepTime{{Name: state.StepStage, Seconds: 8}}}
}

// statusAtStep returns the status of a cluster in which db2 is at the given step of a rebuild. With an empty step, no
// rebuild is running.
func statusAtStep(step state.Step, bytes int64) admin.Status {
	var progress *state.Progress
	group := model.ConsensusState{Leader: "db1"}
	health := state.HealthCatchingUp
	if step != "" {
		progress = &state.Progress{ID: "r1", Step: step, Method: "clone", Donor: "db3", Bytes: bytes, BytesTotal: 5 << 20, Rate: 1 << 20, ETASeconds: ptr(2.0)}
		group.Lease = &model.LeaseInfo{Token: 9, Holder: "db2", Donor: "db3", ID: "r1", Phase: model.PhaseCopying, Since: stampAt(1)}
		health = state.HealthRebuilding
	}
	s := admin.NewStatus("orders", "db2", stampAt(5), group)
	s.Nodes = append(s.Nodes,
		admin.NewNodeStatus(state.NodeView{Report: state.Report{Node: "db1", SQLAddress: "db1:3306", Health: state.HealthHealthy, Version: "9.7.4"}}, state.RolePrimary, group.Lease),
		admin.NewNodeStatus(state.NodeView{Report: state.Report{Node: "db2", Health: health, Reason: "row-missing", Progress: progress}}, state.RoleReplica, group.Lease),
		admin.NewNodeStatus(state.NodeView{Report: state.Report{Node: "db3", Health: state.HealthHealthy, LagSeconds: ptr(0.2)}}, state.RoleReplica, group.Lease))
	return s
}

// serve serves the admin API of d until the test ends, and returns the path of the socket.
func serve(t *testing.T, d admin.Daemon) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "cli")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	s, err := admin.Listen(admin.Options{Socket: socket, Daemon: d, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() { result <- s.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
	return socket
}

func runCLI(ctx context.Context, args ...string) (stdout, stderr string, code int) {
	var out, errs bytes.Buffer
	code = Program{Version: "1.2.3", Stdout: &out, Stderr: &errs}.Main(ctx, args)
	return out.String(), errs.String(), code
}

func TestCommands(t *testing.T) {
	refused := admin.Refuse([]model.Guard{
		{ID: "not-primary", Verdict: model.Fail, Value: "primary", Want: "replica", Reason: "db2 accepts the writes"},
		{ID: "budget-node", Verdict: model.Fail, Value: "2", Want: "< 2", Reason: "two in a day", Overridable: true}})
	for name, test := range map[string]struct {
		args    string
		err     error
		code    int
		request string
		stdout  string // a substring of the output
		stderr  string // the whole output
	}{
		"version flag":              {args: "--version", stdout: "resilver 1.2.3 (go"},
		"version":                   {args: "version", stdout: "resilver 1.2.3 (go"},
		"help":                      {args: "--help", stdout: "Exit codes: 0 success"},
		"unknown command":           {args: "reboot", code: 2, stderr: "resilver: unknown command \"reboot\" for \"resilver\"; see `resilver --help`\n"},
		"unknown flag":              {args: "status --loud", code: 2, stderr: "resilver: unknown flag: --loud; see `resilver --help`\n"},
		"unknown output":            {args: "status -o yaml", code: 2, stderr: "resilver: unknown output format \"yaml\": use text or json; see `resilver --help`\n"},
		"unexpected argument":       {args: "ack now", code: 2, stderr: "resilver: unknown command \"now\" for \"resilver ack\"; see `resilver --help`\n"},
		"cancel":                    {args: "cancel", request: "cancel", stdout: "the rebuild of this node is cancelled; run `resilver history r1` for details\n"},
		"cancel json":               {args: "cancel -o json", request: "cancel", stdout: "{\n  \"under_way\": true,\n  \"id\": \"r1\"\n}\n"},
		"ack":                       {args: "ack", request: "ack", stdout: "the circuit breaker is closed; it was open since 2026-01-02T03:04:02.000Z: rolled back\n"},
		"accept":                    {args: "accept db1", request: "accept db1, role only false", stdout: "the data of db1 is now authoritative: nodes whose data differs are rebuilt one at a time, if policy.mode is heal\n"},
		"switch":                    {args: "switch", request: `switch to "", plan false, override []`, stdout: "db2 is now the primary, replacing db1; write downtime 0.04 s\ndb3 follows once it is back\n"},
		"switch --plan":             {args: "switch db2 --plan --override series", request: `switch to "db2", plan true, override [series]`, stdout: "db2 would become the primary, replacing db1:\n  1. close db1\n"},
		"switch json":               {args: "switch -o json", request: `switch to "", plan false, override []`, stdout: `"rested_seconds": 0.04`},
		"open":                      {args: "open --no-majority", request: "open, no majority true", stdout: "this node is the primary and is writable\n"},
		"accept --role-only":        {args: "accept --role-only db1", request: "accept db1, role only true", stdout: "db1 is now recorded as the primary for the sidecars and load balancers\n"},
		"node list":                 {args: "node list", stdout: "NODE  ADDRESS   SIDECAR       VOTE  RELEASE  CERTIFICATE EXPIRES\ndb1   db1:7374  alive         yes   v2       -\ndb3   -         not seen yet  no    -        -\ndb4 was removed at - by ann\n"},
		"node remove":               {args: "node remove db4", request: "remove db4, force false", stdout: "db4 is removed, and its certificate is revoked; to omit removed nodes from future bundles, run on the host that has the CA directory: `resilver setup --cluster orders --remove db4`\n"},
		"node key":                  {args: "node key --new", request: "key, new true", stdout: "/var/lib/resilver/gossip.key\n"},
		"majority lost":             {args: "node remove db3 db4 --majority-lost", request: "go on without db3 db4", stdout: "db3, db4 are removed, and their certificates are revoked; to omit removed nodes from future bundles, run on the host that has the CA directory: `resilver setup --cluster orders --remove db3`, `resilver setup --cluster orders --remove db4`\n"},
		"accept without a node":     {args: "accept", code: 2, stderr: "resilver: accepts 1 arg(s), received 0; see `resilver --help`\n"},
		"resume":                    {args: "resume", request: "resume node=", stdout: "the cluster is not paused\n"},
		"resume node":               {args: "resume --node db3", request: "resume node=db3", stdout: "db3 has no pause of its own\n"},
		"pause":                     {args: "pause --reason upgrade", request: "pause node= reason=upgrade until=false", stdout: "every node is paused, until `resilver resume`\n"},
		"pause node":                {args: "pause --reason upgrade --for 2h --node db3", request: "pause node=db3 reason=upgrade until=true", stdout: "db3 is paused, until 20"},
		"paused node stays a donor": {args: "pause --reason disk --node db3", request: "pause node=db3 reason=disk until=false", stdout: "db3 can still be a donor: set `node.donor: false`"},
		"pause without a reason":    {args: "pause", code: 2, stderr: "resilver: required flag(s) \"reason\" not set; see `resilver --help`\n"},
		"pause for a negative time": {args: "pause --reason x --for -1s", code: 2, stderr: "resilver: --for -1s is negative\n"},
		"pause unknown node":        {args: "pause --reason x --node db9", err: admin.UsageErrorf("no node is called db9"), code: 2, request: "pause node=db9 reason=x until=false", stderr: "resilver: no node is called db9\n"},
		"no quorum":                 {args: "ack", err: model.ErrNoQuorum, code: 1, request: "ack", stderr: "resilver: no quorum: no Raft leader responded; start the unreachable sidecars (`resilver status`): quorum needs a majority of them\n"},
		"failed":                    {args: "cancel", err: errors.New("disk on fire"), code: 1, request: "cancel", stderr: "resilver: disk on fire\n"},
		"rebuild": {args: "rebuild --from db3 --method clone --override budget-node --override cooldown",
			request: "rebuild from=db3 method=clone override=[budget-node cooldown]", stdout: "rebuild r1 started (lease token 9): cloning from db3, method clone\n"},
		"rebuild json": {args: "rebuild -o json", request: "rebuild from= method= override=[]", stdout: "{\n  \"id\": \"r1\",\n  \"donor\": \"db3\",\n  \"method\": \"clone\",\n  \"token\": 9\n}\n"},
		"rebuild refused": {args: "rebuild", err: refused, code: 3, request: "rebuild from= method= override=[]",
			stdout: "FAIL  not-primary: db2 accepts the writes\n      Fix: switch over to another node first; resilver never rebuilds the primary\nFAIL  budget-node: two in a day\n      Fix: wait",
			stderr: "resilver: rebuild refused by not-primary, budget-node\n"},
		"rebuild refused json": {args: "rebuild -o json", err: refused, code: 3, request: "rebuild from= method= override=[]", stdout: `"code": "refused"`,
			stderr: "resilver: rebuild refused by not-primary, budget-node\n"},
		"rebuild lost the lease": {args: "rebuild", err: &model.Refusal{Guard: "lease", Reason: "held by db3"}, code: 3, request: "rebuild from= method= override=[]",
			stdout: "FAIL  lease: held by db3\n      Fix: wait for the other rebuild", stderr: "resilver: rebuild refused by lease: held by db3\n"},
		"rebuild without quorum": {args: "rebuild", err: model.ErrNoQuorum, code: 3, request: "rebuild from= method= override=[]",
			stdout: "FAIL  lease: unknown: no quorum", stderr: "resilver: rebuild refused by lease: no quorum: no Raft leader responded\n"},
		"drill":                       {args: "drill --from db3", request: "drill from=db3 method= override=[]", stdout: "drill r1 started (lease token 9): cloning from db3, method clone\n"},
		"drill refused":               {args: "drill", err: refused, code: 3, request: "drill from= method= override=[]", stdout: "budget-node", stderr: "resilver: drill refused by not-primary, budget-node\n"},
		"rollback":                    {args: "rollback --override local-objects", request: "rollback from= method= override=[local-objects]", stdout: "rollback r1 started (lease token 9): restoring the datadir from before the last rebuild\n"},
		"rollback plan":               {args: "plan --rollback", stdout: "would roll back to the old datadir\n\nCHECK        ACTUAL         REQUIRED  NOTE\nold-datadir  of rebuild r1  -\n"},
		"rollback json":               {args: "rollback -o json", request: "rollback from= method= override=[]", stdout: "{\n  \"id\": \"r1\",\n  \"donor\": null,\n  \"method\": null,\n  \"token\": 9\n}\n"},
		"rollback from":               {args: "rollback --from db3", code: 2, stderr: "resilver: unknown flag: --from; see `resilver --help`\n"},
		"drill has no --to":           {args: "drill --to /srv", code: 2, stderr: "resilver: unknown flag: --to; see `resilver --help`\n"},
		"backup":                      {args: "backup --to /srv", request: "backup/srv from= method= override=[]", stdout: "backup r1 started (lease token 9): cloning from db3, method clone\n"},
		"backup without --to":         {args: "backup", request: "backup from= method= override=[]", stdout: "backup r1 started (lease token 9): cloning from db3, method clone\n"},
		"lease":                       {args: "lease", stdout: "leader      db1\n"},
		"history":                     {args: "history", stdout: "purged  db3    clone   5.0 MiB  12s    1.2s"},
		"events":                      {args: "events", stdout: "2026-01-02T03:04:01Z  db2  broken: purged\n"},
		"events with invalid --since": {args: "events --since yesterday", code: 2, stderr: "resilver: --since \"yesterday\" is neither a duration such as 24h or 7d nor a time such as 2026-12-20T02:00:00Z, '2026-12-20 02:00' or 2026-12-20\n"},
		"events of an older daemon": {args: "events", err: admin.UsageErrorf("there is no GET /v1/events here; is the client newer than the daemon?"), code: 2,
			stderr: "resilver: there is no GET /v1/events here; is the client newer than the daemon?\n"},
		"history by id prefix": {args: "history r", stdout: "outcome   healed\n"},
		"history unknown id":   {args: "history x", code: 2, stderr: "resilver: the history has no entry x: `resilver history` lists them\n"},
		"status json":          {args: "status -o json", stdout: `"donor_state": "BACKUPING"`},
		"grants":               {args: "grants --os-user svc", stdout: "CREATE USER IF NOT EXISTS 'resilver'@'localhost' IDENTIFIED WITH auth_socket AS 'svc' PASSWORD EXPIRE NEVER;\n"},
		"grants donor":         {args: "grants --role donor", stdout: "GRANT BACKUP_ADMIN ON *.* TO 'resilver_clone'@'localhost';\n"},
		"grants unknown role":  {args: "grants --role king", code: 2, stderr: "resilver: unknown role \"king\": use sidecar or donor\n"},
	} {
		t.Run(name, func(t *testing.T) {
			d := &fakeDaemon{err: test.err, history: []model.Record{healedRecord()}, statuses: []admin.Status{statusAtStep(state.StepStage, 1<<20)}}
			args := append(strings.Fields(test.args), "--socket", serve(t, d))
			stdout, stderr, code := runCLI(t.Context(), args...)
			if code != test.code || stderr != test.stderr || !strings.Contains(stdout, test.stdout) {
				t.Errorf("exit %d\nstdout:\n%s\nstderr:\n%s", code, stdout, stderr)
			}
			if request := strings.Join(d.requests, "\n"); request != test.request {
				t.Errorf("asked %q", request)
			}
		})
	}
}

// TestResumeNamesThePauses checks that resume lists the pauses that it lifts, which may be another operator's, and
// those that remain.
func TestResumeNamesThePauses(t *testing.T) {
	s := statusAtStep("", 0)
	s.Pauses = []model.Pause{{By: "ann", Reason: "racks"}, {By: "bob", Reason: "backup"}, {By: "bob", Reason: "disk", Node: "db3"}}
	stdout, _, code := runCLI(t.Context(), "resume", "--socket", serve(t, &fakeDaemon{statuses: []admin.Status{s}}))
	if want := "the cluster is not paused; lifted the pause by ann (racks); lifted the pause by bob (backup); " +
		"still paused: db3, by bob, until `resilver resume --node db3`: disk\n"; code != 0 || stdout != want {
		t.Errorf("exit %d: %s", code, stdout)
	}
	stdout, _, code = runCLI(t.Context(), "pause", "--for", "1m", "--reason", "cable", "--socket", serve(t, &fakeDaemon{statuses: []admin.Status{s}}))
	if code != 0 || !strings.Contains(stdout, "; also paused: the cluster, by ann") || strings.Contains(stdout, "db3") {
		t.Errorf("a short pause beside others: exit %d: %s", code, stdout)
	}
}

func TestCommandsFailWhenSidecarIsUnreachable(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	for _, args := range []string{"status", "status --watch", "plan", "history", "history r1", "events", "events --follow", "lease", "rebuild --follow", "cancel", "pause --reason x", "resume", "ack", "ack --data-loss"} {
		_, stderr, code := runCLI(t.Context(), append(strings.Fields(args), "--socket", socket)...)
		if code != 4 || !strings.HasPrefix(stderr, "resilver: the sidecar cannot be reached: ") || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit %d, %s", args, code, stderr)
		}
	}
}

// TestJSONOutputMatchesSidecarResponse checks that the sidecar's JSON is printed as received, including unknown fields.
func TestJSONOutputMatchesSidecarResponse(t *testing.T) {
	d := &fakeDaemon{history: []model.Record{healedRecord(), {ID: "r0"}}, statuses: []admin.Status{statusAtStep("", 0)}}
	socket := serve(t, d)
	c, err := admin.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	for _, route := range []string{"status", "plan", "history", "lease"} {
		stdout, stderr, code := runCLI(t.Context(), route, "-o", "json", "--socket", socket)
		raw, err := c.Get(t.Context(), route)
		if err != nil {
			t.Fatal(err)
		}
		var got, want bytes.Buffer
		if err := errors.Join(json.Compact(&got, []byte(stdout)), json.Compact(&want, raw)); err != nil || code != 0 || got.String() != want.String() {
			t.Errorf("%s: exit %d %s, %v\ngot  %s\nwant %s", route, code, stderr, err, got.String(), want.String())
		}
	}
	stdout, _, code := runCLI(t.Context(), "history", "r0", "-o", "json", "--socket", socket)
	var one []model.Record
	if err := json.Unmarshal([]byte(stdout), &one); err != nil || code != 0 || len(one) != 1 || one[0].ID != "r0" {
		t.Errorf("history r0: exit %d, %v\n%s", code, err, stdout)
	}
}

func TestAckAndCancelText(t *testing.T) {
	open := &model.Breaker{Open: true, Since: stampAt(5), Reason: "db2 has not left its critical phase: rebuild r1"}
	overdue := &model.LeaseInfo{Holder: "db2", ID: "r1", Since: stampAt(1)}
	for want, result := range map[string]admin.AckResponse{
		"the circuit breaker is closed": {}, // from an older sidecar
		"nothing to acknowledge: the circuit breaker is closed, and no rebuild lease is stuck (for a failover's data loss, use `resilver ack --data-loss`)": {Breaker: &model.Breaker{}},
		"the circuit breaker is closed; it was open since 2026-01-02T03:04:05.000Z: db2 has not left its critical phase: rebuild r1\n" +
			"revoked the rebuild lease of db2, held since 2026-01-02T03:04:01.000Z and stuck in its critical phase: rebuild r1": {Breaker: open, Lease: overdue},
	} {
		if got := ackText(result); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
	for want, result := range map[string]admin.CancelResponse{
		"the rebuild of this node is cancelled; run `resilver history` for details":    {}, // from an older sidecar
		"the rebuild of this node is cancelled; run `resilver history r1` for details": {InProgress: ptr(true), ID: "r1"},
		"nothing to cancel: no rebuild of this node is in progress":                    {InProgress: ptr(false)},
	} {
		if got := cancelText(result); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

func TestPlanText(t *testing.T) {
	p, _ := (&fakeDaemon{}).Plan(t.Context(), admin.PlanRequest{})
	var b strings.Builder
	printPlan(&b, p, false)
	want := `node db2 is divergent (row-missing) since 2026-01-02T03:04:01.000Z: Can't find record in 't'
would rebuild using clone, about 1.5 GiB in 1m15s, downtime 1.1s, but not now: safety check lease failed

FAIL  lease: held by db3
      Fix: wait for it to finish

CHECK  ACTUAL  REQUIRED  NOTE
mode   heal    heal      policy

DONOR  ELIGIBLE  SCORE  REASON
db3    yes       1.00
db1    no        0.00   is the primary; lags
`
	if b.String() != want {
		t.Errorf("got\n%s\nwant\n%s", b.String(), want)
	}
}

func TestPlanTextWithNothingToDo(t *testing.T) {
	guard := func(id string) model.Guard {
		return model.Guard{ID: id, Verdict: model.Fail, Reason: "because"}
	}
	for want, guards := range map[string][]model.Guard{
		"node db1 is healthy\nnothing to do\n": {guard("fixable-by-rebuild"), guard("broken-long-enough")},
		"node db1 is healthy\nnothing to do\n" +
			"if replication broke, a safety check would block the rebuild: not-primary: because (--all shows every check)\n": {guard("broken-long-enough"), guard("not-primary"), guard("donor")},
	} {
		p := admin.Plan{Node: "db1", Diagnosis: state.Diagnosis{Class: state.ClassHealthy}, Guards: guards}
		var b strings.Builder
		if printPlan(&b, p, false); b.String() != want {
			t.Errorf("got\n%s\nwant\n%s", b.String(), want)
		}
		b.Reset()
		if printPlan(&b, p, true); !strings.Contains(b.String(), "broken-long-enough") {
			t.Errorf("--all shows\n%s", b.String())
		}
	}
}
