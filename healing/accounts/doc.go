// Package accounts keeps the accounts whose passwords are made of the cluster's secret as that
// secret has them: the replication account, which only the primary writes, and through its binary
// log; the password that a replica has stored for it; and the sidecar's own account on MariaDB.
//
// It does not know the secret, nor decide which one holds: it is told the passwords, and asks
// before every change whether a majority has them too.
package accounts
