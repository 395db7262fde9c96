// Package journaltest makes journals of interrupted rebuilds, on real
// directories, for the tests of all packages that take one up.
package journaltest
