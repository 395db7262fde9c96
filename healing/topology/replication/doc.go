// Package replication carries out the cures of replication that need no copy: threads
// that gave up are started again once their cause is gone, and damaged relay logs are
// fetched anew where the source still has all that is in them. In repoint.go a server that has
// nothing to follow any more gets the primary as its source.
package replication
