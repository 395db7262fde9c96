package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/backup"
	"resilver/healing/node/keystore"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/mysql"
)

// An encrypted clone is received and test-started with this node's own keys. No key file leaves its node or enters a
// backup.

// createMasterKeySQL is for an operator, if the sidecar's account lacks the privilege.
const createMasterKeySQL = "SET sql_log_bin=0; SET GLOBAL super_read_only=OFF; ALTER INSTANCE ROTATE INNODB MASTER KEY; SET GLOBAL super_read_only=@@read_only"

// findKeys sets r.keys for a clone that will be encrypted. A MySQL server that has never encrypted anything, such as an
// empty one, first creates its master key.
func (r *Rebuild) findKeys(ctx context.Context) error {
	keys, problem, err := r.opts.FindKeys(ctx, r.facts.Self)
	if err == nil && problem == "" && preflight.NeedsMasterKey(r.journal.Flavor, keys) {
		if err := r.opts.Server.RotateMasterKey(ctx); err != nil {
			return outcomef(errCancelled, "safety check encryption: the keyring %s has no InnoDB master key: %w; run as the database root user on %s: %s",
				keys.File, err, r.opts.Node, createMasterKeySQL)
		}
		r.log.Info("mysqld has created its first master key", "keyring", keys.File)
		keys, problem, err = r.opts.FindKeys(ctx, r.facts.Self)
	}
	if err != nil {
		return fmt.Errorf("find the encryption keys: %w", err)
	}

	if problem != "" {
		// The safety check has passed, so only the donor encrypts something. That may be just its binary logs, which
		// are not cloned. The test-start decides.
		r.log.Warn("the donor uses encryption, but this node has no usable keys", "reason", problem)
	}
	r.keys = keys
	return nil
}

// recordKeyFiles journals the state of the key files, which the test-start is about to prove right for the clone.
func (r *Rebuild) recordKeyFiles() error {
	files := r.keys.Files()
	if len(files) == 0 {
		return nil
	}
	sum, err := keystore.Checksum(files)
	if err != nil {
		return fmt.Errorf("read the encryption keys: %w", err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.KeyFiles = files
		j.KeyFilesChecksum = sum
	})
}

// keyFilesChange describes how the key files have changed since the test-start, or returns "" if they have not. The
// rebuilt server might be unable to read the clone with the changed files.
func (r *Rebuild) keyFilesChange() string {
	sum, err := keystore.Checksum(r.journal.KeyFiles)
	switch {
	case err != nil:
		return "cannot read the encryption keys any more: " + err.Error()
	case sum != r.journal.KeyFilesChecksum:
		return "the encryption keys in " + r.journal.KeyFiles[0] + ", or their configuration, changed after the test-start"
	}
	return ""
}

// explainTestStartError relates the failure of a test-start to encryption, if that can be the cause.
func (r *Rebuild) explainTestStartError(ctx context.Context, err error) error {
	if applier, ok := errors.AsType[*mysql.ApplierError](err); ok && applier.Errno == mysql.ErrnoNoMasterKey {
		// The clone replicated for verify.checksum, and may not add a key to the keyring. A newer clone is past that.
		return outcomef(errInterrupted, "the primary rotated its master key during the clone, which verify.checksum cannot replay; a new clone is needed: %w", err)
	}
	if _, serverFailed := errors.AsType[*sandbox.ServerError](err); serverFailed || errors.Is(err, mysql.ErrUnreadable) {
		return r.withKeysHint(ctx, err)
	}
	return err
}

// withKeysHint adds to err, the failure to prepare, start or read a clone, that the keys may be the cause. The tools and
// servers report a wrong key as corrupt data.
func (r *Rebuild) withKeysHint(ctx context.Context, err error) error {
	switch {
	case !r.methodFacts.Encrypted || ctx.Err() != nil:
		return err
	case r.keys.File == "":
		return fmt.Errorf("%w; the data of %s is encrypted, and %s has no usable keys", err, r.journal.Record.Donor, r.opts.Node)
	case r.journal.Flavor == "mariadb":
		return fmt.Errorf("%w; the clone is encrypted: check that %s on %s has the same keys under the same IDs as the key file of %s",
			err, r.keys.File, r.opts.Node, r.journal.Record.Donor)
	}
	return fmt.Errorf("%w; the clone is encrypted with the key %s: check that mysqld on %s loads it from %s",
		err, r.keys.MasterKey, r.opts.Node, r.keys.File)
}

// verifyEncryptedTables checks that the live server can read its tables, if it has a key store. It is for a datadir that
// had no test-start. It asks the server, because r.facts is empty in a rollback that was resumed after a crash.
func (r *Rebuild) verifyEncryptedTables(ctx context.Context) error {
	keyStore, err := r.opts.Server.KeyStore(ctx)
	if err == nil && keyStore != "" {
		err = r.opts.Server.CheckTablesReadable(ctx)
	}
	if errors.Is(err, mysql.ErrDenied) { // the old datadir has the privileges of its time
		r.log.Warn("cannot check that the keys decrypt the old datadir", "error", err)
	} else if err != nil {
		return fmt.Errorf("%w: check that the key file still has the keys of the old datadir", err)
	}
	return nil
}

// backupEncryption returns the manifest's description of the keys, or nil if the backup is not encrypted.
func (r *Rebuild) backupEncryption() *backup.Encryption {
	if r.keys.File == "" {
		return nil
	}
	if r.journal.Flavor == "mariadb" {
		return &backup.Encryption{KeyStore: keystore.FileKeyManagement, KeyFile: r.keys.File}
	}
	return &backup.Encryption{KeyStore: keystore.KeyringFile, KeyFile: r.keys.File, MasterKey: r.keys.MasterKey.String()}
}
