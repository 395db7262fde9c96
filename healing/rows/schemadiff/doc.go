// Package schemadiff finds what a replica lacks of the schemas, tables, indexes and
// routines that the primary has: of a donor before it is copied from, and of this
// node now and then while it replicates. It compares no rows. And it has this node
// asked for transactions of its own.
package schemadiff
