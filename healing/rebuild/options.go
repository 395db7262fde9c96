package rebuild

import (
	"context"
	"net"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/node/replication"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/scan"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Options holds the dependencies and settings of a rebuild.
type Options struct {
	preflight.Options
	ClusterName string
	Leases      model.Leases
	Cluster     model.Cluster

	// Connect logs in to a temporary mysqld with this node's account.
	Connect func(socket string) (*mysql.Server, error)
	// Tunnel opens one connection to the donor's mysqld, authorised by the lease token.
	Tunnel func(ctx context.Context, donor, clusterID string, token uint64) (net.Conn, error)
	// Backup opens a backup stream from the donor, authorised by the lease token.
	Backup func(ctx context.Context, donor, clusterID string, token uint64, tool string, parallel int) (net.Conn, error)
	// BufferPoolDump, if set, opens the stream of the donor's buffer pool dump, authorised by the lease token.
	BufferPoolDump func(ctx context.Context, donor, clusterID string, token uint64) (net.Conn, error)
	// CompareCopy checksums a clone against the primary. It is required unless Checksum is off.
	CompareCopy func(ctx context.Context, clone scan.Clone) (model.ChecksumSummary, error)
	// Checksums fetches table checksums or rows from a node.
	Checksums func(ctx context.Context, node string, req model.ChecksumRequest) (model.Checksums, error)

	LeaseTTL     time.Duration                // also how long a clone waits for an unreachable donor
	Shutdown     bool                         // shut the old server down cleanly instead of killing it
	NewUUID      bool                         // always give the rebuilt server a new server_uuid
	Deadlines    map[state.Step]time.Duration // override the steps' default deadlines
	StallTimeout time.Duration                // cloning, prepare and a start fail after this long without progress
	VerifyStall  time.Duration                // the verify step fails after this long without progress
	PrimaryOnly  []string                     // schemas and tables that a clone may lack
	Checksum     string                       // [ChecksumOff], [ChecksumSample] or [ChecksumFull]
	Exclude      []string                     // tables not to checksum; see [model.TableName.ExcludedBy]
	Sample       time.Duration                // time for sampling tables other than the one that failed
	MaxLag       time.Duration                // checksumming pauses while a replica lags more than this
	MaxRows      int                          // most rows to repair instead of cloning; 0 disables repair

	// BackupConfig names backup.store. DescribeServers adds what the running servers know to a backup's manifest.
	BackupConfig    config.Backup
	DescribeServers func(context.Context, *backup.Manifest) error
	// UseAllCores, if set, lets the process use all CPU cores until release is called.
	UseAllCores func() (release func())

	// SaveExtraRows, if set, saves the rows that scans have found only on this node. It returns nil if there are
	// none. reachable says whether mysqld responds, and checkSpace fails if that many bytes do not fit on disk.
	SaveExtraRows func(
		ctx context.Context, rebuild, primary string, reachable bool, checkSpace func(int64) error,
	) (*model.ExtraRows, error)
	// Threads owns the replication threads of the live server.
	Replication *replication.Reconciler
	// LeaveSemiSync, if set, takes the node out of managed semi-sync.
	LeaveSemiSync model.LeaveSemiSync

	// Refresh, if set, applies the current configuration to a copy of these options before each rebuild.
	Refresh func(*Options)

	// Package healing uses these to expire old datadirs.
	Retention time.Duration           // how long to keep them
	KeepFree  func(total int64) int64 // free bytes required to keep them, given the file system's size
	Healthy   func() bool             // whether this node is healthy; if nil, the newest one is always kept

	Failpoint     func(point string)              // hook for crash tests; optional
	OnStep        func(state.Step, time.Duration) // for metrics: a step has ended
	OnBytesCopied func(n int64)                   // for metrics: n more bytes were cloned
	OnFinished    func(model.Record)              // for metrics: a rebuild has ended
}
