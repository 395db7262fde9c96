package method

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"resilver/healing/clone/inventory"
	"resilver/healing/clone/tool"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/stall"
)

// Prepare applies the redo log that came with the backup, by running the backup tool as the datadir's owner. The tool
// reports success even for some damaged backups. So the backup stream is verified before this step, and a temporary
// mysqld is started on the result afterwards to validate it.
func (p *Physical) Prepare(ctx context.Context, job Job) error {
	if err := p.prepare(ctx, job); err != nil {
		return fmt.Errorf("prepare the clone: %w", err)
	}
	return nil
}

// prepare runs the backup tool with --prepare on the unpacked backup in job.CloneDir, and checks the result. It aborts
// if the tool stalls. After xtrabackup, it also deletes the donor's binary log from that directory. After
// mariadb-backup, it compares the clone's files with the donor's inventory.
func (p *Physical) prepare(ctx context.Context, job Job) error {
	binaries, err := p.tools.Find(p.name)
	if err != nil {
		return err
	}
	dir, err := asuser.Open(job.CloneDir)
	if err != nil {
		return err
	}
	defer dir.Close()

	before, err := readCheckpoints(dir)
	if err != nil {
		return err
	}
	pluginArgs, err := restrictOptions(dir, job.Paths["plugin_dir"], job.Keys)
	if err != nil {
		return err
	}

	argv := p.prepareArgv(binaries.Backup, job, pluginArgs)
	process, err := tool.Command{Argv: argv, UID: job.CommandLine.UID, GID: job.CommandLine.GID}.Start()
	if err != nil {
		return err
	}
	ctx, stop := stall.Watch(ctx, stall.Options{
		Activity: "applying the redo log",
		PID:      stall.Process(process.Record.PID),
		Timeout:  p.opts.StallTimeout,
	})
	defer stop()
	if err := process.WaitForSuccess(ctx); err != nil {
		return err
	}

	if err := p.checkPrepared(dir, before); err != nil {
		return err
	}
	if p.name == tool.Xtrabackup {
		return removeDonorBinlog(dir)
	}

	tables, err := inventory.Read(dir)
	if tables == nil {
		return err
	}
	return tables.Verify(dir)
}

// prepareArgv returns the command line that runs the backup tool with --prepare on the unpacked backup in job.CloneDir.
func (p *Physical) prepareArgv(program string, job Job, pluginArgs []string) []string {
	defaults := "--no-defaults"
	if job.Keys.File != "" { // the tool accepts the options of the key management plugin only from a file
		defaults = "--defaults-file=" + filepath.Join(job.CloneDir, backupOptionFile)
	}
	argv := []string{program, defaults, "--prepare", "--target-dir=" + job.CloneDir, tool.OpenFilesOption()}
	argv = append(argv, pluginArgs...)

	memory := p.opts.UseMemory
	if memory == 0 {
		memory = sandbox.RecoveryMemory(job.CloneDir, job.SpareMemory)
	}
	argv = append(argv, "--use-memory="+strconv.FormatInt(memory, 10))
	return append(argv, p.opts.Args...)
}

// checkPrepared checks the clone in dir after the backup tool's --prepare step. xtrabackup_checkpoints must mark the
// clone as prepared, and ibdata1 must exist. The final LSN must still be before.toLSN, its value ahead of that step.
func (p *Physical) checkPrepared(dir *asuser.Dir, before checkpoints) error {
	after, err := readCheckpoints(dir)
	switch {
	case err != nil:
		return err
	case after.backupType != typeApplied && after.backupType != typePrepared:
		return fmt.Errorf("%s reported success, but the clone is still %s", p.name, after.backupType)
	case after.toLSN != before.toLSN:
		return fmt.Errorf("the clone's final log sequence number changed from %d to %d", before.toLSN, after.toLSN)
	}

	if info, err := dir.Stat("ibdata1"); err != nil || !info.IsFile() {
		return errors.Join(errors.New("the clone has no ibdata1"), err)
	}
	return nil
}

// maxIndexLine is the longest path that mysqld accepts, with its newline.
const maxIndexLine = 513

// removeDonorBinlog deletes from a clone the donor's last binary log and its index, which XtraBackup adds to every
// backup. The index holds the log's path on the donor, and mysqld would open that path on this host. The files are not
// needed: the clone's GTIDs are restored later, when a temporary mysqld is started on the clone to validate it.
func removeDonorBinlog(dir *asuser.Dir) error {
	_, binlogInfo, err := readInfoFile(dir, binlogInfoNames)
	if err != nil {
		return fmt.Errorf("read the name of the donor's binary log: %w", err)
	}
	binlog, _, _ := strings.Cut(binlogInfo, "\t")
	binlog = filepath.Base(binlog)

	names, err := dir.Names()
	if err != nil {
		return err
	}
	for _, name := range names {
		info, err := dir.Stat(name)
		if err != nil {
			return err
		}

		// The index can have any name. Its only line is the path of the log.
		remove := name == binlog
		if !remove && info.IsFile() && info.Size <= maxIndexLine {
			text, err := dir.Read(name, maxIndexLine)
			if err != nil {
				return err
			}
			remove = filepath.Base(strings.TrimSpace(string(text))) == binlog
		}

		if remove {
			if err := dir.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}
