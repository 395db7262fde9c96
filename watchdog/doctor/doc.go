// Package doctor evaluates whether a node could be healed. It turns facts into findings, each with a fix. Anything
// that prevents healing is a failure. A future risk, or an operator's deliberate choice, is a warning. Start with
// node.go.
//
// It queries nothing: cmd/internal/checkup gathers the facts about the local server, cmd/internal/sidecar those that
// its other components know, and cmd/internal/cli the rest. It may import only watchdog and config packages.
package doctor
