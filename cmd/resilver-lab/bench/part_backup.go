package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Figures of a backup into a directory store, and of its restore into a directory.
var (
	backupResilver  = Figure{Name: "backup.resilver", Text: "Backup: `resilver backup`, without its test-start", Unit: unitSeconds}
	backupTool      = Figure{Name: "backup.tool", Text: "Backup: the engine's tool and zstd", Unit: unitSeconds}
	backupRatio     = Figure{Name: "backup.ratio", Text: "Backup: resilver relative to the tool", Unit: unitRatio}
	backupTestStart = Figure{Name: "backup.test_start", Text: "Test-start of resilver's backup", Unit: unitSeconds}
	restoreResilver = Figure{Name: "restore.resilver", Text: "Restore: `resilver restore --to`", Unit: unitSeconds}
	restoreTool     = Figure{Name: "restore.tool", Text: "Restore: zstd and the engine's tool", Unit: unitSeconds}
	restoreRatio    = Figure{Name: "restore.ratio", Text: "Restore: resilver relative to the tool", Unit: unitRatio}
	archiveResilver = Figure{Name: "archive.resilver", Text: "Size of the archive: resilver", Unit: unitMegabytes}
	archiveTool     = Figure{Name: "archive.tool", Text: "Size of the archive: the engine's tool and zstd", Unit: unitMegabytes}

	backupFigureList = []Figure{
		backupResilver, backupTool, backupRatio, backupTestStart, restoreResilver, restoreTool, restoreRatio, archiveResilver, archiveTool,
	}
)

func backupFigures(*Options) (figs figures) {
	figs.declare("Backup and restore", backupFigureList...)
	return figs
}

func backupPageRows(*Options) (rows []pageRow) {
	for _, f := range backupFigureList {
		rows = append(rows, pageRow{f.Text, f})
	}
	return rows
}

func backupGoals(*Options) []goal {
	const maxRatio = 1.3
	return []goal{
		medianAtMost("backup without its test-start, relative to the engine's tool and zstd", backupRatio, maxRatio),
		medianAtMost("restore, relative to zstd and the engine's tool", restoreRatio, maxRatio),
	}
}

// runBackupPart backs up and restores the donor's data, with resilver and with the engine's own tool.
func (b *bench) runBackupPart(ctx context.Context) error {
	if _, err := exec.LookPath("zstd"); err != nil {
		return fmt.Errorf("the baseline needs zstd: install it with `make archivers`: %w", err)
	}

	return b.withLab(ctx, b.DataMB, func(tb *testbed, ctx context.Context) error {
		tool, err := tb.findBackupTool()
		if err != nil {
			return err
		}
		b.result.Baseline = tool.name

		err = runInOrder(ctx, tb.configureStore, func(ctx context.Context) error {
			return tb.runRounds(ctx, "backup and restore",
				tb.newMeasurement("resilver", tb.backUpAndRestore), tb.backUpAndRestoreWith(tool))
		})
		if err != nil {
			return err
		}
		b.recordRatios(backupRatio, backupResilver, backupTool)
		b.recordRatios(restoreRatio, restoreResilver, restoreTool)
		return nil
	})
}

// recordRatios records the ratio of two figures in each round.
func (b *bench) recordRatios(ratio, numerator, denominator Figure) {
	divisors := b.figures.find(denominator.Name).Values
	for round, value := range b.figures.find(numerator.Name).Values {
		b.recordValue(ratio, value/divisors[round])
	}
}

func (tb *testbed) storeDir() string { return filepath.Join(tb.cluster.Dir, "store") }

// configureStore gives the replica a directory store on the file system of the datadirs.
func (tb *testbed) configureStore(ctx context.Context) error {
	store := tb.storeDir()
	err := errors.Join(os.Mkdir(store, 0o700), tb.replica.SetConfig(map[string]string{"backup.store": store}), tb.replica.StopSidecar(ctx))
	if err != nil {
		return err
	}
	return tb.replica.StartSidecar()
}

// backUpAndRestore times `resilver backup` and `resilver restore --to`, and then deletes what they wrote.
func (tb *testbed) backUpAndRestore(ctx context.Context) (err error) {
	record, err := tb.takeBackup(ctx)
	if err != nil {
		return err
	}
	dir := tb.restoredDir()
	defer func() { err = errors.Join(err, os.RemoveAll(dir), os.RemoveAll(record.Backup)) }()

	testStart := lab.StepSeconds(record, state.StepTestStart)
	tb.recordValue(backupResilver, record.Ended.Sub(record.Started.Time).Seconds()-testStart)
	tb.recordValue(backupTestStart, testStart)
	tb.logStepDurations(record)

	restore := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
		defer cancel()
		return tb.replica.RunResilver(ctx, "restore", record.ID, "--to", dir, "--config", tb.replica.Config)
	}
	return runInOrder(ctx, tb.recordSize(archiveResilver, filepath.Join(record.Backup, "data.tar.zst")),
		tb.waitUntilSettled, tb.timedAction(restoreResilver, restore))
}

// takeBackup has the replica back up the donor. It returns the history record once the replica has deleted its clone.
func (tb *testbed) takeBackup(ctx context.Context) (*model.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	start := time.Now()
	if err := tb.replica.RunResilver(ctx, "backup", "--from", tb.donor.Name, "--follow"); err != nil {
		return nil, err
	}

	var record *model.Record
	err := lab.Poll(ctx, bootTimeout, slowPollInterval, "the backup's record", func(ctx context.Context) (bool, string) {
		status, statusErr := tb.replica.OwnStatus(ctx)
		history, err := tb.replica.RebuildHistory(ctx)
		if err := errors.Join(statusErr, err); err != nil || len(history) == 0 {
			return false, fmt.Sprint(err)
		}
		record = &history[0]
		return status.Rebuild == nil && record.Started.After(start) && record.Outcome == model.Passed, fmt.Sprintf("%+v", record)
	})
	return record, err
}

// recordSize returns an action that records the size of a file.
func (tb *testbed) recordSize(figure Figure, path string) action {
	return func(context.Context) error {
		info, err := os.Stat(path)
		if err == nil {
			tb.recordValue(figure, float64(info.Size())/1e6)
		}
		return err
	}
}

// compress is zstd at the level that resilver uses, on all cores.
const compress = "zstd -q -1 -T0"

// baselineTool backs up and restores a server without resilver.
type baselineTool struct {
	name    string
	backUp  func(ctx context.Context, archive string) error
	restore func(ctx context.Context, archive, dir string) error // dir is empty, and becomes a datadir
}

// findBackupTool returns mariadb-backup or XtraBackup. If XtraBackup is not installed, it returns CLONE and tar.
func (tb *testbed) findBackupTool() (baselineTool, error) {
	if tb.Engine == lab.MariaDB {
		owner, err := user.Current()
		if err != nil {
			return baselineTool{}, err
		}
		// The interval is resilver's; see runBackupPipeline.
		return tb.streamingTool(tb.cluster.ToolPath("mariadb-backup"), tb.cluster.ToolPath("mbstream"), "--user="+owner.Username+" --log-copy-interval=50"), nil
	}
	if program, err := exec.LookPath("xtrabackup"); err == nil {
		return tb.streamingTool(program, "xbstream", "--user=root"), nil
	}

	clone := tb.localCloneDir()
	return baselineTool{
		name: "`CLONE LOCAL` and `tar`",
		backUp: func(ctx context.Context, archive string) error {
			if err := tb.donor.ExecSQL(ctx, "CLONE LOCAL DATA DIRECTORY='"+clone+"'"); err != nil {
				return err
			}
			return runScript(ctx, `tar -c -C "$1" . | `+compress+` >"$2"`, clone, archive)
		},
		restore: func(ctx context.Context, archive, dir string) error {
			return runScript(ctx, `zstd -dc "$1" | tar -x -C "$2"`, archive, dir)
		},
	}, nil
}

func (tb *testbed) localCloneDir() string { return filepath.Join(tb.workDir, "raw") }

// streamingTool runs mariadb-backup or XtraBackup with as many threads as resilver does. A streamed backup can only be
// prepared when it is restored.
func (tb *testbed) streamingTool(program, extractor, options string) baselineTool {
	return baselineTool{
		name: "`" + filepath.Base(program) + " --stream`",
		backUp: func(ctx context.Context, archive string) error {
			return runScript(ctx, `"$1" --defaults-file="$2" --backup --stream=xbstream --parallel=2 --socket="$3" --target-dir="$4" `+options+` | `+compress+` >"$5"`,
				program, tb.donor.OptionFile(), tb.donor.Socket, tb.workDir, archive)
		},
		restore: func(ctx context.Context, archive, dir string) error {
			return runScript(ctx, `zstd -dc "$1" | "$2" -x -C "$3" && "$4" --no-defaults --prepare --target-dir="$3"`, archive, extractor, dir, program)
		},
	}
}

// backUpAndRestoreWith times a backup and a restore by tool, and then deletes what they wrote. Like resilver's, each is
// complete only when its files are on disk.
func (tb *testbed) backUpAndRestoreWith(tool baselineTool) measurement {
	return tb.newMeasurement(tool.name, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, 2*cloneTimeout)
		defer cancel()
		archive, dir := filepath.Join(tb.workDir, "backup.zst"), tb.restoredDir()
		defer func() {
			err = errors.Join(err, os.RemoveAll(archive), os.RemoveAll(dir), os.RemoveAll(tb.localCloneDir()))
		}()
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}

		backUp := func(ctx context.Context) error { return tool.backUp(ctx, archive) }
		restore := func(ctx context.Context) error { return tool.restore(ctx, archive, dir) }
		flush := func(context.Context) error { unix.Sync(); return nil }
		return runInOrder(ctx, tb.timedAction(backupTool, backUp, flush), tb.recordSize(archiveTool, archive),
			tb.waitUntilSettled, tb.timedAction(restoreTool, restore, flush))
	})
}

// runScript runs a bash script as the lab's owner, with args as $1, $2 and so on.
func runScript(ctx context.Context, script string, args ...string) error {
	return runCommand(exec.CommandContext(ctx, "bash", append([]string{"-o", "pipefail", "-c", script, "bash"}, args...)...), script)
}
