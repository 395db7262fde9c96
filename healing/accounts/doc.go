// Package accounts keeps the passwords that derive from the cluster secret in sync with it. Those are the password
// of the replication account, which is changed only on the primary and reaches the replicas through its binary log; the copy of it that
// each replica stores; and the password of the sidecar's own account on MariaDB. Start with reconciler.go.
//
// The package neither knows the secret nor decides which one is valid. It is given the passwords, and checks before
// every change that a quorum has the same ones. It may import only healing/{rebuild,clone,rows,node}, watchdog and
// config packages.
package accounts
