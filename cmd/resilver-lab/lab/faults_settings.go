package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// hiddenPositions is where a fault puts MariaDB's table of positions. In the
// schema mysql the server would find it by its name.
const hiddenPositions = "lab.hidden_positions"

var settingFaults = []Fault{
	{"server-id-equal", "the replica has the server_id of its source", "", steps(func(ctx context.Context, i *injection) error {
		return i.node.SQL(ctx, "STOP REPLICA", fmt.Sprintf("SET GLOBAL server_id=%d", i.primary.index), "START REPLICA")
	}, receiverFails("13117", "1593"))},
	{"packet-too-small", "the replica takes only small events, and the primary writes a large row", "", steps(func(ctx context.Context, i *injection) error {
		return i.node.SQL(ctx, "STOP REPLICA", "SET GLOBAL "+i.engine.replica+"max_allowed_packet=1024", "START REPLICA")
	}, newRow, onPrimary("CREATE TABLE lab.large_%d (id INT NOT NULL PRIMARY KEY, body BLOB); INSERT INTO lab.large_%d VALUES (1, REPEAT('x', 20000))"),
		receiverFails("13125", "1153"))},
	{"errant-transaction", "a client writes on the replica, with a transaction of its own", "", errant},
	{"ahead-of-source", "the replica says that it has more of its source's transactions than the source", "",
		steps(newRow, onReplica("STOP REPLICA"), ahead, onReplica("START REPLICA"), logsLost)},
	{"temporary-table-lost", "the replica restarts, and the primary copies from a temporary table by statement", "",
		steps(newRow, onPrimary("CREATE TABLE lab.copied_%d (id INT NOT NULL PRIMARY KEY)"), temporaryLost)},
	{"positions-missing", "the replica's table of positions is gone", MariaDB, steps(alone("RENAME TABLE mysql.gtid_slave_pos TO "+hiddenPositions),
		onPrimary("INSERT INTO lab.faults (note) VALUES ('no position')"), applierFails("", "1942"))},
	// More rows of a table without transactions than the log's cache takes.
	{"events-lost", "the primary has not logged all that it wrote, and says so in its log", "",
		steps(newRow, onPrimary("CREATE TABLE lab.lost_%d (id INT NOT NULL PRIMARY KEY, body TEXT) ENGINE=MyISAM; SET GLOBAL max_binlog_stmt_cache_size=4096"),
			fails(onPrimary("INSERT INTO lab.lost_%d VALUES (1, REPEAT('x', 20000)), (2, REPEAT('x', 20000)), (3, REPEAT('x', 20000)), (4, REPEAT('x', 20000))")),
			onPrimary("SET GLOBAL max_binlog_stmt_cache_size=DEFAULT"), applierFails("13119", "1590"))},
	{"other-outcome", "a statement fails on the primary, having written rows, and not on the replica", "",
		steps(newRow, onPrimary("CREATE TABLE lab.outcome_%d (id INT NOT NULL, PRIMARY KEY (id)) ENGINE=MyISAM"), caughtUp,
			alone("ALTER TABLE lab.outcome_%d DROP PRIMARY KEY"), fails(onPrimary(byStatement+"INSERT INTO lab.outcome_%d VALUES (1), (1)")),
			shows("Replica_SQL_Running", "No"))},
}

// fails wants a step to fail.
func fails(s step) step {
	return func(ctx context.Context, i *injection) error {
		if s(ctx, i) == nil {
			return errors.New("the primary took what it should refuse")
		}
		return nil
	}
}

// careless begins statements of a client that writes on the replica, with a trace
// in its binary log.
const careless = "SET SESSION sql_log_bin=1; "

// errant is no error on MySQL. MariaDB's replica stops at the next transaction
// of the primary, which has the same number.
func errant(ctx context.Context, i *injection) error {
	wrote := alone(careless + "INSERT INTO lab.faults (id, note) SELECT MAX(id)+1000, 'errant' FROM lab.faults AS rows_there")
	if i.engine.name == MySQL {
		return wrote(ctx, i)
	}
	return steps(wrote, onPrimary("INSERT INTO lab.faults (note) VALUES ('same number')"), applierFails("", "1950"))(ctx, i)
}

// temporaryLost has the primary write from a table that only its session and,
// until it restarts, the replica's applier have.
func temporaryLost(ctx context.Context, i *injection) error {
	return i.primary.Session(ctx, func(ctx context.Context, conn *sql.Conn) error {
		err := i.between(ctx, conn, byStatement+"CREATE TEMPORARY TABLE lab.temporary_%d (id INT NOT NULL PRIMARY KEY); INSERT INTO lab.temporary_%d VALUES (1)",
			steps(caughtUp, func(ctx context.Context, i *injection) error {
				return errors.Join(i.node.StopServer(ctx), i.node.StartServer(ctx))
			}),
			"INSERT INTO lab.copied_%d SELECT * FROM lab.temporary_%d")
		if err != nil {
			return err
		}
		return applierFails("1146", "1146")(ctx, i)
	})
}

// ahead is what a replica is whose source has lost its last transactions. On MySQL the
// one has data: an empty one would be no loss, and its sidecar would take it back.
func ahead(ctx context.Context, i *injection) error {
	if i.engine.name == MariaDB {
		return alone(careless+fmt.Sprintf("SET GLOBAL gtid_slave_pos='0-%d-999999'", i.primary.index))(ctx, i)
	}
	uuid, err := i.primary.Value(ctx, "SELECT @@server_uuid")
	if err != nil {
		return err
	}
	return alone(careless+"SET gtid_next='"+uuid+":999999'; UPDATE lab.faults SET note='ahead' WHERE id=%d; SET gtid_next=AUTOMATIC")(ctx, i)
}
