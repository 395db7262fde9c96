package rebuild

import (
	"context"
	"net"
	"time"

	"resilver/healing/scan"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// Options is what a healer needs.
type Options struct {
	survey.Options
	ClusterName string
	Leases      watchdog.Leases
	Cluster     watchdog.Cluster
	// Connect opens this node's own account at a private server.
	Connect func(socket string) (*replica.Server, error)
	// Tunnel opens one connection to the donor's mysqld, under the token.
	Tunnel func(ctx context.Context, donor, clusterID string, token uint64) (net.Conn, error)
	// Backup opens the stream of a backup that the donor makes, under the token.
	Backup func(ctx context.Context, donor, clusterID string, token uint64, tool string, parallel int) (net.Conn, error)
	// CompareCopy is that of the scanner; needed unless Checksum is off.
	CompareCopy func(ctx context.Context, of scan.Copy) (watchdog.Compared, error)
	// Checksums asks a node for checksums of its tables, or for rows.
	Checksums func(ctx context.Context, node string, order watchdog.ChecksumOrder) (watchdog.Checksums, error)

	Shutdown     bool                         // end the old server cleanly rather than kill it
	NewUUID      bool                         // the rebuilt server gets another server_uuid
	Deadlines    map[state.Step]time.Duration // over the built-in ones
	StallTimeout time.Duration                // a copy without a byte for so long is given up
	VerifyStall  time.Duration                // a replica without progress for so long is not verified
	PrimaryOnly  []string                     // schemas and tables that no copy need have
	Checksum     string                       // how much of a copy is compared with the primary: ChecksumOff, ChecksumSample or ChecksumFull
	Exclude      []string                     // tables that are not: watchdog.TableName.ExcludedBy
	Sample       time.Duration                // how long ChecksumSample looks into other tables than that of the fault
	MaxLag       time.Duration                // a comparison waits while a replica is further behind
	MaxRows      int                          // that may be repaired in place of a copy; 0: none
	// KeepRows writes down the rows that comparisons have found here alone, nil for none;
	// answers says whether the server does, and room whether there is some for so many bytes. It
	// may be nil.
	KeepRows func(ctx context.Context, rebuild, primary string, answers bool, room func(int64) error) (*watchdog.OnlyHere, error)
	// Refresh brings a copy of these up to date with the configuration, for each rebuild
	// that begins; nil: they stay.
	Refresh func(*Options)
	// For package healing, after a rebuild.
	Keep     time.Duration           // old datadirs are kept so long,
	KeepFree func(total int64) int64 // and only with so many bytes free on a file system of that size
	Well     func() bool             // this node is healthy now; nil: the newest old datadir always stays

	Failpoint func(point string)              // for crash tests; nil: none
	Stepped   func(state.Step, time.Duration) // for metrics
	Copied    func(n int64)                   // for metrics: n bytes more of a copy
	Ended     func(watchdog.Record)           // for metrics
}
