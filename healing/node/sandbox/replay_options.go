package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"resilver/watchdog/sys/safefile"
)

// replayOptions returns the options with which the applier is fast, and neither skips nor changes a transaction, whatever
// the option files say. [mysql.Server.NewReplayer] removes their replication filters.
func (e *engine) replayOptions(poolSize int64) []string {
	common := []string{
		"--server-id=4294967295", "--replicate-same-server-id", "--skip-log-bin",
		"--relay-log-purge=ON", "--relay-log-recovery=OFF", "--relay-log-space-limit=0",
		"--read-only=OFF", "--transaction-read-only=OFF", "--max-allowed-packet=1G", "--max-heap-table-size=4G",
		// The primary has accepted every statement, perhaps in a session with laxer settings. MySQL now also ignores a
		// DATA DIRECTORY that it does not know, as MariaDB does without symbolic links.
		"--innodb-strict-mode=OFF",
		// Gap locks of a prepared XA transaction could block a later transaction that they did not block on the primary.
		"--transaction-isolation=READ-COMMITTED",
		// A table of this engine would repeat its writes on another server.
		"--loose-federated=OFF",
		// The data is used only after a clean shutdown and a sync.
		"--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=OFF", "--sync-relay-log=0", "--performance-schema=OFF",
		"--innodb-buffer-pool-size=" + strconv.FormatInt(poolSize, 10),
	}
	if e.flavor == mariaDB.flavor {
		return slices.Concat(common, e.replicaOptions, []string{
			"--log-slave-updates=OFF", "--slave-skip-errors=OFF", "--slave-exec-mode=STRICT", "--slave-type-conversions=",
			"--slave-run-triggers-for-rbr=NO", "--replicate-events-marked-for-skip=REPLICATE", "--init-slave=",
			"--gtid-strict-mode=OFF", "--gtid-ignore-duplicates=OFF", "--slave-parallel-threads=0",
			"--slave-transaction-retries=0", // a retry would be counted as another transaction
			"--slave-max-allowed-packet=1G", "--loose-slave-max-statement-time=0", "--slave-sql-verify-checksum=ON", "--encrypt-binlog=OFF",
			"--secure-timestamp=NO", "--innodb-force-primary-key=OFF", // statements keep their times, and tables need no key
			"--loose-plugin-spider=OFF", "--loose-plugin-connect=OFF",
			"--sync-relay-log-info=0", "--debug-no-sync",
		})
	}
	return append(common,
		"--log-replica-updates=OFF", "--replica-skip-errors=OFF", "--replica-exec-mode=STRICT", "--replica-type-conversions=",
		"--init-replica=", "--replica-parallel-workers=1", "--replica-preserve-commit-order=OFF", "--replica-checkpoint-period=20",
		"--replica-max-allowed-packet=1G", "--replica-sql-verify-checksum=ON", "--disabled-storage-engines=",
		"--loose-mysql-native-password=ON", "--loose-restrict-fk-on-non-standard-key=OFF",
	)
}

// firstMariaDBWithRewriteVariable is the first version in which a statement can remove replicate_rewrite_db.
const firstMariaDBWithRewriteVariable = 101100

// checkNoFixedRewrite fails if MariaDB's options would make the replay change other schemas than the primary did.
func checkNoFixedRewrite(ctx context.Context, commandLine CommandLine) error {
	version, err := VersionOf(ctx, commandLine)
	if err != nil || VersionNumber(version) >= firstMariaDBWithRewriteVariable {
		return err
	}
	options, err := ReadOptionFiles(ctx, commandLine)
	if err == nil && ParseOptions(slices.Concat(options, commandLine.Args))["replicate_rewrite_db"] != "" {
		return errors.New("replicate_rewrite_db would redirect the replayed transactions, and MariaDB before 10.11 cannot turn it off: " +
			"remove it from this node's option files, or restore with `resilver restore --to DIR`")
	}
	return err
}

// replayMemory returns the size of the buffer pool of a server that works through the data on this host.
func (h *serveHome) replayMemory(datadir string) int64 {
	return replayMemory(datadir, func() int64 {
		spare, _ := SpareMemory(LiveMemory{})
		return spare
	})
}

// writingOptions returns the options of a server without option files that changes the data.
func (h *serveHome) writingOptions(datadir string, poolSize int64) ([]string, error) {
	options := append(h.engine().bareReplayOptions(poolSize, h.KeyFile != ""), "--innodb-buffer-pool-size="+strconv.FormatInt(poolSize, 10))
	if h.Flavor == mariaDB.flavor {
		return options, nil
	}
	encryption, err := persistedEncryptionOptions(datadir)
	return append(options, encryption...), err
}

// bareReplayOptions returns what a replay needs in place of option files. Those would size the redo log, and make MariaDB
// encrypt new tables.
func (e *engine) bareReplayOptions(poolSize int64, hasKeys bool) []string {
	redoSize := strconv.FormatInt(min(max(poolSize/4, minReplayRedo), maxReplayRedo), 10)
	if e.flavor != mariaDB.flavor {
		return []string{"--loose-innodb-redo-log-capacity=" + redoSize}
	}
	options := []string{"--innodb-log-file-size=" + redoSize}
	if hasKeys {
		options = append(options, "--innodb-encrypt-tables=ON", "--innodb-encrypt-log=ON", "--aria-encrypt-tables=ON")
	}
	return options
}

const (
	minReplayRedo = 96 << 20
	maxReplayRedo = 1 << 30
)

// replayMemory returns the size of the buffer pool for a replay: that of the data, as far as spare allows.
func replayMemory(datadir string, spare func() int64) int64 {
	if spare == nil {
		return poolChunk
	}

	size := int64(poolChunk)
	_ = fs.WalkDir(os.DirFS(datadir), ".", func(_ string, entry fs.DirEntry, err error) error {
		if err == nil {
			if info, err := entry.Info(); err == nil {
				size += min(info.Size(), maxRecoveryPool)
			}
		}
		return nil
	})
	return max(min(size, maxRecoveryPool, spare())/poolChunk, 1) * poolChunk
}

// checkKeysUnchanged fails if the server has added a key to its copy of the keyring, which only a kernel sandbox prevents.
func (h *serveHome) checkKeysUnchanged() error {
	if h.KeyFile == "" {
		return nil
	}
	original, err := safefile.ReadConfigFile(h.KeyFile)
	if err != nil {
		return err
	}
	used, err := safefile.ReadConfigFile(filepath.Join(h.path, keyCopyName))
	if err == nil && !bytes.Equal(original, used) {
		return fmt.Errorf("the replay has used keys that differ from those in %s, so the data may be unreadable: restore from a later backup", h.KeyFile)
	}
	return err
}
