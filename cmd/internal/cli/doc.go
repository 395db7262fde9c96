// Package cli implements resilver's commands. Each command parses its flags, calls the package that does the work,
// and prints the result as text or JSON. The daemon and its metrics are in cmd/internal/sidecar.
//
// Start with root.go, which lists the commands and the global flags. A command and its flags are in the file of the
// same name. Related commands share a file: rebuild.go has those that act on one node, and pause.go those that
// suspend automatic actions in the cluster. Exit codes are in exit.go. client.go calls the sidecar's admin API, and
// all output goes through format.go and terminal.go, which keep untrusted text from controlling the terminal.
//
// The package never exits the process, and reads only the service manager's variables from the environment.
// It may import any package except resilver-lab's.
package cli
