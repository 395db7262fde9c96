// Package doctor judges whether a node is fit to be healed: facts in, findings
// out, each with what ends it. It asks nobody: cmd/internal/sidecar gathers the
// facts that only the daemon knows, cmd/internal/cli those that are known without.
//
// What keeps this node from being healed is a fail; what will be missed one day,
// or was decided by an operator, is a warning.
package doctor
