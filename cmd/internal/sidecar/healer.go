package sidecar

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/config"
	"resilver/healing"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/method"
	"resilver/healing/clone/tool"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/scan"
	"resilver/healing/topology/replication"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

func (s *Sidecar) buildHealer() error {
	cfg := s.cfg
	own, err := readSecretFile(cfg.MySQL.PasswordFile)
	if err != nil {
		return err
	}
	methods, err := s.buildCloneMethods()
	if err != nil {
		return err
	}
	facts := preflight.Options{
		Instance: mysqld.Instance{
			StateDir: cfg.StateDir, Socket: cfg.MySQL.Socket, Server: mysqld.LiveServer{Server: s.server}, Machine: mysqld.Host{Listener: s.server.ListenerPID},
			Service: s.service, LastSeenReader: s.recorder, Logger: s.opts.Logger, ReadOnlyStart: &s.disk.readOnlyStart,
		},
		Node: cfg.Node.Name, StagingDir: cfg.Rebuild.StagingDir, Policy: s.policy, Peers: s.peerPort.Client(),
		Accounts: func(obs state.Observation) []string { return []string{cfg.MySQL.User, donor.Account(obs)} },
		Methods:  methods, MinFree: cfg.Rebuild.MinFree.Of, Preserve: append([]string{"auto.cnf"}, cfg.Rebuild.Preserve...),
		User: cfg.MySQL.Replication.User, Password: s.replicationPassword, Account: s.peerPort.Client().Account, Origin: s.peerPort.Client().Origin,
		Dataless: s.datalessGTIDs, NeverAcknowledged: s.wasNeverAcknowledged, DebianConfig: s.opts.DebianConfig,
	}
	s.instance = facts.Instance
	s.manualLoginCheck = func(ctx context.Context, self state.Observation, v state.View) func(*model.PeerState) model.LoginResult {
		return s.healer.ManualLoginCheck()(ctx, self, v)
	}
	s.withCredentials, s.clearErrant = facts.WithPassword, facts.ClearErrant
	s.remediator = &replication.Remediator{Server: mysqld.LiveServer{Server: s.server}, Peers: s.replicationPeers(), WithCredentials: facts.WithPassword, Threads: s.threads, Logger: s.opts.Logger,
		Source: func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error) {
			return facts.NextSource(ctx, s.server.Observe(ctx), primary, s.gossip.View())
		},
		AddHiddenErrant: facts.AddHiddenErrant,
		LeaveSemiSync:   s.leaveSemiSync,
		Promoting: func(node string) bool {
			r := s.raft.Primary()
			return r.Stage() == state.StagePromoting && r.Node == node || r.Stage() == state.StageLeaseExpiring
		},
		Primary: func() string { return s.gossip.View().PrimaryElsewhere() }, RestoreClientAccess: facts.RestoreClientAccess}
	s.healer, err = healing.New(rebuild.Options{
		Options:     facts,
		ClusterName: cfg.Cluster.Name, Leases: s.raft, Cluster: s.gossip, Threads: s.threads,
		Connect: func(socket string) (*mysql.Server, error) {
			return mysql.Open(s.connectionOptions(socket, own, max(s.cfg.Probe.Timeout, minTemporaryServerTimeout)))
		},
		Tunnel: s.peerPort.Client().Tunnel, Backup: s.peerPort.Client().Backup,
		Checksums: s.peerPort.Client().Checksums, Refresh: s.refreshRebuildOptions, LeaveSemiSync: s.leaveSemiSync,
		LeaseTTL: cfg.Lease.TTL,
		Evaluate: func(ctx context.Context, req policy.RebuildRequest) (model.Decision, watchdog.RebuildPlan) {
			return s.loop.Evaluate(ctx, req) // built later
		},
		BufferPoolDump: s.peerPort.Client().BufferPoolDump,
		CompareCopy: func(ctx context.Context, of scan.Copy) (model.ChecksumSummary, error) {
			return s.scanner.CompareCopy(ctx, of)
		},
		SaveExtraRows: func(ctx context.Context, rebuild, primary string, answers bool, room func(int64) error) (*model.ExtraRows, error) {
			return s.scanner.SaveExtraRows(ctx, scan.ExtraRowsOptions{Rebuild: rebuild, Primary: primary, ServerReachable: answers, CheckSpace: room}) // built later
		},
		Shutdown: cfg.Rebuild.OldServer == config.OldServerShutdown, NewUUID: cfg.Rebuild.ServerUUID == config.ServerUUIDNew, Deadlines: stepDeadlines(cfg.Rebuild.Deadlines),
		StallTimeout: cfg.Rebuild.StallTimeout, Retention: cfg.Quarantine.Keep, KeepFree: cfg.Quarantine.MinFree.Of, Healthy: s.healthCheck(),
		Failpoint: s.opts.Failpoint, OnStep: s.metrics.recordStep, OnBytesCopied: s.metrics.addBytesReceived, OnFinished: s.afterRebuild,
	})
	return err
}

// afterRebuild follows each rebuild: what the old server held says nothing of the new one.
func (s *Sidecar) afterRebuild(rec model.Record) {
	s.contents.invalidate()
	s.errantDetector.Reset()
	s.metrics.recordOutcome(rec)
	s.loop.TriggerProbe()
}

// toolDirs are where the tools of backups are looked for, in
// order: the PATH, or where packages put them if there is none.
func toolDirs() []string {
	dirs := []string{}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if filepath.IsAbs(dir) {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return []string{"/usr/bin", "/usr/sbin"}
	}
	return dirs
}

func (s *Sidecar) buildDonor() (err error) {
	cfg, tools := s.cfg, &tool.Finder{Dirs: toolDirs()}
	s.donorServer = &donor.Mysqld{SQL: s.server, Service: s.service, Socket: cfg.MySQL.Socket, OSUser: func() string { return s.currentConfig().Donor.OSUser }, Tools: tools,
		Bytes: func() int64 { return s.contents.latest().Bytes }}
	o := donor.Options{
		Disabled: !cfg.Node.Donor, CheckToken: s.raft.Check, Server: s.donorServer, Threads: s.threads, OnBytesSent: s.metrics.addBytesSent, Tools: tools,
		Backups: map[tool.Name]donor.Settings{
			tool.Mariabackup: {Parallel: cfg.Rebuild.Mariabackup.Parallel, Args: cfg.Rebuild.Mariabackup.Args},
			tool.Xtrabackup:  {Parallel: cfg.Rebuild.Xtrabackup.Parallel, Args: cfg.Rebuild.Xtrabackup.Args},
		},
		StateDir: cfg.StateDir, Limit: s.donorRate, Logger: s.opts.Logger,
		// A partition may last for lease.ttl, and TCP may then back off for as long again.
		MaxPause: cfg.Rebuild.StallTimeout + 2*cfg.Lease.TTL,
	}
	s.donor, err = donor.New(o)
	return err
}

// buildCloneMethods are the ways to copy, in order; auto is each that there is.
func (s *Sidecar) buildCloneMethods() ([]method.Method, error) {
	var out []method.Method
	for _, name := range s.cfg.Rebuild.Methods {
		names := []string{name}
		if name == config.MethodAuto {
			names = []string{config.MethodClone, config.MethodMariabackup, config.MethodXtrabackup}
		}
		for _, name := range names {
			if slices.ContainsFunc(out, func(m method.Method) bool { return m.Name() == name }) {
				continue
			}
			m, err := s.newCloneMethod(name)
			if err != nil {
				return nil, err
			}
			out = append(out, m)
		}
	}
	return out, nil
}

func (s *Sidecar) newCloneMethod(name string) (method.Method, error) {
	physical := func(t config.Tool) method.PhysicalOptions {
		return method.PhysicalOptions{Dirs: toolDirs(), Parallel: t.Parallel, UseMemory: int64(t.UseMemory), Args: t.Args,
			StallTimeout: s.cfg.Rebuild.StallTimeout, Logger: s.opts.Logger}
	}
	switch name {
	case config.MethodMariabackup:
		return method.NewMariabackup(physical(s.cfg.Rebuild.Mariabackup))
	case config.MethodXtrabackup:
		return method.NewXtrabackup(physical(s.cfg.Rebuild.Xtrabackup))
	case config.MethodClone:
		return method.NewClone(method.CloneOptions{Account: donor.CloneAccount, StallTimeout: s.cfg.Rebuild.StallTimeout,
			BootTimeout: temporaryServerBootTimeout, Logger: s.opts.Logger})
	}
	return nil, fmt.Errorf("unknown method %q", name)
}

// temporaryServerBootTimeout is how long a scratch server may make no progress until it answers.
const temporaryServerBootTimeout = 5 * time.Minute

func stepDeadlines(in map[string]time.Duration) map[state.Step]time.Duration {
	out := map[state.Step]time.Duration{}
	for name, d := range in {
		out[state.Step(name)] = d
	}
	return out
}

// healthCheck says whether this node has all data and serves them, by an observation that is not
// old; nil where nobody asks, because the newest old datadir stays.
func (s *Sidecar) healthCheck() func() bool {
	if s.cfg.Quarantine.KeepLast {
		return nil
	}
	return func() bool {
		return time.Since(s.lastObservation().At) < s.maxReportAge() && s.loop.State().May(state.HoldOnlyCopy) == state.Yes
	}
}
