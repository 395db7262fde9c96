// Package journaltest creates journals of interrupted rebuilds on real directories, for testing crash
// recovery. It starts no server. Start reading at [New].
package journaltest
