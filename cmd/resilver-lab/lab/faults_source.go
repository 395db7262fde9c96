package lab

import (
	"context"
	"fmt"
	"strings"
)

var sourceFaults = []Fault{
	{"wrong-password", "the replica is given a wrong password for its source", "", follow("PASSWORD='wrong'", "1045", "1045")},
	{"source-unreachable", "the replica is given a port of its source where no server listens", "", follow("PORT=3305", "2003", "2003")}, // every server of a lab has 3306
	{"source-unknown", "the replica is given a name of its source that does not exist", "", follow("HOST='nowhere.invalid'", "2005", "2005")},
	{"source-untrusted", "the replica wants a certificate of its source whose CA it does not find", "",
		follow("SSL=1, SSL_VERIFY_SERVER_CERT=1, SSL_CA='/nowhere.pem'", "2026", "2026")},
	{"source-full", "the source has as many connections as it may", MySQL, // MariaDB has ten at least
		steps(full, onReplica("STOP REPLICA IO_THREAD; START REPLICA IO_THREAD"), receiverFails("1040", ""))},
	{"receiver-gave-up", "the receiver has given up, and its source is back", MySQL,
		steps(onReplica("STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_RETRY_COUNT=2; START REPLICA"),
			func(ctx context.Context, i *injection) error { return i.node.WaitReplicating(ctx, showDeadline) },
			func(ctx context.Context, i *injection) error { return i.primary.StopServer(ctx) },
			shows("Replica_IO_Running", "No"),
			func(ctx context.Context, i *injection) error { return i.primary.StartServer(ctx) })},
	{"password-gave-up", "the receiver has given up after a wrong password", MySQL,
		steps(follow("PASSWORD='wrong', RETRY_COUNT=2", "1045", ""), shows("Replica_IO_Running", "No"))},
	{"account-dropped", "the account by which the replica enters its source is dropped", "",
		refused("DROP USER follower_%d", "1045", "1045 1698")}, // who is not there is asked for any plugin's proof
	{"account-locked", "the account by which the replica enters its source is locked", "",
		refused("ALTER USER follower_%d ACCOUNT LOCK", "3118", "4151")},
	{"account-expired", "the password of the replica's account on its source has expired", "",
		refused("ALTER USER follower_%d PASSWORD EXPIRE", "1862", "1820")},
	{"account-tls", "the replica's account on its source is let in by TLS alone, which the replica does not use", "",
		refused("ALTER USER follower_%d REQUIRE SSL", "1045", "1045")},
	{"right-revoked", "the replica's account on its source may not replicate any more", "",
		refused("REVOKE REPLICATION SLAVE ON *.* FROM follower_%d", "13120", "1597")},
}

// full has the primary take its replicas' connections, and one more of the lab's.
func full(ctx context.Context, i *injection) error {
	return i.primary.SQL(ctx, fmt.Sprintf("SET GLOBAL max_connections=%d", len(i.cluster.Nodes)-1))
}

// follow changes settings of the replica's source, parted by ", " and named less
// their prefix, and waits for the receiver's error.
func follow(settings, mysql, mariadb string) step {
	return func(ctx context.Context, i *injection) error {
		change := i.engine.change + i.engine.prefix + strings.ReplaceAll(settings, ", ", ", "+i.engine.prefix)
		return steps(onReplica("STOP REPLICA; "+change+"; START REPLICA"), receiverFails(mysql, mariadb))(ctx, i)
	}
}

// refused has the source refuse an account that was made for this replica.
func refused(refuse, mysql, mariadb string) step {
	return steps(newRow, onPrimary("CREATE USER follower_%d IDENTIFIED BY 'follows'; GRANT REPLICATION SLAVE ON *.* TO follower_%d; "+refuse),
		follow("USER='follower_%d', PASSWORD='follows', SSL=0", mysql, mariadb))
}
