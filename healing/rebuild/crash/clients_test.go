package crash

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/state"
)

// The types in this file run in the sidecar process. They implement the healer's dependencies by calling the harness,
// or return a constant if the result does not matter to these tests.

// serverClient is the live mysqld. Its calls go to fakeMysqld.
type serverClient struct{ *rpcClient }

func (s serverClient) Observe(context.Context) state.Observation {
	obs, err := callFor[state.Observation](s.rpcClient, "Observe")
	obs.At = time.Now()
	if err != nil {
		obs.Err = err.Error()
		obs.Failure = state.FailureDown
	}
	return obs
}

func (s serverClient) PathVariables(context.Context) (map[string]string, error) {
	return callFor[map[string]string](s.rpcClient, "Paths")
}

func (s serverClient) ExternalTablespaces(context.Context) ([]string, error) {
	return callFor[[]string](s.rpcClient, "Scattered")
}

func (s serverClient) WhyNotReadOnlyAtStart(context.Context) (string, error) {
	return "", call(s.rpcClient, "Answer")
}

func (s serverClient) Objects(context.Context) ([]mysql.Object, error) {
	return nil, call(s.rpcClient, "Answer")
}

func (s serverClient) Extensions(context.Context) (mysql.Extensions, error) { return nil, nil }

func (s serverClient) DataSettings(context.Context) (*model.DataSettings, error) {
	return &model.DataSettings{}, nil
}

func (s serverClient) AccountDefinitions(context.Context, []string) ([]mysql.AccountDefinition, error) {
	return nil, nil
}

func (s serverClient) UserObjects(context.Context, []string) ([]mysql.Object, error) { return nil, nil }

func (s serverClient) ObjectDefinition(context.Context, mysql.Object) (string, error) { return "", nil }

func (s serverClient) Blockers(context.Context) ([]mysql.Blocker, error) { return nil, nil }

func (s serverClient) AccessState(context.Context) (mysql.AccessState, error) {
	return callFor[mysql.AccessState](s.rpcClient, "Openness")
}

func (s serverClient) QuiesceApplier(context.Context, func() error) error { return nil }

func (s serverClient) TakeOffline(_ context.Context, before mysql.AccessState) (mysqld.WriteBlock, error) {
	return s, call(s.rpcClient, "CloseToClients", before)
}

func (s serverClient) Check(context.Context) error { return call(s.rpcClient, "CheckClosed") }

func (s serverClient) Release() { _ = call(s.rpcClient, "Release") }

func (s serverClient) RestoreAccess(_ context.Context, before mysql.AccessState) error {
	return call(s.rpcClient, "Reopen", before)
}

func (s serverClient) BringOnline(_ context.Context, before mysql.Persisted, offline bool) error {
	return call(s.rpcClient, "OpenForClients", before, offline)
}

func (s serverClient) RuntimeSettings(context.Context) ([]mysql.Setting, error) {
	return []mysql.Setting{{Name: "max_connections", Value: "300"}, {Name: "slave_net_timeout", Value: "5"}}, nil
}

func (s serverClient) RestoreSettings(context.Context, []mysql.Setting) ([]string, error) {
	return []string{"max_connections"}, nil
}

func (s serverClient) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return callFor[mysql.SourceConfig](s.rpcClient, "SourceConfig")
}

func (s serverClient) TryLogin(_ context.Context, source mysql.SourceConfig) error {
	return call(s.rpcClient, "TryLogin", source)
}

func (s serverClient) Attach(_ context.Context, source mysql.SourceConfig) error {
	return call(s.rpcClient, "Attach", source)
}

func (s serverClient) ApplierWork(context.Context) (mysql.ApplierWork, error) {
	return mysql.ApplierWork{}, nil
}

func (s serverClient) InjectEmptyTransactions(context.Context, string) error { return nil }

func (s serverClient) StartReplica(context.Context) error { return call(s.rpcClient, "StartReplica") }

func (s serverClient) Reconnect(context.Context) error { return call(s.rpcClient, "StartReplica") }

// serviceClient is mysqld's service manager.
type serviceClient struct{ *rpcClient }

func (m serviceClient) Status(context.Context) (service.Status, error) {
	return callFor[service.Status](m.rpcClient, "Status")
}

func (m serviceClient) InhibitStart(context.Context) error { return call(m.rpcClient, "Hold") }

func (m serviceClient) Start(context.Context) error { return call(m.rpcClient, "Start") }

func (m serviceClient) Stop(_ context.Context, p *service.Process, _ service.StopMode) error {
	return call(m.rpcClient, "End", p.StartTicks)
}

// machineClient is the host, on which the sidecar finds mysqld and test-starts clones.
type machineClient struct{ *rpcClient }

func (m machineClient) Find(context.Context, service.ProcessLocator) (*service.Process, error) {
	boots, err := callFor[uint64](m.rpcClient, "Find")
	if err != nil {
		return nil, service.ErrNotRunning
	}
	// The test process stands in for mysqld, because it is in the same network namespace.
	return &service.Process{PID: os.Getppid(), StartTicks: boots, Args: []string{"/usr/sbin/mysqld"}}, nil
}

func (m machineClient) FindBooting(int, string, string) (*service.Process, error) {
	return m.Find(context.Background(), service.ProcessLocator{})
}

func (machineClient) OptionFiles(context.Context, sandbox.CommandLine) ([]string, error) {
	return []string{"--super-read-only=ON", "--server-id=2"}, nil
}

func (machineClient) TryWrite(context.Context, sandbox.Options) error { return nil }

func (m machineClient) TestStart(_ context.Context, opts sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	executed, err := callFor[string](m.rpcClient, "Rehearse", opts.Datadir)
	result := sandbox.TestStartResult{Executed: executed, Persisted: mysql.Persisted{}}
	for _, mount := range opts.BindMounts {
		result.ExternalTablespaces = append(result.ExternalTablespaces, filepath.Join(mount.Target, "t.ibd"))
	}
	return result, err
}

// dialFakeDonor returns a connection that sends only a greeting. These tests need nothing else from the donor's mysqld.
func dialFakeDonor(context.Context, string, string, uint64) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() { _, _ = theirs.Write(make([]byte, 100)) }()
	return ours, nil
}

// fakeCloneMethod is a clone method that writes the primary's data into the staging directory.
type fakeCloneMethod struct{ *rpcClient }

func (fakeCloneMethod) Name() string { return "clone" }

func (fakeCloneMethod) Eligible(context.Context, method.Facts) (bool, string) { return true, "" }

func (c fakeCloneMethod) Stage(_ context.Context, job method.Job, report func(done, total int64)) (method.Copy, error) {
	if err := os.Mkdir(job.CloneDir, 0o700); err != nil {
		return method.Copy{}, err
	}
	if err := os.WriteFile(filepath.Join(job.CloneDir, "ibdata1"), nil, 0o600); err != nil {
		return method.Copy{}, err
	}
	for _, mount := range job.BindMounts {
		if err := os.WriteFile(filepath.Join(mount.Source, "t.ibd"), []byte(newData), 0o640); err != nil {
			return method.Copy{}, err
		}
	}

	report(1, 2)
	c.failpoint("stage.half")
	return method.Copy{Bytes: 2}, initDatadir(job.CloneDir, job.CloneDir, newData, primaryGTIDs, nil, 0)
}

func (fakeCloneMethod) Prepare(context.Context, method.Job) error { return nil }

// clusterClient is gossip.
type clusterClient struct{ *rpcClient }

func (c clusterClient) View() state.View {
	v, _ := callFor[state.View](c.rpcClient, "View")
	return v
}

func (clusterClient) Publish(state.Report) {}

// peersClient makes direct requests to the other sidecars.
type peersClient struct{ *rpcClient }

func (p peersClient) State(_ context.Context, node string) (model.PeerState, error) {
	return callFor[model.PeerState](p.rpcClient, "State", node)
}

func (peersClient) Objects(context.Context, string) ([]string, error) { return nil, nil }

func (peersClient) Structure(context.Context, string) (model.SchemaSnapshot, error) {
	return model.SchemaSnapshot{}, nil
}

// leasesClient is the Raft cluster, which grants the rebuild lease.
type leasesClient struct {
	*rpcClient
	model.Leases // nil; the healer calls no other methods
}

func (l leasesClient) State() model.ConsensusState {
	s, _ := callFor[model.ConsensusState](l.rpcClient, "Leases")
	return s
}

func (l leasesClient) Acquire(_ context.Context, req model.LeaseRequest) (model.Lease, error) {
	token, err := callFor[uint64](l.rpcClient, "Acquire", req)
	return l.newLease(token), err
}

func (l leasesClient) ReleaseByToken(_ context.Context, token uint64, rec model.Record) error {
	return call(l.rpcClient, "ReleaseLease", token, rec)
}

func (l leasesClient) newLease(token uint64) model.Lease {
	ctx, cancel := context.WithCancelCause(context.Background())
	l.cancelLease = cancel
	return leaseClient{l.rpcClient, ctx, token}
}

func (l leasesClient) ReadBarrier(context.Context) error { return call(l.rpcClient, "Confirm") }

func (leasesClient) YieldLeadership(context.Context) error { return nil }

// leaseClient is a granted lease.
type leaseClient struct {
	*rpcClient
	ctx   context.Context
	token uint64
}

func (l leaseClient) Token() uint64 { return l.token }

func (l leaseClient) ClusterID() string { return "c1" }

func (l leaseClient) Context() context.Context { return l.ctx }

func (l leaseClient) EndRepair(context.Context) error { return nil }

func (l leaseClient) EnterCritical(context.Context) error {
	return call(l.rpcClient, "EnterCritical", l.token)
}

func (l leaseClient) Release(_ context.Context, rec model.Record) error {
	return call(l.rpcClient, "ReleaseLease", l.token, rec)
}

// The simulated servers encrypt nothing.

func (s serverClient) KeyStore(context.Context) (string, error)            { return "", nil }
func (s serverClient) KeyNames(context.Context) ([]string, error)          { return nil, nil }
func (s serverClient) RotateMasterKey(context.Context) error               { return errors.ErrUnsupported }
func (s serverClient) WhyCannotReadTables(context.Context) (string, error) { return "", nil }
func (s serverClient) CheckTablesReadable(context.Context) error           { return nil }

func (serverClient) SchemaCopies(context.Context) (schemadir.Copies, error) {
	return schemadir.Copies{}, nil
}
