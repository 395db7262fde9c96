// Package policytest provides test fixtures for decisions: a three-node cluster, and inputs that pass or fail each
// guard. Start with [Cluster] and [Broken].
//
// Only tests may import it. It may import only watchdog and config packages.
package policytest
