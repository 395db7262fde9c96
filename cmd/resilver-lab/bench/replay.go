package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
)

// transferAccounts is large enough that clients rarely wait for each other's locks.
const transferAccounts = 10_000

// createTransferTables creates the tables that the replayed transactions change. The transaction is a stored procedure,
// because that fills the archive faster than five round trips do. Its row events are the same.
func (tb *testbed) createTransferTables(ctx context.Context) error {
	rows := make([]string, transferAccounts)
	for id := range rows {
		rows[id] = fmt.Sprintf("(%d, 0, 'owner %d')", id, id)
	}
	return tb.primary.ExecSQL(ctx,
		"CREATE TABLE lab.accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL, owner VARCHAR(64) NOT NULL)",
		"CREATE TABLE lab.transfers (id INT PRIMARY KEY, payer INT NOT NULL, payee INT NOT NULL, note CHAR(64) NOT NULL, KEY (payer))",
		"INSERT INTO lab.accounts VALUES "+strings.Join(rows, ", "),
		`CREATE PROCEDURE lab.transfer (amount INT, payer INT, payee INT) BEGIN
			START TRANSACTION;
			UPDATE lab.accounts SET balance = balance - amount WHERE id = payer;
			UPDATE lab.accounts SET balance = balance + amount WHERE id = payee;
			INSERT INTO lab.transfers VALUES (amount, payer, payee, SHA2(amount, 256));
			COMMIT;
		END`)
}

// commitTransfers commits the transactions that will be replayed.
func (tb *testbed) commitTransfers(ctx context.Context) error {
	tb.logf("committing %d transactions", tb.Transactions)
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()

	clients, ctx := errgroup.WithContext(ctx)
	for client := range commitClients {
		transfer := func(ctx context.Context, conn *sql.Conn) error {
			for id := 1 + client; id <= tb.Transactions; id += commitClients {
				// Payers are in the lower half and payees in the upper one, so that there are no deadlocks.
				const half = transferAccounts / 2
				if _, err := conn.ExecContext(ctx, fmt.Sprintf("CALL lab.transfer(%d, %d, %d)", id, id*37%half, half+id*101%half)); err != nil {
					return err
				}
			}
			return nil
		}
		clients.Go(func() error { return tb.primary.WithSession(ctx, transfer) })
	}
	return clients.Wait()
}

// decompressSegments returns the archive's segments as binary log files, in order. This is not timed, because an
// operator without resilver would have plain files.
func (tb *testbed) decompressSegments(ctx context.Context) (logs []string, err error) {
	segments, err := filepath.Glob(filepath.Join(tb.storeDir(), "binlogs-*", "*.binlog.zst")) // the numbers have leading zeros
	if err != nil {
		return nil, err
	}
	if len(segments) == 0 {
		return nil, fmt.Errorf("%s has no segments", tb.storeDir())
	}

	for _, segment := range segments {
		log := filepath.Join(tb.workDir, strings.TrimSuffix(filepath.Base(segment), ".zst"))
		if err := runScript(ctx, `zstd -dc "$1" >"$2"`, segment, log); err != nil {
			return nil, err
		}
		logs = append(logs, log)
	}
	return logs, nil
}

// restoreWithTools is the baseline of a point-in-time restore. It has the same steps as resilver's: unpack the backup,
// start a server, apply the transactions, shut down and flush to disk.
func (tb *testbed) restoreWithTools(ctx context.Context, logs []string) error {
	decoder, client := "mysqlbinlog", "mysql"
	if tb.Engine == lab.MariaDB {
		decoder, client = "mariadb-binlog", "mariadb"
	}
	if err := tb.restoreIntoDirectory(ctx); err != nil {
		return err
	}

	defer unix.Sync()
	return tb.withRestoredServer(ctx, func(server restoredServer) error {
		args := append([]string{tb.cluster.ToolPath(decoder), tb.cluster.ToolPath(client), server.socket, server.account}, logs...)
		return tb.timedAction(replayPipeline, func(ctx context.Context) error {
			return runScript(ctx, `"$1" --no-defaults "${@:5}" | "$2" --no-defaults --binary-mode --socket="$3" --user="$4"`, args...)
		})(ctx)
	})
}

// checkRestoredRows fails unless the restored directory has the primary's rows.
func (tb *testbed) checkRestoredRows(ctx context.Context) error {
	const digest = "SELECT CONCAT_WS(' '," +
		" (SELECT CONCAT(COUNT(*), ':', SUM(CRC32(CONCAT_WS(',', id, balance, owner)))) FROM lab.accounts)," +
		" (SELECT CONCAT(COUNT(*), ':', SUM(CRC32(CONCAT_WS(',', id, payer, payee, note)))) FROM lab.transfers))"
	want, err := tb.primary.QueryValue(ctx, digest)
	if err != nil {
		return err
	}

	return tb.withRestoredServer(ctx, func(server restoredServer) error {
		var got string
		if err := server.db.QueryRowContext(ctx, digest).Scan(&got); err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("the restored tables have the row counts and checksums %q, but the primary's have %q", got, want)
		}
		return nil
	})
}

// restoredServer is a mysqld on the restored directory. The lab's owner logs in to account without a password.
type restoredServer struct {
	socket, account string
	db              *sql.DB
}

// withRestoredServer starts a mysqld on the restored directory, calls use, and shuts the server down cleanly.
func (tb *testbed) withRestoredServer(ctx context.Context, use func(restoredServer) error) (err error) {
	server := restoredServer{socket: filepath.Join(tb.workDir, "s.sock"), account: "root"}
	if tb.Engine == lab.MariaDB {
		owner, err := user.Current()
		if err != nil {
			return err
		}
		server.account = owner.Username
	}
	options, err := tb.restoredServerOptions(ctx, server.socket)
	if err != nil {
		return err
	}
	if server.db, err = lab.OpenSocket(server.socket, server.account); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.db.Close()) }()

	program, _, _ := tb.cluster.MysqldBinaryAndOwner()
	var log strings.Builder
	mysqld := tb.cluster.CommandAsServerUser(ctx, program, options...)
	mysqld.Dir, mysqld.Stderr = "/", &log
	// The lab's cleanup process does not know this server.
	mysqld.SysProcAttr.Pdeathsig = syscall.SIGKILL
	if err := mysqld.Start(); err != nil {
		return err
	}

	err = lab.Poll(ctx, bootTimeout, fastPollInterval, "mysqld on the restored directory", func(ctx context.Context) (bool, string) {
		err := server.db.PingContext(ctx)
		return err == nil, fmt.Sprint(err)
	})
	if err == nil {
		err = use(server)
	}

	stop := os.Signal(syscall.SIGTERM)
	if err != nil {
		stop = os.Kill
	}
	if err := errors.Join(err, mysqld.Process.Signal(stop), mysqld.Wait()); err != nil {
		return fmt.Errorf("%w; mysqld logged: %s", err, log.String()[max(0, log.Len()-800):])
	}
	return nil
}

// restoredServerOptions gives the baseline the relaxed durability of resilver's replay, so that the comparison is not
// one of fsync calls. Keep them in step with replayOptions in package sandbox.
func (tb *testbed) restoredServerOptions(ctx context.Context, socket string) ([]string, error) {
	options := []string{
		"--no-defaults", "--datadir=" + tb.restoredDir(), "--socket=" + socket, "--tmpdir=" + tb.workDir,
		"--pid-file=" + filepath.Join(tb.workDir, "restored.pid"), "--skip-networking", "--secure-file-priv=" + tb.workDir,
		"--skip-log-bin", "--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=OFF", "--performance-schema=OFF",
		fmt.Sprintf("--innodb-buffer-pool-size=%dM", tb.PoolMB),
	}
	for _, name := range []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"} {
		path, err := tb.replica.QueryValue(ctx, "SELECT @@global."+name)
		if err != nil {
			return nil, err
		}
		if path != "" {
			options = append(options, "--"+name+"="+path)
		}
	}

	const redoSize = "96M" // what resilver chooses for a small database
	if tb.Engine == lab.MariaDB {
		return append(options, "--skip-slave-start", "--debug-no-sync", "--innodb-log-file-size="+redoSize), nil
	}
	return append(options, "--skip-replica-start", "--persisted-globals-load=OFF", "--mysqlx=OFF", "--plugin-load-add=auth_socket.so",
		"--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--innodb-redo-log-capacity="+redoSize), nil
}
