// Package preflight gathers the facts that a rebuild's guards need, before anything is changed. It inspects this
// node's server and disks, then the other nodes, and the primary last. It returns [policy.Facts] and makes no
// decisions. It may import only healing/{rebuild,clone,rows,node}, watchdog and config packages.
//
// Start with [Checker.GatherFacts] in checker.go. Each of the other files holds a group of related checks.
package preflight
