// Package accounts keeps the passwords that derive from the cluster secret in sync with it. There are three:
//   - the password of the replication account, which is changed only on the primary and reaches the replicas through
//     its binary log (account.go);
//   - the copy of that password with which each replica logs in to its source (source.go);
//   - the password of the sidecar's own account on MariaDB (reconciler.go).
//
// After a change, it kills the replication sessions that logged in with the old password (sessions.go). Start with
// reconciler.go.
//
// The package neither knows the secret nor decides which one is valid. It is given the passwords, and checks before
// every change that a quorum has the same ones. It may import only healing/{rebuild,clone,rows,node}, watchdog and
// config packages.
package accounts
