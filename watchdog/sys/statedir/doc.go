// Package statedir writes the files in state_dir atomically, and provides the lock that keeps two processes from
// acting on them at once. names.go registers every file, and a [File] keeps the value of one in memory. File, [Queue]
// and [Reader] limit how long a caller waits for a hung disk. They do not cancel the operation, because a system call
// that waits for a disk cannot be interrupted. The package imports no other package of this module.
package statedir
