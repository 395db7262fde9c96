package sidecar

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/method"
	"resilver/healing/clone/tool"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/scan"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// buildPreflight builds the checks that precede a rebuild, and the local mysqld as they see it.
func (s *Sidecar) buildPreflight() error {
	methods, err := s.newCloneMethods()
	if err != nil {
		return err
	}

	s.preflight = s.preflightOptions(methods)
	s.instance = s.preflight.Instance
	return nil
}

// buildHealer builds the healer, which runs rebuilds.
func (s *Sidecar) buildHealer() error {
	password, err := readSecretFile(s.cfg.MySQL.PasswordFile)
	if err != nil {
		return err
	}

	s.healer, err = healing.New(s.rebuildOptions(password), &s.rebuilding)
	return err
}

// preflightOptions returns the options for the checks that precede a rebuild.
func (s *Sidecar) preflightOptions(methods []method.Method) preflight.Options {
	cfg := s.cfg
	return preflight.Options{
		Instance: mysqld.Instance{
			StateDir:       cfg.StateDir,
			Files:          s.files,
			Socket:         cfg.MySQL.Socket,
			Server:         s.limitedServer(),
			Machine:        mysqld.Host{Listener: s.server.ListenerPID},
			Service:        s.service,
			LastSeenReader: s.recorder,
			Logger:         s.opts.Logger,
			ReadOnlyStart:  &s.disk.readOnlyStart,
		},
		Node:              cfg.Node.Name,
		StagingDir:        cfg.Rebuild.StagingDir,
		Policy:            s.policy,
		Peers:             s.peerPort.Client(),
		OwnAccountNames:   func(obs state.Observation) []string { return []string{cfg.MySQL.User, donor.AccountName(obs)} },
		Methods:           methods,
		MinFree:           cfg.Rebuild.MinFree.Of,
		Preserve:          append([]string{"auto.cnf"}, cfg.Rebuild.Preserve...),
		User:              cfg.MySQL.Replication.User,
		Password:          s.replicationPassword,
		TLS:               preflight.TLSFiles(cfg.MySQL.Replication.TLS),
		FetchAccount:      s.peerPort.Client().ReplicationAccount,
		FetchOrigin:       s.peerPort.Client().TransactionOrigin,
		Dataless:          s.datalessGTIDs,
		NeverAcknowledged: s.lossCounter.NeverAcknowledged,
		LastRestore:       func() *state.Restore { return s.raft.State().Restore },
		DebianConfig:      s.opts.DebianConfig,
	}
}

// rebuildOptions returns the healer's options. password is that of the sidecar's MySQL account.
func (s *Sidecar) rebuildOptions(password secret.Secret) rebuild.Options {
	cfg := s.cfg
	preflightOpts := s.preflight
	preflightOpts.RemovedSettings = s.replication.RemovedSettings

	return rebuild.Options{
		Options:     preflightOpts,
		ClusterName: cfg.Cluster.Name,
		Leases:      s.raft,
		Cluster:     s.gossip,
		Replication: s.replication,
		Connect: func(socket string) (*mysql.Server, error) {
			return mysql.Open(s.connectionOptions(socket, password, max(s.cfg.Probe.Timeout, minTemporaryServerTimeout)))
		},
		Tunnel:          s.peerPort.Client().Tunnel,
		Backup:          s.peerPort.Client().Backup,
		Checksums:       s.peerPort.Client().Checksums,
		Refresh:         s.refreshRebuildOptions,
		LeaveSemiSync:   s.role.LeaveSemiSync,
		LeaseTTL:        cfg.Lease.TTL,
		BufferPoolDump:  s.peerPort.Client().BufferPoolDump,
		DescribeServers: s.describeServers,
		UseAllCores:     s.procLimiter.useAllCores,
		CompareCopy:     s.scanner.CompareClone,
		SaveExtraRows: func(
			ctx context.Context, rebuildID, primary string, reachable bool, checkSpace func(int64) error,
		) (*model.ExtraRows, error) {
			return s.scanner.SaveExtraRows(ctx, scan.ExtraRowsOptions{
				Rebuild:         rebuildID,
				Primary:         primary,
				ServerReachable: reachable,
				CheckSpace:      checkSpace,
			})
		},
		Shutdown:      cfg.Rebuild.OldServer == config.OldServerShutdown,
		NewUUID:       cfg.Rebuild.ServerUUID == config.ServerUUIDNew,
		Deadlines:     stepDeadlines(cfg.Rebuild.Deadlines),
		StallTimeout:  cfg.Rebuild.StallTimeout,
		Retention:     cfg.Quarantine.Keep,
		KeepFree:      cfg.Quarantine.MinFree.Of,
		Healthy:       healing.HealthCheck(cfg.Quarantine, s.latest, s.maxReportAge()),
		Failpoint:     s.opts.Failpoint,
		OnStep:        s.metrics.recordStep,
		OnBytesCopied: s.metrics.addBytesReceived,
		OnFinished:    s.afterRebuild,
	}
}

// afterRebuild runs after each rebuild. It discards what was cached about the old data, counts the outcome in the
// metrics, and triggers a new probe of mysqld. After a scheduled backup, it lets old backups expire.
func (s *Sidecar) afterRebuild(rec model.Record) {
	s.contents.Invalidate()
	s.errantDetector.Reset()
	s.metrics.recordOutcome(rec)
	s.keeper.RecordOutcome(rec)
	s.latest.TriggerProbe()
}

// toolDirs returns the directories in which to search for backup tools, in order: the absolute entries of PATH or, if
// there are none, the directories in which packages install the tools.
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

// buildDonor builds the component that sends this node's data to a peer that is being rebuilt.
func (s *Sidecar) buildDonor() (err error) {
	cfg := s.cfg
	tools := &tool.Finder{Dirs: toolDirs()}
	s.contents = donor.NewContentsCache(s.server)
	s.donorServer = &donor.Mysqld{
		SQL:     s.server,
		Service: s.service,
		Socket:  cfg.MySQL.Socket,
		OSUser:  func() string { return s.currentConfig().Donor.OSUser },
		Tools:   tools,
		Bytes:   func() int64 { return s.contents.Latest().Bytes },
	}

	s.donor, err = donor.New(donor.Options{
		Disabled:    !cfg.Node.Donor,
		CheckToken:  s.raft.Check,
		Server:      s.donorServer,
		Replication: s.replication,
		OnBytesSent: s.metrics.addBytesSent,
		Tools:       tools,
		Backups: map[tool.Name]donor.Settings{
			tool.Mariabackup: {Parallel: cfg.Rebuild.Mariabackup.Parallel, Args: cfg.Rebuild.Mariabackup.Args},
			tool.Xtrabackup:  {Parallel: cfg.Rebuild.Xtrabackup.Parallel, Args: cfg.Rebuild.Xtrabackup.Args},
		},
		StateDir: cfg.StateDir,
		Limit:    s.donorRate,
		Logger:   s.opts.Logger,
		// A partition may last for lease.ttl, and TCP may then back off for as long again.
		MaxPause: cfg.Rebuild.StallTimeout + 2*cfg.Lease.TTL,
	})
	return err
}

// newCloneMethods returns the clone methods that the configuration key rebuild.methods lists, in order of preference
// and without duplicates. The value "auto" stands for all methods.
func (s *Sidecar) newCloneMethods() ([]method.Method, error) {
	var methods []method.Method
	for _, configured := range s.cfg.Rebuild.Methods {
		names := []string{configured}
		if configured == config.MethodAuto {
			names = []string{config.MethodClone, config.MethodMariabackup, config.MethodXtrabackup}
		}

		for _, name := range names {
			if slices.ContainsFunc(methods, func(m method.Method) bool { return m.Name() == name }) {
				continue
			}
			m, err := s.newCloneMethod(name)
			if err != nil {
				return nil, err
			}
			methods = append(methods, m)
		}
	}
	return methods, nil
}

func (s *Sidecar) newCloneMethod(name string) (method.Method, error) {
	toolOptions := func(t config.Tool) method.PhysicalOptions {
		return method.PhysicalOptions{
			Dirs:         toolDirs(),
			Parallel:     t.Parallel,
			UseMemory:    int64(t.UseMemory),
			Args:         t.Args,
			StallTimeout: s.cfg.Rebuild.StallTimeout,
			Logger:       s.opts.Logger,
		}
	}

	switch name {
	case config.MethodMariabackup:
		return method.NewMariabackup(toolOptions(s.cfg.Rebuild.Mariabackup))
	case config.MethodXtrabackup:
		return method.NewXtrabackup(toolOptions(s.cfg.Rebuild.Xtrabackup))
	case config.MethodClone:
		return method.NewClone(method.CloneOptions{
			Account:      donor.CloneAccount,
			StallTimeout: s.cfg.Rebuild.StallTimeout,
			BootTimeout:  temporaryServerBootTimeout,
			Logger:       s.opts.Logger,
		})
	}
	return nil, fmt.Errorf("unknown method %q", name)
}

// temporaryServerBootTimeout is how long a starting temporary mysqld may make no progress before it accepts
// connections.
const temporaryServerBootTimeout = 5 * time.Minute

// stepDeadlines converts the value of the configuration key rebuild.deadlines to a map from rebuild step to time limit.
func stepDeadlines(configured map[string]time.Duration) map[state.Step]time.Duration {
	deadlines := map[state.Step]time.Duration{}
	for name, deadline := range configured {
		deadlines[state.Step(name)] = deadline
	}
	return deadlines
}
