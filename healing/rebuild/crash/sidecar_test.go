package crash

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing"
	"resilver/healing/clone/method"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/threads/threadstest"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/topology/replication"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// TestSidecar is the process of a sidecar, which a world starts; by itself it is
// nothing. Its clock jumps over whatever is only waited for.
func TestSidecar(t *testing.T) {
	state := os.Getenv("CRASH_STATE")
	if state == "" {
		return
	}
	since, err := time.Parse(time.RFC3339Nano, os.Getenv("CRASH_SINCE"))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(since))
		if err := sidecarMain(state, os.Getenv("CRASH_ORDER")); err != nil {
			fmt.Fprintln(os.Stderr, "sidecar:", err)
			syscall.Exit(3)
		}
		syscall.Exit(0) // with all that still runs
	})
}

// sidecarMain goes on with what was left, and then with its order.
func sidecarMain(stateDir, order string) error {
	if _, err := statedir.Lock(stateDir, 0); err != nil {
		return err
	}
	p := &rpcClient{enc: json.NewEncoder(os.Stdout), dec: json.NewDecoder(os.Stdin)}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	known, err := mysqld.NewRecorder(mysqld.RecorderOptions{StateDir: stateDir, Server: serverClient{p}, Machine: machineClient{p}, Socket: "none", MaxProbeGap: time.Minute, Logger: log})
	if err != nil {
		return err
	}
	none := func(int64) int64 { return 0 }
	facts := preflight.Options{
		Instance: mysqld.Instance{StateDir: stateDir, Socket: "none", Server: serverClient{p}, Machine: machineClient{p}, Service: serviceClient{p}, LastSeenReader: known, Logger: log},
		Node:     "db2", Policy: func() policy.Policy { return testPolicy }, Peers: peersClient{p}, Methods: []method.Method{fakeCloneMethod{p}},
		Accounts: func(state.Observation) []string { return nil },
		MinFree:  none, Preserve: []string{"auto.cnf"}, User: "repl", Password: func() secret.Secret { return secret.New(cmp.Or(os.Getenv("CRASH_PASSWORD"), "x")) },
		Account: func(context.Context, string) (model.ReplicationAccount, error) {
			return model.ReplicationAccount{}, nil
		},
	}
	owner := threadstest.Owner(serverClient{p}, stateDir)
	h, err := healing.New(rebuild.Options{
		Threads:     owner,
		Options:     facts,
		ClusterName: "c", Leases: leasesClient{rpcClient: p}, Cluster: clusterClient{p},
		Connect: func(string) (*mysql.Server, error) { return nil, errors.New("not modelled") },
		Tunnel:  dialFakeDonor,
		Backup: func(context.Context, string, string, uint64, string, int) (net.Conn, error) {
			return nil, errors.New("not modelled")
		},
		Checksums: func(_ context.Context, node string, order model.ChecksumRequest) (model.Checksums, error) {
			return callFor[model.Checksums](p, "Checksums", node, order)
		},
		MaxRows: 10, MaxLag: time.Minute,
		KeepFree: none, Retention: time.Hour, StallTimeout: time.Minute, VerifyStall: time.Minute, Failpoint: p.failpoint,
		LeaseTTL: 3 * time.Second,
		Evaluate: func(context.Context, policy.RebuildRequest) (model.Decision, watchdog.RebuildPlan) {
			return model.Decision{}, watchdog.RebuildPlan{} // the model starts every rebuild itself
		},
	})
	if err != nil {
		return err
	}
	p.healer, p.recorder, p.remediator = h, known, newRemediator(p, &facts, owner)
	go func() { _ = known.Run(context.Background()) }()
	go func() { _ = p.remediator.Run(context.Background()) }()
	p.probe()
	if err := h.Resume(); err != nil {
		return err
	}
	go func() { _ = owner.Run(context.Background()) }()
	p.execute(os.Getenv("CRASH_RESUMED"))
	p.waitUntilIdle()
	switch order {
	case "":
		return nil
	case "follow", "rewind":
		return p.rejoin()
	}
	_, err = h.Begin(context.Background(), plans[order])
	p.waitUntilIdle()
	return err
}

var testPolicy = policy.Policy{
	Policy: config.Policy{KeepServing: 1, ErrantConfirm: time.Second, Errant: config.ErrantArchive, Follow: config.FollowAuto,
		Budget: config.Budget{NodePerDay: 100, ClusterPerHour: 100}},
	Donor: config.Donor{Primary: config.PrimaryLastResort, MaxLag: time.Minute}, MaxReportAge: time.Minute, RepairRows: true,
}

// plans are what a sidecar is started for.
var plans = map[string]watchdog.RebuildPlan{
	"rebuild":  {Trigger: state.TriggerAuto, Cause: state.Cause{Class: state.ClassDivergent, GTID: failingGTID}, Decision: cloneDecision},
	"wait":     {Trigger: state.TriggerAuto, Cause: state.Cause{Class: state.ClassDivergent, GTID: failingGTID}, Decision: cloneDecision},
	"give-up":  {Trigger: state.TriggerAuto, Cause: state.Cause{Class: state.ClassDivergent, GTID: failingGTID}, Decision: cloneDecision},
	"repair":   {Trigger: state.TriggerAuto, Cause: state.Cause{Class: state.ClassDivergent, Reason: state.DuplicateKey, GTID: failingGTID}, Decision: model.Decision{Donor: "db3", Method: "clone", RepairRows: true}},
	"wipe":     {Trigger: state.TriggerManual, By: "ann", Decision: cloneDecision, RebuildRequest: policy.RebuildRequest{Manual: true, WipeFirst: true}},
	"drill":    {Trigger: state.TriggerDrill, Cause: state.Cause{Class: state.ClassHealthy}, Decision: cloneDecision, RebuildRequest: policy.RebuildRequest{Drill: true}},
	"rollback": {Trigger: state.TriggerRollback, By: "ann", RebuildRequest: policy.RebuildRequest{Manual: true, Rollback: true}},
}

var cloneDecision = model.Decision{Donor: "db3", Method: "clone"}

// rpcClient leads to the world.
type rpcClient struct {
	mu           sync.Mutex
	enc          *json.Encoder
	dec          *json.Decoder
	healer       *healing.Healer
	recorder     *mysqld.Recorder
	remediator   *replication.Remediator
	cancelLease  context.CancelCauseFunc
	shuttingDown atomic.Bool // it was told to
}

func callFor[T any](p *rpcClient, name string, args ...any) (out T, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := rpcRequest{Now: time.Now(), Name: name}
	for _, arg := range args {
		text, err := json.Marshal(arg)
		if err != nil {
			return out, err
		}
		q.Args = append(q.Args, text)
	}
	var a rpcResponse
	if err := errors.Join(p.enc.Encode(q), p.dec.Decode(&a)); err != nil {
		syscall.Exit(4) // nobody is there
	}
	go p.execute(a.Do) // beside: who asks may hold a lock
	if a.Kind > 0 {
		return out, fmt.Errorf("%h: %s", sentinelErrors[a.Kind], a.Err)
	}
	if a.Err != "" {
		return out, errors.New(a.Err)
	}
	if a.Out != nil {
		err = json.Unmarshal(a.Out, &out)
	}
	return out, err
}

// call is ask for what has no answer but that it was done.
func call(p *rpcClient, name string, args ...any) error {
	_, err := callFor[any](p, name, args...)
	return err
}

func (p *rpcClient) waitUntilIdle() {
	for end := time.Now().Add(threadHoldTimeout); p.healer.Running() != nil || p.holdsThreads() && time.Now().Before(end); {
		time.Sleep(restartInterval)
		p.probe()
	}
	if p.shuttingDown.Load() {
		select {}
	}
	if p.healer.PendingCopyID() != "" {
		p.resumePendingCopy()
		p.waitUntilIdle()
	}
}

// resumePendingCopy is what the loop does about a copy that waits, until a job has begun with it. An operator
// gives one up that waits for him.
func (p *rpcClient) resumePendingCopy() {
	ctx := context.Background()
	for end := time.Now().Add(2 * partitionDuration); p.healer.Running() == nil && !p.shuttingDown.Load(); p.probe() {
		p.failpoint("waited.look")
		id := p.healer.PendingCopyID()
		if id == "" {
			break
		}
		var err error
		if time.Now().After(end) {
			p.execute("cancel")
		} else if d := p.healer.EvaluatePendingCopy(ctx, id, policy.RebuildRequest{}, state.State{Escalation: state.Escalation{Remedy: state.RemedyRebuild}}); d.WouldAct {
			_, err = p.healer.Begin(ctx, watchdog.RebuildPlan{Decision: d})
		} else {
			fmt.Fprintln(os.Stderr, "the copy waits:", model.Failing(d.Guards))
			err = p.healer.MaintainPendingCopy(ctx, d)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "the copy waits:", err)
		}
		time.Sleep(10 * time.Second)
	}
}

// probe is what the watchdog does now and then.
func (p *rpcClient) probe() {
	if obs := (serverClient{p}).Observe(context.Background()); obs.Reachable {
		p.recorder.Notify(obs, state.RoleReplica)
	}
	time.Sleep(restartInterval / 2) // while it is written down
}

// failpoint is the failpoint: the world may kill this process here, or have it told.
func (p *rpcClient) failpoint(point string) {
	_ = call(p, "At", point)
	time.Sleep(time.Millisecond) // until all have heard
}

// execute is what the world wants besides an answer.
func (p *rpcClient) execute(what string) {
	switch what {
	case "lose":
		if p.cancelLease != nil {
			p.cancelLease(model.ErrLeaseLost)
		}
	case "cancel":
		if id, err := p.healer.Cancel("ann"); id != "" && err == nil {
			_ = call(p, "GivenUp", id)
		}
	case "end":
		p.shuttingDown.Store(true)
		p.healer.Close(true)
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // which the world takes for an end before all was done
	}
}
