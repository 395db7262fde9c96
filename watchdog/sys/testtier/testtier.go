// Package testtier separates integration tests from the unit tests that `go test -short` runs. Only tests import
// it. It imports no other package of this module.
package testtier

import (
	"os"
	"path/filepath"
	"testing"
)

// Integration skips the test under `go test -short`, so that it runs only with the integration tests (`make
// integration`). Call it in a test that needs a database server, an additional binary or a namespace, or that takes
// more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test: run it without -short")
	}
}

// ServerDir returns the directory into which `make lab` unpacks the binaries of the database server named engine. The
// directory may not exist. Under `go test -short`, it skips the test instead.
func ServerDir(t testing.TB, engine string) string {
	t.Helper()
	Integration(t)

	servers := filepath.Join(moduleRoot(t), ".servers")
	// If mysqld's user cannot enter the repository, .servers is a symbolic link to a directory outside it.
	if target, err := filepath.EvalSymlinks(servers); err == nil {
		servers = target
	}
	return filepath.Join(servers, engine)
}

// moduleRoot returns the closest directory above the test's package that contains go.mod.
func moduleRoot(t testing.TB) string {
	t.Helper()

	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("no go.mod above the test's directory")
	return ""
}
