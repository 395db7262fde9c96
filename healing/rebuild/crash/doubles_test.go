package crash

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// The live server.

type server struct{ *pipe }

func (s server) Observe(context.Context) state.Observation {
	obs, err := ask[state.Observation](s.pipe, "Observe")
	if obs.At = time.Now(); err != nil {
		obs.Err, obs.Trouble = err.Error(), state.TroubleDown
	}
	return obs
}

func (s server) Paths(context.Context) (map[string]string, error) {
	return ask[map[string]string](s.pipe, "Paths")
}
func (s server) Scattered(context.Context) ([]string, error) {
	return ask[[]string](s.pipe, "Scattered")
}
func (s server) StartsReadOnly(context.Context) (string, error) { return "", does(s.pipe, "Answer") }
func (s server) Objects(context.Context) ([]mysql.Object, error) {
	return nil, does(s.pipe, "Answer")
}
func (s server) Extensions(context.Context) (mysql.Extensions, error)          { return nil, nil }
func (s server) UserObjects(context.Context, []string) ([]mysql.Object, error) { return nil, nil }
func (s server) Definition(context.Context, mysql.Object) (string, error)      { return "", nil }
func (s server) Blockers(context.Context) ([]mysql.Blocker, error)             { return nil, nil }
func (s server) Openness(context.Context) (mysql.Openness, error) {
	return ask[mysql.Openness](s.pipe, "Openness")
}
func (s server) CloseToClients(_ context.Context, before mysql.Openness) (mysqld.Closed, error) {
	return s, does(s.pipe, "CloseToClients", before)
}
func (s server) Check(context.Context) error { return does(s.pipe, "CheckClosed") }
func (s server) Release()                    { _ = does(s.pipe, "Release") }
func (s server) Reopen(_ context.Context, before mysql.Openness) error {
	return does(s.pipe, "Reopen", before)
}
func (s server) OpenForClients(_ context.Context, before mysql.Persisted, offline bool) error {
	return does(s.pipe, "OpenForClients", before, offline)
}
func (s server) SetAtRunTime(context.Context) ([]mysql.Setting, error)       { return nil, nil }
func (s server) SetAgain(context.Context, []mysql.Setting) ([]string, error) { return nil, nil }
func (s server) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return ask[mysql.SourceConfig](s.pipe, "SourceConfig")
}
func (s server) TryLogin(_ context.Context, source mysql.SourceConfig) error {
	return does(s.pipe, "TryLogin", source)
}
func (s server) Attach(_ context.Context, source mysql.SourceConfig) error {
	return does(s.pipe, "Attach", source)
}
func (s server) CoverGTIDs(context.Context, string) error { return nil }
func (s server) StartReplica(context.Context) error       { return does(s.pipe, "StartReplica") }
func (s server) Reconnect(context.Context) error          { return does(s.pipe, "StartReplica") }
func (s server) GTIDSubtract(_ context.Context, a, b string) (string, error) {
	return ask[string](s.pipe, "GTIDSubtract", a, b)
}
func (s server) GTIDUnion(_ context.Context, a, b string) (string, error) {
	return ask[string](s.pipe, "GTIDUnion", a, b)
}
func (s server) GTIDBeyond(_ context.Context, set string, _ uint32, primary state.Observation) (string, error) {
	return ask[string](s.pipe, "GTIDSubtract", set, primary.Executed)
}

// Its manager, and its process.

type manages struct{ *pipe }

func (m manages) Status(context.Context) (service.Status, error) {
	return ask[service.Status](m.pipe, "Status")
}
func (m manages) Hold(context.Context) error  { return does(m.pipe, "Hold") }
func (m manages) Start(context.Context) error { return does(m.pipe, "Start") }
func (m manages) End(_ context.Context, p *service.Process, _ service.How) error {
	return does(m.pipe, "End", p.Ticks)
}

type machine struct{ *pipe }

func (m machine) Find(context.Context, service.Identify) (*service.Process, error) {
	boots, err := ask[uint64](m.pipe, "Find")
	if err != nil {
		return nil, service.ErrNotRunning
	}
	// The world's own process stands for it: it is in our network.
	return &service.Process{PID: os.Getppid(), Ticks: boots, Args: []string{"/usr/sbin/mysqld"}}, nil
}
func (m machine) Booting(int, string, string) (*service.Process, error) {
	return m.Find(context.Background(), service.Identify{})
}
func (machine) OptionFiles(context.Context, sandbox.Program) ([]string, error) {
	return []string{"--super-read-only=ON", "--server-id=2"}, nil
}
func (machine) TryWrite(context.Context, sandbox.Options) error { return nil }
func (m machine) Rehearse(_ context.Context, o sandbox.RehearseOptions) (sandbox.Rehearsed, error) {
	executed, err := ask[string](m.pipe, "Rehearse", o.Datadir)
	out := sandbox.Rehearsed{Executed: executed, Persisted: mysql.Persisted{}}
	for _, cover := range o.Covers {
		out.Scattered = append(out.Scattered, filepath.Join(cover.Over, "t.ibd"))
	}
	return out, err
}

// greeting is all that a connection to the donor is opened for here.
func greeting(context.Context, string, string, uint64) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() { _, _ = theirs.Write(make([]byte, 100)) }()
	return ours, nil
}

// copier brings the primary's data.
type copier struct{ *pipe }

func (copier) Name() string                                     { return "clone" }
func (copier) Fit(context.Context, method.Facts) (bool, string) { return true, "" }
func (c copier) Stage(_ context.Context, job method.Job, report func(done, total int64)) (method.Copy, error) {
	if err := os.Mkdir(job.Staging, 0o700); err != nil {
		return method.Copy{}, err
	}
	if err := os.WriteFile(filepath.Join(job.Staging, "ibdata1"), nil, 0o600); err != nil {
		return method.Copy{}, err
	}
	for _, cover := range job.Covers {
		if err := os.WriteFile(filepath.Join(cover.From, "t.ibd"), []byte(anew), 0o640); err != nil {
			return method.Copy{}, err
		}
	}
	report(1, 2)
	c.at("stage.half")
	return method.Copy{Bytes: 2}, initialise(job.Staging, job.Staging, anew, allSet, nil, 0)
}
func (copier) Prepare(context.Context, method.Job) error { return nil }

// The cluster.

type cluster struct{ *pipe }

func (c cluster) View() state.View {
	v, _ := ask[state.View](c.pipe, "View")
	return v
}
func (cluster) Publish(state.Report) {}

type peers struct{ *pipe }

func (p peers) State(_ context.Context, node string) (model.PeerState, error) {
	return ask[model.PeerState](p.pipe, "State", node)
}
func (peers) Objects(context.Context, string) ([]string, error) { return nil, nil }
func (peers) Structure(context.Context, string) (model.Structure, error) {
	return model.Structure{}, model.ErrOlder
}
func (peers) GTIDSubtract(_ context.Context, _, a, b string) (string, error) {
	return modeltest.Subtract(a, b), nil
}
func (peers) GTIDBeyond(_ context.Context, _, set string, _ uint32, primary state.Observation) (string, error) {
	return modeltest.Subtract(set, primary.Executed), nil
}

type leases struct {
	*pipe
	model.Leases // nothing else is asked
}

func (l leases) State() model.LeaseState {
	s, _ := ask[model.LeaseState](l.pipe, "Leases")
	return s
}
func (l leases) Acquire(_ context.Context, req model.Request) (model.Lease, error) {
	token, err := ask[uint64](l.pipe, "Acquire", req)
	return l.held(token), err
}
func (l leases) Conclude(_ context.Context, token uint64, rec model.Record) error {
	return does(l.pipe, "ReleaseLease", token, rec)
}
func (l leases) held(token uint64) model.Lease {
	ctx, cancel := context.WithCancelCause(context.Background())
	l.lease = cancel
	return lease{l.pipe, ctx, token}
}
func (l leases) Confirm(context.Context) error       { return does(l.pipe, "Confirm") }
func (leases) YieldLeadership(context.Context) error { return nil }

type lease struct {
	*pipe
	ctx   context.Context
	token uint64
}

func (l lease) Token() uint64            { return l.token }
func (l lease) ClusterID() string        { return "c1" }
func (l lease) Context() context.Context { return l.ctx }
func (l lease) EnterCritical(context.Context) error {
	return does(l.pipe, "EnterCritical", l.token)
}
func (l lease) Release(_ context.Context, rec model.Record) error {
	return does(l.pipe, "ReleaseLease", l.token, rec)
}
