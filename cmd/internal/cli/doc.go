// Package cli holds the commands of resilver: each reads its flags, calls the
// package that does the work, and prints the answer as text or JSON. What the
// daemon does is not here: see cmd/internal/sidecar, its metrics among it.
//
// A command has the file of its name; related ones share one: rebuild.go has all
// that act on a node, pause.go those that hold the cluster back. Its
// flags are there too; root.go lists the commands, and has the flags that all of
// them take. Exit codes are in exit.go. The package reads no environment and ends no process.
package cli
