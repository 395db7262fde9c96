// Package statedir writes the files in state_dir atomically, and provides the lock that keeps two processes from
// acting on them at once. It imports no other package of this module.
package statedir
