package method

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"resilver/healing/clone/inventory"
	"resilver/healing/clone/tool"
	"resilver/watchdog/sys/asuser"
)

// PhysicalOptions configures the recipient's side of a [Physical] method.
type PhysicalOptions struct {
	Dirs      []string // the search path for the tools
	Parallel  int      // threads for the donor's backup and for unpacking; 0 means the default
	UseMemory int64    // bytes for --prepare; 0 means as much as is needed and available
	Args      []string // appended to the command line of --prepare
	// StallTimeout is how long a clone may make no progress before it is aborted.
	StallTimeout time.Duration
	Logger       *slog.Logger
}

func (o *PhysicalOptions) validate() error {
	switch {
	case len(o.Dirs) == 0:
		return errors.New("the search path for backup tools is empty")
	case o.Parallel < 0 || o.UseMemory < 0:
		return fmt.Errorf("%d threads and %d bytes of memory are out of bounds", o.Parallel, o.UseMemory)
	case o.StallTimeout <= 0:
		return errors.New("the stall timeout must be positive")
	case o.Logger == nil:
		return errors.New("no logger")
	}
	return nil
}

// Physical is the method that uses a physical backup tool, which the donor's sidecar runs. The recipient unpacks the
// stream as it arrives, as the datadir's owner, and accepts the result only after verifying the trailer.
type Physical struct {
	name  tool.Name
	opts  PhysicalOptions
	tools tool.Finder
}

// NewMariabackup returns the mariabackup method, for MariaDB.
func NewMariabackup(opts PhysicalOptions) (*Physical, error) {
	return newPhysical(tool.Mariabackup, opts)
}

// NewXtrabackup returns the rebuild method that uses xtrabackup, for MySQL and Percona Server. The method was checked
// against Percona's source and manual, but has run only with the fake tool in package xtrabackuptest. If the datadir is
// a mount point, clones are stored in a directory inside it. How the real tool treats that directory is unknown.
func NewXtrabackup(opts PhysicalOptions) (*Physical, error) {
	return newPhysical(tool.Xtrabackup, opts)
}

func newPhysical(name tool.Name, opts PhysicalOptions) (*Physical, error) {
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("method %s: %w", name, err)
	}
	return &Physical{name: name, opts: opts, tools: tool.Finder{Dirs: opts.Dirs}}, nil
}

// Name returns the name of the backup tool, which is also the method's name in the configuration.
func (p *Physical) Name() string { return string(p.name) }

// Eligible reports whether the backup tool can be used on this node, and if not, why. The tool must be installed and
// match the server's flavor and release series. xtrabackup is not used with external tablespaces or encryption. The donor
// checks its own tool when it receives the request.
func (p *Physical) Eligible(ctx context.Context, facts Facts) (bool, string) {
	binaries, err := p.tools.FindCompatible(ctx, p.name, facts.Flavor, facts.VersionNumber)
	if err == nil && facts.Encrypted {
		err = p.tools.CheckKeepsEncryption(ctx, p.name, binaries)
	}
	if err != nil {
		return false, err.Error()
	}
	if facts.HasExternalTablespaces && p.name == tool.Xtrabackup {
		return false, "xtrabackup is untested with external tablespaces: resilver cannot tell where it would write them"
	}
	return true, ""
}

// Stage has the donor make a backup, and unpacks that backup into job.CloneDir. It passes the progress, in bytes, to
// report.
func (p *Physical) Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	out, err := p.stage(ctx, job, report)
	if err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	return out, nil
}

// stage requests a backup from the donor, unpacks it into job.CloneDir, and reads its GTID position.
func (p *Physical) stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	if job.Backup == nil {
		return Copy{}, errors.New("cannot request a backup from the donor")
	}
	if err := job.checkCloneDir(); err != nil {
		return Copy{}, err
	}
	binaries, err := p.tools.Find(p.name)
	if err != nil {
		return Copy{}, err
	}
	if err := makeCloneDir(job); err != nil {
		return Copy{}, err
	}

	conn, err := job.Backup(ctx, BackupRequest{Tool: p.name, Parallel: p.opts.Parallel})
	if err != nil {
		return Copy{}, err
	}
	defer func() { _ = conn.Close() }()
	received, err := p.unpack(ctx, conn, binaries.Extract, job, report)
	if err != nil {
		return Copy{}, err
	}

	dir, err := asuser.Open(job.CloneDir)
	if err != nil {
		return Copy{}, err
	}
	defer dir.Close()
	checkpoints, err := readCheckpoints(dir)
	if err != nil {
		return Copy{}, err
	}
	if checkpoints.backupType != typeBackup {
		return Copy{}, fmt.Errorf("the clone's backup_type is %s, expected %s", checkpoints.backupType, typeBackup)
	}

	copied := Copy{Bytes: received, SelfContained: p.name == tool.Xtrabackup}
	if copied.ReportedGTIDs, copied.Replicated, err = readPosition(dir, p.name); err != nil {
		return Copy{}, err
	}

	tables, err := inventory.Read(dir)
	if tables == nil {
		return copied, err
	}
	copied.SelfContained, copied.Changed = true, tables.Changed
	return copied, tables.RemoveDroppedTables(dir)
}

// makeCloneDir creates job.CloneDir, the directory for the clone. Only the datadir's owner can access it.
func makeCloneDir(job Job) error {
	return asuser.With(job.StagingArea, func(area *asuser.Dir) error {
		dir, err := area.Mkdir(filepath.Base(job.CloneDir), 0o700, job.CommandLine.Owner())
		dir.Close()
		return err
	})
}
