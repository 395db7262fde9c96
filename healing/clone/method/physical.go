package method

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"resilver/healing/clone/tool"
	"resilver/watchdog/sys/asuser"
)

// PhysicalOptions are what a physical backup method needs at the recipient.
type PhysicalOptions struct {
	Dirs      []string // where the tools are looked for
	Parallel  int      // threads asked of the donor, and of the unpacking; 0: the tools' own default
	UseMemory int64    // bytes for the preparation; 0: as much as is needed and spare
	Args      []string // options added last to the preparation
	// StallTimeout is how long not a byte may come before a copy is given up.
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

// Physical copies with a backup tool that the donor's sidecar runs: the stream
// is unpacked as it comes, by the datadir's owner, and believed only once its
// end is proved.
type Physical struct {
	name  tool.Name
	opts  PhysicalOptions
	tools tool.Finder
}

// NewMariabackup is the method mariabackup, for MariaDB.
func NewMariabackup(o PhysicalOptions) (*Physical, error) { return newPhysical(tool.Mariabackup, o) }

// NewXtrabackup is the method xtrabackup, for MySQL and Percona Server.
// It was checked against Percona's source and manual, but has run only with the stand-in of package xtrabackuptest.
// How the real tool treats a staging area inside the datadir, as on a mount point, is unknown.
func NewXtrabackup(o PhysicalOptions) (*Physical, error) { return newPhysical(tool.Xtrabackup, o) }

func newPhysical(name tool.Name, o PhysicalOptions) (*Physical, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("method %s: %w", name, err)
	}
	return &Physical{name: name, opts: o, tools: tool.Finder{Dirs: o.Dirs}}, nil
}

// Name is the method's name in configuration, journal and history.
func (p *Physical) Name() string { return string(p.name) }

// Eligible wants a server of the tool's flavour, and the tool here in the same
// release series. Whether the donor has it, the donor says when it is asked.
func (p *Physical) Eligible(ctx context.Context, f Facts) (bool, string) {
	if _, err := p.tools.FindCompatible(ctx, p.name, f.Flavor, f.VersionNumber); err != nil {
		return false, err.Error()
	}
	if f.HasExternalTablespaces && p.name == tool.Xtrabackup {
		return false, "xtrabackup is untested with external tablespaces: resilver cannot tell where it would write them"
	}
	return true, ""
}

// Stage has the donor make a backup and unpacks it into job.Staging.
func (p *Physical) Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	out, err := p.stage(ctx, job, report)
	if err != nil {
		return Copy{}, fmt.Errorf("clone from the donor: %w", err)
	}
	return out, nil
}

func (p *Physical) stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error) {
	if job.Backup == nil {
		return Copy{}, errors.New("cannot request a backup from the donor")
	}
	if err := job.checkStaging(); err != nil {
		return Copy{}, err
	}
	found, err := p.tools.Find(p.name)
	if err != nil {
		return Copy{}, err
	}
	if err := makeStaging(job); err != nil {
		return Copy{}, err
	}
	conn, err := job.Backup(ctx, BackupRequest{Tool: p.name, Parallel: p.opts.Parallel})
	if err != nil {
		return Copy{}, err
	}
	defer func() { _ = conn.Close() }()
	n, err := p.unpack(ctx, conn, found.Extract, job, report)
	if err != nil {
		return Copy{}, err
	}
	dir, err := asuser.Open(job.Staging)
	if err != nil {
		return Copy{}, err
	}
	defer dir.Close()
	is, err := readCheckpoints(dir)
	if err != nil {
		return Copy{}, err
	}
	if is.backupType != typeBackup {
		return Copy{}, fmt.Errorf("the clone's backup_type is %s, expected %s", is.backupType, typeBackup)
	}
	set, replicated, err := readPosition(dir, p.name)
	return Copy{Reported: set, Replicated: replicated, Bytes: n}, err
}

// makeStaging makes the directory that the copy goes to, for its owner alone.
func makeStaging(job Job) error {
	return asuser.With(job.StagingArea, func(area *asuser.Dir) error {
		dir, err := area.Mkdir(filepath.Base(job.Staging), 0o700, job.CommandLine.Owner())
		dir.Close()
		return err
	})
}
