// Package statedir writes the files of state_dir, whole or not at all, and keeps
// two processes from acting by them at once.
package statedir
