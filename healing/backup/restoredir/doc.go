// Package restoredir restores a backup into a directory, for `resilver restore --to`. It needs no cluster, and touches no
// live server. Of healing, it may import only backup and node.
//
// Where to start:
//   - target.go: the directory, and which ones are refused
//   - unpack.go: filling it, so that an interruption leaves nothing that mysqld starts on
//   - host.go, keys.go: choosing the binary, the user and the keys for a temporary mysqld
package restoredir
