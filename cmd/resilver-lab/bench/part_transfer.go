package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/state"
)

// The network between the replica and the S3 server. The rate is low enough for two cores to also run the server.
const (
	transferLatency = 50 * time.Millisecond
	transferRate    = 10e6 // bytes a second, for each connection
)

// Figures of a backup's way into S3 and back.
var (
	uploadResilver   = Figure{Name: "upload.resilver", Text: "Upload: the last step of `resilver backup`", Unit: unitSeconds}
	uploadRclone     = Figure{Name: "upload.rclone", Text: "Upload: `rclone copyto`", Unit: unitSeconds}
	uploadRatio      = Figure{Name: "upload.ratio", Text: "Upload: resilver relative to rclone", Unit: unitRatio}
	downloadResilver = Figure{Name: "download.resilver", Text: "Download: `resilver restore --to`", Unit: unitSeconds}
	downloadRclone   = Figure{Name: "download.rclone", Text: "Download: `rclone copyto`", Unit: unitSeconds}
	downloadRatio    = Figure{Name: "download.ratio", Text: "Download: resilver relative to rclone", Unit: unitRatio}

	transferFigureList = []Figure{uploadResilver, uploadRclone, uploadRatio, downloadResilver, downloadRclone, downloadRatio}
)

func transferFigures(*Options) (figs figures) {
	figs.declare("Transfers to and from S3", transferFigureList...)
	return figs
}

func transferPageRows(*Options) (rows []pageRow) {
	for _, f := range transferFigureList {
		rows = append(rows, pageRow{f.Text, f})
	}
	return rows
}

func transferGoals(*Options) []goal {
	const maxRatio = 1.1
	return []goal{
		medianAtMost("upload of a backup, relative to rclone", uploadRatio, maxRatio),
		medianAtMost("restore from S3, relative to rclone's download", downloadRatio, maxRatio),
	}
}

// transferBed is a cluster whose replica reaches an S3 server through a slow proxy.
type transferBed struct {
	*testbed
	server  *storetest.Server
	proxy   *storetest.Proxy
	archive string // a local copy of a backup's archive, for rclone
}

// runTransferPart uploads and downloads the same archive, with resilver and with rclone.
func (b *bench) runTransferPart(ctx context.Context) error {
	if _, err := exec.LookPath("rclone"); err != nil {
		return fmt.Errorf("the baseline needs rclone: install it with `make rclone`: %w", err)
	}

	b.twoNodes = true
	return b.withLab(ctx, b.DataMB, func(tb *testbed, ctx context.Context) error {
		dir := filepath.Join(tb.cluster.Dir, "s3")
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		server, err := storetest.Launch(dir, storetest.Options{})
		if err != nil {
			return err
		}
		defer server.Close()

		bed := &transferBed{tb, server, server.Proxy(), filepath.Join(dir, "archive")}
		bed.proxy.SetLatency(transferLatency)
		bed.proxy.SetRate(transferRate)
		if err := bed.configureS3(ctx); err != nil {
			return err
		}
		// The first round begins with resilver, which makes the archive.
		err = tb.runRounds(ctx, "transfers", tb.newMeasurement("resilver", bed.withResilver), tb.newMeasurement("rclone", bed.withRclone))
		if err != nil {
			return err
		}
		b.recordRatios(uploadRatio, uploadResilver, uploadRclone)
		b.recordRatios(downloadRatio, downloadResilver, downloadRclone)
		return nil
	})
}

func (tb *transferBed) configureS3(ctx context.Context) error {
	cfg := tb.proxy.Config("")
	err := errors.Join(tb.replica.SetConfig(map[string]string{
		"backup.store":                     cfg.Store,
		"backup.s3.endpoint":               cfg.S3.Endpoint,
		"backup.s3.access_key_id":          cfg.S3.AccessKeyID,
		"backup.s3.secret_access_key_file": cfg.S3.SecretAccessKeyFile,
	}), tb.replica.StopSidecar(ctx))
	if err != nil {
		return err
	}
	return tb.replica.StartSidecar()
}

// withResilver times the upload of a backup and its restore, and moves its archive out of the store.
func (tb *transferBed) withResilver(ctx context.Context) error {
	record, err := tb.takeBackup(ctx)
	if err != nil {
		return err
	}
	tb.recordValue(uploadResilver, lab.StepSeconds(record, state.StepKeep))

	err = runInOrder(ctx, tb.waitUntilSettled, tb.timedAction(downloadResilver, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
		defer cancel()
		return tb.replica.RunResilver(ctx, "restore", record.ID, "--to", tb.restoredDir(), "--config", tb.replica.Config)
	}))
	stored := tb.server.Path(record.ID)
	return errors.Join(err, os.Rename(filepath.Join(stored, "data.tar.zst"), tb.archive), os.RemoveAll(stored), os.RemoveAll(tb.restoredDir()))
}

// withRclone times rclone with its default settings. Like resilver's, the download is complete when it is on disk.
func (tb *transferBed) withRclone(ctx context.Context) error {
	const remote = "store:" + storetest.Bucket + "/rclone/archive"
	rclone := func(args ...string) action {
		return func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
			defer cancel()
			cmd := exec.CommandContext(ctx, "rclone", append(args, "--config", "")...)
			cmd.Env = []string{"RCLONE_CONFIG_STORE_TYPE=s3", "RCLONE_CONFIG_STORE_PROVIDER=Other", "RCLONE_CONFIG_STORE_ENDPOINT=http://" + tb.proxy.Address,
				"RCLONE_CONFIG_STORE_ACCESS_KEY_ID=" + tb.server.AccessKeyID, "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY=" + tb.server.SecretKey,
				"RCLONE_CONFIG_STORE_NO_CHECK_BUCKET=true", "HOME=" + tb.workDir}
			return runCommand(cmd, "rclone "+args[0])
		}
	}

	downloaded := tb.archive + ".downloaded"
	flush := func(context.Context) error { unix.Sync(); return nil }
	err := runInOrder(ctx, tb.timedAction(uploadRclone, rclone("copyto", tb.archive, remote)), tb.waitUntilSettled,
		tb.timedAction(downloadRclone, rclone("copyto", remote, downloaded), flush), rclone("deletefile", remote))
	return errors.Join(err, os.RemoveAll(downloaded))
}
