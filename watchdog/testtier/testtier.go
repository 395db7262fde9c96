// Package testtier separates integration tests from the unit tests that `go test -short` runs.
// Only tests import it.
package testtier

import (
	"path/filepath"
	"testing"
)

// Integration leaves the test to `make integration`. Call it in a test that needs a database server,
// an additional binary or a namespace, or that takes more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test: run it without -short")
	}
}

// ServerDir marks the test as an integration test and returns the directory into which `make lab`
// unpacks an engine. The directory may not exist. The test's package must be two levels below the
// root of the repository.
func ServerDir(t testing.TB, engine string) string {
	t.Helper()
	Integration(t)

	servers, err := filepath.Abs(filepath.Join("..", "..", ".servers"))
	if err != nil {
		t.Fatal(err)
	}
	// It is a link if mysqld's user cannot enter the repository.
	if target, err := filepath.EvalSymlinks(servers); err == nil {
		servers = target
	}
	return filepath.Join(servers, engine)
}
