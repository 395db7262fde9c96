// Package gtids confirms and reports differences between GTID sets, which package gtidset computes. [FindErrant]
// distinguishes a lasting difference from a race between two reads. It may import only watchdog and config packages.
package gtids
