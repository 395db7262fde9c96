// Package gtids compares GTID sets with a server's own [Arithmetic], which watchdog/mysql implements, and never as
// text. [FindErrant] distinguishes a lasting difference from a race between two reads. It may import only watchdog
// and config packages.
package gtids
