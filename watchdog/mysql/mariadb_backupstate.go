package mysql

import (
	"context"
	"fmt"
	"strings"
)

const errnoNoSuchEvent = 1539

// BackupState is the state of a MariaDB server that matters while mariadb-backup copies it.
type BackupState struct {
	// BlocksDDL is true from BACKUP STAGE BLOCK_DDL on, and under the global read lock.
	BlocksDDL bool
	LSN       int64 // the end of the redo log
	RedoBytes int64 // how far the LSN advances before the redo log is overwritten
}

// BackupState reads MariaDB's redo log position and size, and whether a lock blocks DDL. It changes nothing and waits
// for no lock. On MySQL it returns ErrVersion.
func (s *Server) BackupState(ctx context.Context) (BackupState, error) {
	return inSession(ctx, s, func(ss *session) (BackupState, error) {
		if ss.version.flavor != flavorMariaDB {
			return BackupState{}, fmt.Errorf("read the backup state: %w: %s has no backup stages", ErrVersion, ss.version.flavor)
		}
		return mariaDB{}.backupState(ctx, ss)
	})
}

// backupState reads the redo log's position and size, and tests whether a lock blocks DDL. ss must not be used
// afterwards.
func (mariaDB) backupState(ctx context.Context, ss *session) (BackupState, error) {
	row, err := ss.queryRow(ctx, "read the redo log's position", `SELECT VARIABLE_VALUE AS lsn, @@GLOBAL.innodb_log_file_size AS size
		FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'INNODB_LSN_CURRENT'`)
	if err != nil {
		return BackupState{}, err
	}
	state := BackupState{LSN: int64(row.int("lsn")), RedoBytes: int64(row.int("size"))}
	if err := row.err(); err != nil {
		return BackupState{}, err
	}

	// No table shows backup locks, because performance_schema is off by default. So try DDL on an event that does not
	// exist. The statement requests its lock before it looks for the event, so a lock wait timeout means that DDL is
	// blocked.
	defer ss.disconnect() // the session must not be reused with these settings
	if err := ss.disableLockWaitAndBinlog(ctx); err != nil {
		return BackupState{}, err
	}
	err = ss.exec(ctx, changeTimeout, "check whether DDL is blocked", "ALTER EVENT `mysql`.`resilver_no_such_event` DISABLE")
	state.BlocksDDL = errno(err) == errnoLockWaitTimeout
	if err != nil && !state.BlocksDDL && errno(err) != errnoNoSuchEvent {
		return BackupState{}, err // such as a missing EVENT privilege, which says nothing about the lock
	}
	return state, nil
}

// disableLockWaitAndBinlog makes the session's statements fail instead of waiting for a metadata lock, and keeps them
// out of the binary log.
func (ss *session) disableLockWaitAndBinlog(ctx context.Context) error {
	return ss.exec(ctx, changeTimeout, "set lock_wait_timeout and sql_log_bin", "SET SESSION lock_wait_timeout = 0, SESSION sql_log_bin = 0")
}

// DecodeFileNames converts names of schemas and tables from the encoding in which MariaDB names their files. For
// example, a@002db becomes a-b.
func (s *Server) DecodeFileNames(ctx context.Context, names []string) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		decoded := make([]string, len(names))
		for i, name := range names {
			var err error
			if decoded[i], err = ss.decodeFileName(ctx, name); err != nil {
				return nil, err
			}
		}
		return decoded, nil
	})
}

func (ss *session) decodeFileName(ctx context.Context, name string) (string, error) {
	if !strings.Contains(name, "@") {
		return name, nil
	}
	r, err := ss.queryRow(ctx, "decode a file name", "SELECT CONVERT(CONVERT(BINARY ? USING filename) USING utf8mb4) AS name", name)
	if err != nil {
		return "", err
	}
	return r.text("name"), r.err()
}
