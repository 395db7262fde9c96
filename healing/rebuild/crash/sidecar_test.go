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
	"resilver/healing/node/replication"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// TestSidecar is the main function of the sidecar process, which runSidecar starts by this name. In a normal test run
// it does nothing. The sidecar runs on a fake clock, which skips all waits.
func TestSidecar(t *testing.T) {
	stateDir := os.Getenv("CRASH_STATE")
	if stateDir == "" {
		return
	}
	since, err := time.Parse(time.RFC3339Nano, os.Getenv("CRASH_SINCE"))
	if err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(since))
		if err := sidecarMain(stateDir, os.Getenv("CRASH_ORDER")); err != nil {
			fmt.Fprintln(os.Stderr, "sidecar:", err)
			syscall.Exit(3)
		}

		// A state file changes in memory first, so an idle sidecar may still be writing it. A real sidecar waits for
		// its writes before it exits. The clock does not advance here, so no failed work gets another attempt.
		synctest.Wait()
		syscall.Exit(0) // the background loops never return
	})
}

// sidecarMain resumes any interrupted rebuild, and then carries out order, unless that is empty.
func sidecarMain(stateDir, order string) error {
	if _, err := statedir.Lock(stateDir, 0); err != nil {
		return err
	}

	client := &rpcClient{enc: json.NewEncoder(os.Stdout), dec: json.NewDecoder(os.Stdin)}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	recorder, err := mysqld.NewRecorder(mysqld.RecorderOptions{
		StateDir:    stateDir,
		Server:      serverClient{client},
		Machine:     machineClient{client},
		Socket:      "none",
		MaxProbeGap: time.Minute,
		Logger:      log,
	})
	if err != nil {
		return err
	}

	opts := preflightOptions(client, stateDir, recorder, log)
	client.replication = newReconciler(client, &opts)
	healer, err := healing.New(rebuildOptions(client, opts), &healing.Current{})
	if err != nil {
		return err
	}
	client.healer = healer
	client.recorder = recorder

	go func() { _ = recorder.Run(context.Background()) }()
	client.probe()
	if err := healer.Resume(); err != nil {
		return err
	}
	go func() { _ = client.replication.Run(context.Background()) }()
	client.execute(os.Getenv("CRASH_RESUMED"))
	client.waitUntilIdle()

	switch order {
	case "":
		return nil
	case "follow", "rewind":
		return client.rejoin()
	}
	_, err = healer.Begin(context.Background(), plans[order])
	client.waitUntilIdle()
	return err
}

// preflightOptions describes node db2, whose server, host and peers are simulated by the harness.
func preflightOptions(client *rpcClient, stateDir string, recorder *mysqld.Recorder, log *slog.Logger) preflight.Options {
	return preflight.Options{
		Instance: mysqld.Instance{
			StateDir:       stateDir,
			Socket:         "none",
			Server:         serverClient{client},
			Machine:        machineClient{client},
			Service:        serviceClient{client},
			LastSeenReader: recorder,
			Logger:         log,
		},
		Node:            "db2",
		Policy:          func() policy.Policy { return testPolicy },
		Peers:           peersClient{client},
		Methods:         []method.Method{fakeCloneMethod{client}},
		OwnAccountNames: func(state.Observation) []string { return nil },
		MinFree:         noReservedSpace,
		Preserve:        []string{"auto.cnf"},
		User:            "repl",
		Password:        func() secret.Secret { return secret.New(cmp.Or(os.Getenv("CRASH_PASSWORD"), "x")) },
		FetchAccount: func(context.Context, string) (model.ReplicationAccount, error) {
			return model.ReplicationAccount{}, nil
		},
	}
}

// rebuildOptions configures a healer that reaches the cluster through the harness, and reports every failpoint to it.
func rebuildOptions(client *rpcClient, opts preflight.Options) rebuild.Options {
	return rebuild.Options{
		Replication: client.replication,
		Options:     opts,
		ClusterName: "c",
		Leases:      leasesClient{rpcClient: client},
		Cluster:     clusterClient{client},
		Connect:     func(string) (*mysql.Server, error) { return nil, errors.New("not modelled") },
		Tunnel:      dialFakeDonor,
		Backup: func(context.Context, string, string, uint64, string, int) (net.Conn, error) {
			return nil, errors.New("not modelled")
		},
		Checksums: func(_ context.Context, node string, req model.ChecksumRequest) (model.Checksums, error) {
			return callFor[model.Checksums](client, "Checksums", node, req)
		},
		MaxRows:      10,
		MaxLag:       time.Minute,
		KeepFree:     noReservedSpace,
		Retention:    time.Hour,
		StallTimeout: time.Minute,
		VerifyStall:  time.Minute,
		Failpoint:    client.failpoint,
		LeaseTTL:     3 * time.Second,
	}
}

func noReservedSpace(int64) int64 { return 0 }

var testPolicy = policy.Policy{
	Policy: config.Policy{
		KeepServing:   1,
		ErrantConfirm: time.Second,
		Errant:        config.ErrantArchive,
		Follow:        config.FollowAuto,
		Budget:        config.Budget{NodePerDay: 100, ClusterPerHour: 100},
	},
	Donor:        config.Donor{Primary: config.PrimaryLastResort, MaxLag: time.Minute},
	MaxReportAge: time.Minute,
	RepairRows:   true,
}

var cloneDecision = model.Decision{Donor: "db3", Method: "clone"}

// automaticRebuild heals a replica whose applier has stopped at failingGTID.
var automaticRebuild = watchdog.RebuildPlan{
	Cause:    state.Cause{Class: state.ClassDivergent, GTID: failingGTID},
	Decision: cloneDecision,
}

// plans holds the rebuild that each order begins; see orderNames. The orders of a former primary have no fixed plan.
var plans = map[string]watchdog.RebuildPlan{
	"rebuild": automaticRebuild,
	"wait":    automaticRebuild,
	"give-up": automaticRebuild,
	"repair": {
		Cause:    state.Cause{Class: state.ClassDivergent, Reason: state.DuplicateKey, GTID: failingGTID},
		Decision: model.Decision{Donor: "db3", Method: "clone", RepairRows: true},
	},
	"wipe": {
		By:             "ann",
		Decision:       cloneDecision,
		RebuildRequest: policy.RebuildRequest{Manual: true, WipeFirst: true},
	},
	"drill": {
		Cause:          state.Cause{Class: state.ClassHealthy},
		Decision:       cloneDecision,
		RebuildRequest: policy.RebuildRequest{Kind: state.KindDrill},
	},
	"rollback": {
		By:             "ann",
		RebuildRequest: policy.RebuildRequest{Manual: true, Kind: state.KindRollback},
	},
}

// rpcClient is the sidecar's connection to the harness. It also stands in for the watchdog loop.
type rpcClient struct {
	mu  sync.Mutex // held for the duration of a call
	enc *json.Encoder
	dec *json.Decoder

	healer       *healing.Healer
	recorder     *mysqld.Recorder
	replication  *replication.Reconciler
	cancelLease  context.CancelCauseFunc // cancels the context of the most recent lease
	shuttingDown atomic.Bool
}

// callFor calls the named method in the harness, and returns its result.
func callFor[T any](client *rpcClient, name string, args ...any) (result T, err error) {
	client.mu.Lock()
	defer client.mu.Unlock()

	req := rpcRequest{Now: time.Now(), Name: name}
	for _, arg := range args {
		text, err := json.Marshal(arg)
		if err != nil {
			return result, err
		}
		req.Args = append(req.Args, text)
	}

	var resp rpcResponse
	if err := errors.Join(client.enc.Encode(req), client.dec.Decode(&resp)); err != nil {
		syscall.Exit(4) // the harness is gone
	}
	go client.execute(resp.Command) // in the background, because the caller may hold a lock

	if resp.Sentinel > 0 {
		return result, fmt.Errorf("%w: %s", sentinelErrors[resp.Sentinel], resp.Err)
	}
	if resp.Err != "" {
		return result, errors.New(resp.Err)
	}
	if resp.Result != nil {
		err = json.Unmarshal(resp.Result, &result)
	}
	return result, err
}

// call is callFor for a method that returns only an error.
func call(client *rpcClient, name string, args ...any) error {
	_, err := callFor[any](client, name, args...)
	return err
}

// waitUntilIdle probes the server until no rebuild runs, no clone is pending, and the holds on the replication
// threads have ended or timed out. It never returns if the sidecar is shutting down.
func (p *rpcClient) waitUntilIdle() {
	deadline := time.Now().Add(threadHoldTimeout)
	for p.healer.Running() != nil || p.holdsThreads() && time.Now().Before(deadline) {
		time.Sleep(restartInterval)
		p.probe()
	}

	if p.shuttingDown.Load() {
		select {} // until execute kills the process
	}
	if p.healer.PendingCopyID() != "" {
		p.resumePendingCopy()
		p.waitUntilIdle()
	}
}

// resumePendingCopy evaluates a pending clone as the watchdog loop does, until a job has begun with it or it is gone.
// If the clone is still pending after a long time, it is cancelled as an operator would.
func (p *rpcClient) resumePendingCopy() {
	deadline := time.Now().Add(2 * partitionDuration)
	for p.healer.Running() == nil && !p.shuttingDown.Load() {
		p.failpoint("waited.look")
		id := p.healer.PendingCopyID()
		if id == "" {
			return
		}

		if time.Now().After(deadline) {
			p.execute(commandCancel)
		} else if err := p.tryPendingCopy(id); err != nil {
			fmt.Fprintln(os.Stderr, "the clone is still pending:", err)
		}

		time.Sleep(10 * time.Second)
		p.probe()
	}
}

// tryPendingCopy begins to swap in the pending clone if the guards allow it, and maintains the clone otherwise.
func (p *rpcClient) tryPendingCopy(id string) error {
	ctx := context.Background()
	needsRebuild := state.State{Escalation: state.Escalation{Remedy: state.RemedyRebuild}}
	decision := p.healer.EvaluatePendingCopy(ctx, id, policy.RebuildRequest{}, needsRebuild)
	if decision.WouldAct {
		_, err := p.healer.Begin(ctx, watchdog.RebuildPlan{Decision: decision})
		return err
	}

	fmt.Fprintln(os.Stderr, "the clone is still pending:", model.Failing(decision.Guards))
	return p.healer.MaintainPendingCopy(ctx, decision)
}

// probe observes the server and passes the result to the recorder, as the watchdog loop does.
func (p *rpcClient) probe() {
	if obs := (serverClient{p}).Observe(context.Background()); obs.Reachable {
		p.recorder.RecordProbe(obs, state.RoleReplica)
	}
	time.Sleep(restartInterval / 2) // lets the recorder store it
}

// failpoint reports a failpoint to the harness, which may kill this process there or send it a command.
func (p *rpcClient) failpoint(point string) {
	_ = call(p, "At", point)
	time.Sleep(time.Millisecond) // lets a command take effect in all goroutines
}

// execute carries out a command from the harness. It ignores any other string.
func (p *rpcClient) execute(command string) {
	switch command {
	case commandLoseLease:
		if p.cancelLease != nil {
			p.cancelLease(model.ErrLeaseLost)
		}
	case commandCancel:
		if id, err := p.healer.Cancel("ann"); id != "" && err == nil {
			_ = call(p, "GivenUp", id)
		}
	case commandShutDown:
		p.shuttingDown.Store(true)
		p.healer.Close(true)
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // the signal tells the harness that work may be left
	}
}
