// Package policytest provides test fixtures for decisions: a three-node cluster, and inputs that pass or fail each
// guard. Only tests may import it. Start with [Cluster] and [Broken].
package policytest
