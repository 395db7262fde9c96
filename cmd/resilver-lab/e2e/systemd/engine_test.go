//go:build proof

package systemd

import "fmt"

// engine holds what differs between the database servers of the machines.
type engine struct {
	unit, client, admin string
	// file is an option file that overrides those of the package.
	file string
	// options returns the options that replication needs, for a server_id.
	options string
	// follow makes it a replica of an address, with a password.
	follow string
	// byPosition makes it replicate without GTIDs.
	byPosition string
	// open lets an administrator write to a replica.
	open []string
	// bulk fills a table with the given number of rows of 1000 bytes.
	bulk []string
	// position is where the primary is, and reached waits until a replica is there.
	position, reached string
	// own changes with each transaction that a server has of its own.
	own string
}

var (
	mariadb = engine{
		unit: unit, client: "mariadb", admin: "mariadb-admin",
		file:       "/etc/mysql/mariadb.conf.d/90-replication.cnf",
		options:    "[mariadbd]\nserver_id=%d\nbind_address=0.0.0.0\nskip_name_resolve=ON\n",
		follow:     "CHANGE MASTER TO MASTER_HOST='%s', MASTER_USER='repl', MASTER_PASSWORD='%s', MASTER_USE_GTID=slave_pos; START SLAVE",
		byPosition: "STOP SLAVE; CHANGE MASTER TO MASTER_USE_GTID=no; START SLAVE",
		bulk:       []string{"INSERT INTO app.bulk SELECT seq, RANDOM_BYTES(1000) FROM app.seq_1_to_40000"},
		position:   "SELECT @@gtid_binlog_pos", reached: "SELECT MASTER_GTID_WAIT(?, 60)",
		own: "SELECT REGEXP_SUBSTR(@@gtid_binlog_state, CONCAT('-', @@server_id, '-[0-9]+'))",
	}
	mysql = engine{
		unit: "mysql.service", client: "mysql", admin: "mysqladmin",
		file:       "/etc/mysql/mysql.conf.d/replication.cnf",
		options:    "[mysqld]\nserver_id=%d\nbind_address=0.0.0.0\nskip_name_resolve=ON\ngtid_mode=ON\nenforce_gtid_consistency=ON\n",
		follow:     "CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_USER='repl', SOURCE_PASSWORD='%s', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1; START REPLICA",
		byPosition: "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION=0; START REPLICA",
		open:       []string{"SET GLOBAL super_read_only=OFF"},
		bulk: []string{"SET SESSION cte_max_recursion_depth=50000",
			"INSERT INTO app.bulk WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 40000) SELECT n, RANDOM_BYTES(1000) FROM s"},
		position: "SELECT @@gtid_executed", reached: "SELECT WAIT_FOR_EXECUTED_GTID_SET(?, 60)",
		own: "SELECT REGEXP_SUBSTR(@@gtid_executed, CONCAT(@@server_uuid, '[^,]*'))",
	}
)

// sql runs statements as the server's root.
func (m *machine) sql(text string) string {
	m.t.Helper()
	return m.sh(fmt.Sprintf("%s --batch --skip-column-names -e %q", m.engine.client, text))
}
